//! Measures the delivery of a commit to every cluster, from the webhook until the API shows the last one as Synced.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;

use super::{
    benchmark::Benchmark,
    cost::{IdleUsage, Measurement},
    fixture::{LoadFixture, cluster_name, config_map, deployment},
    fleet::{Fleet, FleetOptions},
    monitor::HubMonitor,
    synced::SyncWatch,
    usage::{describe_hubs, record_hubs, wait_for_quiet},
};
use crate::cluster::group::GroupOptions;

/// The ApplicationSet whose directory the measured commits change.
const CHANGED_SET: &str = "set-0";

/// The manifests of each Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// The same ConfigMap on every cluster
    Same,
    /// A Kustomize overlay with its own namespace for each cluster, on a base with a Deployment
    Overlay,
}

impl Workload {
    /// Writes the files of an ApplicationSet that no commit changes.
    fn prepare(self, fixture: &LoadFixture, set: &str, clusters: usize) -> Result<()> {
        if self == Self::Same {
            return Ok(());
        }
        fixture.write(&format!("{set}/base/kustomization.yaml"), "resources: [load.yaml]\n")?;
        (0..clusters).map(cluster_name).try_for_each(|cluster| {
            let overlay = format!("namespace: {set}-{cluster}\nresources: [../../base]\n");
            fixture.write(&format!("{set}/overlays/{cluster}/kustomization.yaml"), &overlay)
        })
    }

    /// Commits manifests that depend on `value`, and returns the commit ID.
    fn commit(self, fixture: &LoadFixture, set: &str, value: usize) -> Result<String> {
        match self {
            Self::Same => fixture.commit(set, &config_map(value)),
            Self::Overlay => fixture.commit(&format!("{set}/base"), &deployment(&format!("load:{value}"))),
        }
    }

    async fn create_set(self, fixture: &LoadFixture, set: &str) -> Result<()> {
        if self == Self::Same {
            return fixture.create_fleet_set(set, json!({})).await;
        }
        let (path, namespace) = (format!("{set}/overlays/{{{{name}}}}"), format!("{set}-{{{{name}}}}"));
        let destination = json!({"name": "{{name}}", "namespace": namespace});
        fixture.create_set((set, &path), json!({}), json!({"clusters": {}}), destination).await
    }
}

/// The workload of [`measure`].
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct CommitOptions {
    /// Number of Applications per cluster. Each commit changes one of them
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub applications: u16,
    /// Number of commits to measure
    #[arg(long, default_value_t = 4)]
    pub commits: usize,
    /// Manifests of each Application
    #[arg(long, value_enum, default_value_t = Workload::Same)]
    pub workload: Workload,
}

/// Deploys to every cluster, measures the idle hubs, and then measures each commit.
///
/// # Errors
/// Fails if an Application is not Synced in time, or if the leader changes.
pub async fn measure(
    hubs: GroupOptions,
    agents: FleetOptions,
    options: CommitOptions,
    benchmark: &mut Benchmark<'_>,
) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let fleet = Fleet::start(&fixture, agents).await?;
    benchmark.print(format!("without Applications, {}", describe_hubs(&fixture.group)?));
    let monitor = HubMonitor::start(&fixture.group).await?;
    deploy(&fixture, agents.agents, (options.applications, options.workload), benchmark).await?;
    let idle = IdleUsage::measure(&fixture, &fleet, benchmark).await?;
    let target = Target { fixture: &fixture, fleet: &fleet, clusters: agents.agents, workload: options.workload, idle };
    for number in 1..=options.commits {
        let line = target.deliver(number, || (), benchmark).await?;
        benchmark.print(format!("commit {number}: {line}"));
    }
    record_hubs(&fixture.group, benchmark)?;
    monitor.finish(&fixture.group, benchmark).await?;
    benchmark.print(fleet.statistics.take_failures());
    Ok(())
}

/// Creates `sets` ApplicationSets, one after the other, and waits until each is Synced on all `clusters`.
pub(super) async fn deploy(
    fixture: &LoadFixture,
    clusters: usize,
    (sets, workload): (u16, Workload),
    benchmark: &mut Benchmark<'_>,
) -> Result<()> {
    let names: Vec<String> = (0..sets).map(|number| format!("set-{number}")).collect();
    let mut commit = String::new();
    for name in &names {
        workload.prepare(fixture, name, clusters)?;
        commit = workload.commit(fixture, name, 0)?;
    }
    for name in &names {
        let (watch, begun) = (SyncWatch::start(fixture.group.api(), name).await?, Instant::now());
        workload.create_set(fixture, name).await?;
        let time = watch.wait(clusters, &commit, begun).await?.last;
        wait_for_quiet(&fixture.group).await?;
        benchmark.print(format!("new ApplicationSet {name}: all Synced after {time:.2?}"));
    }
    Ok(())
}

/// A fleet to which a workload has been deployed.
pub(super) struct Target<'a> {
    pub(super) fixture: &'a LoadFixture,
    pub(super) fleet: &'a Fleet,
    pub(super) clusters: usize,
    pub(super) workload: Workload,
    pub(super) idle: IdleUsage,
}

impl Target<'_> {
    /// Commits a change to one manifest, and returns a line with the measurements of its delivery. The CPU time includes
    /// the work that follows the last Synced. `disturb` runs just before the webhook, and its cost is measured too.
    pub(super) async fn deliver(
        &self,
        value: usize,
        disturb: impl FnOnce(),
        benchmark: &mut Benchmark<'_>,
    ) -> Result<String> {
        let (fixture, fleet, clusters) = (self.fixture, self.fleet, self.clusters);
        let watch = SyncWatch::start(fixture.group.api(), CHANGED_SET).await?;
        let measurement = Measurement::start(fixture, fleet).await?;
        let commit = self.workload.commit(fixture, CHANGED_SET, value)?;
        let traffic = fleet.statistics.traffic();
        disturb();
        let begun = Instant::now();
        fixture.send_webhook().await?;
        let times = watch.wait(clusters, &commit, begun).await?;
        wait_for_quiet(&fixture.group).await?;
        let (sent, received) = fleet.statistics.traffic();
        benchmark.record_change("time until the last cluster is Synced, s", begun, times.last);
        let cost = self.idle.record_cost(measurement, (fixture, fleet), clusters, benchmark).await?;
        let mut line =
            format!("first Synced after {:.2?}, last after {:.2?}; per cluster: {cost}", times.first, times.last);
        if fleet.processes.is_empty() {
            let each = |bytes: u64| bytes / u64::try_from(clusters).unwrap_or(u64::MAX).max(1);
            let (sent, received) = (each(sent.saturating_sub(traffic.0)), each(received.saturating_sub(traffic.1)));
            line += &format!(", {sent} bytes sent, {received} received");
        }
        if times.restarts > 0 {
            line += &format!("; the watch had to restart {} times", times.restarts);
        }
        Ok(line)
    }
}
