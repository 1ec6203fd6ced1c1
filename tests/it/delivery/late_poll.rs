//! Tests that data survives a move to an Application whose poller has not read the commit.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_model::{application_status::ApplicationStatus, status::conditions};

use crate::fleet::{Fleet, automated, same};

const CLAIM: &str = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data, namespace: giver}\n\
                     spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n";

pub(super) async fn check(fleet: &Fleet) -> Result<()> {
    // URLs that differ in case name one repository but have separate pollers. This server keeps them apart.
    let (repository, alias) = (fleet.repository("late")?, fleet.repository("LATE")?);
    let push_alias = || repository.git(&["push", "--quiet", alias.remote(), "main"]);
    let config_map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    repository.write("giver/map.yaml", &config_map("map"))?;
    repository.write("giver/claim.yaml", CLAIM)?;
    repository.write("taker/map.yaml", &config_map("map"))?;
    let first = repository.commit_and_push("first")?;
    push_alias()?;
    for (name, source) in [("giver", &repository), ("taker", &alias)] {
        fleet.hub.apply(&fleet.application(name, source, name, automated(true, true))?).await?;
        fleet.hub.settled(name, &first).await?;
    }
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "giver", "data").await?;

    let damaged = fleet.git.root().join("LATE.git/packed-refs");
    std::fs::write(&damaged, "damaged\n")?;
    repository.remove("giver/claim.yaml")?;
    repository.write("taker/claim.yaml", CLAIM)?;
    // The next wave starts only once the prune has been done or moved to the end.
    let later = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "later", "annotations": {"argocd.argoproj.io/sync-wave": "1"}}});
    repository.write("giver/later.json", &later.to_string())?;
    let second = repository.commit_and_push("move the claim")?;
    look.until("configmaps", "giver", "later", |_| Ok(())).await?;
    fleet.hub.until("giver", |application| is_pending(application, true)).await?;

    std::fs::remove_file(damaged)?;
    push_alias()?;
    fleet.hub.until("giver", |application| is_pending(application, false)).await?;
    fleet.hub.settled("giver", &second).await?;
    let after = look.get("persistentvolumeclaims", "giver", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was pruned");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that a parent keeps a removed Application until the Application that receives its claim is evaluated.
pub(super) async fn check_removed_child(fleet: &Fleet) -> Result<()> {
    let (repository, alias) = (fleet.repository("nested")?, fleet.repository("NESTED")?);
    let push_alias = || repository.git(&["push", "--quiet", alias.remote(), "main"]);
    let claim = CLAIM.replace("giver", "old-child");
    for (name, source) in [("old-child", &repository), ("new-child", &alias)] {
        let mut child = fleet.application(name, source, name, automated(true, true))?;
        child["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io"]);
        repository.write(&format!("apps/{name}.json"), &child.to_string())?;
        repository.write(&format!("{name}/map.yaml"), "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n")?;
    }
    repository.write("old-child/claim.yaml", &claim)?;
    let first = repository.commit_and_push("first")?;
    push_alias()?;
    let mut parent = fleet.application("nested", &repository, "apps", automated(true, true))?;
    parent["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    fleet.hub.apply(&parent).await?;
    for name in ["old-child", "new-child"] {
        fleet.hub.settled(name, &first).await?;
    }
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "old-child", "data").await?;

    let damaged = fleet.git.root().join("NESTED.git/packed-refs");
    std::fs::write(&damaged, "damaged\n")?;
    repository.remove("apps/old-child.json")?;
    repository.write("new-child/claim.yaml", &claim)?;
    repository.commit_and_push("move the claim and remove its Application")?;
    fleet.hub.until("nested", |application| is_pending(application, true)).await?;

    std::fs::remove_file(damaged)?;
    push_alias()?;
    fleet.hub.look.until_gone("applications", "argocd", "old-child").await?;
    let after = look.get("persistentvolumeclaims", "old-child", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was deleted");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

fn is_pending(application: &Value, expected: bool) -> Result<()> {
    let found = ApplicationStatus::of(application).conditions().any(|it| it.kind() == conditions::PRUNE_PENDING);
    ensure!(found == expected, "PrunePending is {found}");
    Ok(())
}
