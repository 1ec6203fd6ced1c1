//! Tests that data survives a move to an Application whose newest manifests the hub does not know yet.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::{application_status::ApplicationStatus, status::conditions};
use windlass_tests::GitRepo;

use crate::fleet::{Fleet, automated, same};

/// The test clusters provision no volumes, so the claim stays Pending.
pub(super) const CLAIM: &str = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data, namespace: giver, \
                     annotations: {argocd.argoproj.io/ignore-healthcheck: 'true'}}\n\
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

    repair(&damaged, &repository)?;
    fleet.hub.until("giver", |application| is_pending(application, false)).await?;
    fleet.hub.settled("giver", &second).await?;
    let after = look.get("persistentvolumeclaims", "giver", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was pruned");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that data stays for a receiver that fails to render, and has another repository but the same namespace.
pub(super) async fn check_failing_receiver(fleet: &Fleet) -> Result<()> {
    let (giver, taker) = (fleet.repository("far-giver")?, fleet.repository("far-taker")?);
    let claim = CLAIM.replace("giver", "far-giver");
    giver.write("claim.yaml", &claim)?;
    for (name, repository) in [("far-giver", &giver), ("far-taker", &taker)] {
        repository.write("map.yaml", &format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n"))?;
        let commit = repository.commit_and_push("first")?;
        let mut application = fleet.application(name, repository, ".", automated(true, true))?;
        application["spec"]["destination"]["namespace"] = json!("far-giver");
        fleet.hub.apply(&application).await?;
        fleet.hub.settled(name, &commit).await?;
    }
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "far-giver", "data").await?;

    taker.write("claim.yaml", &claim)?;
    taker.write("typo.yaml", "kind: [")?;
    taker.commit_and_push("take the claim")?;
    giver.remove("claim.yaml")?;
    let removal = giver.commit_and_push("give the claim")?;
    let names_taker = |application: &Value| {
        let mut conditions = ApplicationStatus::of(application).conditions();
        ensure!(conditions.any(|it| it.message().contains("far-taker")), "no condition names the receiver");
        Ok(())
    };
    fleet.hub.until("far-giver", names_taker).await?;

    taker.remove("typo.yaml")?;
    taker.commit_and_push("correct the typo")?;
    fleet.hub.settled("far-giver", &removal).await?;
    let after = look.get("persistentvolumeclaims", "far-giver", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was pruned");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that a claim moves to an Application whose remote base has changed, although its own repository has not.
pub(super) async fn check_remote_bases(fleet: &Fleet) -> Result<()> {
    let (giver, taker) = (fleet.repository("base-giver")?, fleet.repository("base-taker")?);
    let (base, claim) = (fleet.repository("base-upstream")?, CLAIM.replace("giver", "base-giver"));
    let config_map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n";
    base.write("base/kustomization.yaml", "resources: [all.yaml]\n")?;
    base.write("base/all.yaml", config_map)?;
    base.commit_and_push("first")?;
    taker.write("kustomization.yaml", &format!("resources: ['{}//base?ref=main']\n", base.url()))?;
    giver.write("map.yaml", config_map)?;
    giver.write("claim.yaml", &claim)?;
    for (name, repository) in [("base-giver", &giver), ("base-taker", &taker)] {
        let commit = repository.commit_and_push("first")?;
        fleet.hub.apply(&fleet.application(name, repository, ".", automated(true, true))?).await?;
        fleet.hub.settled(name, &commit).await?;
    }
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "base-giver", "data").await?;

    base.write("base/all.yaml", &format!("{config_map}---\n{claim}"))?;
    base.commit_and_push("take the claim")?;
    giver.remove("claim.yaml")?;
    fleet.hub.settled("base-giver", &giver.commit_and_push("give the claim")?).await?;
    let after = look.get("persistentvolumeclaims", "base-giver", "data").await?;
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

    repair(&damaged, &repository)?;
    fleet.hub.look.until_gone("applications", "argocd", "old-child").await?;
    let after = look.get("persistentvolumeclaims", "old-child", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was deleted");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that an ApplicationSet keeps a dropped Application until the Application that receives its claim is evaluated.
pub(super) async fn check_dropped_application(fleet: &Fleet) -> Result<()> {
    let (repository, alias) = (fleet.repository("listed")?, fleet.repository("LISTED")?);
    let push_alias = || repository.git(&["push", "--quiet", alias.remote(), "main"]);
    let claim = CLAIM.replace("giver", "dropped");
    for path in ["generated/dropped", "generated/remaining", "heir"] {
        repository.write(&format!("{path}/map.yaml"), "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n")?;
    }
    repository.write("generated/dropped/claim.yaml", &claim)?;
    let first = repository.commit_and_push("first")?;
    push_alias()?;
    fleet.hub.apply(&fleet.application("heir", &alias, "heir", automated(true, true))?).await?;
    let mut spec = fleet.application("dropped", &repository, "{{path}}", automated(true, true))?["spec"].take();
    spec["destination"]["namespace"] = json!("{{path.basename}}");
    let git =
        json!({"repoURL": spec["source"]["repoURL"], "revision": "main", "directories": [{"path": "generated/*"}]});
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "listed", "namespace": "argocd", "annotations": {"windlass.io/undelete-hold": "0"}},
        "spec": {"generators": [{"git": git}], "template": {"metadata": {"name": "{{path.basename}}"}, "spec": spec}},
    });
    fleet.hub.apply(&set).await?;
    for name in ["dropped", "remaining", "heir"] {
        fleet.hub.settled(name, &first).await?;
    }
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "dropped", "data").await?;

    let damaged = fleet.git.root().join("LISTED.git/packed-refs");
    std::fs::write(&damaged, "damaged\n")?;
    repository.remove("generated/dropped/claim.yaml")?;
    repository.remove("generated/dropped/map.yaml")?;
    repository.write("heir/claim.yaml", &claim)?;
    repository.commit_and_push("move the claim and drop its Application")?;
    fleet.hub.look.until("applicationsets", "argocd", "listed", is_waiting).await?;

    repair(&damaged, &repository)?;
    fleet.hub.look.until_gone("applications", "argocd", "dropped").await?;
    let after = look.get("persistentvolumeclaims", "dropped", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was deleted");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that a claim moves to a child that its parent creates only after the giver has synced, and to a child whose
/// source changes in the sync that removes the giver.
pub(super) async fn check_unsynced_children(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("waves")?;
    let claim = CLAIM.replace("giver", "wave-one");
    let write_child = |name: &str, path: &str, wave: &str| {
        let mut child = fleet.application(name, &repository, path, automated(true, true))?;
        child["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io"]);
        child["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-wave": wave});
        repository.write(&format!("{path}/map.yaml"), "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n")?;
        repository.write(&format!("apps/{name}.json"), &child.to_string())
    };
    write_child("wave-one", "one", "1")?;
    repository.write("one/claim.yaml", &claim)?;
    let first = repository.commit_and_push("first")?;
    let mut parent = fleet.application("waves", &repository, "apps", automated(true, true))?;
    parent["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    fleet.hub.apply(&parent).await?;
    fleet.hub.settled("wave-one", &first).await?;
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "wave-one", "data").await?;
    let is_kept = async || {
        let after = look.get("persistentvolumeclaims", "wave-one", "data").await?;
        ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was deleted");
        same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
    };

    repository.remove("one/claim.yaml")?;
    // With another resource, the giver has a sync that the parent's first wave waits for.
    repository.write("one/more.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: more}\n")?;
    write_child("wave-two", "two", "2")?;
    repository.write("two/claim.yaml", &claim)?;
    let second = repository.commit_and_push("move the claim to a new child in a later wave")?;
    fleet.hub.until("wave-one", |application| is_pending(application, true)).await?;
    fleet.hub.look.until("applications", "argocd", "wave-two", |_| Ok(())).await?;
    for name in ["wave-two", "wave-one"] {
        fleet.hub.settled(name, &second).await?;
    }
    is_kept().await?;

    repository.remove("apps/wave-two.json")?;
    write_child("wave-one", "three", "1")?;
    repository.write("three/claim.yaml", &claim)?;
    let third = repository.commit_and_push("move the claim to another source of a child, and remove its giver")?;
    fleet.hub.look.until_gone("applications", "argocd", "wave-two").await?;
    fleet.hub.settled("wave-one", &third).await?;
    is_kept().await
}

/// Checks that data stays for a child of a parent without automated sync, when it leaves its giver's manifests and an
/// ApplicationSet then drops the giver.
pub(super) async fn check_unsynced_parent(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("lagging")?;
    repository.write("volume/claim.yaml", &CLAIM.replace("namespace: giver, ", ""))?;
    repository.write("empty/map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n")?;
    let mut child = fleet.application("lagging-child", &repository, "volume", automated(true, true))?;
    child["spec"]["destination"]["namespace"] = json!("lagging-old");
    repository.write("apps/child.json", &child.to_string())?;
    let commit = repository.commit_and_push("first")?;
    let mut spec = fleet.application("lagging-giver", &repository, "{{path}}", automated(true, true))?["spec"].take();
    spec["destination"]["namespace"] = json!("{{namespace}}");
    let set = |giver: Option<Value>| {
        let other = json!({"name": "lagging-other", "path": "empty", "namespace": "lagging-other"});
        let elements: Vec<Value> = giver.into_iter().chain([other]).collect();
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "lagging", "namespace": "argocd", "annotations": {"windlass.io/undelete-hold": "0"}},
            "spec": {"generators": [{"list": {"elements": elements}}], "template": {"metadata": {"name": "{{name}}"}, "spec": spec}},
        })
    };
    let giver = |path: &str| Some(json!({"name": "lagging-giver", "path": path, "namespace": "lagging-old"}));
    fleet.hub.apply(&set(giver("volume"))).await?;
    fleet.hub.settled("lagging-giver", &commit).await?;
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "lagging-old", "data").await?;
    let mut parent = fleet.application("lagging-parent", &repository, "apps", json!({}))?;
    parent["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    fleet.hub.apply(&parent).await?;

    fleet.hub.apply(&set(giver("empty"))).await?;
    fleet.hub.until("lagging-giver", |application| is_pending(application, true)).await?;
    fleet.hub.apply(&set(giver("volume"))).await?;
    fleet.hub.until("lagging-giver", |application| is_pending(application, false)).await?;
    fleet.hub.apply(&set(giver("empty"))).await?;
    fleet.hub.until("lagging-giver", |application| is_pending(application, true)).await?;
    fleet.hub.apply(&set(None)).await?;
    fleet.hub.look.until("applicationsets", "argocd", "lagging", is_waiting).await?;

    let (code, output) = fleet.hub.windlass(&["app", "sync", "lagging-parent"]).await?;
    ensure!(code == 0, "{output}");
    fleet.hub.look.until_gone("applications", "argocd", "lagging-giver").await?;
    let after = look.get("persistentvolumeclaims", "lagging-old", "data").await?;
    ensure!(after.pointer("/metadata/deletionTimestamp").is_none(), "the claim was deleted");
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Checks that data stays for a child of a parent without automated sync, when its giver gets another namespace.
pub(super) async fn check_new_namespace(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("relocated")?;
    repository.write("volume/claim.yaml", &CLAIM.replace("namespace: giver, ", ""))?;
    let mut child = fleet.application("relocated-child", &repository, "volume", automated(true, true))?;
    child["spec"]["destination"]["namespace"] = json!("relocated");
    repository.write("apps/child.json", &child.to_string())?;
    let commit = repository.commit_and_push("first")?;
    fleet.hub.apply(&fleet.application("relocated", &repository, "volume", automated(true, true))?).await?;
    fleet.hub.settled("relocated", &commit).await?;
    let look = &fleet.first()?.look;
    let before = look.get("persistentvolumeclaims", "relocated", "data").await?;
    let mut parent = fleet.application("relocated-parent", &repository, "apps", json!({}))?;
    parent["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    fleet.hub.apply(&parent).await?;
    // The hub knows the receiver only once it has rendered the parent.
    fleet.hub.until("relocated-parent", |parent| same(parent, "/status/sync/status", "OutOfSync")).await?;

    fleet.hub.patch("relocated", &json!({"spec": {"destination": {"namespace": "relocated-new"}}})).await?;
    fleet.hub.until("relocated", |application| is_pending(application, true)).await?;
    let (code, output) = fleet.hub.windlass(&["app", "sync", "relocated-parent"]).await?;
    ensure!(code == 0, "{output}");
    fleet.hub.until("relocated", |application| is_pending(application, false)).await?;
    fleet.hub.settled("relocated-child", &commit).await?;
    let after = look.get("persistentvolumeclaims", "relocated", "data").await?;
    same(&after, "/metadata/uid", before.pointer("/metadata/uid").cloned().unwrap_or_default())
}

/// Removes the damaged file of a served repository, and pushes to it. No poll can succeed in between and read the old commit.
fn repair(damaged: &Path, source: &GitRepo) -> Result<()> {
    let served = damaged.parent().context("the file is not in a repository")?;
    let hidden = served.with_extension("hidden");
    std::fs::rename(served, &hidden)?;
    std::fs::remove_file(hidden.join("packed-refs"))?;
    source.git(&["push", "--quiet", &hidden.to_string_lossy(), "main"])?;
    Ok(std::fs::rename(hidden, served)?)
}

fn is_waiting(set: &Value) -> Result<()> {
    let mut conditions = set["status"]["conditions"].as_array().into_iter().flatten();
    ensure!(conditions.any(|it| it["reason"] == conditions::DELETION_PENDING), "the deletion does not wait");
    Ok(())
}

fn is_pending(application: &Value, expected: bool) -> Result<()> {
    let found = ApplicationStatus::of(application).conditions().any(|it| it.kind() == conditions::PRUNE_PENDING);
    ensure!(found == expected, "PrunePending is {found}");
    Ok(())
}
