//! Measures an agent process whose Application has many small objects: its memory, and its CPU time for one change.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde_json::json;
use tokio::time::sleep;

use super::{
    benchmark::{Benchmark, to_f64},
    cost::{IdleUsage, Measurement},
    fixture::LoadFixture,
    fleet::Fleet,
    synced::SyncWatch,
    usage::wait_for_quiet,
};
use crate::{cluster::group::GroupOptions, host::Process};

/// The name of the ApplicationSet, and of the namespace that it deploys to.
const SET: &str = "windlass-load";
/// The time for which the agent may finish its work before its memory is read.
const SETTLE: Duration = Duration::from_secs(5);

/// The workload of [`measure`].
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ObjectOptions {
    /// Number of ConfigMaps of 0.5 KiB. Each commit changes one of them
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    objects: u16,
    /// Number of commits, whose mean is reported
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    commits: u16,
    /// Use this disposable cluster instead of a simulated one. The namespace windlass-load remains in it afterwards
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// Deploys the objects, and then measures the commits together. The CPU time of a process has a resolution of 10 ms.
pub(super) async fn measure(hubs: GroupOptions, options: &ObjectOptions, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let fleet = Fleet::start_one(&fixture, options.kubeconfig.as_deref()).await?;
    let memory = || fleet.processes.iter().map(Process::anonymous_kib).sum::<Result<u64>>();
    sleep(SETTLE).await;
    let (empty, watch) = (memory()?, SyncWatch::start(fixture.group.api(), SET).await?);
    let commit = commit_objects(&fixture, options.objects, 0)?;
    fixture.create_fleet_set(SET, json!({})).await?;
    watch.wait(1, &commit, Instant::now()).await?;
    sleep(SETTLE).await;
    let name = match options.kubeconfig {
        Some(_) => "anonymous memory of the agent per object, KiB",
        None => "anonymous memory of the agent and its simulated cluster per object, KiB",
    };
    benchmark.record(name, to_f64(memory()?.saturating_sub(empty)) / f64::from(options.objects));
    let idle = IdleUsage::measure(&fixture, &fleet, benchmark).await?;
    let measurement = Measurement::start(&fixture, &fleet).await?;
    for value in 1..=options.commits {
        let watch = SyncWatch::start(fixture.group.api(), SET).await?;
        let commit = commit_objects(&fixture, options.objects, value)?;
        fixture.send_webhook().await?;
        watch.wait(1, &commit, Instant::now()).await?;
        wait_for_quiet(&fixture.group).await?;
    }
    let cost = idle.record_cost(measurement, (&fixture, &fleet), options.commits.into(), benchmark).await?;
    benchmark.print(format!("one changed object among {}: {cost}", options.objects));
    Ok(())
}

/// Commits `count` ConfigMaps, of which only the first depends on `value`. Returns the commit ID.
fn commit_objects(fixture: &LoadFixture, count: u16, value: u16) -> Result<String> {
    let config_map = |number: u16| {
        let (name, value) = (format!("load-{number}"), format!("{:x>400}", if number == 0 { value } else { 0 }));
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}})
            .to_string()
    };
    fixture.commit_text(SET, &(0..count).map(config_map).collect::<Vec<String>>().join("\n---\n"))
}
