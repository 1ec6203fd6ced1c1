//! Measures an agent process whose Application has many small objects: its live heap, and its CPU time for one change.

mod simulated_heap;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    benchmark::{Benchmark, to_f64},
    cost::{IdleUsage, Measurement},
    fixture::{LoadFixture, cluster_name},
    fleet::Fleet,
    synced::SyncWatch,
    usage::wait_for_quiet,
};
use crate::{cluster::group::GroupOptions, host::WAIT_DEADLINE, shim::HeapMeter};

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
    /// Request a refresh after each commit, as `windlass app wait` does
    #[arg(long)]
    refresh: bool,
    /// Use this disposable cluster instead of a simulated one. The namespace windlass-load remains in it afterwards
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// Deploys the objects, and then measures the commits together. The CPU time of a process has a resolution of 10 ms.
pub(super) async fn measure(hubs: GroupOptions, options: &ObjectOptions, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let folder = tempfile::tempdir()?;
    let heap = HeapMeter::new(&folder.path().join("heap"))?;
    let fleet = Fleet::start_one(&fixture, options.kubeconfig.as_deref(), &heap).await?;
    sleep(SETTLE).await;
    let (empty, watch) = (heap.read()?, SyncWatch::start(fixture.group.api(), SET).await?);
    let commit = commit_objects(&fixture, options.objects, 0)?;
    fixture.create_fleet_set(SET, json!({})).await?;
    watch.wait(1, &commit, Instant::now()).await?;
    sleep(SETTLE).await;
    // The simulated cluster is in the agent's process.
    let simulated_kib = match options.kubeconfig {
        Some(_) => 0.0,
        None => {
            let application = format!("{SET}-{}", cluster_name(0));
            to_f64(simulated_heap::object_bytes(config_map(0, 0), &application)?) / 1024.0
        }
    };
    let own_kib =
        |bytes: u64| to_f64(bytes.saturating_sub(empty)) / 1024.0 / f64::from(options.objects) - simulated_kib;
    benchmark.record("live heap of the agent per object, KiB", own_kib(heap.read()?));
    benchmark.record("calculated heap of the simulated cluster subtracted from that, KiB", simulated_kib);
    let idle = IdleUsage::measure(&fixture, &fleet, benchmark).await?;
    let measurement = Measurement::start(&fixture, &fleet).await?;
    for value in 1..=options.commits {
        let watch = SyncWatch::start(fixture.group.api(), SET).await?;
        let commit = commit_objects(&fixture, options.objects, value)?;
        fixture.send_webhook().await?;
        if options.refresh {
            let path = format!("/api/v1/applications/{SET}-{}?refresh=normal", cluster_name(0));
            fixture.group.api().download(0, &path, WAIT_DEADLINE).await?;
        }
        watch.wait(1, &commit, Instant::now()).await?;
        wait_for_quiet(&fixture.group).await?;
    }
    let cost = idle.record_cost(measurement, (&fixture, &fleet), options.commits.into(), benchmark).await?;
    benchmark.record("live heap of the agent per object after the commits, KiB", own_kib(heap.read()?));
    benchmark.print(format!("one changed object among {}: {cost}", options.objects));
    Ok(())
}

/// Commits `count` ConfigMaps, of which only the first depends on `value`. Returns the commit ID.
fn commit_objects(fixture: &LoadFixture, count: u16, value: u16) -> Result<String> {
    let manifests = (0..count).map(|number| config_map(number, if number == 0 { value } else { 0 }).to_string());
    fixture.commit_text(SET, &manifests.collect::<Vec<String>>().join("\n---\n"))
}

fn config_map(number: u16, value: u16) -> Value {
    let (name, value) = (format!("load-{number}"), format!("{value:x>400}"));
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}})
}
