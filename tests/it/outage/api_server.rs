//! Tests delivery and status while a cluster's API server is down or unresponsive.

use anyhow::{Context as _, Result};
use windlass_tests::{Signal, WAIT_DEADLINE, wait_until};

use crate::fleet::{Fleet, automated, same};

pub(super) async fn away(fleet: &mut Fleet) -> Result<()> {
    let repository = fleet.repository("patient")?;
    repository.write("settings.yaml", &settings("blue"))?;
    let commit = repository.commit_and_push("first")?;
    fleet.hub.apply(&fleet.application("patient", &repository, ".", automated(true, true))?).await?;
    fleet.hub.settled("patient", &commit).await?;
    let Fleet { sites, hub, .. } = fleet;
    let site = sites.first_mut().context("a cluster")?;

    site.plane.stop_api_server()?;
    repository.write("settings.yaml", &settings("green"))?;
    let commit = repository.commit_and_push("second")?;
    hub.until("patient", |application| {
        same(application, "/status/sync/revision", commit.as_str())?;
        same(application, "/status/sync/status", "OutOfSync")
    })
    .await?;
    site.plane.start_api_server().await?;
    hub.settled("patient", &commit).await?;
    same(&site.look.get("configmaps", "patient", "settings").await?, "/data/color", "green")?;

    // Self-heal shows that the watches have resumed.
    let patch = r#"{"data":{"color":"red"}}"#;
    site.plane.kubectl(&["-n", "patient", "patch", "configmap", "settings", "--type=merge", "-p", patch]).await?;
    site.look.until("configmaps", "patient", "settings", |map| same(map, "/data/color", "green")).await.map(drop)
}

/// Checks that Applications become Unknown when the API server hangs. Open watches do not fail then, so the agent must
/// not trust its cache.
pub(super) async fn silent(fleet: &mut Fleet) -> Result<()> {
    let repository = fleet.repository("silent")?;
    repository.write("settings.yaml", &settings("blue"))?;
    let commit = repository.commit_and_push("first")?;
    fleet.hub.apply(&fleet.application("silent", &repository, ".", automated(true, true))?).await?;
    fleet.hub.settled("silent", &commit).await?;
    let Fleet { sites, hub, .. } = fleet;
    let site = sites.first_mut().context("a cluster")?;
    site.plane.api_server().signal(Signal::Pause)?;
    wait_until(2 * WAIT_DEADLINE, "the Application to become Unknown", async || {
        let application = hub.look.get("applications", "argocd", "silent").await?;
        same(&application, "/status/health/status", "Unknown")?;
        same(&application, "/status/sync/status", "Unknown").map(Some)
    })
    .await?;
    site.plane.api_server().signal(Signal::Resume)?;
    hub.settled("silent", &commit).await.map(drop)
}

fn settings(color: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: settings}}\ndata: {{color: {color}}}\n")
}
