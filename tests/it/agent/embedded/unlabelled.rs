//! Tests objects without the owner label: those taken over from Argo CD while in sync, and those whose label was
//! removed.

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_chaos::cluster::fleet::{APPLICATIONS, Delivery};
use windlass_engine::{DryRun, Propagation};
use windlass_formats::json;
use windlass_model::{
    manifest::{OWNER_LABEL, TRACKING_ANNOTATION},
    status::SyncStatus::{self, OutOfSync, Synced},
};
use windlass_protocol::message::{AssignmentPolicy, Cascade};
use windlass_tests::{WAIT_DEADLINE, Workdir, scenario};

use super::{FakeHub, FakeHubState, automated, config_map, has_value, key_of, lose_checkpoint, value_of};
use crate::{
    agent::lifecycle::manual,
    fleet::{AgentTask, group},
};

/// An agent with the Application `shop`, whose ConfigMap `one` was deployed by Argo CD and is in sync.
struct Takeover {
    folder: Workdir,
    cluster: EmbeddedCluster,
    hub: FakeHub,
    agent: AgentTask,
}

impl Takeover {
    async fn start(name: &str, policy: AssignmentPolicy) -> Result<Self> {
        let (folder, cluster, world) = (Workdir::new(name)?, EmbeddedCluster::new(30), FakeHubState::new()?);
        let hub = FakeHub::start(&world)?;
        deploy_as_argo(&cluster, "a")?;
        world.assign("shop", &[config_map("one", "a")], policy);
        let agent = hub.start_agent(folder.path(), &cluster);
        let takeover = Self { folder, cluster, hub, agent };
        takeover.becomes(Synced, "the takeover").await?;
        Ok(takeover)
    }

    async fn becomes(&self, sync: SyncStatus, after: &str) -> Result<()> {
        self.hub.world().receipt("shop", after, |receipt| receipt.sync == sync).await.map(drop)
    }

    fn delete(&self) -> Result<()> {
        self.cluster.with(|cluster| cluster.delete(&key_of("one"), None, Propagation::Background))?;
        Ok(())
    }

    fn set_outage(&self, is_down: bool) {
        self.cluster.with(|cluster| cluster.faults.down = is_down.then(|| "connection refused".to_owned()));
    }
}

fn deploy_as_argo(cluster: &EmbeddedCluster, value: &str) -> Result<()> {
    let mut object = config_map("one", value);
    json::set(&mut object, &["metadata", "annotations", TRACKING_ANNOTATION], json!("shop:/ConfigMap:default/one"));
    cluster.with(|cluster| cluster.apply(&object, "argocd-controller", DryRun::No))?;
    Ok(())
}

#[test]
fn a_manual_application_sees_every_change_and_writes_nothing() -> Result<()> {
    scenario(async {
        let takeover = Takeover::start("agent-observer", manual()).await?;
        // Make each change twice: once as a watch event, and once during a watch outage.
        for is_down in [false, true] {
            for (value, sync) in [(Some("b"), OutOfSync), (Some("a"), Synced), (None, OutOfSync), (Some("a"), Synced)] {
                takeover.set_outage(is_down);
                value.map_or_else(|| takeover.delete(), |value| deploy_as_argo(&takeover.cluster, value))?;
                takeover.set_outage(false);
                takeover.becomes(sync, &format!("{value:?}, outage: {is_down}")).await?;
            }
        }
        let live = takeover
            .cluster
            .with(|cluster| cluster.get(&key_of("one")).cloned())
            .context("the ConfigMap is missing")?;
        ensure!(!live.to_string().contains("windlass"), "{live}");
        takeover.agent.stop().await
    })
}

#[test]
fn an_automated_application_heals_before_its_first_sync() -> Result<()> {
    scenario(async {
        let takeover = Takeover::start("agent-heals-takeover", automated()).await?;
        takeover.delete()?;
        has_value(&takeover.cluster, "one", "a").await?;
        takeover.agent.stop().await
    })
}

#[test]
fn an_object_is_still_watched_after_its_label_is_removed() -> Result<()> {
    scenario(async {
        let takeover = Takeover::start("agent-label-removed", manual()).await?;
        let patch = |patch| takeover.cluster.with(|cluster| cluster.patch(&key_of("one"), &patch, "kubectl"));
        patch(json!({"metadata": {"labels": {OWNER_LABEL: "shop"}}, "data": {"key": "b"}}))?;
        takeover.becomes(OutOfSync, "a change with the label").await?;
        patch(json!({"metadata": {"labels": {OWNER_LABEL: null}}, "data": {"key": "a"}}))?;
        takeover.becomes(Synced, "the removal of the label").await?;
        takeover.delete()?;
        takeover.becomes(OutOfSync, "the deletion").await?;
        takeover.agent.stop().await
    })
}

#[test]
fn a_cascading_delete_completes_with_and_without_the_checkpoint() -> Result<()> {
    scenario(async {
        for loses_checkpoint in [false, true] {
            let name = format!("agent-deletes-takeover-{loses_checkpoint}");
            let Takeover { folder, cluster, hub, agent } = Takeover::start(&name, automated()).await?;
            agent.stop().await?;
            if loses_checkpoint {
                lose_checkpoint(folder.path())?;
            }
            hub.world().end("shop", Cascade::Foreground);
            let agent = hub.start_agent(folder.path(), &cluster);
            hub.world().ended("shop").await?;
            ensure!(
                value_of(&cluster, "one").is_none(),
                "the ConfigMap was not deleted; checkpoint lost: {loses_checkpoint}"
            );
            agent.stop().await?;
        }
        Ok(())
    })
}

/// Uses a real hub, which returns the resources of the agent's last report.
#[test]
fn an_object_that_left_git_while_the_checkpoint_was_lost_is_not_forgotten() -> Result<()> {
    scenario(async {
        let (hub, cluster) = (group(1).await?, EmbeddedCluster::new(30));
        let (repository, data) = (hub.folder().join("repository"), hub.folder().join("agent"));
        let delivery = Delivery::new(&hub, "blue")?;
        delivery.add_manifest("one", &config_map("one", "a"))?;
        delivery.commit("blue")?;
        deploy_as_argo(&cluster, "a")?;
        let config = hub.add_cluster("east", &[]).await?.agent_config(&data);
        let agent = AgentTask::start_on(config.clone(), &cluster);
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": "shop", "namespace": "argocd"},
            "spec": {
                "project": "default", "destination": {"name": "east", "namespace": "default"},
                "source": {"repoURL": format!("file://{}", repository.display()), "path": ".", "targetRevision": "main"},
            },
        });
        hub.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
        let path = format!("{APPLICATIONS}/shop");
        let has_one = |status: &'static str| {
            move |application: &Value| {
                let resources = application["status"]["resources"].as_array().context("no resources")?;
                let is_listed = resources.iter().any(|it| it["name"] == "one" && it["status"] == status);
                is_listed.then_some(()).with_context(|| format!("the ConfigMap is not {status}"))
            }
        };
        hub.wait_for_object(WAIT_DEADLINE, &path, has_one("Synced")).await?;

        agent.stop().await?;
        lose_checkpoint(&data)?;
        std::fs::remove_file(repository.join("one.yaml"))?;
        delivery.commit("blue")?;
        let is_rendered = |list: &Value| {
            list["items"].as_array().filter(|items| items.len() == 1).map(drop).context("the commit is not rendered")
        };
        hub.wait_for_object(WAIT_DEADLINE, &format!("{path}/manifests"), is_rendered).await?;
        let agent = AgentTask::start_on(config, &cluster);
        hub.wait_for_object(WAIT_DEADLINE, &path, has_one("OutOfSync")).await?;
        let live = cluster.with(|cluster| cluster.get(&key_of("one")).cloned()).context("the ConfigMap is missing")?;
        ensure!(!live.to_string().contains("windlass"), "{live}");
        agent.stop().await
    })
}
