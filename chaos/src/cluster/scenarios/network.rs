//! Scenarios with network faults between the hubs.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::{
    super::{group::GroupOptions, links::LinkFaults},
    FAULT,
};
use crate::{cluster::fixture::ScenarioFixture, host::WAIT_DEADLINE};

pub(super) async fn leader_partitioned(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let old = stage.leader().await?;
    let mut prober = stage.prober()?;
    prober.prepare().await?;
    let cut = Instant::now();
    stage.group.links()?.isolate(old);
    let failover = stage.workload.acknowledged_after(cut).await?;
    let new = stage.group.leader_other_than(Some(old), WAIT_DEADLINE).await?;
    let labelled = prober.check_no_quorum(old, FAULT).await?;
    stage.group.links()?.heal();
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "hub {} replaced hub {} as leader; next acknowledged write after {} ms; the old leader marked {labelled} \
         reads as possibly stale\n{end}",
        new + 1,
        old + 1,
        failover.as_millis()
    ))
}

pub(super) async fn one_way(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let mut times = Vec::new();
    for direction in [Direction::From, Direction::To] {
        let leader = stage.leader().await?;
        let cut = Instant::now();
        let links = stage.group.links()?;
        for other in (0..stage.group.size()).filter(|other| *other != leader) {
            let (from, to) = match direction {
                Direction::From => (leader, other),
                Direction::To => (other, leader),
            };
            links.set(from, to, LinkFaults::BLOCKED);
        }
        times.push(stage.workload.acknowledged_after(cut).await?);
        stage.work_for(FAULT).await?;
        let gap = stage.workload.recorder().longest_gap(cut, Instant::now());
        times.push(gap);
        stage.group.links()?.heal();
        stage.group.all_ready().await?;
    }
    let end = stage.run_final_checks().await?;
    let millis: Vec<String> = times.iter().map(|time| time.as_millis().to_string()).collect();
    Ok(format!(
        "next acknowledged write and longest gap between writes: {} ms with traffic from the leader blocked, {} \
         ms with traffic to the leader blocked\n{end}",
        millis.get(..2).unwrap_or_default().join(" and "),
        millis.get(2..).unwrap_or_default().join(" and ")
    ))
}

/// The direction in which the leader's traffic is blocked.
#[derive(Clone, Copy, Debug)]
enum Direction {
    From,
    To,
}

/// The worst network conditions that hubs must tolerate. The delays are short enough for an election to succeed.
const ROUGH: LinkFaults = LinkFaults {
    blocked: false,
    lost: 300,
    doubled: 50,
    reordered: 100,
    delay_min: Duration::from_millis(1),
    delay_max: Duration::from_millis(20),
    bits_per_second: None,
};
const ROUGH_TIME: Duration = Duration::from_secs(10);

pub(super) async fn rough(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let before = stage.group.leader_and_term().await.unwrap_or_default();
    let (start, counts) = (Instant::now(), stage.workload.recorder().counts());
    stage.group.links()?.set_all(ROUGH);
    stage.work_for(ROUGH_TIME).await?;
    let (gap, written) = {
        let recorder = stage.workload.recorder();
        (recorder.longest_gap(start, Instant::now()), recorder.counts().writes - counts.writes)
    };
    let after = stage.group.leader_and_term().await.unwrap_or_default();
    let traffic = stage.group.links()?.traffic();
    stage.group.links()?.heal();
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "{written} writes in {} s, longest gap between writes {} ms, {} elections; {} of {} datagrams dropped, \
         {} forwarded, {} from unknown senders\n{end}",
        ROUGH_TIME.as_secs(),
        gap.as_millis(),
        after.1.saturating_sub(before.1),
        traffic.dropped,
        traffic.received,
        traffic.forwarded,
        traffic.unknown_senders
    ))
}
