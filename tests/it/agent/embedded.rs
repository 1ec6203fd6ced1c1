//! Tests how complete agents on simulated clusters recover from crashes and report failures.

mod kept_data;
mod time_of_day;
mod unlabelled;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::{Config, cluster::EmbeddedCluster, config::Token};
use windlass_engine::{DryRun, Propagation};
use windlass_model::{
    manifest::{self, ResourceKey, TRACKING_ANNOTATION},
    status::{API_SERVER_ERROR, DISK_ERROR, HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::message::{AssignmentPolicy, Cascade};
use windlass_tests::{WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{
    hub::{FakeHub, FakeHubState},
    lifecycle::{automated, config_map, deployment},
};
use crate::fleet::AgentTask;
use crate::fleet::lose_checkpoint;

pub(super) fn key_of(name: &str) -> ResourceKey {
    ResourceKey::of(&config_map(name, ""))
}

pub(super) fn value_of(cluster: &EmbeddedCluster, name: &str) -> Option<String> {
    let key = key_of(name);
    cluster.with(|cluster| {
        cluster.get(&key).map(|object| windlass_formats::json::text(object, &["data", "key"]).to_owned())
    })
}

pub(super) async fn has_value(cluster: &EmbeddedCluster, name: &str, expected: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("ConfigMap {name} to have the value {expected}"), async || {
        let value = value_of(cluster, name);
        ensure!(value.as_deref() == Some(expected), "ConfigMap {name} has the value {value:?}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn an_agent_killed_between_checkpoint_and_apply_resumes_without_a_hub() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-killed")?;
        let cluster = EmbeddedCluster::new(7);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let first = world.assign("shop", &[config_map("one", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(first.digest)).await?;

        // With the API server down, the agent can store the next assignment but cannot apply it.
        cluster.with(|cluster| cluster.faults.down = Some("connection refused".to_owned()));
        let generation = world.generation() + 1;
        world.assign("shop", &[config_map("one", "b"), config_map("two", "b")], automated());
        world.acknowledged(generation).await?;
        agent.kill().await;
        let address = hub.address;
        drop(hub);
        cluster.with(|cluster| cluster.faults.down = None);
        ensure!(value_of(&cluster, "one").as_deref() == Some("a"));

        let nobody = FakeHub::start(&FakeHubState::new()?)?;
        let mut silent = nobody;
        silent.address = address;
        let agent = silent.start_agent(folder.path(), &cluster);
        has_value(&cluster, "one", "b").await?;
        has_value(&cluster, "two", "b").await?;
        agent.stop().await
    })
}

#[test]
fn an_agent_takes_nothing_from_a_hub_that_is_too_old_and_keeps_healing() -> Result<()> {
    scenario(async {
        let (folder, cluster) = (Workdir::new("agent-old-hub")?, EmbeddedCluster::new(7));
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let first = world.assign("shop", &[config_map("one", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(first.digest)).await?;
        agent.stop().await?;

        world.set_software("windlass-hub/0.3.0");
        world.assign("shop", &[config_map("one", "b")], automated());
        let (before, agent) = (world.admissions(), hub.start_agent(folder.path(), &cluster));
        wait_until(WAIT_DEADLINE, "a second attempt", async || Ok((world.admissions() > before + 1).then_some(())))
            .await?;
        cluster.with(|cluster| cluster.patch(&key_of("one"), &json!({"data": {"key": "x"}}), "kubectl"))?;
        has_value(&cluster, "one", "a").await?;
        agent.stop().await
    })
}

#[test]
fn an_unreachable_api_server_is_reported_and_retried() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-away")?;
        let cluster = EmbeddedCluster::new(8);
        cluster.with(|cluster| cluster.faults.down = Some("connection refused".to_owned()));
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let bundle = world.assign("shop", &[config_map("one", "a"), deployment("example.org/web:1")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the exact error", |receipt| receipt.message.contains("connection refused")).await?;
        world.wait_for_error_fact(API_SERVER_ERROR, Some("connection refused")).await?;
        cluster.with(|cluster| cluster.faults.down = None);
        world.wait_for_error_fact(API_SERVER_ERROR, None).await?;
        world
            .receipt("shop", "a healthy shop", |receipt| {
                receipt.applied == Some(bundle.digest) && receipt.health == HealthStatus::Healthy
            })
            .await?;
        // Drift during a watch outage must be detected when the watch resumes.
        cluster.with(|cluster| {
            cluster.faults.down = Some("connection refused".to_owned());
            cluster.patch(&key_of("one"), &json!({"data": {"key": "x"}}), "kubectl")
        })?;
        cluster.with(|cluster| cluster.faults.down = None);
        has_value(&cluster, "one", "a").await?;
        agent.stop().await
    })
}

async fn has_readiness(data: &Path, expected: bool) -> Result<()> {
    let is_reached = async || Ok((windlass_agent::is_ready(data) == expected).then_some(()));
    wait_until(WAIT_DEADLINE, format!("the readiness to be {expected}"), is_reached).await
}

#[test]
fn a_disk_write_failure_is_reported() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-full")?;
        let cluster = EmbeddedCluster::new(8);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let first = world.assign("shop", &[config_map("one", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(first.digest)).await?;
        // Replacing the directory with a file makes writes fail, even for root.
        let (blobs, aside) = (folder.path().join("blobs"), folder.path().join("aside"));
        std::fs::rename(&blobs, &aside)?;
        std::fs::write(&blobs, "")?;
        let second = world.assign("shop", &[config_map("one", "b")], automated());
        world.wait_for_error_fact(DISK_ERROR, Some("cannot write")).await?;
        ensure!(value_of(&cluster, "one").as_deref() == Some("a"));
        has_readiness(folder.path(), false).await?;
        ensure!(!windlass_agent::is_hung(folder.path()));
        cluster.with(|cluster| cluster.delete(&key_of("one"), None, Propagation::Background))?;
        has_value(&cluster, "one", "a").await?;
        std::fs::remove_file(&blobs)?;
        std::fs::rename(&aside, &blobs)?;
        world.receipt("shop", "the second sync", |receipt| receipt.applied == Some(second.digest)).await?;
        world.wait_for_error_fact(DISK_ERROR, None).await?;
        has_readiness(folder.path(), true).await?;
        agent.stop().await
    })
}

#[test]
fn drift_of_every_form_is_healed() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-drift")?;
        let cluster = EmbeddedCluster::new(9);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let bundle = world.assign("shop", &[config_map("one", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;

        let edits: [(&str, Value); 2] = [
            ("a value", json!({"data": {"key": "x"}})),
            (
                "label and tracking",
                json!({"metadata": {"labels": {"windlass.io/owner": null}, "annotations": {TRACKING_ANNOTATION: null}}}),
            ),
        ];
        for (what, patch) in edits {
            cluster.with(|cluster| cluster.patch(&key_of("one"), &patch, "kubectl"))?;
            wait_until(WAIT_DEADLINE, what, async || {
                let live =
                    cluster.with(|cluster| cluster.get(&key_of("one")).cloned()).context("the ConfigMap is missing")?;
                let tracked = manifest::annotation(&live, TRACKING_ANNOTATION) == Some("shop:/ConfigMap:default/one");
                let labelled = manifest::label(&live, "windlass.io/owner") == Some("shop");
                let value = windlass_formats::json::text(&live, &["data", "key"]) == "a";
                ensure!(tracked && labelled && value, "{live}");
                Ok(Some(()))
            })
            .await?;
        }
        cluster.with(|cluster| cluster.delete(&key_of("one"), None, Propagation::Background))?;
        has_value(&cluster, "one", "a").await?;
        agent.stop().await
    })
}

#[test]
fn tombstones_orphan_or_delete_resources_after_a_restart() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-tombstones")?;
        let cluster = EmbeddedCluster::new(10);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let kept = world.assign("kept", &[config_map("kept", "a")], automated());
        let lost = world.assign("lost", &[config_map("lost", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("kept", "kept", |receipt| receipt.applied == Some(kept.digest)).await?;
        world.receipt("lost", "lost", |receipt| receipt.applied == Some(lost.digest)).await?;
        agent.stop().await?;

        world.end("kept", Cascade::Orphan);
        world.end("lost", Cascade::Background);
        let agent = hub.start_agent(folder.path(), &cluster);
        world.ended("kept").await?;
        world.ended("lost").await?;
        ensure!(value_of(&cluster, "lost").is_none(), "the ConfigMap was not deleted");
        let orphan = cluster
            .with(|cluster| cluster.get(&key_of("kept")).cloned())
            .context("the orphaned ConfigMap was deleted")?;
        ensure!(
            manifest::annotation(&orphan, TRACKING_ANNOTATION).is_none(),
            "the orphan still has its tracking annotation: {orphan}"
        );
        agent.stop().await
    })
}

#[test]
fn resources_are_deleted_after_the_checkpoint_is_lost() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-forgetful")?;
        let cluster = EmbeddedCluster::new(13);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let lost = world.assign("lost", &[config_map("lost", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("lost", "lost", |receipt| receipt.applied == Some(lost.digest)).await?;
        agent.stop().await?;
        lose_checkpoint(folder.path())?;
        world.end("lost", Cascade::Background);
        let agent = hub.start_agent(folder.path(), &cluster);
        world.ended("lost").await?;
        ensure!(value_of(&cluster, "lost").is_none(), "the ConfigMap was not deleted");
        agent.stop().await
    })
}

#[test]
fn delete_options_and_hooks_apply_after_the_checkpoint_is_lost() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-guarded")?;
        let cluster = EmbeddedCluster::new(15);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let keeping = AssignmentPolicy { sync_options: vec!["Delete=false".to_owned()], ..automated() };
        let kept = world.assign("kept", &[config_map("kept", "a")], keeping);
        let farewell = json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": "farewell", "namespace": "default", "annotations": {"argocd.argoproj.io/hook": "PostDelete"}},
            "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a:1"}]}}},
        });
        let hooked = world.assign("hooked", &[config_map("hooked", "a"), farewell], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("kept", "kept", |receipt| receipt.applied == Some(kept.digest)).await?;
        world.receipt("hooked", "hooked", |receipt| receipt.applied == Some(hooked.digest)).await?;
        agent.stop().await?;
        lose_checkpoint(folder.path())?;
        world.end("kept", Cascade::Background);
        world.end("hooked", Cascade::Background);
        let agent = hub.start_agent(folder.path(), &cluster);
        world.ended("kept").await?;
        world.ended("hooked").await?;
        ensure!(value_of(&cluster, "kept").is_some(), "a ConfigMap with Delete=false was deleted");
        ensure!(value_of(&cluster, "hooked").is_none(), "the ConfigMap was not deleted");
        let job = ResourceKey { group: "batch".to_owned(), kind: "Job".to_owned(), ..key_of("farewell") };
        ensure!(cluster.with(|cluster| cluster.get(&job).is_some()), "the PostDelete hook did not run");
        agent.stop().await
    })
}

#[test]
fn an_assignment_over_the_limit_is_reported_and_waits_for_capacity() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-full")?;
        let cluster = EmbeddedCluster::new(14);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let first = world.assign("first", &[config_map("first", "a")], automated());
        let mut config = hub.agent_config(folder.path());
        config.limits.assignments = 1;
        let agent = AgentTask::start_on(config, &cluster);
        world.receipt("first", "the first sync", |receipt| receipt.applied == Some(first.digest)).await?;
        let second = world.assign("second", &[config_map("second", "a")], automated());
        world.receipt("second", "the limit", |receipt| receipt.message.contains("limits.assignments")).await?;
        world.end("first", Cascade::Background);
        world.receipt("second", "the second sync", |receipt| receipt.applied == Some(second.digest)).await?;
        agent.stop().await
    })
}

#[test]
fn a_kind_that_another_tool_installs_is_discovered_without_a_sync() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-late-kind")?;
        let cluster = EmbeddedCluster::new(12);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let metadata = json!({"name": "w", "namespace": "default"});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata});
        world.assign("shop", std::slice::from_ref(&widget), AssignmentPolicy { automated: None, ..automated() });
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "a missing object", |receipt| receipt.health == HealthStatus::Missing).await?;

        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "widgets.example.com"}, "spec": spec,
        });
        for object in [&definition, &widget] {
            wait_until(WAIT_DEADLINE, "an object that kubectl creates", async || {
                cluster.with(|cluster| cluster.apply(object, "kubectl", DryRun::No))?;
                Ok(Some(()))
            })
            .await?;
        }
        world.receipt("shop", "the object", |receipt| receipt.health == HealthStatus::Healthy).await?;
        agent.stop().await
    })
}

#[test]
fn a_rejected_object_is_reported_and_other_applications_sync() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-rejected")?;
        let cluster = EmbeddedCluster::new(11);
        cluster.with(|cluster| cluster.faults.reject("ConfigMap", "bad", "admission webhook \"x\" denied the request"));
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        world.assign("shop", &[config_map("bad", "a"), config_map("good", "a")], automated());
        world.assign("other", &[config_map("other", "a")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        let receipt = world
            .receipt("shop", "the failure", |receipt| {
                receipt.operation.as_ref().is_some_and(|operation| operation.message.contains("denied"))
            })
            .await?;
        ensure!(receipt.sync == SyncStatus::OutOfSync);
        let detail = serde_json::to_string(&world.detail(&receipt).await?)?;
        ensure!(detail.contains("denied the request"), "{detail}");
        world
            .receipt("other", "the other application", |receipt| {
                receipt.operation.as_ref().is_some_and(|operation| operation.phase == OperationPhase::Succeeded)
            })
            .await?;
        agent.stop().await
    })
}

#[test]
fn a_wrong_token_is_rejected_and_never_stored_as_an_identity() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("agent-token")?;
        let cluster = EmbeddedCluster::new(12);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        world.assign("shop", &[config_map("one", "a")], automated());
        let config = Config { token: Some(Token::new("wrong")), ..hub.agent_config(folder.path()) };
        let agent = AgentTask::start_on(config, &cluster);
        let failure = agent.failure().await?;
        ensure!(failure.contains("refuses the join token"), "{failure}");
        let agent = hub.start_agent(folder.path(), &cluster);
        has_value(&cluster, "one", "a").await?;
        ensure!(world.enrolments() == 1);
        agent.stop().await
    })
}
