//! Runs the fast scenarios of `windlass-chaos cluster`, which kill, pause and partition three hub processes under load.
//!
//! A failure prints the seed. `windlass-chaos cluster --list` shows the other scenarios.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use windlass_chaos::cluster::{
    group::{GroupOptions, Network},
    kill::{KillOptions, kill},
    scenarios::{Scenario, SlowLinksOptions},
};
use windlass_chaos::load::{
    benchmark::Benchmark,
    commit::{self, CommitOptions, Workload},
    fleet::{AgentType, FleetOptions},
    rollout, soak,
};
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, scenario};

const CLIENTS: usize = 6;
const SEED: u64 = 1;
/// The time for which the load benchmarks measure idle hubs.
const IDLE_PERIOD: Duration = Duration::from_millis(200);

#[test]
fn nothing_acknowledged_is_lost_when_hubs_are_killed() -> Result<()> {
    scenario(async {
        let options = KillOptions { group: group(Network::Direct)?, rounds: short_or_long(8, 50), clients: CLIENTS };
        let report = kill(&options).await.with_context(|| format!("seed {SEED}"))?;
        println!("measured: {report}");
        Ok(())
    })
}

#[test]
fn a_paused_leader_resumes_without_harm() -> Result<()> {
    run(Scenario::LeaderPaused)
}

#[test]
fn a_partitioned_leader_serves_no_consistent_reads_or_writes() -> Result<()> {
    run(Scenario::LeaderPartitioned)
}

#[test]
fn slow_links_neither_stop_replication_nor_unseat_the_leader() -> Result<()> {
    run(Scenario::SlowLinks(SlowLinksOptions { long: short_or_long(false, true), heartbeat: 250 }))
}

#[test]
fn a_followers_slow_disk_does_not_block_writes() -> Result<()> {
    run(Scenario::SlowDiskFollower)
}

#[test]
fn an_agent_whose_hub_is_killed_is_served_by_another() -> Result<()> {
    run(Scenario::AgentHubKilled)
}

#[test]
fn a_rolling_restart_shows_no_error() -> Result<()> {
    run(Scenario::RollingRestart)
}

/// Runs the benchmarks of `windlass-chaos load` on a few clusters. They fail unless every cluster gets the commit.
#[test]
fn the_load_benchmarks_deliver_to_every_cluster() -> Result<()> {
    scenario(async {
        let mut lines = Vec::new();
        let mut print = |line: String| lines.push(line);
        let agents = FleetOptions { agents: 12, agent_type: AgentType::Light };
        // The benchmarks fail after an election, which a busy machine can cause among several hubs.
        let hub = || anyhow::Ok(GroupOptions { size: 1, ..group(Network::Direct)? });
        // Twelve clusters share one render of the same manifests, and each needs one of its overlay.
        for (workload, applications, expected) in [(Workload::Same, 2, 1.0), (Workload::Overlay, 1, 12.0)] {
            let mut benchmark = Benchmark::new(IDLE_PERIOD, &mut print);
            let commits = CommitOptions { applications, commits: 1, workload };
            Box::pin(commit::measure(hub()?, agents, commits, &mut benchmark)).await?;
            let figures = benchmark.finish();
            let renders = figures.median("renders per cluster and commit").map(|each| (each * 12.0).round());
            ensure!(renders == Some(expected), "{workload:?}: {figures:?}");
        }
        Box::pin(rollout::measure(hub()?, agents, (1, 0), &mut Benchmark::new(IDLE_PERIOD, &mut print))).await?;
        let output = lines.join("\n");
        for expected in ["commit 1: first Synced", "commit 1: 3 steps rolled out", "a bad commit was rolled back"] {
            ensure!(output.contains(expected), "{output}");
        }
        Ok(())
    })
}

/// The reported traffic includes the handshake of a new connection, and does not lose that of the closed connection.
#[test]
fn the_soak_benchmark_counts_traffic_across_reconnections() -> Result<()> {
    /// The smallest datagram with which a QUIC client starts a connection.
    const INITIAL_BYTES: u64 = 1_200;
    scenario(async {
        let mut lines = Vec::new();
        let hub = GroupOptions { size: 1, ..group(Network::Direct)? };
        let mut print = |line: String| lines.push(line);
        Box::pin(soak::measure(hub, 1, 1, &mut Benchmark::new(IDLE_PERIOD, &mut print))).await?;
        let output = lines.join("\n");
        let sent = output.split_once(" bytes sent").and_then(|(before, _)| before.rsplit(' ').next());
        ensure!(sent.context("no traffic was reported")?.parse::<u64>()? >= INITIAL_BYTES, "{output}");
        Ok(())
    })
}

fn run(what: Scenario) -> Result<()> {
    scenario(async {
        let text = what.run(&group(what.network())?).await.with_context(|| format!("seed {SEED}"))?;
        println!("measured: {text}");
        Ok(())
    })
}

fn group(network: Network) -> Result<GroupOptions> {
    Ok(GroupOptions { seed: SEED, network, ..GroupOptions::direct(Binaries::locate()?.programs(), 3) })
}
