//! The fleet of the fortnight, the steps of its operator, and the checks of what its clusters run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_test_host::{Programs, Signal, Workdir, wait_until};

use super::{
    objects::{self, GATED, OLD_CLAIM, PLANT, UNGATED},
    plant::Plant,
};
use crate::{
    history::Recorder,
    hub::{APPLICATIONS, CLUSTERS, Hub, ROLLOUTS},
    kubernetes::Kubernetes,
    machines::Machines,
    repository::Repository,
    site::{Launcher, Site},
    views::{items, text},
};

/// The time for a release or a reconnection, which covers the loss of a canary.
const DEADLINE: Duration = Duration::from_secs(300);

/// The processes are dropped before the directory that they use.
#[derive(Debug)]
pub(super) struct Retailer {
    sites: BTreeMap<String, Site>,
    plant: Plant,
    hub: Hub,
    repository: Repository,
    offline: BTreeSet<String>,
    /// The image and the ID of the newest commit.
    newest: (String, String),
    /// The image of the newest release that has passed every step, and was not rolled back.
    pub(super) current: String,
    pub(super) claim: &'static str,
    pub(super) interventions: Vec<String>,
    _directory: Workdir,
}

impl Retailer {
    /// Starts the processes, and deploys the first release everywhere.
    pub(super) async fn start(programs: &Programs) -> Result<Self> {
        let directory = Workdir::new("fortnight")?;
        let machines = Machines::new(directory.path());
        let hub = Hub::start(programs, &directory, &machines, 1).await?;
        let mut sites = BTreeMap::new();
        for (name, ring) in objects::connected_clusters() {
            let join = hub.register(&hub.token, &json!({"metadata": {"name": name, "labels": {"ring": ring}}})).await?;
            let (program, cluster) =
                (programs.path("windlass-agent")?, Kubernetes::start(&name, Recorder::new()).await?);
            let launcher = Launcher { name: name.clone(), program, hub: hub.address.clone(), join };
            sites.insert(name.clone(), Site::start(launcher, &directory, machines.add(&name)?, cluster)?);
        }
        let mut retailer = Self {
            sites,
            plant: Plant::start(programs, &directory, &hub).await?,
            hub,
            repository: Repository::create(&directory, "retail")?,
            offline: BTreeSet::new(),
            newest: Default::default(),
            current: String::new(),
            claim: OLD_CLAIM,
            interventions: Vec::new(),
            _directory: directory,
        };
        retailer.await_links(&Vec::from_iter(retailer.sites.keys().cloned()), true).await?;
        retailer.commit("web:1")?;
        for object in objects::delivery(&retailer.repository.url) {
            retailer.hub.apply_as(&retailer.hub.token, &object).await?;
        }
        retailer.complete_release().await?;
        retailer.send_drive().await?;
        Ok(retailer)
    }

    pub(super) fn commit(&mut self, image: &str) -> Result<()> {
        eprintln!("commit {image}; offline: {:?}", self.offline);
        self.repository.write(objects::files(image, self.claim))?;
        self.newest = (image.to_owned(), self.repository.commit(image)?);
        self.repository.push()
    }

    pub(super) fn push_hotfix(&mut self, image: &str) -> Result<()> {
        self.repository.write(objects::files(image, self.claim))?;
        self.repository.commit(image)?;
        self.repository.push_to("hotfix")
    }

    pub(super) async fn run(&self, arguments: &[&str]) -> Result<()> {
        self.hub.succeed(arguments).await.map(drop)
    }

    pub(super) async fn intervene(&mut self, arguments: &[&str]) -> Result<()> {
        self.interventions.push(arguments.join(" "));
        self.run(arguments).await
    }

    /// Stalls agents, which looks like a dead link to the hub, and waits until it has noticed.
    pub(super) async fn disconnect(&mut self, names: &[String]) -> Result<()> {
        self.signal(names, Signal::Pause)?;
        self.offline.extend(names.iter().cloned());
        self.await_links(names, false).await
    }

    pub(super) async fn resume_links(&mut self, names: &[String]) -> Result<()> {
        self.signal(names, Signal::Resume)?;
        self.offline.retain(|name| !names.contains(name));
        self.await_links(names, true).await
    }

    /// Ends outages while no rollout runs, and checks that those clusters get only the current release.
    pub(super) async fn reconnect(&mut self, names: &[String]) -> Result<()> {
        let before: Vec<usize> = names.iter().map(|name| self.images(name, GATED).len()).collect();
        self.resume_links(names).await?;
        self.converge().await?;
        for (name, before) in names.iter().zip(before) {
            let received = self.images(name, GATED).split_off(before);
            ensure!(received.iter().all(|it| *it == self.current), "{name} has returned, and got {received:?}");
        }
        Ok(())
    }

    fn signal(&mut self, names: &[String], signal: Signal) -> Result<()> {
        names.iter().try_for_each(|name| self.sites.get_mut(name).context("unknown cluster")?.agent.signal(signal))
    }

    async fn await_links(&self, names: &[String], is_up: bool) -> Result<()> {
        for name in names {
            wait_until(DEADLINE, format!("the link of {name}"), async || {
                let cluster = self.hub.get(&format!("{CLUSTERS}/{name}")).await?;
                let is_silent = !text(&cluster, "/status/silentSince").is_empty();
                let is_connected = text(&cluster, "/status/phase") == "Connected" && !is_silent;
                Ok(if is_up { is_connected } else { is_silent }.then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the images that a cluster has run in a namespace, oldest first.
    fn images(&self, name: &str, namespace: &str) -> Vec<String> {
        self.sites.get(name).map_or(&self.plant.cluster, |site| &site.cluster).images(namespace)
    }

    fn ensure_runs(&self, name: &str, namespace: &str, image: &str) -> Result<()> {
        let images = self.images(name, namespace);
        ensure!(images.last().is_some_and(|it| it == image), "{name} has run {images:?} in {namespace}, not {image}");
        Ok(())
    }

    /// Waits until every reachable cluster runs the current release, and the newest commit where no policy applies.
    pub(super) async fn converge(&self) -> Result<()> {
        wait_until(DEADLINE, "the reachable clusters to converge", async || {
            for name in self.sites.keys().filter(|name| !self.offline.contains(*name)) {
                self.ensure_runs(name, GATED, &self.current)?;
                self.ensure_runs(name, UNGATED, self.newest.0.trim_end_matches("-broken"))?;
            }
            Ok(Some(()))
        })
        .await
    }

    /// Gives the planned approvals until the rollout of the newest commit `is_reached`.
    async fn follow(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Result<()> {
        let is_newest =
            |it: &&Value| text(it, "/spec/revision") == self.newest.1 && text(it, "/spec/owner/name") == GATED;
        wait_until(DEADLINE, format!("{what} for {}", self.newest.0), async || {
            let list = self.hub.get(ROLLOUTS).await?;
            let rollout = items(&list, "/items").iter().find(is_newest).context("there is no rollout")?;
            if text(rollout, "/status/waitingFor") == "Approval" && text(rollout, "/status/stepName") == "regions" {
                self.run(&["rollout", "approve", text(rollout, "/metadata/name")]).await?;
            }
            ensure!(is_reached(rollout), "{}: {}", text(rollout, "/status/phase"), text(rollout, "/status/message"));
            Ok(Some(()))
        })
        .await
    }

    pub(super) async fn await_phase(&self, phase: &str) -> Result<()> {
        self.follow(phase, |rollout| text(rollout, "/status/phase") == phase).await
    }

    pub(super) async fn await_decision(&self) -> Result<()> {
        self.follow("a wait for a decision", |rollout| text(rollout, "/status/waitingFor") == "Decision").await
    }

    /// Follows the newest commit as a pipeline does, and checks that it has reached every reachable cluster.
    pub(super) async fn complete_release(&mut self) -> Result<()> {
        self.await_phase("Succeeded").await?;
        self.run(&["rollout", "watch", GATED, "--timeout", "100"]).await?;
        self.current.clone_from(&self.newest.0);
        self.converge().await
    }

    /// Returns the reachable shops that have the newest commit, once there are at least `count`.
    pub(super) async fn await_updated_shops(&self, count: usize) -> Result<Vec<String>> {
        let is_updated =
            |name: &String| !self.offline.contains(name) && self.ensure_runs(name, GATED, &self.newest.0).is_ok();
        let updated = || Vec::from_iter(objects::shops().into_iter().filter(is_updated));
        self.follow(&format!("{count} updated shops"), |_| updated().len() >= count).await?;
        Ok(updated())
    }

    pub(super) async fn await_operation(&self, application: &str) -> Result<()> {
        wait_until(DEADLINE, format!("the sync of {application} to start"), async || {
            let found = self.hub.get(&format!("{APPLICATIONS}/{application}")).await?;
            Ok((text(&found, "/status/operationState/phase") == "Running").then_some(()))
        })
        .await
    }

    /// Carries an export to the plant and a report back, and checks that the export had the current release.
    pub(super) async fn send_drive(&mut self) -> Result<()> {
        self.plant.import_drive(&self.hub).await?;
        let runs_it = async || self.ensure_runs(PLANT, GATED, &self.current).map(Some);
        wait_until(DEADLINE, "the plant to run the current release", runs_it).await?;
        self.plant.report(&self.hub, &[]).await
    }

    /// Returns the number of clusters with a connection that have a claim.
    pub(super) fn count_claims(&self, name: &str) -> usize {
        self.sites.values().filter(|site| site.cluster.has(["persistentvolumeclaims", GATED, name])).count()
    }

    pub(super) async fn await_claim_pruned(&self, name: &str) -> Result<()> {
        wait_until(DEADLINE, format!("the prune of the claim {name}"), async || {
            ensure!(self.count_claims(name) == 0, "{} clusters have it", self.count_claims(name));
            Ok(Some(()))
        })
        .await
    }
}
