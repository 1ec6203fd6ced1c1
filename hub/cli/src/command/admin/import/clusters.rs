//! Prepares the Clusters before an import writes an Application.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use serde_json::{Value, json};
use windlass_migrate::{fleet::Fleet, import::plan::ImportPlan};
use windlass_model::{
    manifest,
    resource::{ClusterMode, Destination, Kind},
};

use crate::client::{Client, Query, path};

/// The time for which the import waits after the hub has last created a Cluster from a Secret.
const CLUSTER_WAIT: Duration = Duration::from_secs(15);
const CLUSTER_POLL: Duration = Duration::from_millis(200);

/// Waits until each cluster Secret has its Cluster, and puts the planned Clusters into observe mode. Returns one message
/// for each cluster for which that has failed.
pub(super) async fn prepare(client: &Client, plan: &ImportPlan) -> Result<Vec<String>> {
    let (mut pending, mut names): (BTreeSet<String>, _) = (plan.awaited.clone(), plan.observed.clone());
    let mut last_progress = tokio::time::Instant::now();
    while !pending.is_empty() && last_progress.elapsed() < CLUSTER_WAIT {
        tokio::time::sleep(CLUSTER_POLL).await;
        let fleet = Fleet::new(client.list(Kind::Cluster, None, &Query::default()).await?, Vec::new());
        for server in std::mem::take(&mut pending) {
            let Some(name) = fleet.resolve(&Destination { server: server.clone(), ..Destination::default() }) else {
                pending.insert(server);
                continue;
            };
            last_progress = tokio::time::Instant::now();
            // A Secret that was renamed keeps its Cluster, whose name the plan could not derive.
            names.extend((!plan.observed.is_empty()).then_some(name));
        }
    }
    let describe = |server: &String| {
        format!("the hub created no Cluster for {server}: see the warning about its Secret, and repeat the import")
    };
    let mut failures: Vec<String> = pending.iter().map(describe).collect();
    if names.is_empty() {
        return Ok(failures);
    }
    let clusters = client.list(Kind::Cluster, None, &Query::default()).await?;
    let modes: BTreeMap<&str, &Value> = clusters.iter().map(|cluster| (manifest::name(cluster), cluster)).collect();
    for name in &names {
        if modes.get(name.as_str()).is_some_and(|cluster| ClusterMode::of_cluster(cluster) == ClusterMode::Observe) {
            continue;
        }
        let patch = json!({"spec": {"mode": ClusterMode::Observe}});
        if let Err(error) = client.patch(&path(Kind::Cluster, None, Some(name)), &patch).await {
            failures.push(format!("cannot put the Cluster {name} into observe mode: {error}"));
        }
    }
    Ok(failures)
}
