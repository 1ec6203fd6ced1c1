//! Tests what happens to deployed resources when their Application or Cluster is deleted.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::{WAIT_DEADLINE, wait_until};

use crate::fleet::{Fleet, automated};

const MANIFEST: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {color: blue}\n";

/// Checks that deleting an Application deletes its resources only if it has the resources finalizer.
pub(super) async fn check_applications(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("deletion")?;
    repository.write("settings.yaml", MANIFEST)?;
    let commit = repository.commit_and_push("first")?;
    let mut cascading = fleet.application("cascading", &repository, ".", automated(true, true))?;
    cascading["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io"]);
    fleet.hub.apply(&cascading).await?;
    fleet.hub.apply(&fleet.application("leaving", &repository, ".", automated(true, true))?).await?;
    fleet.hub.settled("cascading", &commit).await?;
    fleet.hub.settled("leaving", &commit).await?;

    fleet.hub.kubectl.run(&["delete", "applications.argoproj.io", "cascading", "leaving"]).await?;
    let site = fleet.first()?;
    // kubectl waited for the finalizer, so the resources are already deleted.
    ensure!(site.look.find("configmaps", "cascading", "settings").await?.is_none(), "the ConfigMap was not deleted");
    site.look.get("configmaps", "leaving", "settings").await?;
    fleet.hub.look.until_gone("applications", "argocd", "cascading").await?;
    fleet.hub.look.until_gone("applications", "argocd", "leaving").await?;

    // The orphaned ConfigMap is no longer self-healed.
    site.plane.kubectl(&["-n", "leaving", "delete", "configmap", "settings"]).await?;
    fleet.hub.apply(&fleet.application("leaving", &repository, ".", json!({}))?).await?;
    fleet
        .hub
        .until("leaving", |application| crate::fleet::same(application, "/status/sync/status", "OutOfSync"))
        .await?;
    ensure!(
        site.look.find("configmaps", "leaving", "settings").await?.is_none(),
        "an orphaned ConfigMap was recreated"
    );
    fleet.hub.kubectl.run(&["delete", "applications.argoproj.io", "leaving"]).await.map(drop)
}

/// Checks that deleting a Cluster disconnects its agent immediately and leaves the deployed resources.
pub(super) async fn check_cluster(fleet: &mut Fleet) -> Result<()> {
    let Some(site) = fleet.sites.last_mut() else { anyhow::bail!("the fleet has no cluster") };
    let name = site.name().to_owned();
    let before = site.look.list("configmaps", "shop").await?.len();
    fleet.hub.kubectl.run(&["delete", "clusters.windlass.io", &name]).await?;
    let line = site.agent.wait_for_line("revoked", WAIT_DEADLINE).await?;
    eprintln!("the agent logged: {line}");
    fleet.hub.look.until_gone("clusters", "", &name).await?;
    // The ApplicationSet no longer generates an Application for the cluster.
    fleet.hub.look.until_gone("applications", "argocd", &format!("shop-{name}")).await?;
    let sessions = wait_until(WAIT_DEADLINE, "only one agent session to remain", async || {
        let status = fleet.hub.kubectl.run(&["get", "--raw", "/hub/status"]).await?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        crate::fleet::same(&status, "/status/sessions", 1)?;
        Ok(Some(()))
    });
    sessions.await?;
    site.look.get("deployments", "shop", "prod-web").await?;
    let after = site.look.list("configmaps", "shop").await?.len();
    ensure!(after == before, "{before} ConfigMaps before, {after} after");
    Ok(())
}
