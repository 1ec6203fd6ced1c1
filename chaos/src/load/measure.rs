//! Measures hub memory per session and the time that agents need to reconnect.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

use super::agent_pool::{AgentPool, AgentStatistics};
use crate::{
    cluster::group::{Group, GroupOptions},
    host::{Signal, wait_until},
};

/// The timeout for all agents to connect, or for all hubs to exit.
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause before memory is measured, so that temporary allocations from start-up or a connection burst are released.
const SETTLE: Duration = Duration::from_secs(15);

/// The way in which the hubs are stopped for a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Restart {
    /// Send SIGTERM, so that the hubs disconnect their agents first
    Ask,
    /// Send SIGKILL, so that agents get no notice
    Kill,
}

/// Measures hub memory per idle session, as the difference in resident memory of freshly started hubs with and without
/// agents.
///
/// # Errors
/// Fails if the hubs do not start or the agents do not connect.
pub async fn sessions(options: GroupOptions, count: usize) -> Result<String> {
    let mut group = Group::start(options).await?;
    let crowd = AgentPool::enrol(&group, count).await?;
    // Restart the hubs, because memory left over from enrolment would hide the cost of sessions.
    for hub in 0..group.size() {
        group.terminate(hub).await?;
        group.restart(hub)?;
    }
    group.all_ready().await?;
    sleep(SETTLE).await;
    let before = resident(&mut group)?;
    let seen = AgentStatistics::default();
    let begun = Instant::now();
    let running = crowd.start(&seen);
    seen.wait(count, PHASE_TIMEOUT).await?;
    let connected = begun.elapsed();
    sleep(SETTLE).await;
    let after = resident(&mut group)?;
    let (sent, received) = seen.traffic();
    drop(running);
    let agents = u64::try_from(count).unwrap_or(u64::MAX).max(1);
    let per = |bytes: u64| bytes / agents;
    Ok(format!(
        "{count} idle sessions at {} hubs: {:.1} KiB each (resident {} -> {} KiB), connected in {} ms, {} bytes each on the wire",
        group.size(),
        // Computed in tenths of a KiB, to keep one decimal place.
        f64::from(u32::try_from(per((after.saturating_sub(before)) * 10)).unwrap_or(u32::MAX)) / 10.0,
        before,
        after,
        connected.as_millis(),
        per(sent + received),
    ))
}

/// Restarts all hubs while agents are connected, and measures the time from the first signal until the last agent has a
/// new session.
///
/// # Errors
/// Fails if an agent does not reconnect in time.
pub async fn reconnect(options: GroupOptions, count: usize, how: Restart) -> Result<String> {
    let mut group = Group::start(options).await?;
    let crowd = AgentPool::enrol(&group, count).await?;
    let seen = AgentStatistics::default();
    let running = crowd.start(&seen);
    seen.wait(count, PHASE_TIMEOUT).await?;
    sleep(SETTLE).await;
    seen.begin();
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
    let down = begun.elapsed();
    for hub in 0..group.size() {
        group.restart(hub)?;
    }
    group.all_ready().await?;
    let ready = begun.elapsed();
    seen.wait(count, PHASE_TIMEOUT).await?;
    let back = begun.elapsed();
    let (sent, received) = seen.traffic();
    let (failures, last) = seen.failures();
    drop(running);
    let agents = u64::try_from(count).unwrap_or(u64::MAX).max(1);
    Ok(format!(
        "{count} agents reconnected to {} hubs {} ms after the first signal (hubs stopped at {} ms, ready at {} \
         ms, agents {} ms later); per agent {} bytes sent, {} received; {failures} failed attempts{}",
        group.size(),
        back.as_millis(),
        down.as_millis(),
        ready.as_millis(),
        back.saturating_sub(ready).as_millis(),
        sent / agents,
        received / agents,
        if failures == 0 { String::new() } else { format!(", last error: {last}") },
    ))
}

/// Returns the total resident memory of all hubs, in KiB.
pub(super) fn resident(group: &mut Group) -> Result<u64> {
    let mut sum = 0;
    for hub in 0..group.size() {
        let pid = group.pid(hub)?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
            .context("failed to read the hub's process status from /proc")?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .context("the hub's process status has no VmRSS line")?;
        let kibibytes: u64 = line.trim().trim_end_matches("kB").trim().parse().context("failed to parse VmRSS")?;
        sum += kibibytes;
    }
    Ok(sum)
}
