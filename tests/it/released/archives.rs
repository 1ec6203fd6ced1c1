//! Runs a test on each archive, with the wall clock set to that archive's date.
//!
//! Agents and TLS clients run inside the test, so the test starts itself again in a process that has this clock.

use std::{
    env, fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use windlass_chaos::shim::Clock;
use windlass_tests::{Binaries, Tools, Workdir, scenario, workspace_root};

/// The variable that gives the child process its archive.
const ARCHIVE: &str = "WINDLASS_ARCHIVE";
/// The time from the creation of an archive to the upgrade.
const UPGRADE_DELAY: Duration = Duration::from_secs(3_600);

/// Runs `test` once for each selected archive. The test gets its data from [`unpack`].
pub(super) fn for_each_archive(
    is_selected: fn(&Workdir) -> bool,
    test: impl Future<Output = Result<()>>,
) -> Result<()> {
    for_each_archive_after(UPGRADE_DELAY, |_, archive| is_selected(archive), test)
}

/// As [`for_each_archive`], at another age of the archives. `is_selected` also gets the archive's path.
pub(super) fn for_each_archive_after(
    age: Duration,
    is_selected: impl Fn(&Path, &Workdir) -> bool,
    test: impl Future<Output = Result<()>>,
) -> Result<()> {
    if env::var_os(ARCHIVE).is_some() {
        return scenario(test);
    }
    // The tests mostly wait, so all archives run at once.
    let mut running = Vec::new();
    for entry in fs::read_dir(workspace_root().join("tests/data/released"))? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "gz") {
            continue;
        }
        let archive = unpack_file(&path)?;
        if is_selected(&path, &archive) {
            let date = fs::metadata(archive.join("objects"))?.mtime() + i64::try_from(age.as_secs())?;
            let clock = Clock::new(&archive.join("clock"))?;
            clock.set(date - i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?)?;
            running.push((rerun_test(&path, &clock)?, path, archive));
        }
    }
    ensure!(!running.is_empty(), "no archive has the data for this test");
    let mut failed = Vec::new();
    for (child, path, _clock_folder) in running {
        let output = child.wait_with_output()?;
        if !output.status.success() || !String::from_utf8_lossy(&output.stdout).contains(" 1 passed") {
            failed.push(path);
        }
    }
    ensure!(failed.is_empty(), "the test has not passed with {failed:?}");
    Ok(())
}

fn rerun_test(archive: &Path, clock: &Clock) -> Result<Child> {
    let mut child = Command::new(env::current_exe()?);
    child.args(["--exact", "--nocapture", thread::current().name().context("the test has no name")?]);
    // Builds and downloads need the real clock. If the tools are missing, the child reports that.
    child.env("WINDLASS_BIN_DIR", Binaries::locate()?.dir());
    child.envs(Tools::locate().ok().map(|tools| ("WINDLASS_TOOLS_BIN", tools.bin().to_owned())));
    Ok(child.env(ARCHIVE, archive).envs(clock.environment()).stdout(Stdio::piped()).spawn()?)
}

/// Returns a new copy of the archive under test.
pub(super) fn unpack() -> Result<Workdir> {
    unpack_file(Path::new(&env::var_os(ARCHIVE).context("the test does not run in for_each_archive")?))
}

fn unpack_file(path: &Path) -> Result<Workdir> {
    let folder = Workdir::new("released")?;
    let tar = Command::new("tar").arg("-xzf").arg(path).arg("-C").arg(folder.path()).status()?;
    ensure!(tar.success(), "{} cannot be unpacked", path.display());
    Ok(folder)
}
