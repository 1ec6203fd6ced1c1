//! Measures latency through a hub: from a commit to the last agent, and from a change in a cluster to the API.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use windlass_protocol::{application_status::ApplicationStatus, manifest::ResourceKey};

use super::{
    agent_pool::{AgentPool, AgentStatistics},
    fixture::LoadFixture,
    measure::resident,
};
use crate::{cluster::group::GroupOptions, host::wait_until};

/// The timeout for each phase of a measurement.
const PHASE_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause between two requests that list all Applications.
const BETWEEN_LISTS: Duration = Duration::from_millis(200);
/// The number of commits to measure after the initial deployment.
const COMMITS: usize = 4;
const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";

fn map(value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load"}, "data": {"value": value}})
}

/// Returns the number of Applications with the given sync status.
async fn applications(stage: &LoadFixture, status: &str) -> Result<usize> {
    let list = stage.group.request_until_accepted(Method::GET, APPLICATIONS, None).await?;
    let items = list.get("items").and_then(Value::as_array).context("the list response has no `items` field")?;
    let is = |item: &&Value| ApplicationStatus::of(item).sync().status_text() == status;
    Ok(items.iter().filter(is).count())
}

/// Creates one Application per agent and measures the time from a commit's webhook until the last agent has the commit.
///
/// # Errors
/// Fails if an agent does not receive a commit in time.
pub async fn commit(options: GroupOptions, count: usize) -> Result<String> {
    let mut stage = LoadFixture::start(options).await?;
    let crowd = AgentPool::enrol(&stage.group, count).await?;
    let seen = AgentStatistics::default();
    let _running = crowd.start(&seen);
    seen.wait(count, PHASE_TIMEOUT).await?;
    let idle = resident(&mut stage.group)?;
    let first = stage.commit(&map("0"))?;
    let begun = Instant::now();
    stage.create_set(json!({}), json!({"clusters": {}}), ["{{name}}", "{{name}}", "load"]).await?;
    seen.delivered(count, &first, PHASE_TIMEOUT).await?;
    let set = begun.elapsed();
    let mut times = Vec::new();
    for number in 1..=COMMITS {
        let commit = stage.commit(&map(&number.to_string()))?;
        let begun = Instant::now();
        stage.announce().await?;
        seen.delivered(count, &commit, PHASE_TIMEOUT).await?;
        times.push(begun.elapsed().as_millis());
    }
    let full = resident(&mut stage.group)?;
    let times = times.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    Ok(format!(
        "{count} agents, {} hubs: a new ApplicationSet reached all agents in {} ms, {COMMITS} commits in {times} ms; \
         hub memory {idle} KiB before, {full} KiB after",
        stage.group.size(),
        set.as_millis(),
    ))
}

/// Causes drift in `count` Applications of one cluster at once, and measures the time until the API shows all as
/// OutOfSync.
///
/// # Errors
/// Fails if the hub does not show the change in time.
pub async fn reports(options: GroupOptions, count: usize) -> Result<String> {
    let stage = LoadFixture::start(options).await?;
    stage.commit(&map("0"))?;
    let (cluster, _agent) = stage.embedded("one", json!({}), 1).await?;
    let elements: Vec<Value> = (0..count).map(|number| json!({"number": number.to_string()})).collect();
    let names = ["load-{{number}}", "one", "load-{{number}}"];
    stage.create_set(json!({}), json!({"list": {"elements": elements}}), names).await?;
    until(&stage, count, "Synced").await?;
    let keys: Vec<ResourceKey> = (0..count)
        .map(|number| ResourceKey {
            kind: "ConfigMap".to_owned(),
            namespace: format!("load-{number}"),
            name: "load".to_owned(),
            ..ResourceKey::default()
        })
        .collect();
    let begun = Instant::now();
    let patch = json!({"data": {"value": "changed"}});
    cluster.with(|cluster| keys.iter().try_for_each(|key| cluster.patch(key, &patch, "load").map(drop)))?;
    until(&stage, count, "OutOfSync").await?;
    Ok(format!(
        "{count} Applications of one cluster drifted: the API showed all as OutOfSync after {} ms",
        begun.elapsed().as_millis()
    ))
}

async fn until(stage: &LoadFixture, count: usize, status: &str) -> Result<()> {
    wait_until(PHASE_TIMEOUT, format!("{count} Applications to be {status}"), async || {
        let found = applications(stage, status).await?;
        if found != count {
            // Listing without a pause would dominate the hub's load.
            sleep(BETWEEN_LISTS).await;
        }
        ensure!(found == count, "{found} Applications are {status}");
        Ok(Some(()))
    })
    .await
}
