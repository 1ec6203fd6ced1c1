//! Tests with the API server's audit log that upgrading a running hub and agent changes no workload.
//!
//! The installation has finished Jobs, hooks, self-healed Deployments, a prune that waits, a rollout that waits for an
//! approval, and an Application that is generated for another cluster.

mod rolling;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::json::text;
use windlass_hub_core::STATE_VERSION;
use windlass_model::status::conditions::{
    APPROXIMATE_COMPARISON, COMPARISON_ERROR, RENDERING_CHANGED, UNAPPLIED_EDITS,
};
use windlass_tests::{Binaries, ControlPlane, GitRepo, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::released_hub;
use crate::fleet::{AgentOptions, Fleet, FleetBuilder, Site, automated, same};

const HUB: &str = "windlass-hub";
const AGENT: &str = "windlass-agent";
const WORKLOADS: &str = include_str!("no_writes/workloads.yaml");
/// The Applications that have the [`WORKLOADS`], each in the namespace of its name.
const APPLICATIONS: [&str; 5] = ["jobs", "for-west", "ledger", "staging", "production"];
const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// Whether the new agent finds the checkpoint of the released one on its disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Checkpoint {
    Kept,
    Lost,
}

#[test]
fn replacing_the_binaries_changes_no_workload() -> Result<()> {
    check_upgrade(Checkpoint::Kept)
}

#[test]
fn replacing_the_agents_pod_changes_no_workload() -> Result<()> {
    check_upgrade(Checkpoint::Lost)
}

fn check_upgrade(checkpoint: Checkpoint) -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    let programs = Workdir::new("no-writes")?;
    for name in [HUB, AGENT] {
        symlink(released.with_file_name(name), programs.join(name))?;
    }
    scenario(async {
        let mut fleet = Box::pin(start_fleet(programs.join(HUB), programs.join(AGENT))).await?;
        deploy_jobs(&fleet).await?;
        block_prune(&fleet).await?;
        let rollout = pause_rollout(&fleet).await?;
        reconcile(&fleet, "probe-release", &rollout).await?;

        let mut audit = AuditLog::from_now(&fleet)?;
        fleet.hub.process.terminate().await?;
        link_current_build(&programs.join(HUB), HUB)?;
        fleet.hub.restart().await?;
        until_version(&fleet.hub, STATE_VERSION).await?;
        reconcile(&fleet, "probe-new-hub", &rollout).await?;
        audit.expect_only_probe(&fleet, "probe-new-hub").await.context("after the hub's upgrade")?;

        upgrade_agent(&mut fleet, &programs.join(AGENT), checkpoint).await?;
        reconcile(&fleet, "probe-new-agent", &rollout).await?;
        audit.expect_only_probe(&fleet, "probe-new-agent").await.context("after the agent's upgrade")?;

        end_waits(&fleet, &mut audit, &rollout).await
    })
}

/// Starts a hub, and the cluster `east` with an agent whose requests are audited.
async fn start_fleet(hub: PathBuf, agent: PathBuf) -> Result<Fleet> {
    let fleet = FleetBuilder::new().hub_program(hub).start_fleet([], AgentOptions::default());
    let (mut fleet, plane) = tokio::try_join!(fleet, ControlPlane::start("east"))?;
    plane.apply(include_str!("no_writes/agent.yaml")).await?;
    let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", AGENT).await?);
    let options = AgentOptions { kubeconfig, binary: Some(agent), ..AgentOptions::default() };
    fleet.sites.push(Site::join(&fleet.hub, plane, &options).await?);
    fleet.hub.connected("east").await?;
    Ok(fleet)
}

pub(super) fn link_current_build(link: &Path, name: &str) -> Result<()> {
    fs::remove_file(link)?;
    Ok(symlink(Binaries::locate()?.path(name)?, link)?)
}

async fn upgrade_agent(fleet: &mut Fleet, link: &Path, checkpoint: Checkpoint) -> Result<()> {
    let site = &mut fleet.sites[0];
    site.agent.terminate().await?;
    if checkpoint == Checkpoint::Lost {
        for folder in ["data/state", "data/blobs"] {
            fs::remove_dir_all(site.directory().join(folder))?;
        }
    }
    link_current_build(link, AGENT)?;
    site.agent.restart()?;
    let is_upgraded = |cluster: &Value| same(cluster, "/status/facts/agentVersion", env!("CARGO_PKG_VERSION"));
    fleet.hub.look.until("clusters", "", "east", is_upgraded).await.map(drop)
}

/// Returns an ApplicationSet whose Applications deploy to the cluster `east`, each to the namespace of its name.
fn application_set(fleet: &Fleet, name: &str, repository: &GitRepo, generator: &Value, member: &str) -> Result<Value> {
    let application = fleet.application(member, repository, ".", automated(true, true))?;
    let template = json!({"metadata": {"name": member, "labels": {"member": member}}, "spec": application["spec"]});
    Ok(json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": name, "namespace": "argocd"},
        "spec": {"generators": [generator], "template": template},
    }))
}

/// Deploys the plain Application `jobs`, and `for-west`, which is generated for a cluster that is not its destination.
async fn deploy_jobs(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("jobs")?;
    repository.write("workloads.yaml", WORKLOADS)?;
    let commit = repository.commit_and_push("deploy")?;
    fleet.hub.apply(&fleet.application("jobs", &repository, ".", automated(true, true))?).await?;
    fleet.hub.add_cluster("west", "https://west.invalid").await?;
    let generator = json!({"clusters": {"selector": {"matchLabels": {"site": "west"}}}});
    fleet.hub.apply(&application_set(fleet, "per-cluster", &repository, &generator, "for-{{name}}")?).await?;
    fleet.hub.settled("jobs", &commit).await?;
    fleet.hub.settled("for-west", &commit).await.map(drop)
}

/// Removes a claim from `ledger` in a commit that breaks `blog`, so that the prune waits.
async fn block_prune(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("ledger")?;
    // The PostSync hook runs only after a volume has bound the claim.
    let (modes, size) = (["ReadWriteOnce"], json!({"storage": "1Gi"}));
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "orders"},
        "spec": {"accessModes": modes, "capacity": size, "csi": {"driver": "none.example.com", "volumeHandle": "orders"}},
    });
    fleet.first()?.plane.apply(&volume.to_string()).await?;
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders"},
        "spec": {"accessModes": modes, "resources": {"requests": size}},
    });
    let page = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "page"}});
    repository.write("ledger/workloads.yaml", WORKLOADS)?;
    repository.write("ledger/claim.json", &claim.to_string())?;
    repository.write("blog/page.json", &page.to_string())?;
    let first = repository.commit_and_push("deploy")?;
    for name in ["ledger", "blog"] {
        fleet.hub.apply(&fleet.application(name, &repository, name, automated(true, true))?).await?;
        fleet.hub.settled(name, &first).await?;
    }

    repository.remove("ledger/claim.json")?;
    repository.write("ledger/workloads.yaml", &WORKLOADS.replace("web:1", "web:2"))?;
    repository.write("blog/kustomization.yaml", "resources: [missing.yaml]\n")?;
    let second = repository.commit_and_push("remove the claim, and break the blog")?;
    let has_synced = |application: &Value| {
        same(application, "/status/operationState/syncResult/revision", second.as_str())?;
        same(application, "/status/operationState/phase", "Succeeded")
    };
    fleet.hub.until("ledger", has_synced).await.map(drop)
}

/// Rolls out a new image to `staging`, and returns the name of the Rollout, which waits for an approval of `production`.
async fn pause_rollout(fleet: &Fleet) -> Result<String> {
    let repository = fleet.repository("shop")?;
    repository.write("workloads.yaml", WORKLOADS)?;
    let first = repository.commit_and_push("deploy")?;
    let generator = json!({"list": {"elements": [{"stage": "staging"}, {"stage": "production"}]}});
    let mut set = application_set(fleet, "shop", &repository, &generator, "{{stage}}")?;
    fleet.hub.apply(&set).await?;
    fleet.hub.settled("staging", &first).await?;
    fleet.hub.settled("production", &first).await?;

    let staging = json!({"name": "staging", "applications": {"matchLabels": {"member": "staging"}}});
    let policy = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
        "metadata": {"name": "careful", "namespace": "argocd"},
        "spec": {"minReady": "0s", "steps": [staging, {"name": "production", "approval": true}]},
    });
    fleet.hub.apply(&policy).await?;
    set["metadata"]["annotations"] = json!({"windlass.io/rollout-policy": "careful"});
    fleet.hub.apply(&set).await?;
    repository.write("workloads.yaml", &WORKLOADS.replace("web:1", "web:2"))?;
    let second = repository.commit_and_push("a new image")?;
    fleet.hub.settled("staging", &second).await?;
    wait_until(WAIT_DEADLINE, "a Rollout that waits for an approval", async || {
        let rollouts = fleet.hub.look.list("rollouts", "argocd").await?;
        let rollout = rollouts.iter().find(|it| it["spec"]["revision"] == second).context("no Rollout")?;
        same(rollout, "/status/waitingFor", "Approval")?;
        Ok(Some(text(rollout, &["metadata", "name"]).to_owned()))
    })
    .await
}

/// Waits until the running hub and agent have reconciled every Application, and checks that both waits continue.
///
/// A finished hard refresh shows that the hub has rendered an Application. The self-heal of the ConfigMap `probe` shows
/// that the agent has compared the Application and decided what to sync. No earlier status names only that ConfigMap, so
/// the status is current too.
async fn reconcile(fleet: &Fleet, probe: &str, rollout: &str) -> Result<()> {
    let site = fleet.first()?;
    for name in ["blog"].into_iter().chain(APPLICATIONS) {
        let (code, output) = fleet.hub.windlass(&["app", "get", name, "--hard-refresh"]).await?;
        ensure!(code == 0, "the refresh of {name} failed: {output}");
    }
    for name in APPLICATIONS {
        let drift = r#"{"data": {"source": "drift"}}"#;
        site.plane.kubectl(&["-n", name, "patch", "configmap", probe, "--type=merge", "-p", drift]).await?;
    }
    for name in APPLICATIONS {
        site.look.until("configmaps", name, probe, |it| same(it, "/data/source", "git")).await?;
        fleet.hub.until(name, |application| has_healed(application, probe)).await?;
    }

    let blog = fleet.hub.look.get("applications", "argocd", "blog").await?;
    ensure!(has_condition(&blog, COMPARISON_ERROR), "blog is not broken: {}", blog["status"]);
    let keeps_claim = |application: &Value| {
        let mut resources = items(&application["status"]["resources"]);
        same(resources.find(|it| it["name"] == "orders").context("no claim")?, "/requiresPruning", true)
    };
    fleet.hub.until("ledger", keeps_claim).await?;
    fleet.hub.look.until("rollouts", "argocd", rollout, |it| same(it, "/status/waitingFor", "Approval")).await.map(drop)
}

/// Checks that the last operation has healed only `probe`, and that the comparison is exact and blocks no change.
fn has_healed(application: &Value, probe: &str) -> Result<()> {
    let operation = &application["status"]["operationState"];
    let synced = Vec::from_iter(items(&operation["syncResult"]["resources"]).map(|it| text(it, &["name"])));
    ensure!(synced == [probe] && operation["phase"] == "Succeeded", "the last operation is {operation}");
    for kind in [APPROXIMATE_COMPARISON, RENDERING_CHANGED, UNAPPLIED_EDITS] {
        ensure!(!has_condition(application, kind), "the Application has the condition {kind}");
    }
    Ok(())
}

fn has_condition(application: &Value, kind: &str) -> bool {
    items(&application["status"]["conditions"]).any(|condition| condition["type"] == kind)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Approves the rollout and the prune. This is the control: the audit log must show the writes that were waiting.
async fn end_waits(fleet: &Fleet, audit: &mut AuditLog, rollout: &str) -> Result<()> {
    let (code, output) = fleet.hub.windlass(&["rollout", "approve", rollout]).await?;
    ensure!(code == 0, "{output}");
    fleet.hub.look.until("rollouts", "argocd", rollout, |it| same(it, "/status/phase", "Succeeded")).await?;
    same(&fleet.first()?.look.get("deployments", "production", "web").await?, IMAGE, "web:2")?;
    let expected = ["deployments/web", "jobs/migrate", "jobs/notify"].map(|it| format!("production/{it}"));
    let mut others = audit.take_other_writes(fleet, &expected).await?;
    others.retain(|object| !object.starts_with("production/"));
    ensure!(others.is_empty(), "after the approval, the agent also wrote {others:?}");

    let claim = ":PersistentVolumeClaim:orders";
    let (code, output) =
        fleet.hub.windlass(&["app", "sync", "ledger", "--prune", "--approve-prune", "--resource", claim]).await?;
    ensure!(code == 0, "{output}");
    audit.take_other_writes(fleet, &["ledger/persistentvolumeclaims/orders".to_owned()]).await.map(drop)
}

/// A reader of the agent's requests in the API server's audit log.
struct AuditLog {
    /// The number of events that have been read.
    position: usize,
}

impl AuditLog {
    fn from_now(fleet: &Fleet) -> Result<Self> {
        Ok(Self { position: fleet.first()?.plane.agent_requests()?.len() })
    }

    /// Checks that the agent has written the ConfigMap `probe` of each Application since the last check, and nothing else.
    async fn expect_only_probe(&mut self, fleet: &Fleet, probe: &str) -> Result<()> {
        let probes = APPLICATIONS.map(|name| format!("{name}/configmaps/{probe}"));
        let others = self.take_other_writes(fleet, &probes).await?;
        ensure!(others.is_empty(), "the agent wrote {others:?}");
        Ok(())
    }

    /// Waits until the unread events have a write to each `expected` object, and returns the other written objects.
    async fn take_other_writes(&mut self, fleet: &Fleet, expected: &[String]) -> Result<BTreeSet<String>> {
        let (length, mut written) = wait_until(WAIT_DEADLINE, format!("writes to {expected:?}"), async || {
            let events = fleet.first()?.plane.agent_requests()?;
            let written = BTreeSet::from_iter(events[self.position..].iter().filter_map(written_object));
            ensure!(expected.iter().all(|object| written.contains(object)), "the agent wrote {written:?}");
            Ok(Some((events.len(), written)))
        })
        .await?;
        self.position = length;
        written.retain(|object| !expected.contains(object));
        Ok(written)
    }
}

/// Returns `NAMESPACE/RESOURCE/NAME` of the object that a request tried to change. Reads, dry runs, and the agent's own
/// Leases, Events and access reviews are left out.
fn written_object(event: &Value) -> Option<String> {
    let [namespace, resource, name] = ["namespace", "resource", "name"].map(|field| text(event, &["objectRef", field]));
    let is_read = ["get", "list", "watch"].contains(&text(event, &["verb"]));
    let is_dry_run = text(event, &["requestURI"]).contains("dryRun=All");
    let is_own = ["leases", "events"].contains(&resource) || resource.starts_with("selfsubject");
    (!is_read && !is_dry_run && !is_own).then(|| format!("{namespace}/{resource}/{name}"))
}

/// Waits until the hub cluster is at a state version.
async fn until_version(hub: &crate::fleet::Hub, version: u32) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("state version {version}"), async || {
        let (_, output) = hub.windlass(&["hub", "status", "-o", "json"]).await?;
        let status = serde_json::from_str(&output).context("the status is not JSON")?;
        same(&status, "/status/stateVersion", version).map(Some)
    })
    .await
}
