//! Tests backup and restore with real hubs, including scheduled backups to a directory and to S3.

mod aws_mock;
mod held;
mod identities;
mod incomplete;
mod lost_hub;
mod minio;
mod object_lock;
mod restore;
mod runbook;
mod scheduled;
mod suspended;

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use windlass_chaos::cluster::group::Group;
use windlass_tests::Binaries;

const COMMAND_SECONDS_MAX: &str = "300";
/// The exit code of `timeout` after it has killed the command.
const KILLED: i32 = 137;

/// Restarts the first hub with `section` as the `[backup]` section of its configuration.
async fn restart_with_schedule(group: &mut Group, section: &str) -> Result<()> {
    let config = group.config(0)?.to_owned();
    let before = std::fs::read_to_string(&config)?;
    std::fs::write(&config, format!("{}{section}", before.split("[backup]").next().unwrap_or_default()))?;
    if group.is_running(0)? {
        group.terminate(0).await?;
    }
    group.restart(0)?;
    group.ready(0).await
}

/// The exit code, stdout and stderr of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs `windlass` or `windlass-hub` to completion. Only `windlass` uses the kubeconfig.
pub(crate) fn run(program: &str, kubeconfig: &Path, arguments: &[&str]) -> Result<CommandOutput> {
    // A command that hangs must fail with its output, not block the test run.
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "--foreground", COMMAND_SECONDS_MAX]).arg(Binaries::locate()?.path(program)?);
    command.args(arguments).env("WINDLASS_KUBECONFIG", kubeconfig).stdin(Stdio::null());
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL"] {
        command.env_remove(name);
    }
    let output = command.output().with_context(|| format!("run {program}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code().with_context(|| format!("{program} was killed"))?;
    anyhow::ensure!(code != KILLED, "{program} {arguments:?} did not finish: {}", text(&output.stderr));
    Ok(CommandOutput { code, out: text(&output.stdout), err: text(&output.stderr) })
}

impl CommandOutput {
    /// Returns stdout, or an error if the command failed.
    pub(crate) fn expect_success(self) -> Result<String> {
        anyhow::ensure!(self.code == 0, "exit code {}: {}{}", self.code, self.out, self.err);
        Ok(self.out)
    }

    /// Checks that the command failed with exactly one `error:` line, and that stderr contains all of `parts`.
    pub(crate) fn expect_failure(self, parts: &[&str]) -> Result<()> {
        anyhow::ensure!(self.code != 0, "the command succeeded unexpectedly: {}", self.out);
        let lines = self.err.lines().filter(|line| line.starts_with("error: ")).count();
        anyhow::ensure!(lines == 1, "expected exactly one error line: {}", self.err);
        for part in parts {
            anyhow::ensure!(self.err.contains(part), "{:?} does not contain {part:?}", self.err);
        }
        Ok(())
    }
}

/// Converts a path to a command-line argument.
pub(crate) fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}
