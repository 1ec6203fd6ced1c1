//! Measures the delivery of a commit to every cluster, from the webhook until the API shows the last one as Synced.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;

use super::{
    fixture::{LoadFixture, config_map},
    fleet::{Fleet, FleetOptions},
    monitor::HubMonitor,
    synced::SyncWatch,
    usage::{cpu_time, describe_hubs, per_cluster, wait_for_quiet},
};
use crate::cluster::group::GroupOptions;

/// The ApplicationSet whose directory the measured commits change.
const CHANGED_SET: &str = "set-0";

/// The workload of [`measure`].
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct CommitOptions {
    /// Number of Applications per cluster. Each commit changes one of them
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub applications: u16,
    /// Number of commits to measure
    #[arg(long, default_value_t = 4)]
    pub commits: usize,
}

/// Deploys to every cluster, and then measures each commit. Passes each line of the result to `print`.
///
/// # Errors
/// Fails if an Application is not Synced in time, or if the leader changes.
pub async fn measure(
    hubs: GroupOptions,
    agents: FleetOptions,
    options: CommitOptions,
    print: &mut dyn FnMut(String),
) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let fleet = Fleet::start(&fixture, agents).await?;
    print(format!("without Applications, {}", describe_hubs(&fixture.group)?));
    let monitor = HubMonitor::start(&fixture.group).await?;
    deploy(&fixture, agents.agents, options.applications, print).await?;
    for number in 1..=options.commits {
        print(format!("commit {number}: {}", deliver(&fixture, &fleet, agents.agents, number, || ()).await?));
    }
    print(describe_hubs(&fixture.group)?);
    print(monitor.finish(&fixture.group).await?);
    print(fleet.statistics.take_failures());
    Ok(())
}

/// Creates `sets` ApplicationSets, one after the other, and waits until each is Synced on all `clusters`.
pub(super) async fn deploy(
    fixture: &LoadFixture,
    clusters: usize,
    sets: u16,
    print: &mut dyn FnMut(String),
) -> Result<()> {
    let names: Vec<String> = (0..sets).map(|number| format!("set-{number}")).collect();
    let commits = names.iter().map(|name| fixture.commit(name, &config_map(0))).collect::<Result<Vec<String>>>()?;
    let commit = commits.last().map(String::as_str).unwrap_or_default();
    for name in &names {
        let watch = SyncWatch::start(fixture.group.api(), name).await?;
        let (begun, before) = (Instant::now(), cpu_time(fixture.group.processes())?);
        fixture.create_fleet_set(name, json!({})).await?;
        let time = watch.wait(clusters, commit, begun).await?.last;
        wait_for_quiet(&fixture.group).await?;
        let cpu = per_cluster(cpu_time(fixture.group.processes())?.saturating_sub(before), clusters);
        print(format!("new ApplicationSet {name}: all Synced after {time:.2?}; hub CPU time per cluster {cpu}"));
    }
    Ok(())
}

/// Commits a change to one ConfigMap, and returns a line with the measurements of its delivery. The CPU time includes
/// the work that follows the last Synced. `disturb` runs just before the webhook, and its cost is measured too.
pub(super) async fn deliver(
    fixture: &LoadFixture,
    fleet: &Fleet,
    clusters: usize,
    value: usize,
    disturb: impl FnOnce(),
) -> Result<String> {
    let group = &fixture.group;
    let watch = SyncWatch::start(group.api(), CHANGED_SET).await?;
    let commit = fixture.commit(CHANGED_SET, &config_map(value))?;
    let (hubs, agents, traffic) =
        (cpu_time(group.processes())?, cpu_time(&fleet.processes)?, fleet.statistics.traffic());
    disturb();
    let begun = Instant::now();
    fixture.send_webhook().await?;
    let times = watch.wait(clusters, &commit, begun).await?;
    wait_for_quiet(group).await?;
    let hubs = per_cluster(cpu_time(group.processes())?.saturating_sub(hubs), clusters);
    let mut line = format!("first Synced after {:.2?}, last after {:.2?}", times.first, times.last);
    line += &format!("; per cluster: hub CPU time {hubs}");
    if fleet.processes.is_empty() {
        let (sent, received) = fleet.statistics.traffic();
        let each = |bytes: u64| bytes / u64::try_from(clusters).unwrap_or(u64::MAX).max(1);
        let (sent, received) = (each(sent.saturating_sub(traffic.0)), each(received.saturating_sub(traffic.1)));
        line += &format!(", {sent} bytes sent, {received} received");
    } else {
        line +=
            &format!(", agent CPU time {}", per_cluster(cpu_time(&fleet.processes)?.saturating_sub(agents), clusters));
    }
    if times.restarts > 0 {
        line += &format!("; the watch had to restart {} times", times.restarts);
    }
    Ok(line)
}
