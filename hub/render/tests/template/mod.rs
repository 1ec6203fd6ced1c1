//! A test helper that runs the equivalent of `helm template` on a directory, with command-line arguments.

use std::{fs, path::Path};

use windlass_render::{
    ChartLocation, HelmOptions, HelmValues, Limits, MemoryTree, Randomness, TimeAndSeed, helm_release_name,
    helm_show_only, helm_template, helm_text,
};

const CIRCUMSTANCES: TimeAndSeed = TimeAndSeed { now_millis: 1_760_000_000_000, seed: [7; 32] };

/// Renders the chart in `folder/chart`. File names in `arguments` are relative to `folder`.
pub(crate) fn render(folder: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    let mut options = HelmOptions {
        release: "rel".to_owned(),
        namespace: "ns".to_owned(),
        kube_version: "1.34".to_owned(),
        include_crds: true,
        chance: Randomness::Fresh(CIRCUMSTANCES),
        ..HelmOptions::default()
    };
    let (mut values, mut shown) = (HelmValues::default(), Vec::new());
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match *argument {
            "--skip-schema-validation" => options.skip_schema_validation = true,
            "--skip-tests" => options.skip_tests = true,
            "--no-hooks" => options.skip_hooks = true,
            "--is-upgrade" => options.is_upgrade = true,
            "--skip-crds" => {}
            option => {
                let value = (*arguments.next().expect("a valid test case")).to_owned();
                match option {
                    "--values" => values
                        .files
                        .push((value.clone(), fs::read(folder.join(&value)).expect("a valid test case").into())),
                    "--show-only" => shown.push(value),
                    "--set" => values.typed.push(value),
                    "--set-string" => values.texts.push(value),
                    "--set-json" => values.json.push(value),
                    "--set-file" => values.contents.push(value),
                    "--set-literal" => values.literals.push(value),
                    "--api-versions" => options.api_versions.push(value),
                    "--kube-version" => options.kube_version = value,
                    "--name-template" => {
                        options.release =
                            helm_release_name(&value, CIRCUMSTANCES).map_err(|error| error.to_string())?;
                    }
                    other => panic!("an option that this test does not know: {other}"),
                }
            }
        }
    }
    let mut tree = MemoryTree::default();
    gather(&folder.join("chart"), "chart", &mut tree);
    let read = |name: &str| fs::read(folder.join(name)).map_err(|error| error.to_string());
    let documents =
        helm_template(ChartLocation::Directory(&tree, "chart"), &values, &read, &options, &Limits::default());
    let text = documents.map(|documents| helm_text(&documents)).map_err(|error| error.to_string())?;
    if shown.is_empty() {
        return Ok(text);
    }
    Ok(shown.iter().flat_map(|pattern| helm_show_only(&text, pattern)).collect())
}

fn gather(directory: &Path, name: &str, tree: &mut MemoryTree) {
    for entry in fs::read_dir(directory).expect("a valid test case") {
        let path = entry.expect("a valid test case").path();
        let name =
            format!("{name}/{}", path.file_name().expect("a valid test case").to_str().expect("a valid test case"));
        if path.is_dir() {
            gather(&path, &name, tree)
        } else {
            tree.insert(&name, fs::read(&path).expect("a valid test case"))
        }
    }
}
