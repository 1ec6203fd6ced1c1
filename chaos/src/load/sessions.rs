//! Measures the cost of idle sessions, and the time that agents need to connect or reconnect.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::{
    agent_pool::{AgentPool, Pacing},
    benchmark::Benchmark,
    fixture::{LoadFixture, PHASE_TIMEOUT},
    fleet::{AgentType, Fleet, FleetOptions},
    monitor::HubMonitor,
    usage::{cpu_time, describe_hubs, ensure_hubs_respond, total_memory_kib},
};
use crate::{
    cluster::group::GroupOptions,
    host::{Signal, wait_until},
};

/// The pause before a measurement, so that the work and the temporary allocations of a connection burst have ended.
const SETTLE: Duration = Duration::from_secs(15);

/// The way in which the hubs are stopped for a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Restart {
    /// Send SIGTERM, so that the hubs disconnect their agents first
    Ask,
    /// Send SIGKILL, so that agents get no notice
    Kill,
}

/// Measures the CPU time, traffic and memory of idle sessions. The memory is the difference between freshly started
/// hubs with and without agents.
pub(super) async fn measure_idle(options: GroupOptions, count: usize, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let mut fixture = LoadFixture::start(options).await?;
    let pool = AgentPool::enrol(&fixture, count).await?;
    let group = &mut fixture.group;
    // Memory left over from enrolment would hide the cost of sessions.
    for hub in 0..group.size() {
        group.terminate(hub).await?;
        group.restart(hub)?;
        group.ready(hub).await?;
    }
    sleep(SETTLE).await;
    let (before, monitor, begun) = (total_memory_kib(group)?, HubMonitor::start(group).await?, Instant::now());
    let fleet = Fleet::connect(pool, count, Pacing::Gradual).await?;
    benchmark.print(format!("{count} agents connected in {:.2?}", begun.elapsed()));
    sleep(SETTLE).await;
    monitor.finish(group, benchmark).await?;
    let (cpu, traffic) = (cpu_time(group.processes())?, fleet.statistics.traffic());
    let period = benchmark.idle_period;
    sleep(period).await;
    let share = cpu_time(group.processes())?.saturating_sub(cpu).div_duration_f64(period);
    let (sent, received) = fleet.statistics.traffic();
    let rate = (sent + received).saturating_sub(traffic.0 + traffic.1) / period.as_secs().max(1);
    ensure_hubs_respond(group).await?;
    benchmark.record("idle CPU time of the hubs, % of a core", share * 100.0);
    benchmark.print(format!(
        "idle: all hubs use {:.1} % of a core and {rate} bytes of UDP payload per second",
        share * 100.0
    ));
    let bytes = (total_memory_kib(group)?.saturating_sub(before) << 10) / u64::try_from(count)?.max(1);
    benchmark.print(format!("memory per session, summed over all hubs: {bytes} bytes; {}", describe_hubs(group)?));
    Ok(())
}

/// Measures the time until enrolled agents have a session, if all start at the same moment and nothing paces them.
pub(super) async fn measure_burst(options: GroupOptions, count: usize, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(options).await?;
    let (pool, group) = (AgentPool::enrol(&fixture, count).await?, &fixture.group);
    sleep(SETTLE).await;
    let (monitor, cpu, begun) = (HubMonitor::start(group).await?, cpu_time(group.processes())?, Instant::now());
    let _fleet = Fleet::connect(pool, count, Pacing::AtOnce).await?;
    benchmark.record("time until all agents have a session, s", begun.elapsed().as_secs_f64());
    benchmark.record("CPU time of the hubs, s", cpu_time(group.processes())?.saturating_sub(cpu).as_secs_f64());
    monitor.finish(group, benchmark).await
}

/// Restarts all hubs while agents are connected, and measures the time from the first signal until the last agent has a
/// new session.
pub(super) async fn measure_reconnection(
    options: GroupOptions,
    count: usize,
    how: Restart,
    benchmark: &mut Benchmark<'_>,
) -> Result<()> {
    let mut fixture = LoadFixture::start(options).await?;
    let fleet = Fleet::start(&fixture, FleetOptions { agents: count, agent_type: AgentType::Light }).await?;
    let (group, statistics) = (&mut fixture.group, &fleet.statistics);
    sleep(SETTLE).await;
    statistics.reset();
    let begun = Instant::now();
    for hub in 0..group.size() {
        match how {
            Restart::Ask => group.signal(hub, Signal::Terminate)?,
            Restart::Kill => group.kill(hub)?,
        }
    }
    wait_until(PHASE_TIMEOUT, "all hubs to exit", async || {
        for hub in 0..group.size() {
            ensure!(!group.is_running(hub)?, "hub {} is still running", hub + 1);
        }
        Ok(Some(()))
    })
    .await?;
    let stopped = begun.elapsed();
    for hub in 0..group.size() {
        group.restart(hub)?;
    }
    group.all_ready().await?;
    let (ready, monitor) = (begun.elapsed(), HubMonitor::start(group).await?);
    statistics.wait_for_sessions(count).await?;
    let (back, (sent, received), agents) = (begun.elapsed(), statistics.traffic(), u64::try_from(count)?.max(1));
    benchmark.record("time until all agents have a new session, s", back.as_secs_f64());
    benchmark.print(format!(
        "{count} agents reconnected {back:.2?} after the first signal (hubs stopped after {stopped:.2?}, ready after \
         {ready:.2?}); per agent {} bytes sent, {} received\n{}",
        sent / agents,
        received / agents,
        statistics.take_failures(),
    ));
    monitor.finish(group, benchmark).await
}
