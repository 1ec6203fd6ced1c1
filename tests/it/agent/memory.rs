//! Tests that Applications that exceed the agent's memory get a condition, can be deleted, and do not block other
//! Applications.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_engine::Propagation;
use windlass_formats::json;
use windlass_model::status::SyncStatus;
use windlass_protocol::message::{BundleRef, Cascade};
use windlass_tests::{Workdir, scenario};

use super::{
    embedded::{has_value, key_of, value_of},
    hub::{FakeHub, FakeHubState},
    lifecycle::{automated, config_map},
};
use crate::fleet::AgentTask;

/// A memory limit that fits one Application of [`large`] ConfigMaps, but not two.
const ROOM_FOR_ONE: u64 = 4 << 20;
const ROOM_FOR_NONE: u64 = 1 << 20;

/// Returns five ConfigMaps, named `NAME-0` to `NAME-4`, with `kib` KiB of padding each.
fn large(name: &str, kib: usize) -> Vec<Value> {
    let padded = |index| {
        let mut map = config_map(&format!("{name}-{index}"), "a");
        json::set(&mut map, &["data", "padding"], json!("x".repeat(kib << 10)));
        map
    };
    (0..5).map(padded).collect()
}

fn start(hub: &FakeHub, data: &Path, cluster: &EmbeddedCluster, memory_bytes: u64) -> AgentTask {
    let mut config = hub.agent_config(data);
    config.limits.memory_bytes = memory_bytes;
    AgentTask::start_on(config, cluster)
}

async fn applied(world: &FakeHubState, name: &str, bundle: &BundleRef) -> Result<()> {
    world.receipt(name, "the sync", |receipt| receipt.applied == Some(bundle.digest)).await.map(drop)
}

async fn refused(world: &FakeHubState, name: &str) -> Result<()> {
    let receipt = world.receipt(name, "the refusal", |receipt| receipt.message.contains("agent's memory")).await?;
    ensure!(receipt.sync == SyncStatus::Unknown, "{receipt:?}");
    Ok(())
}

#[test]
fn an_application_that_does_not_fit_displaces_no_other() -> Result<()> {
    scenario(async {
        let (folder, cluster, world) = (Workdir::new("agent-memory")?, EmbeddedCluster::new(31), FakeHubState::new()?);
        let hub = FakeHub::start(&world)?;
        let running = world.assign("running", &large("running", 60), automated());
        let agent = start(&hub, folder.path(), &cluster, ROOM_FOR_ONE);
        applied(&world, "running", &running).await?;
        // `late` is smaller and sorts first, so after a restart `running` keeps its memory only because it was synced
        // before.
        let late = world.assign("late", &large("late", 50), automated());
        refused(&world, "late").await?;
        world.wait_for_detail("late", "ComparisonFailed").await?;

        agent.stop().await?;
        cluster.with(|cluster| cluster.delete(&key_of("running-0"), None, Propagation::Background))?;
        let agent = start(&hub, folder.path(), &cluster, ROOM_FOR_ONE);
        has_value(&cluster, "running-0", "a").await?;
        world.assign("small", &[config_map("small", "a")], automated());
        has_value(&cluster, "small", "a").await?;
        ensure!(value_of(&cluster, "late-0").is_none());

        // A deletion waits while the resources of another Application are unknown. Those of the rejected Application
        // are known.
        world.end("running", Cascade::Background);
        world.ended("running").await?;
        applied(&world, "late", &late).await?;
        agent.stop().await
    })
}

#[test]
fn an_application_that_no_longer_fits_is_deleted_with_its_hooks() -> Result<()> {
    scenario(async {
        let (folder, cluster, world) =
            (Workdir::new("agent-memory-end")?, EmbeddedCluster::new(32), FakeHubState::new()?);
        let hub = FakeHub::start(&world)?;
        let mut hook = config_map("farewell", "ran");
        let annotations =
            json!({"argocd.argoproj.io/hook": "PostDelete", "argocd.argoproj.io/hook-delete-policy": "HookFailed"});
        json::set(&mut hook, &["metadata", "annotations"], annotations);
        let bundle = world.assign("shop", &[large("shop", 60), vec![hook]].concat(), automated());
        let agent = start(&hub, folder.path(), &cluster, ROOM_FOR_ONE);
        applied(&world, "shop", &bundle).await?;
        agent.stop().await?;

        let agent = start(&hub, folder.path(), &cluster, ROOM_FOR_NONE);
        refused(&world, "shop").await?;
        ensure!(value_of(&cluster, "shop-0").is_some(), "a refusal prunes nothing");
        world.end("shop", Cascade::Background);
        world.ended("shop").await?;
        ensure!((0..5).all(|index| value_of(&cluster, &format!("shop-{index}")).is_none()));
        ensure!(value_of(&cluster, "farewell").as_deref() == Some("ran"));
        agent.stop().await
    })
}
