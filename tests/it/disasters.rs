//! Follows the runbooks of the page "Recover from a disaster" with real hubs.
//!
//! The commands come from the page's `sh` blocks, with the paths of the test. The tests stop and start hubs themselves
//! where the page uses `systemctl`.

mod lost_admin_hub;
mod lost_key;
mod lost_majority;
mod stuck_hub;

use std::{env, fs, path::Path, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::json;
use tokio::{process::Command, time::timeout};
use windlass_chaos::cluster::group::Group;
use windlass_tests::{Binaries, WAIT_DEADLINE, wait_until, workspace_root};

use crate::backup::text;

const PAGE: &str = "deploy/docs/how-to/disaster-recovery.md";
const SECRETS: &str = "/api/v1/namespaces/argocd/secrets";

/// One section of the page, with the test's values for its placeholders.
struct Runbook {
    section: String,
    values: Vec<(&'static str, String)>,
    kubeconfig: String,
}

/// The result of a command.
#[derive(Debug)]
struct Outcome {
    is_success: bool,
    /// The standard output, followed by the standard error.
    output: String,
}

impl Runbook {
    /// Reads the section `heading`, to be followed on the hub with the index `hub`.
    fn read(heading: &str, group: &Group, hub: usize, kubeconfig: &Path) -> Result<Self> {
        let page = fs::read_to_string(workspace_root().join(PAGE))?;
        let (_, rest) =
            page.split_once(&format!("\n## {heading}\n")).with_context(|| format!("no section {heading}"))?;
        let values = vec![
            ("/etc/windlass/hub.toml", text(group.config(hub)?)?.to_owned()),
            ("/var/lib/windlass/operator.key", text(&group.folder().join("operator.key"))?.to_owned()),
        ];
        let section = rest.split("\n#").next().unwrap_or_default().to_owned();
        Ok(Self { section, values, kubeconfig: text(kubeconfig)?.to_owned() })
    }

    fn set(&mut self, placeholder: &'static str, value: &str) {
        self.values.retain(|(known, _)| *known != placeholder);
        self.values.push((placeholder, value.to_owned()));
    }

    /// Returns the content of the section's code blocks in `language`.
    fn blocks(&self, language: &str) -> Vec<&str> {
        let fenced = self.section.split("```").skip(1).step_by(2);
        fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).map(str::trim).collect()
    }

    /// Runs the `sh` block with the one-based number `step`, followed by `flags`.
    async fn run(&self, step: usize, flags: &str) -> Result<Outcome> {
        let block = format!("{} {flags}", self.blocks("sh").get(step - 1).context("the runbook has too few commands")?);
        let script = self.values.iter().fold(block, |script, (shown, value)| script.replace(shown, value));
        let path = format!("{}:{}", Binaries::locate()?.dir().display(), env::var("PATH")?);
        let home = tempfile::tempdir()?;
        let mut bash = Command::new("bash");
        bash.args(["-ec", &script]).env_clear().env("PATH", path).env("HOME", home.path());
        bash.env("WINDLASS_KUBECONFIG", &self.kubeconfig).stdin(Stdio::null()).kill_on_drop(true);
        let done = timeout(WAIT_DEADLINE, bash.output()).await.with_context(|| format!("{script} hangs"))??;
        let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        Ok(Outcome { is_success: done.status.success(), output })
    }
}

impl Outcome {
    fn succeeded(self, words: &str) -> Result<String> {
        ensure!(self.is_success && self.output.contains(words), "expected success with {words:?}: {self:?}");
        Ok(self.output)
    }

    fn failed(self, words: &str) -> Result<String> {
        ensure!(!self.is_success && self.output.contains(words), "expected a failure with {words:?}: {self:?}");
        Ok(self.output)
    }
}

async fn create_secret(group: &Group, name: &str) -> Result<()> {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"password": "hunter2"},
    });
    group.request_until_accepted(Method::POST, SECRETS, Some(&secret)).await.map(drop)
}

/// Waits until a hub returns the decrypted Secret of [`create_secret`].
async fn expect_secret(group: &Group, hub: usize, name: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("the Secret {name}"), async || {
        let secret = group.api().get(hub, &format!("{SECRETS}/{name}")).await?;
        ensure!(secret["data"]["password"] == "aHVudGVyMg==", "the Secret has other data");
        Ok(Some(()))
    })
    .await
}
