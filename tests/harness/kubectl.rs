//! Runs the real kubectl against a control plane or a hub.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{io::AsyncWriteExt as _, time::timeout};

use crate::Tools;

/// The timeout for one kubectl command.
const DEADLINE: Duration = Duration::from_secs(120);

/// A kubectl runner that is bound to one kubeconfig.
#[derive(Clone, Debug)]
pub struct Kubectl {
    name: String,
    program: PathBuf,
    kubeconfig: PathBuf,
    cache: PathBuf,
}

impl Kubectl {
    /// Creates a runner for a kubeconfig. `name` identifies the server in errors, and `cache` is kubectl's cache
    /// directory.
    pub fn new(name: &str, kubeconfig: &Path, cache: &Path) -> Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            program: Tools::locate()?.path("kubectl")?,
            kubeconfig: kubeconfig.to_owned(),
            cache: cache.to_owned(),
        })
    }

    /// Runs kubectl and returns its stdout. If it fails, the error contains its stderr.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        self.run_with_input(arguments, "").await
    }

    /// As [`Self::run`], with `input` on its standard input (for `-f -`).
    pub async fn run_with_input(&self, arguments: &[&str], input: &str) -> Result<String> {
        let what = format!("kubectl {}", arguments.join(" "));
        let mut child = tokio::process::Command::new(&self.program)
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .arg("--cache-dir")
            .arg(&self.cache)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("start kubectl")?;
        let mut stdin = child.stdin.take().context("kubectl has an input")?;
        let run = async {
            // Ignore errors, because a command that reads no input may have closed stdin.
            let _ = stdin.write_all(input.as_bytes()).await;
            drop(stdin);
            child.wait_with_output().await
        };
        let output = timeout(DEADLINE, run)
            .await
            .with_context(|| format!("{what}: timed out after {} s", DEADLINE.as_secs()))?
            .context("run kubectl")?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{what} on {}: {}", self.name, said.trim());
        String::from_utf8(output.stdout).with_context(|| format!("the output of {what} is not UTF-8"))
    }

    /// Applies one or more YAML documents with `kubectl apply -f -`.
    pub async fn apply(&self, manifests: &str) -> Result<String> {
        self.run_with_input(&["apply", "-f", "-"], manifests).await
    }
}
