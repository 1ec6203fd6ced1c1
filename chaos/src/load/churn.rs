//! Runs a small hub with constant change, to show whether its memory and disk usage level off.

use std::time::{Duration, Instant};

use anyhow::Result;
use reqwest::Method;
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    benchmark::{Benchmark, to_f64},
    commit::{Workload, deploy},
    fixture::{LoadFixture, cluster_name, config_map, deployment},
    fleet::{AgentType, Fleet, FleetOptions},
    synced::SyncWatch,
    usage::{describe_hubs, record_hubs},
};
use crate::cluster::{fleet::APPLICATIONS, group::GroupOptions};

const CLUSTERS: usize = 2;
/// The number of commits after which one Application is created, and one is deleted.
const COMMITS_PER_PREVIEW: usize = 5;
/// The number of short-lived Applications that exist at a time.
const PREVIEWS: usize = 6;

/// Pushes a commit every second for `minutes` minutes, while Applications come and go. The agents are complete processes.
///
/// # Errors
/// Fails unless the last commit of each minute reaches both clusters.
pub(super) async fn measure(hubs: GroupOptions, minutes: usize, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let _fleet = Fleet::start(&fixture, FleetOptions { agents: CLUSTERS, agent_type: AgentType::Process }).await?;
    fixture.commit("preview", &deployment("preview:1"))?;
    deploy(&fixture, CLUSTERS, (1, Workload::Same), benchmark).await?;
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut memory = Vec::new();
    for minute in 0..minutes {
        for number in minute * 60 + 1..(minute + 1) * 60 {
            ticks.tick().await;
            fixture.commit("set-0", &config_map(number))?;
            fixture.send_webhook().await?;
            if number % COMMITS_PER_PREVIEW == 1 {
                replace_preview(&fixture, number / COMMITS_PER_PREVIEW).await?;
            }
        }
        ticks.tick().await;
        let watch = SyncWatch::start(fixture.group.api(), "set-0").await?;
        let commit = fixture.commit("set-0", &config_map((minute + 1) * 60))?;
        fixture.send_webhook().await?;
        watch.wait(CLUSTERS, &commit, Instant::now()).await?;
        let anonymous = fixture.group.processes().map(|hub| hub.anonymous_kib()).collect::<Result<Vec<u64>>>()?;
        let mib = to_f64(anonymous.into_iter().max().unwrap_or_default()) / 1024.0;
        benchmark.print(format!("minute {}: {mib:.0} MiB anonymous; {}", minute + 1, describe_hubs(&fixture.group)?));
        memory.push(mib);
    }
    let growth = memory.last().zip(memory.get(minutes / 2)).map(|(last, middle)| last - middle);
    benchmark.record("growth of the anonymous memory in the second half, MiB", growth);
    record_hubs(&fixture.group, benchmark)
}

/// Creates the Application with this number, and deletes the oldest one with its resources.
async fn replace_preview(fixture: &LoadFixture, number: usize) -> Result<()> {
    let name = format!("preview-{number}");
    let application = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": name, "finalizers": ["resources-finalizer.argocd.argoproj.io"]},
        "spec": {
            "project": "default",
            "source": {"repoURL": fixture.url(), "path": "preview", "targetRevision": "main"},
            "destination": {"name": cluster_name(number % CLUSTERS), "namespace": name},
            "syncPolicy": {"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true"]},
        },
    });
    fixture.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
    if let Some(oldest) = number.checked_sub(PREVIEWS) {
        fixture.group.request_until_accepted(Method::DELETE, &format!("{APPLICATIONS}/preview-{oldest}"), None).await?;
    }
    Ok(())
}
