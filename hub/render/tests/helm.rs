//! Tests surprising `helm template` behavior with small charts, one per file.
//!
//! A case is a text archive like the Kustomize cases. `chart` is the chart, `arguments` the command line, and
//! `expected.yaml` the output of the real `helm`. If that fails, `error.txt` has text that our error must contain. If
//! `WINDLASS_REFERENCE_HELM` points to the binary, every case is also checked against it, and `WINDLASS_CASES=write`
//! records its output in cases that have neither file.

use std::{fs, path::Path, process::Command};

use crate::{archive::parse, skip, template};

#[test]
fn small_charts_render_as_helm_renders_them() {
    check_all(None);
}

#[test]
fn the_recorded_results_are_those_of_helm() {
    let Some(program) = skip::peer("WINDLASS_REFERENCE_HELM") else { return };
    check_all(Some(&program));
}

fn check_all(program: Option<&Path>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/charts");
    let mut cases: Vec<_> = fs::read_dir(folder).expect("cases").map(|entry| entry.expect("a case").path()).collect();
    cases.sort();
    let wrong: Vec<String> = cases
        .iter()
        .filter_map(|case| {
            let why = check(case, program).err()?;
            Some(format!("{}: {why}", case.file_stem()?.display()))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(cases.len() > 10, "{} cases", cases.len());
}

/// Runs one case. The error describes the mismatch.
fn check(path: &Path, program: Option<&Path>) -> Result<(), String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let mut files = parse(&text);
    let (expected, error) = (files.remove("expected.yaml"), files.remove("error.txt"));
    let arguments = files.remove("arguments").unwrap_or_default();
    let arguments: Vec<&str> = arguments.lines().collect();
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    for (name, text) in &files {
        let place = folder.path().join(name);
        fs::create_dir_all(place.parent().expect("a directory")).expect("a directory is made");
        fs::write(place, text).expect("a file is written");
    }
    let ours = template::render(folder.path(), &arguments);
    let ours = ours.map(|text| String::from_utf8_lossy(&text).into_owned());
    let real = program.map(|program| real(program, folder.path(), &arguments));
    let expected = match (expected, error, &real) {
        (Some(yaml), None, _) => Ok(yaml),
        (None, Some(error), _) => Err(error.trim().to_owned()),
        (None, None, Some(real)) if std::env::var("WINDLASS_CASES").is_ok_and(|wish| wish == "write") => {
            let (name, printed) = match real {
                Ok(yaml) => ("expected.yaml", yaml),
                Err(error) => ("error.txt", error),
            };
            fs::write(path, format!("{text}-- {name} --\n{printed}")).expect("a case is written");
            return Ok(());
        }
        _ => return Err("has no result".to_owned()),
    };
    match (&expected, &ours) {
        (Ok(expected), Ok(ours)) if expected == ours => {}
        (Err(expected), Err(ours)) if ours.contains(expected) => {}
        _ => return Err(format!("expected {expected:?}\n  ours {ours:?}")),
    }
    match (&expected, real) {
        (Ok(expected), Some(Ok(real))) if *expected != real => Err(format!("helm prints {real:?}")),
        (Ok(_), Some(Err(error))) => Err(format!("helm fails: {error}")),
        (Err(_), Some(Ok(real))) => Err(format!("helm prints {real:?}")),
        _ => Ok(()),
    }
}

pub(crate) fn real(program: &Path, folder: &Path, arguments: &[&str]) -> Result<String, String> {
    let fixed = ["template", "rel", "chart", "--namespace", "ns", "--kube-version", "1.34", "--include-crds"];
    let output = Command::new(program).args(fixed).args(arguments).current_dir(folder).output().expect("helm runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    // Remove the text that Helm's CLI adds around the error.
    let error = text(&output.stderr).replace("\nUse --debug flag to render out invalid YAML\n", "");
    Err(error.trim_start_matches("Error: ").to_owned())
}
