//! Tests the `skip-reconcile` annotation and the sync options `Prune=confirm` and `Delete=confirm`.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::fleet::{Fleet, automated, same};

const SKIP: &str = "argocd.argoproj.io/skip-reconcile";
const MANIFEST: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {color: blue}\n";
const PRECIOUS: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: precious\n  annotations: \
                        {argocd.argoproj.io/sync-options: 'Prune=confirm,Delete=confirm'}\n";

/// Checks `skip-reconcile` on a new Application and on a deployed one. A second Application with the same source shows
/// when the hub has processed each commit.
pub(super) async fn check_skipping(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("frozen")?;
    repository.write("settings.yaml", MANIFEST)?;
    let first = repository.commit_and_push("first")?;
    let mut frozen = fleet.application("frozen", &repository, ".", automated(true, true))?;
    frozen["metadata"]["annotations"] = json!({SKIP: "true"});
    fleet.hub.apply(&frozen).await?;
    fleet.hub.apply(&fleet.application("frozen-twin", &repository, ".", automated(true, true))?).await?;
    fleet.hub.settled("frozen-twin", &first).await?;
    let site = fleet.first()?;
    ensure!(site.look.find("namespaces", "", "frozen").await?.is_none(), "deployed despite skip-reconcile");
    fleet.hub.until("frozen", |application| same(application, "/status/sync/status", "Unknown")).await?;

    annotate(fleet, json!(null)).await?;
    fleet.hub.settled("frozen", &first).await?;
    annotate(fleet, json!("true")).await?;
    repository.write("settings.yaml", &MANIFEST.replace("blue", "green"))?;
    let second = repository.commit_and_push("second")?;
    site.plane.kubectl(&["-n", "frozen", "delete", "configmap", "settings"]).await?;
    fleet.hub.settled("frozen-twin", &second).await?;
    let (code, _) = fleet.hub.windlass(&["app", "sync", "frozen"]).await?;
    ensure!(code == 1, "a sync with skip-reconcile exited with {code}");
    let refused = fleet.hub.look.get("applications", "argocd", "frozen").await?;
    let message = refused.pointer("/status/operationState/message").and_then(Value::as_str).context("no message")?;
    ensure!(message.contains(SKIP), "{message}");
    same(&refused, "/status/sync/revision", first.as_str())?;
    ensure!(site.look.find("configmaps", "frozen", "settings").await?.is_none(), "self-healed despite skip-reconcile");

    annotate(fleet, json!(null)).await?;
    fleet.hub.settled("frozen", &second).await?;
    same(&site.look.get("configmaps", "frozen", "settings").await?, "/data/color", "green")
}

async fn annotate(fleet: &Fleet, value: Value) -> Result<()> {
    fleet.hub.patch("frozen", &json!({"metadata": {"annotations": {SKIP: value}}})).await
}

/// Checks that pruning and cascading deletion both wait for `windlass app confirm-deletion`.
pub(super) async fn check_consent(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("consent")?;
    repository.write("settings.yaml", MANIFEST)?;
    repository.write("precious.yaml", PRECIOUS)?;
    repository.write("another.yaml", &PRECIOUS.replace("name: precious", "name: another"))?;
    let first = repository.commit_and_push("first")?;
    let mut application = fleet.application("consent", &repository, ".", automated(true, true))?;
    application["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io"]);
    fleet.hub.apply(&application).await?;
    fleet.hub.settled("consent", &first).await?;

    repository.write("another.yaml", "")?;
    let second = repository.commit_and_push("second")?;
    let waits = "Waiting for pruning confirmation of v1/ConfigMap/another";
    fleet.hub.until("consent", |application| same(application, "/status/operationState/message", waits)).await?;
    confirm(fleet).await?;
    fleet.hub.settled("consent", &second).await?;
    let site = fleet.first()?;
    ensure!(site.look.find("configmaps", "consent", "another").await?.is_none(), "not pruned");

    fleet.hub.kubectl.run(&["delete", "applications.argoproj.io", "consent", "--wait=false"]).await?;
    let reason = |application: &Value| {
        let message = application.pointer("/status/conditions/0/message").and_then(Value::as_str).unwrap_or_default();
        ensure!(message.contains("precious needs confirmation"), "unexpected condition message {message:?}");
        Ok(())
    };
    fleet.hub.until("consent", reason).await?;
    site.look
        .get("configmaps", "consent", "settings")
        .await
        .context("a resource was deleted before the confirmation")?;
    confirm(fleet).await?;
    fleet.hub.look.until_gone("applications", "argocd", "consent").await?;
    ensure!(site.look.list("configmaps", "consent").await?.iter().all(|map| map["metadata"]["name"] != "precious"));
    Ok(())
}

async fn confirm(fleet: &Fleet) -> Result<()> {
    let (code, _) = fleet.hub.windlass(&["app", "confirm-deletion", "consent"]).await?;
    ensure!(code == 0, "windlass app confirm-deletion exited with {code}");
    Ok(())
}
