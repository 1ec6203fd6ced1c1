//! Tests a complete agent against a real API server: enrolment, sync, self-heal, pruning, and operation without a hub.

use std::{path::Path, sync::Arc};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_agent::{Config, config::ClusterConfig};
use windlass_model::{
    ids::OperationId,
    permitted::{KindPattern, Permitted},
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::message::{AssignmentPolicy, Automated, Cascade, Operation};
use windlass_tests::{ControlPlane, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::hub::{FakeHub, FakeHubState};
use crate::fleet::AgentTask;

/// Starts an agent in the test process, on a real API server.
pub(super) fn start_agent(hub: &FakeHub, data: &Path, plane: &ControlPlane) -> AgentTask {
    let cluster = ClusterConfig::Kubeconfig { path: Some(plane.kubeconfig()), context: None };
    AgentTask::start(Config { cluster, ..hub.agent_config(data) })
}

pub(super) fn automated() -> AssignmentPolicy {
    let automated = Automated { prune: true, self_heal: true, allow_empty: false };
    AssignmentPolicy { automated: Some(automated), ..manual() }
}

pub(super) fn manual() -> AssignmentPolicy {
    let all = vec![KindPattern { group: "*".to_owned(), kind: "*".to_owned() }];
    let permitted = Permitted {
        project: "default".to_owned(),
        cluster_allow: all,
        namespaces: vec!["*".to_owned()],
        ..Permitted::default()
    };
    AssignmentPolicy { permitted, ..AssignmentPolicy::default() }
}

pub(super) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"},
        "data": {"key": value}})
}

pub(super) fn deployment(image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": image}]},
            },
        },
    })
}

async fn value_of(plane: &ControlPlane, name: &str) -> Result<String> {
    plane.kubectl(&["get", "configmap", name, "--output=jsonpath={.data.key}"]).await
}

async fn has_value(plane: &ControlPlane, name: &str, expected: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("ConfigMap {name} to have the value {expected}"), async || {
        let value = value_of(plane, name).await?;
        ensure!(value == expected, "ConfigMap {name} has the value {value:?}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn an_agent_manages_a_real_cluster() -> Result<()> {
    scenario(async {
        let plane = ControlPlane::start("life").await?;
        plane.share(an_agent_joins_applies_heals_and_prunes).await?;
        plane.share(an_agent_heals_without_its_hub_and_after_a_restart).await?;
        plane.share(a_manual_assignment_waits_for_its_operation).await?;
        plane.share(a_rejected_object_is_reported_with_the_api_servers_message).await
    })
}

async fn an_agent_joins_applies_heals_and_prunes(plane: &ControlPlane) -> Result<()> {
    let folder = Workdir::new("agent-life")?;
    let world = FakeHubState::new()?;
    let hub = FakeHub::start(&world)?;
    world.assign(
        "shop",
        &[config_map("one", "a"), config_map("two", "b"), deployment("example.org/web:1")],
        automated(),
    );
    let agent = start_agent(&hub, folder.path(), plane);

    let receipt = world
        .receipt("shop", "a healthy shop", |receipt| {
            receipt.sync == SyncStatus::Synced && receipt.health == HealthStatus::Healthy
        })
        .await?;
    ensure!(receipt.operation.as_ref().is_some_and(|operation| operation.phase == OperationPhase::Succeeded));
    ensure!(world.detail(&receipt).await?.resources.len() == 3, "{:?}", world.detail(&receipt).await?);
    ensure!(hub.world().facts().await?.get("kubernetesVersion").is_some());
    has_value(plane, "one", "a").await?;

    // Self-heal reverts drift.
    let started = std::time::Instant::now();
    plane.kubectl(&["patch", "configmap", "one", "--type=merge", "--patch", r#"{"data":{"key":"x"}}"#]).await?;
    has_value(plane, "one", "a").await?;
    eprintln!("healed within {:?}", started.elapsed());
    plane.kubectl(&["delete", "configmap", "two"]).await?;
    has_value(plane, "two", "b").await?;

    // An update transfers only the new blobs, and prunes removed resources.
    let served = world.served();
    let bundle = world.assign("shop", &[config_map("one", "c"), deployment("example.org/web:1")], automated());
    world.receipt("shop", "the change", |receipt| receipt.applied == Some(bundle.digest)).await?;
    ensure!(
        world.served() - served == 2,
        "expected 2 new blobs (the index and one manifest), got {}",
        world.served() - served
    );
    ensure!(value_of(plane, "one").await? == "c");
    ensure!(value_of(plane, "two").await.is_err(), "ConfigMap two was not pruned");

    world.end("shop", Cascade::Foreground);
    world.ended("shop").await?;
    ensure!(value_of(plane, "one").await.is_err(), "ConfigMap one was not deleted");
    ensure!(world.enrolments() == 1);
    agent.stop().await
}

async fn an_agent_heals_without_its_hub_and_after_a_restart(plane: &ControlPlane) -> Result<()> {
    let folder = Workdir::new("agent-alone")?;
    let world = FakeHubState::new()?;
    let hub = FakeHub::start(&world)?;
    let address = hub.address;
    let bundle = world.assign("shop", &[config_map("one", "a")], automated());
    let agent = start_agent(&hub, folder.path(), plane);
    world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;
    agent.stop().await?;
    drop(hub);

    // Point the agent at the old hub address, on which nothing listens now.
    let gone = FakeHub::start(&world)?;
    let mut silent = FakeHub::start(&FakeHubState::new()?)?;
    silent.address = address;
    drop(gone);
    plane.kubectl(&["delete", "configmap", "one"]).await?;
    let agent = start_agent(&silent, folder.path(), plane);
    has_value(plane, "one", "a").await?;
    plane.kubectl(&["patch", "configmap", "one", "--type=merge", "--patch", r#"{"data":{"key":"x"}}"#]).await?;
    has_value(plane, "one", "a").await?;

    // The hub restarts with a change. Only the new blobs are transferred.
    let served = world.served();
    let hub = FakeHub::start_at(&world, address)?;
    let bundle = world.assign("shop", &[config_map("one", "b")], automated());
    world.receipt("shop", "the change after the outage", |receipt| receipt.applied == Some(bundle.digest)).await?;
    ensure!(world.served() - served == 2, "{}", world.served() - served);
    ensure!(world.enrolments() == 1, "the agent enrolled again");
    has_value(plane, "one", "b").await?;
    agent.stop().await?;
    drop(hub);
    Ok(())
}

async fn a_manual_assignment_waits_for_its_operation(plane: &ControlPlane) -> Result<()> {
    let folder = Workdir::new("agent-manual")?;
    let world: Arc<FakeHubState> = FakeHubState::new()?;
    let hub = FakeHub::start(&world)?;
    world.assign("shop", &[config_map("one", "a")], manual());
    let agent = start_agent(&hub, folder.path(), plane);
    world.receipt("shop", "out of sync", |receipt| receipt.sync == SyncStatus::OutOfSync).await?;
    ensure!(value_of(plane, "one").await.is_err(), "the ConfigMap was applied without a sync request");
    world.change("shop", |assignment| {
        assignment.operation = Some(Operation {
            id: OperationId(1),
            bundle: None,
            prune: false,
            dry_run: false,
            force: false,
            resources: Vec::new(),
            sync_options: Vec::new(),
            terminate: false,
            initiated_by: "test".to_owned(),
            confirmed_deletions: None,
            ends_running: false,
        });
    });
    world
        .receipt("shop", "the operation", |receipt| {
            receipt.operation.as_ref().is_some_and(|operation| {
                operation.id == Some(OperationId(1)) && operation.phase == OperationPhase::Succeeded
            })
        })
        .await?;
    ensure!(value_of(plane, "one").await? == "a");
    // Without selfHeal, drift is reported but not reverted.
    plane.kubectl(&["patch", "configmap", "one", "--type=merge", "--patch", r#"{"data":{"key":"x"}}"#]).await?;
    world.receipt("shop", "the drift", |receipt| receipt.sync == SyncStatus::OutOfSync).await?;
    ensure!(value_of(plane, "one").await? == "x");
    agent.stop().await?;
    drop(hub);
    Ok(())
}

async fn a_rejected_object_is_reported_with_the_api_servers_message(plane: &ControlPlane) -> Result<()> {
    let folder = Workdir::new("agent-refused")?;
    let world = FakeHubState::new()?;
    let hub = FakeHub::start(&world)?;
    let mut broken = config_map("broken", "a");
    windlass_formats::json::set(&mut broken, &["data"], json!({"not a key!": "x"}));
    world.assign("shop", &[config_map("one", "a"), broken], automated());
    let agent = start_agent(&hub, folder.path(), plane);
    let receipt = world
        .receipt("shop", "the failure", |receipt| {
            receipt.operation.as_ref().is_some_and(|operation| operation.phase == OperationPhase::Failed)
                || receipt.operation.as_ref().is_some_and(|operation| operation.retries > 0)
        })
        .await?;
    ensure!(receipt.sync != SyncStatus::Synced, "the Application is Synced although an object was rejected");
    world.wait_for_detail("shop", "not a key!").await?;
    agent.stop().await?;
    drop(hub);
    Ok(())
}
