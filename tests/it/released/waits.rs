//! Tests that the waits of a released version continue after the upgrade, and that each can end.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_model::manifest::ResourceKey;
use windlass_tests::{WAIT_DEADLINE, wait_until};

use super::{
    fixture::{CLAIM, ConnectedCluster, contents, ensure_contents, find, start_agent, succeed, until_data, with_hubs},
    has_waits,
    permissions::keeps_waiting,
};
use crate::fleet::{Hub, same};

async fn until_names(cluster: &EmbeddedCluster, kind: &str, namespace: &str, expected: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("only {expected} in {namespace}"), async || {
        let keys = contents(cluster).into_keys().filter(|key| key.kind == kind && key.namespace == namespace);
        let names = Vec::from_iter(keys.map(|key| key.name));
        ensure!(names == [expected], "{names:?}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn a_swap_of_data_and_a_prune_wait_for_their_approvals_and_a_generated_password_stays() -> Result<()> {
    with_hubs("hub", has_waits, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        succeed(hub, &["app", "get", "chart", "--hard-refresh"]).await?;
        succeed(hub, &["app", "sync", "chart", "--timeout", "60"]).await?;
        keeps_waiting(hub, &site, "swapping", "DataSwap").await?;
        keeps_waiting(hub, &site, "confirming", "Confirmation").await?;
        ensure!(find(&site.cluster, "Secret", "chart").is_some());
        ensure_contents(&site.cluster, &site.expected)?;

        let claim = ":PersistentVolumeClaim:orders";
        succeed(hub, &["app", "sync", "swapping", "--prune", "--approve-prune", "--resource", claim]).await?;
        until_names(&site.cluster, CLAIM, "swapping", "new-orders").await?;
        succeed(hub, &["app", "confirm-deletion", "confirming"]).await?;
        until_names(&site.cluster, "ConfigMap", "confirming", "settings").await?;
        site.agent.stop().await
    })
}

#[test]
fn a_password_that_is_rotated_after_the_upgrade_stays() -> Result<()> {
    with_hubs("hub", has_waits, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        succeed(hub, &["app", "get", "chart", "--hard-refresh"]).await?;
        let is_password = |key: &ResourceKey| key.kind == "Secret" && key.namespace == "chart";
        let (key, mut secret) = contents(&site.cluster).into_iter().find(|(key, _)| is_password(key)).unwrap();
        secret["data"]["password"] = json!("cm90YXRlZA==");
        site.cluster.with(|cluster| cluster.patch(&key, &json!({"data": secret["data"]}), "kubectl"))?;
        // The first command would let self-heal revert the password, and the second would apply the archived bundle.
        for command in [["app", "get", "chart", "--hard-refresh"], ["app", "sync", "chart", "--timeout=60"]] {
            succeed(hub, &command).await?;
            hub.until("chart", |it| same(it, "/status/sync/status", "Synced")).await?;
            ensure!(find(&site.cluster, "Secret", "chart").as_ref() == Some(&secret), "{command:?} has reverted it");
        }
        site.agent.stop().await
    })
}

async fn until_phase(hub: &Hub, set: &str, phase: &Value) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("the rollout of {set}"), async || {
        let explanation: Value =
            serde_json::from_str(&succeed(hub, &["rollout", "explain", set, "-o", "json"]).await?)?;
        same(&explanation, "/status/phase", phase.clone()).map(Some)
    })
    .await
}

#[test]
fn only_the_cluster_that_was_sent_the_change_is_lost_and_both_catch_up() -> Result<()> {
    with_hubs("hub", has_waits, async |hub, archive| {
        for (name, is_lost) in [("lost", true), ("unsent", false)] {
            succeed(hub, &["app", "get", &format!("{name}-canary"), "--refresh"]).await?;
            let before: Value = serde_json::from_slice(&fs::read(archive.join(format!("kiosks/{name}.json")))?)?;
            ensure!((before["status"]["phase"] == "Degraded") == is_lost, "{before}");
            until_phase(hub, name, &before["status"]["phase"]).await?;

            let cluster = EmbeddedCluster::new(1);
            let agent = start_agent(&archive.join(format!("kiosks/{name}")), &cluster, Some(hub));
            until_data(&cluster, &format!("{name}-canary"), "settings", json!({"color": "blue"})).await?;
            until_phase(hub, name, &json!("Progressing")).await?;
            until_data(&cluster, &format!("{name}-fleet"), "settings", json!({"color": "green"})).await?;
            agent.stop().await?;
        }
        Ok(())
    })
}
