//! Tests undocumented Kustomize behavior with small kustomizations, one per file.
//!
//! A case is a text archive: each file follows a line `-- PATH --`, and `-- PATH -> TARGET --` is a symbolic link. The
//! directory `d0` is built. `expected.yaml` is the output of the real `kustomize`. If that fails, `error.txt` has text
//! that our error must contain.
//!
//! If `WINDLASS_KUSTOMIZE` points to the binary, every case is also checked against it, and `WINDLASS_CASES=write`
//! records its output in cases that have neither file. Cases with charts also need `WINDLASS_HELM`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use windlass_render::{KustomizeFlags, KustomizeHelm, Limits, MemoryTree, kustomize_build};

use crate::{
    archive::{Files, parse},
    linked::Linked,
    skip,
};

/// The paths of the real `kustomize` and `helm` binaries, if available.
struct Peers {
    kustomize: Option<PathBuf>,
    helm: Option<PathBuf>,
}

fn has_charts(files: &Files) -> bool {
    files.keys().any(|path| path.ends_with("/Chart.yaml"))
}

fn ours(files: &Files, links: &Files) -> Result<String, String> {
    let tree = MemoryTree::new(files.iter().map(|(path, text)| (path, text.as_bytes())));
    let tree = Linked::new(tree, links.clone());
    let flags = KustomizeFlags { helm: has_charts(files).then(KustomizeHelm::default), ..KustomizeFlags::default() };
    let built = kustomize_build(&tree, "d0", &flags, &Limits::default());
    built.map(|built| built.to_yaml()).map_err(|error| error.to_string())
}

/// Builds a case with the real `kustomize`. Returns `None` if a required binary is missing.
fn real(peers: &Peers, files: &Files, links: &Files) -> Option<Result<String, String>> {
    let mut command = Command::new(peers.kustomize.as_ref()?);
    command.arg("build");
    if has_charts(files) {
        command.arg("--enable-helm").arg("--helm-command").arg(peers.helm.as_ref()?);
    }
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("cases-{}", std::process::id()));
    for (path, text) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory is made");
        fs::write(path, text).expect("a file is written");
    }
    for (path, target) in links {
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory is made");
        std::os::unix::fs::symlink(target, path).expect("a link is made");
    }
    let output = command.arg(root.join("d0")).output().expect("kustomize runs");
    fs::remove_dir_all(&root).expect("the directory is removed");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Some(if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) })
}

/// Removes the symbolic link entries from `files` and returns them.
fn take_links(files: &mut Files) -> Files {
    let links = files.keys().filter_map(|name| name.split_once(" -> "));
    let links: Files = links.map(|(path, target)| (path.to_owned(), target.to_owned())).collect();
    files.retain(|name, _| !name.contains(" -> "));
    links
}

/// Runs one case. The error describes the mismatch.
fn check(path: &Path, peers: &Peers) -> Result<(), String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let mut files = parse(&text);
    let links = take_links(&mut files);
    let known = (files.remove("expected.yaml"), files.remove("error.txt"));
    let real = real(peers, &files, &links);
    let expected = match (known, &real) {
        ((Some(yaml), None), _) => Ok(yaml),
        ((None, Some(error)), _) => Err(error),
        ((None, None), Some(real)) if std::env::var("WINDLASS_CASES").is_ok_and(|wish| wish == "write") => {
            let ending = match real {
                Ok(yaml) => format!("-- expected.yaml --\n{yaml}"),
                Err(error) => format!("-- error.txt --\n{error}"),
            };
            fs::write(path, text + &ending).map_err(|error| error.to_string())?;
            real.clone()
        }
        _ => return Err("has neither `expected.yaml` nor `error.txt`".to_owned()),
    };
    match (&real, &expected) {
        (Some(Ok(found)), Ok(expected)) if found != expected => {
            return Err(format!("kustomize prints\n{found}"));
        }
        (Some(Ok(_)), Err(_)) => return Err("kustomize builds the case, but an error is expected".to_owned()),
        (Some(Err(error)), Ok(_)) => return Err(format!("kustomize rejects the case: {error}")),
        _ => {}
    }
    match (ours(&files, &links), expected) {
        (Ok(found), Ok(expected)) if found == expected => Ok(()),
        (Ok(found), Ok(expected)) => Err(format!("expected\n{expected}\nfound\n{found}")),
        (Err(found), Err(expected)) if found.contains(expected.trim()) => Ok(()),
        (Err(found), Err(expected)) => Err(format!("the message lacks `{}`: {found}", expected.trim())),
        (Ok(_), Err(_)) => Err("it builds, but must fail".to_owned()),
        (Err(error), Ok(_)) => Err(format!("it fails: {error}")),
    }
}

#[test]
fn no_reader_follows_a_link_out_of_its_kustomization() {
    let one = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: one}\n";
    for field in [
        "resources: [link]",
        "patches: [{path: link}]",
        "patchesStrategicMerge: [link]",
        "patchesJson6902: [{path: link, target: {name: one}}]",
        "configurations: [link]",
        "crds: [link]",
        "openapi: {path: link}",
        "replacements: [{path: link}]",
        "generators: [link]",
        "transformers: [link]",
        "validators: [link]",
        "configMapGenerator: [{name: a, files: [link]}]",
        "configMapGenerator: [{name: a, envs: [link]}]",
        "secretGenerator: [{name: a, files: [b=link]}]",
    ] {
        let base = if field.starts_with("resources") { "" } else { "resources: [one.yaml]\n" };
        let files = [("d0/kustomization.yaml", format!("{base}{field}\n")), ("d0/one.yaml", one.to_owned())];
        let files = files.into_iter().chain([("outside", one.to_owned())]);
        let files: Files = files.map(|(path, text)| (path.to_owned(), text)).collect();
        let links = Files::from([("d0/link".to_owned(), "../outside".to_owned())]);
        let error = ours(&files, &links).expect_err(field);
        assert!(error.contains("security; file 'd0/link' is not in or below 'd0'"), "{field}: {error}");
    }
}

#[test]
fn cases_build_as_with_kustomize() {
    let peers = Peers { kustomize: skip::peer("WINDLASS_KUSTOMIZE"), helm: skip::peer("WINDLASS_HELM") };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
    let mut paths: Vec<_> = fs::read_dir(folder)
        .expect("the cases are there")
        .map(|entry| entry.expect("a readable entry").path())
        .collect();
    paths.sort();
    let wrong: Vec<String> = paths
        .iter()
        .filter_map(|path| check(path, &peers).err().map(|why| format!("{}: {why}", path.display())))
        .collect();
    println!("{} cases, {} failed; compared with kustomize: {}", paths.len(), wrong.len(), peers.kustomize.is_some());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
