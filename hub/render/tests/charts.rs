//! Compares chart rendering with recorded `helm template` output, for the public charts and small rule tests in
//! `$WINDLASS_TEST_INPUTS/conformance/helm`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;
use windlass_formats::yaml;

use crate::{skip, template::render};

/// How closely a result matches Helm's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Exact,
    /// The same data with different formatting, or the same failure with a different message.
    Same,
    Different,
}

#[test]
fn charts_render_as_helm_renders_them() {
    let Some(root) = skip::shared("conformance/helm") else { return };
    let only = std::env::var("WINDLASS_CHARTS").unwrap_or_default();
    let mut found: BTreeMap<(bool, Match), usize> = BTreeMap::new();
    let mut report = String::new();
    for folder in folders(&root) {
        let is_rule = folder.parent().is_some_and(|parent| parent.ends_with("rules"));
        let cases: Value = serde_json::from_slice(&fs::read(folder.join("cases.json")).expect("a valid test case"))
            .expect("a valid test case");
        let name = folder.strip_prefix(&root).expect("a valid test case").display().to_string();
        for case in cases["cases"].as_array().expect("a valid test case") {
            let title = format!("{name} / {}", case["case"].as_str().expect("a valid test case"));
            // These outputs list the capabilities of Helm 4.2.4. `charts/default-capabilities.txt` has the current ones.
            let is_outdated = name == "rules/capabilities" && case["result"] == "exact";
            if !title.contains(&only) || is_outdated {
                continue;
            }
            let (result, difference) = compare(&folder, case);
            *found.entry((is_rule, result)).or_default() += 1;
            if result != Match::Exact {
                report.push_str(&format!("{title}: {result:?}\n{difference}\n"));
            }
        }
    }
    let count = |is_rule, result| found.get(&(is_rule, result)).copied().unwrap_or_default();
    let share = |is_rule: bool, results: &[Match]| {
        let all: usize =
            [Match::Exact, Match::Same, Match::Different].map(|result| count(is_rule, result)).iter().sum();
        let good: usize = results.iter().map(|result| count(is_rule, *result)).sum();
        good * 100 / all.max(1)
    };
    println!("{report}{found:?}");
    if only.is_empty() {
        assert!(share(false, &[Match::Exact]) >= 95, "{report}");
        assert!(share(false, &[Match::Exact, Match::Same]) >= 99, "{report}");
        assert!(share(true, &[Match::Exact, Match::Same]) >= 99, "{report}");
    }
}

fn folders(root: &Path) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for place in [root.to_owned(), root.join("rules")] {
        let entries =
            fs::read_dir(place).expect("a valid test case").map(|entry| entry.expect("a valid test case").path());
        folders.extend(entries.filter(|path| path.join("cases.json").exists()));
    }
    folders.sort();
    folders
}

fn compare(folder: &Path, case: &Value) -> (Match, String) {
    let arguments: Vec<&str> =
        case["args"].as_array().expect("a valid test case").iter().filter_map(Value::as_str).collect();
    let printed = render(folder, &arguments);
    if case["result"] == "error" {
        let message = case["error"]
            .as_str()
            .expect("a valid test case")
            .replace("Use --debug flag to render out invalid YAML", "");
        let message = message.strip_prefix("Error: ").unwrap_or(&message).trim().to_owned();
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        return match printed {
            Ok(_) => (Match::Different, format!("  rendered, but helm fails with {message}")),
            Err(error) => {
                let lines = message.lines().filter(|line| !line.starts_with("level=") && !line.trim().is_empty());
                let is_reported =
                    lines.map(words).all(|line| words(&error).contains(line.trim_start_matches("Error: ")));
                (if is_reported { Match::Exact } else { Match::Same }, format!("  - {message}\n  + {error}"))
            }
        };
    }
    let expected = folder.join("expected").join(format!("{}.yaml", case["case"].as_str().expect("a valid test case")));
    let expected = fs::read(expected).expect("a valid test case");
    let printed = match printed {
        Ok(printed) => printed,
        Err(error) => return (Match::Different, format!("  {error}")),
    };
    if printed == expected {
        return (Match::Exact, String::new());
    }
    let masks: BTreeMap<usize, BTreeSet<String>> = case["changes"].as_array().into_iter().flatten().map(mask).collect();
    let (ours, theirs) = (data(&printed, &masks), data(&expected, &masks));
    if !masks.is_empty() && ours == theirs {
        return (Match::Exact, String::new());
    }
    let sorted = |mut data: Vec<String>| {
        data.sort();
        data
    };
    let result = if sorted(ours) == sorted(theirs) { Match::Same } else { Match::Different };
    (result, first_difference(&printed, &expected))
}

fn mask(change: &Value) -> (usize, BTreeSet<String>) {
    let document = usize::try_from(change["document"].as_u64().expect("a valid test case")).expect("a valid test case");
    let paths = change["paths"].as_array().expect("a valid test case").iter().filter_map(Value::as_str);
    (document, paths.map(|path| format!("/{path}")).collect())
}

fn data(text: &[u8], masks: &BTreeMap<usize, BTreeSet<String>>) -> Vec<String> {
    let text = String::from_utf8_lossy(text);
    let text = format!("\n{text}");
    let documents = text.split("\n---").filter(|document| !document.trim().is_empty());
    let read = |(index, document): (usize, &str)| {
        let options = yaml::Options {
            dialect: yaml::Dialect::Kyaml,
            duplicates: yaml::DuplicateKeys::LastWins,
            ..yaml::Options::default()
        };
        let mut value = match yaml::values(document.as_bytes(), &options) {
            Ok(mut documents) if !documents.is_empty() => documents.remove(0).value,
            _ => Value::from(document.trim()),
        };
        for path in masks.get(&index).into_iter().flatten() {
            if let Some(place) = value.pointer_mut(path) {
                *place = Value::Null;
            }
        }
        value.to_string()
    };
    documents.enumerate().map(read).filter(|text| text != "null").collect()
}

fn first_difference(ours: &[u8], theirs: &[u8]) -> String {
    let (ours, theirs) = (String::from_utf8_lossy(ours), String::from_utf8_lossy(theirs));
    let (ours, theirs): (Vec<&str>, Vec<&str>) = (ours.lines().collect(), theirs.lines().collect());
    let line = ours.iter().zip(&theirs).position(|(ours, theirs)| ours != theirs);
    let line = line.unwrap_or_else(|| ours.len().min(theirs.len()));
    let shown = |lines: &[&str], mark: &str| {
        let part = lines.iter().skip(line.saturating_sub(2)).take(8);
        part.map(|text| format!("  {mark} {}\n", text.chars().take(200).collect::<String>())).collect::<String>()
    };
    format!("  line {}\n{}{}", line + 1, shown(&theirs, "-"), shown(&ours, "+"))
}
