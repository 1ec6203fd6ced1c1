//! Disk and clock fault scenarios. The faults are injected by libraries that are preloaded into the hubs.

use std::{
    ffi::OsString,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{
    super::{
        fleet::Site,
        group::{Group, GroupOptions},
    },
    FAULT,
};
use crate::{
    cluster::fixture::ScenarioFixture,
    shim::{Clock, Disk, Faults, Full},
};

/// Starts a hub cluster under load in which each hub has its own fault-injecting disk.
async fn stage_with_disks(options: &GroupOptions) -> Result<(ScenarioFixture, Vec<Disk>)> {
    let mut group = Group::start(options.clone()).await?;
    let mut disks = Vec::new();
    for hub in 0..group.size() {
        let disk = Disk::new(&group.data(hub), &group.folder().join(format!("disk-{}", hub + 1)))?;
        group.set_environment(hub, owned(disk.environment()))?;
        group.restart(hub)?;
        disks.push(disk);
    }
    group.all_ready().await?;
    Ok((ScenarioFixture::over(group, options.seed).await?, disks))
}

fn owned(environment: Vec<(&'static str, OsString)>) -> Vec<(String, OsString)> {
    environment.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

const SLOW: Duration = Duration::from_secs(1);
/// The fsync delay on a follower. It is longer than on the leader, so that a write that waits for the follower is easy
/// to detect.
const SLOW_FOLLOWER: Duration = Duration::from_secs(3);
const SLOW_TIME: Duration = Duration::from_secs(8);

pub(super) async fn slow_leader(options: &GroupOptions) -> Result<String> {
    let (mut stage, disks) = stage_with_disks(options).await?;
    let before = stage.group.leader_and_term().await.context("no hub is the leader")?;
    let disk = disks.get(before.0).context("the leader has no fault-injecting disk")?;
    let start = Instant::now();
    disk.set(&Faults { fsync: SLOW, ..Faults::default() })?;
    stage.work_for(SLOW_TIME).await?;
    let gap = stage.workload.recorder().longest_gap(start, Instant::now());
    let after = stage.group.leader_and_term().await.unwrap_or_default();
    disk.set(&Faults::default())?;
    let end = stage.run_final_checks().await?;
    let leads = if after.0 == before.0 { "is still the leader" } else { "is no longer the leader" };
    Ok(format!(
        "hub {} {leads}; longest gap between writes {} ms, {} elections in {} s\n{end}",
        before.0 + 1,
        gap.as_millis(),
        after.1.saturating_sub(before.1),
        SLOW_TIME.as_secs()
    ))
}

pub(super) async fn slow_follower(options: &GroupOptions) -> Result<String> {
    let (mut stage, disks) = stage_with_disks(options).await?;
    let leader = stage.leader().await?;
    let follower = (leader + 1) % stage.group.size();
    let disk = disks.get(follower).context("the follower has no fault-injecting disk")?;
    let start = Instant::now();
    disk.set(&Faults { fsync: SLOW_FOLLOWER, ..Faults::default() })?;
    stage.work_for(SLOW_TIME).await?;
    let gap = stage.workload.recorder().longest_gap(start, Instant::now());
    disk.set(&Faults::default())?;
    ensure!(
        gap < SLOW_FOLLOWER,
        "writes waited for the slow follower: none was acknowledged for {} ms",
        gap.as_millis()
    );
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "longest gap between writes {} ms with an fsync delay of {} s on a follower\n{end}",
        gap.as_millis(),
        SLOW_FOLLOWER.as_secs()
    ))
}

pub(super) async fn full(options: &GroupOptions) -> Result<String> {
    let (mut stage, disks) = stage_with_disks(options).await?;
    let victim = stage.leader().await?;
    let disk = disks.get(victim).context("the leader has no fault-injecting disk")?;
    let start = Instant::now();
    disk.set(&Faults { full: Full::All, ..Faults::default() })?;
    let next = stage.workload.acknowledged_after(start).await?;
    stage.work_for(FAULT).await?;
    let gap = stage.workload.recorder().longest_gap(start, Instant::now());
    let log = stage.group.log(victim)?.to_lowercase();
    ensure!(
        log.contains("no space") || log.contains("space left"),
        "hub {} did not log that its disk is full",
        victim + 1
    );
    let alive = if stage.group.is_running(victim)? { "kept running" } else { "exited" };
    disk.set(&Faults::default())?;
    stage.group.restart(victim)?;
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "hub {} {alive}; next acknowledged write after {} ms, longest gap between writes {} ms\n{end}",
        victim + 1,
        next.as_millis(),
        gap.as_millis()
    ))
}

/// The size of the clock jump in seconds. It exceeds the hub's deadlines and token lifetimes, but not a certificate's.
const JUMP: i64 = 3_600;

pub(super) async fn clock_jump(options: &GroupOptions) -> Result<String> {
    let mut group = Group::start(options.clone()).await?;
    let mut clocks = Vec::new();
    for hub in 0..group.size() {
        let clock = Clock::new(&group.folder().join(format!("clock-{}", hub + 1)))?;
        group.set_environment(hub, owned(clock.environment()))?;
        group.restart(hub)?;
        clocks.push(clock);
    }
    group.all_ready().await?;
    let site = Site::join(&group, "east").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let before = stage.group.leader_and_term().await.context("no hub is the leader")?;
    let clock = clocks.get(before.0).context("the leader has no adjustable clock")?;
    let start = Instant::now();
    for offset in [JUMP, -JUMP, 0] {
        clock.set(offset)?;
        stage.work_for(FAULT).await?;
        site.is_connected(&stage.group)
            .await
            .with_context(|| format!("while the leader's clock was offset by {offset} s"))?;
    }
    let gap = stage.workload.recorder().longest_gap(start, Instant::now());
    let after = stage.group.leader_and_term().await.context("no hub is the leader")?;
    let ((old, old_term), (new, new_term)) = (before, after);
    ensure!(
        before == after,
        "the clock jump caused an election: hub {} led in term {old_term}, now hub {} leads in term {new_term}",
        old + 1,
        new + 1
    );
    let end = stage.run_final_checks().await?;
    site.stop().await?;
    Ok(format!(
        "longest gap between writes {} ms; the leader did not change and the agent stayed connected\n{end}",
        gap.as_millis()
    ))
}
