//! Tests that a chart behaves as it does under Helm, with a hub, an agent, a real API server and the real Helm.
//!
//! | module | purpose |
//! |---|---|
//! | `defaults` | the rules for every Application |
//! | `lookups` | the limits of `lookup`, and the switch to `HelmLifecycle=true` |
//! | `air_gap` | a release at an air-gapped site, and the renewal of Helm's certificates |
//! | `migration` | the charts that `migrate check` lists |
//! | `history`, `twin` | generated histories, which Helm and Windlass both play |
//! | `public_charts` | takes public charts over from Helm |

mod air_gap;
mod defaults;
mod history;
mod lookups;
mod migration;
mod public_charts;
mod twin;

use std::{path::Path, process::Stdio};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitRepo};

use crate::fleet::{Fleet, Hub};

const OPTION: &str = "HelmLifecycle=true";

/// Runs the real Helm, and returns its standard output.
async fn helm(program: &Path, plane: &ControlPlane, arguments: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(program);
    command.env_clear().env("HOME", plane.kubeconfig().with_file_name("helm")).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.arg("--kubeconfig").arg(plane.kubeconfig()).args(arguments).output().await?;
    ensure!(output.status.success(), "helm {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

async fn windlass(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, printed) = hub.windlass(arguments).await?;
    ensure!(code == 0, "windlass {} exited with {code}: {printed}", arguments.join(" "));
    Ok(printed)
}

/// Returns an Application without automated sync for the chart in the directory `chart`.
fn with_lifecycle(fleet: &Fleet, name: &str, repository: &GitRepo, release: &str) -> Result<Value> {
    let mut application = fleet.application(name, repository, "chart", json!({"syncOptions": [OPTION]}))?;
    application["spec"]["source"]["helm"] = json!({"releaseName": release});
    Ok(application)
}

/// Pushes a chart with one template, and returns the commit.
pub(crate) fn push_chart(repository: &GitRepo, template: &str) -> Result<String> {
    repository.write("chart/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}")?;
    repository.write("chart/templates/all.yaml", template)?;
    repository.commit_and_push("chart")
}

pub(crate) fn decoded(secret: &Value, key: &str) -> String {
    String::from_utf8(STANDARD.decode(secret["data"][key].as_str().unwrap_or_default()).unwrap()).unwrap()
}

fn sha256(text: &str) -> String {
    ring::digest::digest(&ring::digest::SHA256, text.as_bytes())
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Waits until the status of an Application contains some words.
async fn reports(hub: &Hub, name: &str, words: &str) -> Result<Value> {
    hub.until(name, |it| {
        ensure!(it["status"].to_string().contains(words), "the status lacks {words:?}");
        Ok(())
    })
    .await
}
