//! How long what is new takes through a hub: a commit to the last agent, and what happens in a cluster to the API.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use windlass_protocol::{application_status::ApplicationStatus, manifest::ResourceKey};

use super::{
    crowd::{Crowd, Seen},
    measure::resident,
    stage::Stage,
};
use crate::{cluster::group::GroupOptions, host::wait_until};

/// Longer than anything here should take.
const PATIENCE: Duration = Duration::from_secs(300);
/// Between two looks at all Applications.
const BETWEEN_LISTS: Duration = Duration::from_millis(200);
/// Commits after the first.
const COMMITS: usize = 4;
const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";

fn map(value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load"}, "data": {"value": value}})
}

/// How many Applications have this sync status.
async fn applications(stage: &Stage, status: &str) -> Result<usize> {
    let list = stage.group.must(Method::GET, APPLICATIONS, None).await?;
    let items = list.get("items").and_then(Value::as_array).context("a list")?;
    let is = |item: &&Value| ApplicationStatus::of(item).sync().status_text() == status;
    Ok(items.iter().filter(is).count())
}

/// One Application for each agent, and commits to what all of them deploy: from the webhook until the last agent has it.
///
/// # Errors
/// When an agent does not get it.
pub async fn commit(options: GroupOptions, count: usize) -> Result<String> {
    let mut stage = Stage::start(options).await?;
    let crowd = Crowd::enrol(&stage.group, count).await?;
    let seen = Seen::default();
    let _running = crowd.start(&seen);
    seen.wait(count, PATIENCE).await?;
    let idle = resident(&mut stage.group)?;
    let first = stage.commit(&map("0"))?;
    let begun = Instant::now();
    stage.create_set(json!({}), json!({"clusters": {}}), ["{{name}}", "{{name}}", "load"]).await?;
    seen.delivered(count, &first, PATIENCE).await?;
    let set = begun.elapsed();
    let mut times = Vec::new();
    for number in 1..=COMMITS {
        let commit = stage.commit(&map(&number.to_string()))?;
        let begun = Instant::now();
        stage.announce().await?;
        seen.delivered(count, &commit, PATIENCE).await?;
        times.push(begun.elapsed().as_millis());
    }
    let full = resident(&mut stage.group)?;
    Ok(format!(
        "{count} agents at {} hubs: a new set with the last agent after {} ms, {COMMITS} commits after {times:?} ms; hubs held {idle} KiB \
         before, {full} KiB after",
        stage.group.size(),
        set.as_millis(),
    ))
}

/// One agent with so many Applications, all of which change in one moment: until the API shows the last.
///
/// # Errors
/// When the hub does not hear of it.
pub async fn reports(options: GroupOptions, count: usize) -> Result<String> {
    let stage = Stage::start(options).await?;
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
        "{count} Applications of one cluster changed: the API shows the last after {} ms",
        begun.elapsed().as_millis()
    ))
}

async fn until(stage: &Stage, count: usize, status: &str) -> Result<()> {
    wait_until(PATIENCE, format!("{count} Applications {status}"), async || {
        let found = applications(stage, status).await?;
        if found != count {
            // Whole lists without a break would be most of the work of the hub.
            sleep(BETWEEN_LISTS).await;
        }
        ensure!(found == count, "{found} are");
        Ok(Some(()))
    })
    .await
}
