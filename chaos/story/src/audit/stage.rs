//! The hub, the agent and the repository of an audit, and the loop that reads their claims.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::time::sleep;
use windlass_test_host::{Process, Programs, START_DEADLINE, Workdir, wait_until};

use super::{
    RealCluster,
    claims::{Auditor, Reading},
    shop,
};
use crate::{
    hub::{APPLICATIONS, Hub, ROLLOUTS},
    machines::Machines,
    manifests::merged,
    promises::OBLIGATION_DEADLINE,
    repository::Repository,
    views::{items, text},
};

const POLL_PAUSE: Duration = Duration::from_millis(500);
/// The time for a release, which covers an agent's longest delay between two attempts to sync.
const RELEASE_DEADLINE: Duration = Duration::from_secs(300);

/// The processes are dropped before the directory that they use.
#[derive(Debug)]
pub(super) struct Stage<'a, C> {
    agent: Process,
    pub(super) hub: Hub,
    pub(super) cluster: &'a mut C,
    pub(super) repository: Repository,
    pub(super) auditor: Auditor,
    commits: BTreeMap<String, Vec<Value>>,
    releases: u64,
    _directory: Workdir,
}

impl<'a, C: RealCluster> Stage<'a, C> {
    /// Starts the processes, and deploys the first release.
    pub(super) async fn start(cluster: &'a mut C, programs: &Programs) -> Result<Self> {
        let directory = Workdir::new("audit")?;
        let machines = Machines::new(directory.path());
        let hub = Hub::start(programs, &directory, &machines, 1).await?;
        for object in shop::installation() {
            cluster.apply(&object).await?;
        }
        let join = hub.register(&hub.token, &json!({"metadata": {"name": shop::CLUSTER}})).await?;
        let machine = machines.add("agent")?;
        let mut command = machine.command(&programs.path("windlass-agent")?)?;
        command.env("WINDLASS_AGENT_TOKEN", text(&join, "/status/token"));
        command.args(["--hub", &hub.address, "--root-pin", text(&join, "/status/rootPin")]);
        command.arg("--kubeconfig").arg(cluster.kubeconfig(shop::AGENT_NAMESPACE, shop::AGENT).await?);
        command.arg("--data").arg(machine.path("data"));
        let mut stage = Self {
            agent: Process::start("agent", directory.path(), command)?,
            hub,
            cluster,
            repository: Repository::create(&directory, "shop")?,
            auditor: Auditor::default(),
            commits: BTreeMap::new(),
            releases: 0,
            _directory: directory,
        };
        let commit = stage.commit("good")?;
        for object in shop::delivery(&stage.repository.url) {
            stage.hub.apply_as(&stage.hub.token, &object).await?;
        }
        stage.await_rollout(&commit).await?;
        Ok(stage)
    }

    pub(super) fn restart_agent(&mut self) -> Result<()> {
        self.agent.restart()
    }

    /// Pushes the next release with an image of this tag, and returns its commit.
    pub(super) fn commit(&mut self, tag: &str) -> Result<String> {
        self.releases += 1;
        self.repository.write(shop::files(self.releases, tag))?;
        let commit = self.repository.commit(&format!("release {}", self.releases))?;
        self.commits.insert(commit.clone(), self.repository.manifests(&commit)?);
        self.repository.push().map(|()| commit)
    }

    /// Deploys a good release, which also undoes all drift.
    pub(super) async fn release(&mut self) -> Result<()> {
        let commit = self.commit("good")?;
        self.await_rollout(&commit).await
    }

    pub(super) async fn await_rollout(&mut self, commit: &str) -> Result<()> {
        let is_done = |it: &Value| text(it, "/spec/revision") == commit && text(it, "/status/phase") == "Succeeded";
        let found = self.audit_until(|reading| reading.rollouts.iter().any(is_done)).await?;
        found.map_or(Ok(()), |claim| Err(anyhow::anyhow!(claim)))
    }

    /// Audits for at least `duration`.
    pub(super) async fn audit_for(&mut self, duration: Duration) -> Result<Option<String>> {
        let start = Instant::now();
        self.audit_until(|_| start.elapsed() >= duration).await
    }

    /// Audits until `is_done` while all claims are true. Returns a claim that stays false for longer than a report may take.
    pub(super) async fn audit_until(&mut self, is_done: impl Fn(&Reading) -> bool) -> Result<Option<String>> {
        let (start, mut true_at) = (Instant::now(), Instant::now());
        loop {
            self.agent.ensure_running()?;
            let reading = self.read().await?;
            match self.auditor.judge(&reading) {
                Some(claim) if true_at.elapsed() >= OBLIGATION_DEADLINE => return Ok(Some(claim)),
                Some(_) => {}
                None if is_done(&reading) => return Ok(None),
                None => true_at = Instant::now(),
            }
            let statuses = || Vec::from_iter(reading.applications.iter().chain(&reading.rollouts).map(summary));
            ensure!(start.elapsed() < RELEASE_DEADLINE, "the wait has timed out:\n{}", statuses().join("\n"));
            sleep(POLL_PAUSE).await;
        }
    }

    /// Reads the hub first, so that the cluster is at least as recent as each claim.
    pub(super) async fn read(&self) -> Result<Reading> {
        let list = async |path| self.hub.get(path).await.map(|list| items(&list, "/items").to_vec());
        let (applications, rollouts) = (list(APPLICATIONS).await?, list(ROLLOUTS).await?);
        // The list of served versions follows a change of the definition with a delay.
        let live = wait_until(START_DEADLINE, "the cluster's objects", async || self.live().await.map(Some)).await?;
        Ok(Reading { applications, rollouts, live, commits: self.commits.clone() })
    }

    async fn live(&self) -> Result<Vec<Value>> {
        let group = self.cluster.get(&format!("/apis/{}", shop::GROUP)).await?;
        let widgets = format!("/apis/{}/widgets", text(&group, "/preferredVersion/groupVersion"));
        let mut live = Vec::new();
        for path in ["/api/v1/configmaps", "/apis/apps/v1/deployments", &widgets] {
            let list = self.cluster.get(path).await?;
            let kind = text(&list, "/kind").strip_suffix("List").context("the answer is no list")?;
            live.extend(items(&list, "/items").iter().map(|it| merged(it.clone(), &json!({"kind": kind}))));
        }
        Ok(live)
    }
}

fn summary(object: &Value) -> String {
    let fields = ["/metadata/name", "/status/phase", "/status/message", "/status/sync/status", "/status/health/status"];
    let messages = items(object, "/status/blockers").iter().map(|it| text(it, "/message"));
    Vec::from_iter(fields.map(|it| text(object, it)).into_iter().chain(messages).filter(|it| !it.is_empty())).join(", ")
}
