//! Tests of the time budget of `.ci/run`, and of the checks with which `.ci/test` starts.

use std::{fs, process::Command};

use anyhow::Result;
use windlass_tests::{Workdir, keys::script, workspace_root};

/// A copy of `.ci` in which shell commands replace some scripts.
struct Checkout(Workdir);

impl Checkout {
    fn with(stand_ins: &[(&str, &str)]) -> Result<Self> {
        let folder = Workdir::new("ci")?;
        assert!(Command::new("cp").arg("-R").arg(workspace_root().join(".ci")).arg(folder.path()).status()?.success());
        for directory in ["tests/tools", "tests/node"] {
            fs::create_dir_all(folder.join(directory))?;
        }
        stand_ins.iter().try_for_each(|(path, command)| script(&folder.join(path), command))?;
        Ok(Self(folder))
    }

    /// Returns a checkout in which each `.ci/test` passes two tests and skips one, and then runs `command`.
    fn with_parts(command: &str) -> Result<Self> {
        let parts = "case $1:$2 in list:) echo upgrade; echo pods; echo slow; echo fast ;; \
            check:pods) echo no root; exit 1 ;; minutes:slow) echo 70 ;; minutes:*) echo 0 ;; esac";
        let test = format!("mkdir -p target/ci; echo 2 0 1 >target/ci/counts; {command}");
        Self::with(&[(".ci/parts", parts), (".ci/test", &test)])
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, expected: &[&str]) -> Result<()> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{line} 2>&1")]).current_dir(self.0.path());
        let output = shell.env_clear().env("PATH", std::env::var("PATH")?).env("GIT_DIR", "absent").output()?;
        let printed = String::from_utf8(output.stdout)?;
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert!(expected.iter().all(|text| printed.contains(text)), "{printed}");
        Ok(())
    }
}

#[test]
fn ci_names_the_parts_that_cannot_run_or_do_not_fit() -> Result<()> {
    let expected = ["--long pods: no root", "--long slow: too little", "\n6 passed, 0 failed, 5 skipped\n"];
    Checkout::with_parts("")?.expect(".ci/run", 0, &expected)
}

#[test]
fn ci_fails_if_any_part_fails() -> Result<()> {
    for part in ["", "upgrade", "fast"] {
        Checkout::with_parts(&format!("[ \"$2\" != '{part}' ]"))?.expect(".ci/run", 1, &[" 1 failed"])?;
    }
    Ok(())
}

#[test]
fn ci_stops_at_its_budget_but_always_runs_the_upgrade_tests() -> Result<()> {
    let checkout = Checkout::with_parts("[ \"$2\" != fast ] || tail -f /dev/null")?;
    for budget in [0, 33] {
        let expected = ["==== upgrade", "left out: .ci/test --long fast", "\n4 passed, 0 failed"];
        checkout.expect(&format!("WINDLASS_CI_SECONDS={budget} .ci/run"), 0, &expected)?;
    }
    Ok(())
}

#[test]
fn missing_tools_are_one_error_in_ci() -> Result<()> {
    let checkout = Checkout::with(&[("tests/tools/missing", "echo go: absent; echo node: absent")])?;
    checkout.expect("CI=true .ci/test", 1, &["go: absent\n  node: absent\nerror: "])
}

#[test]
fn a_named_part_that_cannot_run_fails() -> Result<()> {
    let checkout =
        Checkout::with(&[("tests/tools/missing", ""), ("tests/node/run", "echo no cgroup v1 >&2; exit 77")])?;
    checkout.expect(".ci/test --long hub-pods", 1, &["no cgroup v1"])
}
