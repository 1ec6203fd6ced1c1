//! Tests of `windlass lint` on directories: its output, its fixes and its exit codes.

use std::fs;

use clap::Parser as _;
use serde_json::Value;
use tempfile::TempDir;

use super::run;
use crate::{
    args::{Arguments, Command},
    failure,
    tests::captured,
};

const ROLE: &str = "\
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: team
spec:
  sourceRepos: ['*']
  destinations: [{server: '*', namespace: '*'}]
  roles:
    - name: reader
      policies:
        # Everybody may look.
        - p, proj:team:reader, applications, list, team/*, allow
";

fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join(".git")).unwrap();
    fs::create_dir_all(folder.path().join("projects")).unwrap();
    fs::write(folder.path().join("projects/team.yaml"), ROLE).unwrap();
    fs::write(folder.path().join("broken.yaml"), "a: [1\n").unwrap();
    fs::write(folder.path().join(".git/config.yaml"), "a: [1\n").unwrap();
    folder
}

/// Runs `windlass lint OPTIONS PATH` and returns its exit code and standard output.
fn lint(folder: &TempDir, path: &str, options: &[&str]) -> (u8, String) {
    let path = folder.path().join(path);
    let line = [&["windlass", "lint"][..], options, &[path.to_str().unwrap()]].concat();
    let Command::Lint(options) = Arguments::try_parse_from(line).unwrap().command else { panic!("another command") };
    let (mut output, data, _) = captured();
    let result = run(&options, &mut output);
    output.flush().unwrap();
    (result.err().map_or(0, |error| failure::code(&error).unwrap()), data.text())
}

#[test]
fn text_output_shows_the_source_line_and_help() {
    let folder = folder();
    let (code, text) = lint(&folder, "projects", &[]);
    assert_eq!(code, 0, "a warning is not an error: {text}");
    let wanted = "projects/team.yaml:12:11: warning[project/role-policy]: ";
    let has_line = |start: &str, fact: &str| text.lines().any(|line| line.contains(start) && line.contains(fact));
    assert!(has_line(wanted, "`list`") && has_line("   = help: ", "`get`"), "{text}");
    assert!(text.contains("\n12 |         - p, proj:team:reader, applications, list, team/*, allow\n"), "{text}");
    assert!(!text.contains("broken.yaml"), "only findings in the given path are reported: {text}");
    assert_eq!(lint(&folder, "projects", &["--strict"]).0, 1);
    assert_eq!(lint(&folder, "", &[]).0, 1);
    assert_eq!(lint(&folder, "", &["--ignore", "yaml"]).0, 0);
    assert_eq!(lint(&folder, "", &["--rule", "yaml/syntax,nothing"]).0, 2);
    assert_eq!(lint(&folder, "absent", &[]).0, 2);
}

#[test]
fn findings_are_printed_as_json_and_sarif() {
    let folder = folder();
    let json: Value = serde_json::from_str(&lint(&folder, "", &["-o", "json"]).1).unwrap();
    let rules: Vec<&str> =
        json["findings"].as_array().unwrap().iter().map(|finding| finding["rule"].as_str().unwrap()).collect();
    assert_eq!(rules, ["yaml/syntax", "project/role-policy"]);
    let sarif: Value = serde_json::from_str(&lint(&folder, "", &["-o", "sarif"]).1).unwrap();
    assert_eq!(sarif["version"], "2.1.0");
    let run = &sarif["runs"][0];
    let result = &run["results"][1];
    let index = usize::try_from(result["ruleIndex"].as_u64().unwrap()).unwrap();
    assert_eq!(run["tool"]["driver"]["rules"][index]["id"], result["ruleId"]);
    let place = &result["locations"][0]["physicalLocation"];
    assert_eq!(place["artifactLocation"]["uri"], "projects/team.yaml", "paths are relative to the repository root");
    assert_eq!(place["region"]["startLine"], 12);
    let replacement = &result["fixes"][0]["artifactChanges"][0]["replacements"][0];
    assert_eq!(replacement["insertedContent"]["text"], ", get,");
}

#[test]
fn fixes_are_applied_once_and_reported() {
    let folder = folder();
    let (code, text) = lint(&folder, "projects", &["--fix"]);
    assert_eq!(code, 0);
    assert!(
        text.lines().any(|line| line.contains("projects/team.yaml:12: fixed: ") && line.contains("`get`")),
        "{text}"
    );
    let file = folder.path().join("projects/team.yaml");
    assert_eq!(fs::read_to_string(&file).unwrap(), ROLE.replace("list", "get"));
    assert_eq!(lint(&folder, "projects", &["--fix", "--strict"]), (0, String::new()));
}

#[test]
fn the_reach_of_a_policy_is_reported_but_is_not_a_finding() {
    let folder = folder();
    let policy = "apiVersion: windlass.io/v1alpha1\nkind: RolloutPolicy\nmetadata: {name: careful}\nspec:\n  steps:\n  \
                  - {name: canary, take: 1, soak: 10m}\n  - {name: fleet, maxUpdate: 20%}\n";
    fs::write(folder.path().join("policy.yaml"), policy).unwrap();
    let (code, text) = lint(&folder, "policy.yaml", &["--strict"]);
    assert_eq!(code, 0, "{text}");
    let headline = "policy.yaml:3: RolloutPolicy argocd/careful: a bad commit whose failure shows immediately reaches \
         at most this many Applications: 1\n";
    assert!(text.contains(headline), "{text}");
    assert!(text.contains("\n  fleet   100 %    20 %           100 %\n"), "{text}");
    let json: Value = serde_json::from_str(&lint(&folder, "policy.yaml", &["-o", "json"]).1).unwrap();
    assert_eq!((&json["findings"], &json["policies"][0]["reached"]), (&Value::Array(vec![]), &Value::from(1)));
    assert_eq!(json["policies"][0]["steps"][1]["neverHealthy"], "20 %");
    assert_eq!(
        lint(&folder, "projects", &["--rule", "policy"]),
        (0, String::new()),
        "only policies in the given paths are reported"
    );
    assert_eq!(lint(&folder, "policy.yaml", &["--ignore", "policy"]), (0, String::new()));
    let never = policy.replace("take: 1,", "take: 1, window: {schedule: 0 9 30 2 *, duration: 8h},");
    fs::write(folder.path().join("policy.yaml"), never).unwrap();
    let (code, text) = lint(&folder, "policy.yaml", &[]);
    assert!(code == 1 && text.contains("error[policy/closed-window]"), "{text}");
}
