//! Measures the time from drift in a cluster until the API shows it.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use windlass_model::{application_status::ApplicationStatus, manifest::ResourceKey};

use super::{
    benchmark::Benchmark,
    fixture::{LoadFixture, PHASE_TIMEOUT, cluster_name, config_map},
    fleet::start_embedded,
};
use crate::{
    cluster::{fleet::APPLICATIONS, group::GroupOptions},
    host::wait_until,
};

/// The pause between two requests that list all Applications. Listing without a pause would dominate the hub's load.
const BETWEEN_LISTS: Duration = Duration::from_millis(200);

/// Causes drift in `count` Applications of one cluster at once, and measures the time until the API shows all as
/// OutOfSync.
pub(super) async fn measure(options: GroupOptions, count: usize, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(options).await?;
    fixture.commit("load", &config_map(0))?;
    let (cluster, _agent) = start_embedded(&fixture, 0).await?;
    let elements: Vec<Value> = (0..count).map(|number| json!({"name": number.to_string()})).collect();
    let destination = json!({"name": cluster_name(0), "namespace": "load-{{name}}"});
    fixture.create_set(("load", "load"), json!({}), json!({"list": {"elements": elements}}), destination).await?;
    wait_for_status(&fixture, count, "Synced").await?;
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
    wait_for_status(&fixture, count, "OutOfSync").await?;
    benchmark.record("time until the API shows all as OutOfSync, s", begun.elapsed().as_secs_f64());
    Ok(())
}

async fn wait_for_status(fixture: &LoadFixture, count: usize, status: &str) -> Result<()> {
    wait_until(PHASE_TIMEOUT, format!("{count} Applications to be {status}"), async || {
        let list = fixture.group.request_until_accepted(Method::GET, APPLICATIONS, None).await?;
        let items = list.get("items").and_then(Value::as_array).context("the list response has no `items` field")?;
        let found = items.iter().filter(|item| ApplicationStatus::of(item).sync().status_text() == status).count();
        if found != count {
            sleep(BETWEEN_LISTS).await;
        }
        ensure!(found == count, "{found} Applications are {status}");
        Ok(Some(()))
    })
    .await
}
