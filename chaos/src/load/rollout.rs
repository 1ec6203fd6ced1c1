//! Measures the duration of a gated rollout and of a rollback.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;
use serde_json::{Value, json};

use super::fixture::LoadFixture;
use crate::{cluster::group::GroupOptions, host::wait_until};

/// The timeout for each rollout.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of concurrent enrolments.
const CONCURRENT_ENROLMENTS: usize = 16;
/// The number of rollout steps. The clusters are divided evenly among them.
const STEPS: usize = 3;
/// The number of commits to measure after the initial deployment.
const COMMITS: usize = 3;
const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
const POLICIES: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies";

/// Measures rollouts to `count` simulated clusters, from the webhook until the Rollout succeeds. Then commits an image
/// that crashes and measures from the first failure until the rollback completes.
///
/// # Errors
/// Fails if a Rollout does not reach the expected phase in time.
pub async fn steps(options: GroupOptions, count: usize) -> Result<String> {
    let stage = LoadFixture::start(options).await?;
    let agents = stream::iter(0..count).map(|number| {
        let (stage, name) = (&stage, format!("load-{number}"));
        let seed = u64::try_from(number).unwrap_or_default();
        async move { stage.embedded(&name, json!({"step": (number % STEPS).to_string()}), seed).await }
    });
    let _agents: Vec<_> = agents.buffered(CONCURRENT_ENROLMENTS).try_collect().await?;
    let step = |number: usize| json!({"clusters": {"matchLabels": {"step": number.to_string()}}});
    let policy = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "load"},
        "spec": {"minReady": "0s", "steps": (0..STEPS).map(step).collect::<Vec<_>>()},
    });
    stage.group.request_until_accepted(Method::POST, POLICIES, Some(&policy)).await?;
    let first = stage.commit(&deployment("load:0"))?;
    let annotations = json!({"windlass.io/rollout-policy": "load"});
    stage.create_set(annotations, json!({"clusters": {}}), ["{{name}}", "{{name}}", "load"]).await?;
    until(&stage, &first, "Succeeded", has_phase("Succeeded")).await?;
    let mut times = Vec::new();
    for number in 1..=COMMITS {
        let commit = stage.commit(&deployment(&format!("load:{number}")))?;
        let begun = Instant::now();
        stage.announce().await?;
        until(&stage, &commit, "Succeeded", has_phase("Succeeded")).await?;
        times.push(begun.elapsed().as_millis());
    }
    // Simulated pods crash with this image tag.
    let bad = stage.commit(&deployment("load:bad"))?;
    stage.announce().await?;
    let has_failed = |rollout: &Value| {
        rollout.pointer("/status/failed").and_then(Value::as_array).is_some_and(|failed| !failed.is_empty())
    };
    until(&stage, &bad, "failing", has_failed).await?;
    let found = Instant::now();
    until(&stage, &bad, "RolledBack", has_phase("RolledBack")).await?;
    let times = times.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    Ok(format!(
        "{count} clusters in {STEPS} steps, {} hubs: {COMMITS} commits rolled out in {times} ms; a bad commit was \
         rolled back {} ms after its first failure",
        stage.group.size(),
        found.elapsed().as_millis(),
    ))
}

fn deployment(image: &str) -> Value {
    let labels = json!({"app": "load"});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "load"},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels}, "spec": {"containers": [{"name": "load", "image": image}]},
        }},
    })
}

fn has_phase(phase: &'static str) -> impl Fn(&Value) -> bool {
    move |rollout| rollout.pointer("/status/phase").and_then(Value::as_str) == Some(phase)
}

/// Waits until the Rollout of `commit` satisfies `is`. `what` describes that state for the timeout error.
async fn until(stage: &LoadFixture, commit: &str, what: &str, is: impl Fn(&Value) -> bool) -> Result<()> {
    wait_until(ROLLOUT_TIMEOUT, format!("the Rollout of commit {commit} to be {what}"), async || {
        let list = stage.group.request_until_accepted(Method::GET, ROLLOUTS, None).await?;
        let items = list.get("items").and_then(Value::as_array).context("the list response has no `items` field")?;
        let of_commit = |item: &&Value| item.pointer("/spec/revision").and_then(Value::as_str) == Some(commit);
        let rollout = items.iter().find(of_commit).context("the Rollout does not exist")?;
        ensure!(is(rollout), "{}", rollout.get("status").unwrap_or(&Value::Null));
        Ok(Some(()))
    })
    .await
}
