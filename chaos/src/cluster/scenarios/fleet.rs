//! Scenarios in which hubs fail while agents are connected.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{
    super::{
        fleet::{Delivery, Site},
        group::{Group, GroupOptions},
    },
    FAULT,
};
use crate::{
    cluster::fixture::ScenarioFixture,
    host::{WAIT_DEADLINE, wait_until},
};

/// The time allowed for an agent to leave an isolated hub. The hub sends GoAway after 5 s without a leader; the rest
/// allows for reconnecting on a busy machine.
const MOVE_TIME_MAX: Duration = Duration::from_secs(15);
/// The time allowed for an agent to reconnect after its hub is killed: three keep-alive intervals, plus one second to
/// connect to another hub.
const SERVED_TIME_MAX: Duration = Duration::from_secs(16);
/// The time allowed for a revoked agent's session to close: 5 s and a round trip, plus a margin for this test's
/// polling.
const REVOKE_TIME_MAX: Duration = Duration::from_secs(8);

pub(super) async fn agent_moves(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let delivery = Delivery::new(&group, "blue")?;
    delivery.deliver(&group, &site, "blue").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let old = site.is_connected(&stage.group).await?;
    let cut = Instant::now();
    stage.group.links()?.isolate(old);
    let new = site.connected(&stage.group, Some(old)).await?;
    let moved = cut.elapsed();
    ensure!(
        moved < MOVE_TIME_MAX,
        "the agent took {} ms to move to another hub, which exceeds the limit",
        moved.as_millis()
    );
    // A new commit must reach the agent although its old hub is still isolated.
    delivery.commit("green")?;
    delivery.settled(&stage.group, &site, "green").await?;
    stage.group.links()?.heal();
    let end = stage.run_final_checks().await?;
    site.stop().await?;
    Ok(format!("the agent moved from hub {} to hub {} within {} ms\n{end}", old + 1, new + 1, moved.as_millis()))
}

pub(super) async fn hub_killed(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let old = site.is_connected(&stage.group).await?;
    stage.group.kill(old)?;
    let killed = Instant::now();
    let new = site.connected(&stage.group, Some(old)).await?;
    let served = killed.elapsed();
    ensure!(served <= SERVED_TIME_MAX, "another hub served the agent only after {} ms", served.as_millis());
    stage.group.restart(old)?;
    let end = stage.run_final_checks().await?;
    site.stop().await?;
    Ok(format!("hub {} served the agent {} ms after hub {} was killed\n{end}", new + 1, served.as_millis(), old + 1))
}

pub(super) async fn revocation(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let old = site.is_connected(&stage.group).await?;
    stage.group.links()?.isolate(old);
    let other = stage.group.leader_other_than(Some(old), WAIT_DEADLINE).await?;
    stage.workload.acknowledged_after(Instant::now()).await?;
    site.remove(&stage.group, other).await?;
    let removed = Instant::now();
    let api = stage.group.api().clone();
    wait_until(WAIT_DEADLINE, "the revoked agent's session to close", async || {
        let status = api.status(old).await?;
        let sessions =
            status.get("sessions").and_then(Value::as_u64).context("the hub status has no `sessions` field")?;
        ensure!(sessions == 0, "{sessions} sessions are still open");
        Ok(Some(()))
    })
    .await?;
    let took = removed.elapsed();
    ensure!(took < REVOKE_TIME_MAX, "the revoked agent kept its session for {} ms", took.as_millis());
    stage.group.links()?.heal();
    let end = stage.run_final_checks().await?;
    Ok(format!("the session ended {} ms after the removal was acknowledged\n{end}", took.as_millis()))
}

pub(super) async fn quorum_lost(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let delivery = Delivery::new(&group, "blue")?;
    delivery.deliver(&group, &site, "blue").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let mut prober = stage.prober()?;
    prober.prepare().await?;
    // Keep only the agent's hub running.
    let left = site.is_connected(&stage.group).await?;
    let dead: Vec<usize> = (0..stage.group.size()).filter(|hub| *hub != left).collect();
    for hub in &dead {
        stage.group.kill(*hub)?;
    }
    // A read that started while the other hubs were dying may still have had a quorum.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let labelled = prober.check_no_quorum(left, FAULT).await?;
    ensure!(labelled > 0, "the remaining hub served no reads, not even stale ones");
    let healed = site.heals().await?;
    for hub in &dead {
        stage.group.restart(*hub)?;
    }
    let end = stage.run_final_checks().await?;
    site.connected(&stage.group, None).await?;
    delivery.commit("green")?;
    delivery.settled(&stage.group, &site, "green").await?;
    site.stop().await?;
    Ok(format!(
        "{labelled} reads marked as possibly stale, no write accepted; drift reverted after {} ms\n{end}",
        healed.as_millis()
    ))
}

pub(super) async fn all_killed(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let delivery = Delivery::new(&group, "blue")?;
    delivery.deliver(&group, &site, "blue").await?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    for hub in 0..stage.group.size() {
        stage.group.kill(hub)?;
    }
    let healed = site.heals().await?;
    let before = site.settings();
    let restarted = Instant::now();
    for hub in 0..stage.group.size() {
        stage.group.restart(hub)?;
    }
    stage.group.all_ready().await?;
    let written = stage.workload.acknowledged_after(restarted).await?;
    // The killed hub closed no connection, so the agent must detect the loss by timeout.
    site.connected(&stage.group, None).await?;
    let connected = restarted.elapsed();
    delivery.settled(&stage.group, &site, "blue").await?;
    let end = stage.run_final_checks().await?;
    ensure!(site.settings() == before, "the agent changed the ConfigMap after the hubs restarted");
    site.stop().await?;
    Ok(format!(
        "drift reverted without a hub after {} ms; after the restart, first acknowledged write in {} ms, agent \
         reconnected within {} ms\n{end}",
        healed.as_millis(),
        written.as_millis(),
        connected.as_millis()
    ))
}
