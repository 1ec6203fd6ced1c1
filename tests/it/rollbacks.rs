//! Tests rollbacks against a real API server, which refuses changes to immutable fields and keeps claims Pending.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_tests::{GitRepo, WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{Fleet, automated, same};

/// Creates the Application `shop` with a RolloutPolicy that has this spec, and returns the Application.
pub(crate) async fn create_gated(fleet: &Fleet, repository: &GitRepo, spec: Value) -> Result<Value> {
    let metadata = json!({"name": "careful", "namespace": "argocd"});
    let policy =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": metadata, "spec": spec});
    fleet.hub.apply(&policy).await?;
    let mut application = fleet.application("shop", repository, ".", automated(true, false))?;
    application["metadata"]["annotations"] = json!({"windlass.io/rollout-policy": "careful"});
    application["spec"]["syncPolicy"]["retry"] = json!({"limit": 1, "backoff": {"duration": "100ms"}});
    fleet.hub.apply(&application).await?;
    Ok(application)
}

/// Waits until exactly `count` Rollouts are in `phase`.
pub(crate) async fn until_phase(fleet: &Fleet, phase: &str, count: usize) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("{count} Rollouts that are {phase}"), async || {
        let rollouts = fleet.hub.look.list("rollouts", "argocd").await?;
        let statuses: Vec<&Value> = rollouts.iter().map(|rollout| &rollout["status"]).collect();
        ensure!(statuses.iter().filter(|status| status["phase"] == phase).count() == count, "{statuses:?}");
        Ok(Some(()))
    })
    .await
}

pub(crate) async fn decide(fleet: &Fleet, decision: &str) -> Result<()> {
    let (code, printed) = fleet.hub.windlass(&["rollout", decision, "shop"]).await?;
    ensure!(code == 0, "{printed}");
    Ok(())
}

pub(crate) fn write_settings(repository: &GitRepo, content: &str) -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"content": content}});
    repository.write("settings.json", &map.to_string())
}

fn deployment(label: &str) -> String {
    let labels = json!({"app": label});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}).to_string()
}

fn claim() -> String {
    let spec = json!({"storageClassName": "late", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}).to_string()
}

#[test]
fn a_rollback_completes_over_an_immutable_field_and_a_pending_claim() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let (site, repository) = (fleet.first()?, fleet.repository("shop")?);
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "late"},
            "provisioner": "example.com/none", "volumeBindingMode": "WaitForFirstConsumer",
        });
        repository.write("class.json", &class.to_string())?;
        repository.write("web.json", &deployment("web"))?;
        write_settings(&repository, "one")?;
        repository.commit_and_push("one")?;
        let mut application = create_gated(&fleet, &repository, json!({"minReady": "0s"})).await?;
        until_phase(&fleet, "Succeeded", 1).await?;

        // The API server refuses the new selector.
        repository.write("web.json", &deployment("other"))?;
        write_settings(&repository, "two")?;
        repository.commit_and_push("two")?;
        until_phase(&fleet, "RolledBack", 1).await?;
        same(&site.look.get("configmaps", "shop", "settings").await?, "/data/content", "one")?;
        same(&site.look.get("deployments", "shop", "web").await?, "/spec/selector/matchLabels/app", "web")?;

        let (_, explained) = fleet.hub.windlass(&["rollout", "explain", "shop"]).await?;
        ensure!(explained.contains("immutable"), "{explained}");

        // No Pod uses the claim, so it stays Pending. The rollback neither waits for it nor prunes it.
        repository.write("web.json", &deployment("web"))?;
        repository.write("claim.json", &claim())?;
        repository.commit_and_push("claim")?;
        wait_until(WAIT_DEADLINE, "the claim", async || site.look.find("persistentvolumeclaims", "shop", "data").await)
            .await?;
        decide(&fleet, "rollback").await?;
        until_phase(&fleet, "RolledBack", 2).await?;
        same(&site.look.get("configmaps", "shop", "settings").await?, "/data/content", "one")?;
        let kept = site.look.get("persistentvolumeclaims", "shop", "data").await?;
        same(&kept, "/status/phase", "Pending")?;
        ensure!(kept.pointer("/metadata/deletionTimestamp").is_none(), "{kept}");

        // A new namespace is a change too. Rolling it back after its success restores the old one.
        repository.remove("claim.json")?;
        write_settings(&repository, "three")?;
        repository.commit_and_push("fix")?;
        until_phase(&fleet, "Succeeded", 2).await?;
        json::set(&mut application, &["spec", "destination", "namespace"], json!("moved"));
        fleet.hub.apply(&application).await?;
        until_phase(&fleet, "Succeeded", 3).await?;
        site.look.find("configmaps", "moved", "settings").await?.context("the rollout succeeded before the move")?;
        decide(&fleet, "rollback").await?;
        until_phase(&fleet, "RolledBack", 3).await?;
        same(&site.look.get("configmaps", "shop", "settings").await?, "/data/content", "three")?;
        site.look.until_gone("configmaps", "moved", "settings").await
    })
}

#[test]
fn a_rollback_that_the_api_server_refuses_is_not_reported_as_done() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("shop")?;
        write_settings(&repository, "one")?;
        repository.commit_and_push("one")?;
        create_gated(&fleet, &repository, json!({"minReady": "0s"})).await?;
        until_phase(&fleet, "Succeeded", 1).await?;
        let metadata = json!({"name": "settings"});
        let frozen = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "immutable": true, "data": {"content": "two"}});
        repository.write("settings.json", &frozen.to_string())?;
        repository.commit_and_push("two")?;
        until_phase(&fleet, "Succeeded", 2).await?;

        decide(&fleet, "rollback").await?;
        wait_until(WAIT_DEADLINE, "the API server's error", async || {
            let (_, explained) = fleet.hub.windlass(&["rollout", "explain", "shop"]).await?;
            ensure!(explained.contains("immutable"), "{explained}");
            Ok(Some(()))
        })
        .await?;
        until_phase(&fleet, "Degraded", 1).await?;
        same(&fleet.first()?.look.get("configmaps", "shop", "settings").await?, "/data/content", "two")
    })
}

#[test]
fn a_rollback_without_a_policy_needs_no_git_and_outlasts_other_commits() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("shop")?;
        let commit = |content: &str, other: &str| {
            write_settings(&repository, content)?;
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other"}, "data": {"a": other}});
            repository.write("other.json", &map.to_string())?;
            repository.commit_and_push(content)
        };
        let run = async |fleet: &Fleet, line: &str, expected: i32, content: &str| {
            let (code, printed) = fleet.hub.windlass(&line.split(' ').collect::<Vec<_>>()).await?;
            ensure!(code == expected, "{line} exited with {code}: {printed}");
            same(&fleet.first()?.look.get("configmaps", "shop", "settings").await?, "/data/content", content)?;
            Ok(printed)
        };
        let first = commit("one", "first")?;
        fleet.hub.apply(&fleet.application("shop", &repository, ".", automated(true, true))?).await?;
        fleet.hub.settled("shop", &first).await?;
        fleet.hub.settled("shop", &commit("two", "first")?).await?;
        run(&fleet, "app rollback shop 0", 0, "one").await?;

        commit("two", "unrelated")?;
        run(&fleet, "app sync shop", 1, "one").await?;
        let blocked = fleet.hub.look.get("applications", "argocd", "shop").await?;
        same(&blocked, "/status/blockers/0/command", "windlass app sync argocd/shop --override")?;
        same(&blocked, "/status/blockers/0/override/command", "windlass app sync argocd/shop --override")?;
        same(&blocked, "/status/blockers/0/remedy/message", "fix or revert the commit")?;
        let blockers = &blocked["status"]["blockers"];
        ensure!(
            blockers.get(1).is_none() && blockers.to_string().contains("ConfigMap settings data.content"),
            "{blockers}"
        );
        ensure!(run(&fleet, "app diff shop", 1, "one").await?.contains("unrelated"));
        run(&fleet, "app sync shop --dry-run", 0, "one").await?;
        run(&fleet, "app sync shop --override", 0, "two").await?;

        run(&fleet, "app rollback shop 0", 0, "one").await?;
        fleet.hub.settled("shop", &commit("fixed", "first")?).await?;
        run(&fleet, "proj deny-namespace-resource default * ConfigMap", 0, "fixed").await?;
        ensure!(run(&fleet, "app rollback shop 0", 1, "fixed").await?.contains("cannot roll back"));
        let refused = fleet.hub.look.get("applications", "argocd", "shop").await?;
        ensure!(!refused["status"].to_string().contains("Quarantined"), "{refused}");
        run(&fleet, "proj allow-namespace-resource default * ConfigMap", 0, "fixed").await?;
        run(&fleet, "proj add-source default https://git.example/other", 0, "fixed").await?;
        fleet.git.process().kill()?;
        run(&fleet, "app rollback shop 0", 0, "one").await.map(drop)
    })
}
