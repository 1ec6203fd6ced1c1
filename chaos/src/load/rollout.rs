//! Measures the duration of a gated rollout and of a rollback.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    benchmark::Benchmark,
    cost::{IdleUsage, Measurement},
    fixture::{LoadFixture, PHASE_TIMEOUT, STEPS, deployment},
    fleet::{Fleet, FleetOptions},
    monitor::HubMonitor,
    usage::{record_hubs, wait_for_quiet},
};
use crate::{cluster::group::GroupOptions, host::wait_until};

/// The additional pause between two requests that list the Rollouts.
const BETWEEN_LISTS: Duration = Duration::from_millis(100);
pub(super) const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
const POLICIES: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies";

/// Measures the rollouts of `commits` commits, from the webhook until the Rollout succeeds. Then commits an image that
/// crashes, and measures from the first failure until the rollback completes. `offline` light agents stop before the first
/// measurement.
///
/// # Errors
/// Fails if a Rollout does not reach the expected phase in time, or if the leader changes.
pub async fn measure(
    hubs: GroupOptions,
    agents: FleetOptions,
    (commits, offline): (usize, usize),
    benchmark: &mut Benchmark<'_>,
) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let mut fleet = match offline {
        0 => Fleet::start(&fixture, agents).await?,
        _ => Fleet::start_unreliable(&fixture, agents.agents, offline).await?,
    };
    let (group, monitor) = (&fixture.group, HubMonitor::start(&fixture.group).await?);
    let step = |number: usize| json!({"clusters": {"matchLabels": {"step": number.to_string()}}});
    let policy = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "load"},
        "spec": {"minReady": "0s", "steps": (0..STEPS).map(step).collect::<Vec<Value>>()},
    });
    group.request_until_accepted(Method::POST, POLICIES, Some(&policy)).await?;
    let first = fixture.commit("load", &deployment("load:0"))?;
    fixture.create_fleet_set("load", json!({"windlass.io/rollout-policy": "load"})).await?;
    wait_for_rollout(&fixture, &first, "Succeeded", has_phase("Succeeded")).await?;
    fleet.go_offline(&fixture, agents.agents).await?;
    wait_for_quiet(group).await?;
    let idle = IdleUsage::measure(&fixture, &fleet, benchmark).await?;
    for number in 1..=commits {
        let measurement = Measurement::start(&fixture, &fleet).await?;
        let commit = fixture.commit("load", &deployment(&format!("load:{number}")))?;
        let begun = Instant::now();
        fixture.send_webhook().await?;
        wait_for_rollout(&fixture, &commit, "Succeeded", has_phase("Succeeded")).await?;
        let time = begun.elapsed();
        wait_for_quiet(group).await?;
        benchmark.record_change("time until the rollout has succeeded, s", begun, time);
        let cost = idle.record_cost(measurement, (&fixture, &fleet), agents.agents, benchmark).await?;
        benchmark.print(format!("commit {number}: {STEPS} steps rolled out in {time:.2?}; per cluster: {cost}"));
    }
    // Simulated Pods crash with this image tag.
    let bad = fixture.commit("load", &deployment("load:bad"))?;
    fixture.send_webhook().await?;
    let has_failed = |rollout: &Value| {
        rollout.pointer("/status/failed").and_then(Value::as_array).is_some_and(|failed| !failed.is_empty())
    };
    wait_for_rollout(&fixture, &bad, "failing", has_failed).await?;
    let failed_at = Instant::now();
    wait_for_rollout(&fixture, &bad, "RolledBack", has_phase("RolledBack")).await?;
    benchmark.print(format!("a bad commit was rolled back {:.2?} after its first failure", failed_at.elapsed()));
    record_hubs(group, benchmark)?;
    monitor.finish(group, benchmark).await
}

fn has_phase(phase: &'static str) -> impl Fn(&Value) -> bool {
    move |rollout| rollout.pointer("/status/phase").and_then(Value::as_str) == Some(phase)
}

/// Waits until the Rollout of `commit` satisfies `is`. `what` describes that state for the timeout error.
async fn wait_for_rollout(fixture: &LoadFixture, commit: &str, what: &str, is: impl Fn(&Value) -> bool) -> Result<()> {
    wait_until(PHASE_TIMEOUT, format!("the Rollout of commit {commit} to be {what}"), async || {
        sleep(BETWEEN_LISTS).await;
        let list = fixture.group.request_until_accepted(Method::GET, ROLLOUTS, None).await?;
        let items = list.get("items").and_then(Value::as_array).context("the list response has no `items` field")?;
        let of_commit = |item: &&Value| item.pointer("/spec/revision").and_then(Value::as_str) == Some(commit);
        let rollout = items.iter().find(of_commit).context("the Rollout does not exist")?;
        ensure!(is(rollout), "{}", rollout.get("status").unwrap_or(&Value::Null));
        Ok(Some(()))
    })
    .await
}
