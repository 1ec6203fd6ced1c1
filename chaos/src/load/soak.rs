//! Runs a fleet for a long time, to show whether the hubs' memory and disk usage level off.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    benchmark::Benchmark,
    commit::{Target, Workload, deploy},
    cost::IdleUsage,
    fixture::LoadFixture,
    fleet::{AgentType, Fleet, FleetOptions},
    monitor::HubMonitor,
    usage::describe_hubs,
};
use crate::cluster::group::GroupOptions;

/// The share of the agents that reconnect in each minute, in percent.
const RECONNECTING_PERCENT: usize = 5;

/// In each of `minutes` minutes, disconnects some of the light agents and delivers a commit while they reconnect.
///
/// # Errors
/// Fails if an Application is not Synced in time, or if the leader changes.
pub async fn measure(hubs: GroupOptions, agents: usize, minutes: usize, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let fleet = Fleet::start(&fixture, FleetOptions { agents, agent_type: AgentType::Light }).await?;
    let monitor = HubMonitor::start(&fixture.group).await?;
    deploy(&fixture, agents, (1, Workload::Same), benchmark).await?;
    let idle = IdleUsage::measure(&fixture, &fleet, benchmark).await?;
    let target = Target { fixture: &fixture, fleet: &fleet, clusters: agents, workload: Workload::Same, idle };
    let reconnecting = (agents * RECONNECTING_PERCENT).div_ceil(100);
    let mut ticks = interval(Duration::from_secs(60));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for minute in 1..=minutes {
        ticks.tick().await;
        let disconnect = || fleet.statistics.disconnect(minute * reconnecting % agents.max(1), reconnecting);
        let delivery = target.deliver(minute, disconnect, benchmark).await?;
        benchmark.print(format!("minute {minute}: {}; {delivery}", describe_hubs(&fixture.group)?));
    }
    monitor.finish(&fixture.group, benchmark).await?;
    benchmark.print(fleet.statistics.take_failures());
    Ok(())
}
