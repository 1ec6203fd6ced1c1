//! Tests the release: the files that `deploy/release` builds and publishes, the systemd units and the workflow.

mod images;
mod machine;
mod release;

use std::{
    env,
    ffi::OsStr,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, Workdir, skip, workspace_root};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const NAMES: [&str; 3] = ["windlass", "windlass-hub", "windlass-agent"];
/// The timeout of one command. The longest ones compress three debug binaries, or install a Debian system.
const COMMAND_TIME_MAX: &str = "900s";

/// Returns a command that runs at the root of the checkout, and is stopped after [`COMMAND_TIME_MAX`].
fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command
        .args(["--kill-after=30s", COMMAND_TIME_MAX])
        .arg(program)
        .current_dir(workspace_root())
        .stdin(Stdio::null());
    command
}

/// Runs a command, and returns its standard output. Fails if the command fails.
fn output(command: &mut Command) -> Result<String> {
    let result = command.output().with_context(|| format!("run {command:?}"))?;
    let [stdout, stderr] = [result.stdout, result.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    ensure!(result.status.success(), "{command:?}: {}\n{stdout}{stderr}", result.status);
    Ok(stdout.trim_end().to_owned())
}

/// Returns the path of buildah, or reports a skip if this test cannot build images.
fn buildah() -> Option<PathBuf> {
    if !fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        skip::without_peer("building images needs root");
        return None;
    }
    skip::peer("WINDLASS_BUILDAH")
}

fn is_long_run() -> bool {
    let is_long = short_or_long(false, true);
    if !is_long {
        skip::skipped("runs only with WINDLASS_LONG=1");
    }
    is_long
}

/// Packages the binaries under test into `out`. Returns `false` after reporting a skip if a tool is missing.
fn build_release(out: &Path, arguments: &[&str]) -> Result<bool> {
    if buildah().and_then(|_| skip::peer("WINDLASS_SYFT")).and_then(|_| skip::peer("WINDLASS_HELM")).is_none() {
        return Ok(false);
    }
    let mut build = command("deploy/release/build");
    output(
        build.args(["--any-glibc", "--binaries"]).arg(Binaries::locate()?.dir()).arg("--out").arg(out).args(arguments),
    )?;
    Ok(true)
}

#[test]
fn systemd_rates_the_exposure_of_the_units_at_3_or_less() -> Result<()> {
    let Some(analyze) = skip::peer("WINDLASS_SYSTEMD_ANALYZE") else { return Ok(()) };
    // The threshold is in tenths of the rating.
    let rate = |unit: &Path| output(command(&analyze).args(["security", "--offline=true", "--threshold=30"]).arg(unit));
    for unit in ["deploy/hub/windlass-hub.service", "deploy/agent/windlass-agent.service"] {
        rate(Path::new(unit))?;
    }
    let folder = Workdir::new("units")?;
    let open = folder.write("open.service", "[Service]\nExecStart=/bin/true\nUser=windlass\n")?;
    ensure!(rate(&open).is_err(), "a unit without a sandbox passes the threshold");
    Ok(())
}

#[test]
fn the_release_workflow_uses_the_tested_toolchain_and_tools() -> Result<()> {
    let read = |path: &str| fs::read_to_string(workspace_root().join(path));
    let workflow = read(".github/workflows/release.yml")?;
    ensure!(workflow.contains(&format!("/rust:{}-", read(".ci/toolchain")?.trim())), "the Rust versions differ");
    let syft = workflow.split_whitespace().find(|word| word.starts_with("syft==")).context("no version of syft")?;
    ensure!(read("tests/tools/install")?.contains(syft), "tests/tools/install does not install {syft}");
    Ok(())
}

#[test]
fn every_command_has_a_man_page_with_its_flags_and_examples() -> Result<()> {
    if !skip::has_program("python3") {
        return Ok(());
    }
    let (folder, binaries) = (Workdir::new("man")?, Binaries::locate()?);
    for name in NAMES {
        let mut generate = command("deploy/release/manpages");
        generate.arg(binaries.path(name)?).arg("1").arg(folder.path()).env("WINDLASS_HUB_DATA", "/of/the/builder");
        output(&mut generate)?;
    }
    let reference = fs::read_to_string(workspace_root().join("deploy/docs/reference/cli.md"))?;
    let listed = reference.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    for name in listed.filter(|name| name.starts_with("windlass")).chain(["windlass app actions run"]) {
        ensure!(folder.join(format!("{}.1", name.replace(' ', "_"))).is_file(), "{name} has no page");
    }
    for words in
        [&["windlass", "app", "sync"][..], &["windlass", "app"], &["windlass-hub", "init"], &["windlass-agent"]]
    {
        let page = fs::read_to_string(folder.join(format!("{}.1", words.join("_"))))?;
        let page = page.replace("\\-", "-").replace("\\(aq", "'").replace("\\(ga", "`");
        let help = output(command(binaries.path(words[0])?).args(&words[1..]).arg("--help").env_clear())?;
        for word in help.split_whitespace().filter(|word| !word.ends_with(':')) {
            ensure!(page.contains(word), "the page of {words:?} lacks {word:?}");
        }
        ensure!(page.contains(".SH EXAMPLES") && !page.contains("/of/the/builder"), "{page}");
    }
    Ok(())
}

/// `cargo install` leaves one binary and removes its checkout, so the demo may need neither.
#[test]
fn the_demo_runs_from_a_single_binary_outside_the_checkout() -> Result<()> {
    if !is_long_run() {
        return Ok(());
    }
    let folder = Workdir::new("installed")?;
    fs::copy(Binaries::locate()?.path("windlass")?, folder.join("windlass"))?;
    // The checkout and the other binaries are hidden in a mount namespace of the test.
    let script =
        r#"for place; do [ ! -d "$place" ] || mount -t tmpfs none "$place" || exit; done; exec ./windlass demo --once"#;
    let mut demo = command("unshare");
    demo.args(["--map-root-user", "--mount", "sh", "-c", script, "sh"])
        .arg(Binaries::locate()?.dir())
        .arg(workspace_root());
    demo.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path))).env("HOME", folder.path());
    output(demo.current_dir(folder.path())).map(drop)
}
