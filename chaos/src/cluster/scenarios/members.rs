//! Scenarios for planned maintenance: replacing a hub and restarting all hubs in turn.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::super::{
    fleet::{Delivery, Site},
    group::{Group, GroupOptions},
};
use crate::{
    cluster::fixture::ScenarioFixture,
    host::{WAIT_DEADLINE, wait_until},
};

pub(super) async fn replaced(options: &GroupOptions) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let site = Site::join(&group, "east").await?;
    let delivery = Delivery::new(&group, "blue")?;
    delivery.deliver(&group, &site, "blue").await?;
    let wanted = delivery.manifests(&group, &site, 0).await.context("failed to read the manifests from hub 1")?;
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    let last = stage.group.size() - 1;
    let started = Instant::now();
    stage.group.replace(last, 0).await?;
    let joined = started.elapsed();
    // Lose a second hub. The remaining hubs, including the new one, must have all manifests.
    stage.group.kill(0)?;
    stage.workload.acknowledged_after(Instant::now()).await?;
    for hub in 1..stage.group.size() {
        wait_until(WAIT_DEADLINE, format!("the manifests at hub {}", hub + 1), async || {
            let found = delivery.manifests(&stage.group, &site, hub).await?;
            ensure!(found == wanted, "expected {wanted}, found {found}");
            Ok(Some(()))
        })
        .await?;
    }
    stage.group.restart(0)?;
    let end = stage.run_final_checks().await?;
    site.stop().await?;
    Ok(format!("hub replaced in {} ms; every remaining hub has the manifests\n{end}", joined.as_millis()))
}

pub(super) async fn rolling_restart(options: &GroupOptions) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let start = Instant::now();
    for hub in 0..stage.group.size() {
        stage.group.terminate(hub).await?;
        stage.group.restart(hub)?;
        // Stop the next hub only after this one is ready again.
        stage.group.ready(hub).await?;
        stage.workload.acknowledged_after(Instant::now()).await?;
    }
    let (took, gap) = (start.elapsed(), stage.workload.recorder().longest_gap(start, Instant::now()));
    let end = stage.run_final_checks().await?;
    let counts = stage.workload.recorder().counts();
    ensure!(counts.abandoned == 0, "{} client operations failed despite retries", counts.abandoned);
    Ok(format!(
        "all hubs restarted in {} ms, longest gap between writes {} ms, {} retries, no errors\n{end}",
        took.as_millis(),
        gap.as_millis(),
        counts.retries
    ))
}
