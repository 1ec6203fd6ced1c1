//! Tests of `.ci/affected` and `.ci/parts`, which select the tests for `.ci/quick`.

use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
};

use windlass_tests::workspace_root;

const TIDY: &str = "package(windlass-tests) & test(/^tidy::/)";

fn selection(path: &str) -> Vec<String> {
    run_script(".ci/affected", &[], path)
}

fn run_script(script: &str, arguments: &[&str], path: &str) -> Vec<String> {
    let mut script = Command::new(workspace_root().join(script));
    let mut child = script.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // A script that reads no input may have exited already.
    let _ = writeln!(child.stdin.take().unwrap(), "{path}");
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{path}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

fn module(name: &str) -> String {
    format!("package(windlass-tests) & test(/^{name}::/)")
}

#[test]
fn unmapped_product_code_selects_its_dependents_and_all_end_to_end_tests() {
    for (path, package) in [("hub/raft/src/log.rs", "windlass-raft"), ("hub/cli/src/command/new.rs", "windlass")] {
        let dependents = format!("rdeps({package}) - package(windlass-tests)");
        assert_eq!(selection(path), ["package(windlass-tests)", TIDY, &dependents, "web"]);
    }
}

#[test]
fn a_command_or_handler_selects_only_its_mapped_modules() {
    let (plan, cli) = (module("plan"), "rdeps(windlass) - package(windlass-tests)");
    assert_eq!(selection("hub/cli/src/command/plan/local.rs"), [&plan, TIDY, cli]);
    let api = "rdeps(windlass-hub-api) - package(windlass-tests)";
    assert_eq!(selection("hub/api/src/subresources/plan.rs"), [&plan, TIDY, api, "web"]);
}

#[test]
fn the_end_to_end_map_names_existing_files_and_modules() {
    let root = workspace_root();
    let map = fs::read_to_string(root.join(".ci/end-to-end-map")).unwrap();
    for line in map.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (pattern, modules) = line.split_once(' ').unwrap_or_else(|| panic!("no module in the line `{line}`"));
        let mut list = Command::new("git");
        let files = list.args(["ls-files", "--cached", "--others", pattern]).current_dir(&root).output().unwrap();
        assert!(!files.stdout.is_empty(), "no file matches {pattern}");
        for name in modules.split_whitespace().filter(|name| !["-", "web"].contains(name)) {
            assert!(root.join(format!("tests/it/{name}.rs")).is_file(), "{pattern}: there is no module {name}");
        }
    }
}

#[test]
fn a_test_file_selects_only_the_crates_that_compile_it() {
    assert_eq!(selection("hub/source/src/tests/work.rs"), ["package(windlass-hub)", "package(windlass-source)", TIDY]);
}

#[test]
fn an_end_to_end_module_selects_the_modules_that_use_it() {
    let selected = selection("tests/it/fleet/hub.rs");
    assert!(selected.contains(&module("delivery")) && !selected.contains(&module("packages")), "{selected:?}");
}

#[test]
fn a_page_of_the_manual_selects_no_product_test() {
    assert_eq!(selection("deploy/docs/README.md"), [TIDY]);
}

#[test]
fn a_page_that_a_node_script_reads_selects_the_node_tests() {
    for path in ["deploy/docs/how-to/install-on-kubernetes.md", "deploy/docs/how-to/upgrade.md"] {
        assert!(selection(path).contains(&module("node")), "{path}");
    }
}

#[test]
fn a_change_names_the_long_parts_that_cover_its_paths() {
    let parts = |path: &str| run_script(".ci/parts", &["affected"], path);
    assert_eq!(parts("hub/template/src/go.rs"), ["upgrade", "comparisons"]);
    assert_eq!(parts("hub/store/src/lib.rs"), ["upgrade", "faults"]);
    assert_eq!(parts("deploy/docs/README.md"), [""; 0]);
    assert_eq!(parts("Cargo.lock"), run_script(".ci/parts", &["list"], ""));
}

#[test]
fn an_unknown_file_selects_everything() {
    for path in ["Cargo.lock", "tests/harness/skip.rs", "deploy/new/file.yaml"] {
        assert_eq!(selection(path), ["all()", TIDY, "web"], "{path}");
    }
}
