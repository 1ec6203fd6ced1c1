//! Tests that an agent's upgrade does not deploy the resources that a project permits only by name.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::scenario;

use crate::fleet::{Fleet, automated};

const NAMES: [&str; 2] = ["by-sync", "by-commit"];

/// Changes the version that the hub has recorded for the agent, which is all that the hub's decision depends on.
async fn record_version(fleet: &Fleet, version: &str) -> Result<()> {
    let patch = json!({"status": {"facts": {"agentVersion": version}}}).to_string();
    let arguments = ["patch", "cluster", "east", "--subresource=status", "--type=merge", "-p", &patch];
    fleet.hub.kubectl.run(&arguments).await.map(drop)
}

#[test]
fn a_resource_that_a_name_permits_waits_for_a_sync_or_a_commit() -> Result<()> {
    scenario(async {
        let fleet = Box::pin(Fleet::start(["east"])).await?;
        let (hub, look, repository) = (&fleet.hub, &fleet.first()?.look, fleet.repository("named")?);
        let commit = |name: &str, tier: &str| {
            let namespace =
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"tier": tier}}});
            repository.write(&format!("{name}/namespace.json"), &namespace.to_string())?;
            repository.commit_and_push(name)
        };
        let patch = json!({"spec": {"clusterResourceWhitelist": [{"group": "", "kind": "Namespace", "name": "by-*"}]}});
        hub.kubectl.run(&["patch", "appproject", "default", "--type=merge", "-p", &patch.to_string()]).await?;
        hub.look
            .until("clusters", "", "east", |it| {
                ensure!(it["status"]["facts"]["agentVersion"].is_string(), "no version");
                Ok(())
            })
            .await?;
        record_version(&fleet, "0.2.0").await?;
        let waits = |it: &Value| {
            ensure!(it["status"]["conditions"].to_string().contains("an upgrade deploys nothing"), "no condition");
            Ok(())
        };
        for name in NAMES {
            commit(name, "1")?;
            let mut policy = automated(true, true);
            policy["retry"] = json!({"limit": -1, "backoff": {"duration": "1s", "factor": 1}});
            hub.apply(&fleet.application(name, &repository, name, policy)?).await?;
            hub.until(name, waits).await?;
        }
        record_version(&fleet, "0.3.0").await?;
        hub.windlass(&["app", "get", "by-sync", "--hard-refresh"]).await?;
        hub.settled("by-commit", &commit("by-commit", "2")?).await?;
        hub.until("by-sync", waits).await?;
        ensure!(look.find("namespaces", "", "by-sync").await?.is_none(), "the upgrade has deployed the Namespace");
        let (code, printed) = hub.windlass(&["app", "sync", "by-sync"]).await?;
        ensure!(code == 0, "{printed}");
        look.get("namespaces", "", "by-sync").await.map(drop)
    })
}
