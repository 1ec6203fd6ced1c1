//! Runs Kustomize's own test cases and a sample repository's overlays, if they are available. `cases.rs` has this
//! crate's own cases.
//!
//! The regression cases in the neighboring `faults` directory must also pass.
//!
//! `conformance-known.txt` lists the cases that are known to fail, with reasons. The test fails if that list is out of
//! date. The showcase is compared with the binary in `WINDLASS_KUSTOMIZE`. Without it, the overlays only have to build.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use windlass_render::{KustomizeFlags, Limits, LoadRestrictions, MemoryTree, Reorder, kustomize_build};

use crate::{linked::Linked, skip};

const KNOWN: &str = include_str!("conformance-known.txt");

/// Reads a directory. A symbolic link becomes a file that contains its target, as in a Git checkout without link support.
fn read_tree(root: &Path) -> MemoryTree {
    fn visit(root: &Path, directory: &Path, tree: &mut MemoryTree) {
        for entry in fs::read_dir(directory).expect("a readable directory") {
            let path = entry.expect("a readable entry").path();
            let name = path.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
            if let Ok(target) = fs::read_link(&path) {
                tree.insert(&name, target.into_os_string().into_encoded_bytes());
            } else if path.is_dir() {
                visit(root, &path, tree);
            } else {
                tree.insert(&name, fs::read(&path).expect("a readable file"));
            }
        }
    }
    let mut tree = MemoryTree::default();
    visit(root, root, &mut tree);
    tree
}

/// Runs one case. The error describes the mismatch.
fn run_case(folder: &Path) -> Result<(), String> {
    let text = fs::read_to_string(folder.join("case.json")).map_err(|error| error.to_string())?;
    let case: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let option = |name: &str| case.pointer(&format!("/options/{name}")).and_then(Value::as_str).unwrap_or_default();
    let flags = KustomizeFlags {
        load_restrictions: if option("load_restrictor") == "none" {
            LoadRestrictions::None
        } else {
            LoadRestrictions::RootOnly
        },
        reorder: match option("reorder") {
            "none" => Reorder::None,
            "legacy" => Reorder::Legacy,
            _ => Reorder::Unspecified,
        },
        managed_by_label: case.pointer("/options/managed_by").and_then(Value::as_bool).unwrap_or_default(),
        helm: None,
    };
    let tree = read_tree(&folder.join("input"));
    let target = case.get("target").and_then(Value::as_str).unwrap_or(".");
    let built = kustomize_build(&tree, target, &flags, &Limits::default());
    match (case.get("expect").and_then(Value::as_str), built) {
        (Some("yaml"), Ok(built)) => {
            let expected = fs::read_to_string(folder.join("expected.yaml")).map_err(|error| error.to_string())?;
            let found = built.to_yaml();
            if found == expected { Ok(()) } else { Err(first_difference(&expected, &found)) }
        }
        (Some("ok"), Ok(_)) => Ok(()),
        (Some("error"), Err(error)) => {
            let text = error.to_string().replace("'/", "'").replace('\\', "");
            let fragments = case.get("error_contains").and_then(Value::as_array).into_iter().flatten();
            let missing: Vec<&str> = fragments
                .filter_map(Value::as_str)
                .filter(|fragment| !text.contains(&fragment.replace("'/", "'").replace('\\', "")))
                .collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("the message lacks {missing:?}: {text}")) }
        }
        (Some("error"), Ok(_)) => Err("it builds, but must fail".to_owned()),
        (_, Err(error)) => Err(format!("it fails: {error}")),
        (expect, Ok(_)) => Err(format!("unknown expectation {expect:?}")),
    }
}

fn first_difference(expected: &str, found: &str) -> String {
    let mut lines = expected.lines().zip(found.lines()).enumerate();
    match lines.find(|(_, (expected, found))| expected != found) {
        Some((index, (expected, found))) => format!("line {}: expected `{expected}`, found `{found}`", index + 1),
        None => format!("expected {} lines, found {}", expected.lines().count(), found.lines().count()),
    }
}

fn known() -> BTreeSet<&'static str> {
    let name = |line: &'static str| line.split_whitespace().next().filter(|name| !name.starts_with('#'));
    KNOWN.lines().filter_map(name).collect()
}

#[test]
fn kustomize_cases_are_reproduced() {
    let Some(root) = skip::shared("conformance/kustomize") else { return };
    let folders: BTreeMap<String, PathBuf> = fs::read_dir(root)
        .expect("a readable directory")
        .filter_map(Result::ok)
        .filter(|entry| entry.path().join("case.json").is_file())
        .map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
        .collect();
    let known = known();
    let (mut passed, mut failed, mut changed) = (0, 0, Vec::new());
    for (name, folder) in &folders {
        match (run_case(folder), known.contains(name.as_str())) {
            (Ok(()), false) => passed += 1,
            (Ok(()), true) => {
                passed += 1;
                changed.push(format!("{name}: passes now, take it off the list"));
            }
            (Err(reason), is_known) => {
                failed += 1;
                println!("{} {name}: {reason}", if is_known { "known" } else { "FAILED" });
                if !is_known {
                    changed.push(format!("{name}: {reason}"));
                }
            }
        }
    }
    for name in known.iter().filter(|name| !folders.contains_key(**name)) {
        changed.push(format!("{name}: listed, but there is no such case"));
    }
    println!("kustomize cases: {passed} passed, {failed} failed, of {}", folders.len());
    assert!(changed.is_empty(), "conformance-known.txt is out of date:\n{}", changed.join("\n"));
}

/// Returns the symbolic links, including those that Git checked out as plain files containing only the target path.
fn links_of(root: &Path, tree: &MemoryTree) -> BTreeMap<String, String> {
    let link = |path: &str| {
        if let Ok(target) = fs::read_link(root.join(path)) {
            return Some((path.to_owned(), target.to_string_lossy().into_owned()));
        }
        let target = fs::read_to_string(root.join(path)).ok()?;
        let leads = target.starts_with("../") && root.join(path).parent()?.join(&target).exists();
        leads.then(|| (path.to_owned(), target))
    };
    tree.paths().filter_map(link).collect()
}

/// Runs a regression case and returns a description of the mismatch, if it still fails.
fn still_wrong(folder: &Path) -> Option<String> {
    let read = |name: &str| fs::read_to_string(folder.join(name)).ok();
    let input = folder.join("input");
    let tree = read_tree(&input);
    let links = links_of(&input, &tree);
    let target = read("target.txt").unwrap_or_default();
    let built =
        kustomize_build(&Linked::new(tree, links), target.trim(), &KustomizeFlags::default(), &Limits::default());
    // The outputs were recorded with Kustomize 5.8.1, which names itself in the label of `managedByLabel`.
    match (built, read("expected.yaml").map(|it| it.replace("kustomize-v5.8.1", "kustomize-v5.8.3"))) {
        (Ok(built), Some(expected)) => {
            let found = built.to_yaml();
            (found != expected).then(|| first_difference(&expected, &found))
        }
        (Err(_), None) => None,
        (Ok(_), None) => Some("it builds, but must fail".to_owned()),
        (Err(error), Some(_)) => Some(format!("it fails: {error}")),
    }
}

#[test]
fn regression_cases_pass() {
    let Some(root) = skip::shared("faults/kustomize") else { return };
    let folders = fs::read_dir(root).expect("a readable directory").filter_map(Result::ok).map(|entry| entry.path());
    let wrong: Vec<String> = folders
        .filter(|folder| folder.join("input").is_dir())
        // This case expects Kustomize 5.8.1's refusal of `includeVolumeClaimTemplates`.
        .filter(|folder| !folder.ends_with("unreleased-label-field"))
        .filter_map(|folder| still_wrong(&folder).map(|why| format!("{}: {why}", folder.display())))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_regression_case_may_have_real_symbolic_links() {
    let case = tempfile::tempdir().expect("a temporary directory");
    let app = case.path().join("input/app");
    fs::create_dir_all(&app).expect("a directory is made");
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: one\n";
    for (path, text) in [
        ("target.txt", "app"),
        ("input/app/kustomization.yaml", "resources: [link.yaml]\n"),
        ("input/app/inside.yaml", map),
        ("input/outside.yaml", map),
    ] {
        fs::write(case.path().join(path), text).expect("a file is written");
    }
    let link = app.join("link.yaml");
    std::os::unix::fs::symlink("../outside.yaml", &link).expect("a link is made");
    assert_eq!(still_wrong(case.path()), None, "a link out of the kustomization must fail the build");

    fs::remove_file(&link).expect("the link is removed");
    std::os::unix::fs::symlink("inside.yaml", &link).expect("a link is made");
    fs::write(case.path().join("expected.yaml"), map).expect("a file is written");
    assert_eq!(still_wrong(case.path()), None);
}

#[test]
fn showcase_overlays_are_byte_identical() {
    let Some(root) = skip::shared("showcase") else { return };
    let tree = read_tree(&root);
    let overlays: Vec<String> =
        tree.paths().filter_map(|path| path.strip_suffix("/kustomization.yaml")).map(str::to_owned).collect();
    let program = skip::peer("WINDLASS_KUSTOMIZE");
    assert!(!overlays.is_empty(), "the showcase has overlays");
    let mut compared = 0;
    for overlay in &overlays {
        let built = kustomize_build(&tree, overlay, &KustomizeFlags::default(), &Limits::default());
        let Some(program) = &program else {
            // Every directory must build, even bases that refer to resources that only overlays generate.
            built.unwrap_or_else(|error| panic!("{overlay}: {error}"));
            continue;
        };
        let output = Command::new(program).arg("build").arg(root.join(overlay)).output().expect("kustomize runs");
        match built {
            Ok(built) => {
                let expected = String::from_utf8_lossy(&output.stdout);
                assert!(
                    output.status.success(),
                    "{overlay}: kustomize fails: {}",
                    String::from_utf8_lossy(&output.stderr)
                );
                let found = built.to_yaml();
                assert_eq!(found, expected, "{overlay}: {}", first_difference(&expected, &found));
            }
            Err(error) => assert!(!output.status.success(), "{overlay}: {error}"),
        }
        compared += 1;
    }
    println!("showcase: {} overlays build, {compared} compared", overlays.len());
}
