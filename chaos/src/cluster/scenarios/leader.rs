//! Scenarios in which the leader is killed or paused.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::join_all;

use super::super::{group::GroupOptions, history::Outcome, register::ReadConsistency};
use crate::{
    cluster::fixture::ScenarioFixture,
    host::{Signal, WAIT_DEADLINE},
};

pub(super) async fn killed(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let old = stage.leader().await?;
    let killed = Instant::now();
    stage.group.kill(old)?;
    let failover = stage.workload.acknowledged_after(killed).await?;
    let new = stage.group.leader_other_than(Some(old), WAIT_DEADLINE).await?;
    stage.group.restart(old)?;
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "hub {} replaced hub {} as leader; next acknowledged write after {} ms\n{end}",
        new + 1,
        old + 1,
        failover.as_millis()
    ))
}

/// The time for which the leader is paused.
const PAUSE: Duration = Duration::from_secs(5);
/// The lead time with which requests are sent before the paused leader resumes. It is short, so that they have not
/// timed out by then.
const REQUEST_LEAD_TIME: Duration = Duration::from_millis(500);
const REQUESTS: usize = 8;

pub(super) async fn paused(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let old = stage.leader().await?;
    // Open the connections first, so that requests queue in the paused hub's socket.
    let mut probers = Vec::new();
    for _ in 0..REQUESTS {
        let mut prober = stage.prober()?;
        prober.prepare().await?;
        prober.read_at(old).await;
        probers.push(prober);
    }
    let stopped = Instant::now();
    stage.group.signal(old, Signal::Pause)?;
    let failover = stage.workload.acknowledged_after(stopped).await?;
    tokio::time::sleep((PAUSE - REQUEST_LEAD_TIME).saturating_sub(stopped.elapsed())).await;
    let asked = probers.into_iter().enumerate().map(|(number, mut prober)| async move {
        if number % 2 == 0 {
            let trust = prober.read_at(old).await;
            (Some(trust), None)
        } else {
            (None, prober.write_at(old).await.ok())
        }
    });
    let resume = async {
        tokio::time::sleep(PAUSE.saturating_sub(stopped.elapsed())).await;
        stage.group.signal(old, Signal::Resume)
    };
    let (answers, resumed) = tokio::join!(join_all(asked), resume);
    resumed?;
    let current = answers.iter().filter(|(read, _)| *read == Some(ReadConsistency::Linearizable)).count();
    let written = answers.iter().filter(|(_, write)| *write == Some(Outcome::Done)).count();
    let (_, term) = stage.group.leader_and_term().await.unwrap_or_default();
    ensure!(term > 1, "no new leader was elected while the leader was paused");
    // These responses are part of the history, so the linearizability check verifies them.
    let end = stage.run_final_checks().await?;
    Ok(format!(
        "next acknowledged write after {} ms; of {REQUESTS} requests sent to the paused hub, {current} \
         linearizable reads and {written} writes succeeded after it resumed\n{end}",
        failover.as_millis()
    ))
}
