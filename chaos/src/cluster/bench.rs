//! Failover and write throughput benchmarks against real hub processes.

use std::{
    fmt::Write as _,
    fs::File,
    io::Write as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;

use super::{
    api::{Api, ApiResponse},
    fixture::ScenarioFixture,
    group::{Group, GroupOptions},
    latency::Latencies,
    register::COLLECTION,
};

/// The numbers of concurrent clients for which write throughput is measured.
const CLIENTS: [usize; 3] = [1, 16, 128];
/// The record size in the raw disk benchmark: one page, about the size of a small Raft log batch.
const RECORD_BYTES: usize = 4_096;
/// The duration of the raw disk benchmark.
const DISK_TIME: Duration = Duration::from_secs(3);
/// The warm-up period, during which writes are not counted.
const WARM_UP: Duration = Duration::from_millis(500);

/// Kills the leader `runs` times and reports the failover times. Each time runs from just before SIGKILL until a write
/// sent after that moment is acknowledged. Clients write continuously and switch hubs on failure.
///
/// # Errors
/// Fails if the hub cluster does not recover.
pub async fn failover(options: &GroupOptions, runs: u64) -> Result<String> {
    let mut stage = ScenarioFixture::start(options).await?;
    let mut times = Latencies::default();
    for run in 1..=runs {
        let leader = stage.leader().await?;
        let killed = Instant::now();
        stage.group.kill(leader)?;
        times.push(stage.workload.acknowledged_after(killed).await.with_context(|| format!("run {run}"))?);
        stage.group.restart(leader)?;
        stage.group.all_ready().await?;
    }
    let end = stage.run_final_checks().await?;
    Ok(format!("failover, from the kill of the leader to the next acknowledged write: {times}\n{end}"))
}

/// Measures durable writes per second and compares them with the fsync rate of the disk. Clients are spread across the
/// hubs, and each replaces its own ConfigMap in a loop. A write is acknowledged once a quorum has fsynced it.
pub async fn writes(options: &GroupOptions, time: Duration) -> Result<String> {
    let group = Group::start(options.clone()).await?;
    let raw = {
        let folder = group.folder().to_owned();
        tokio::task::spawn_blocking(move || disk(&folder)).await.context("the disk benchmark task failed")??
    };
    let mut text = format!("raw disk: {raw:.0} fsyncs per second of {RECORD_BYTES} bytes, one writer\n");
    for clients in CLIENTS {
        let (count, took, latency) = measure(&group, clients, time).await?;
        let rate = count as f64 / took.as_secs_f64();
        writeln!(
            text,
            "{clients} clients, {} hubs: {rate:.0} writes per second ({:.2} times the disk's fsync rate); {latency}",
            group.size(),
            rate / raw
        )?;
    }
    Ok(text)
}

/// Runs `clients` writers for `time`. Returns the number of writes, the duration and the write latencies.
async fn measure(group: &Group, clients: usize, time: Duration) -> Result<(u64, Duration, Latencies)> {
    let (start, counted) = (Instant::now() + WARM_UP, Arc::new(AtomicU64::new(0)));
    let mut set = JoinSet::new();
    for number in 0..clients {
        let (api, hub) = (group.access().connect()?, number % group.size());
        set.spawn(write(api, hub, number, start, start + time, Arc::clone(&counted)));
    }
    let mut latency = Latencies::default();
    while let Some(ended) = set.join_next().await {
        for one in ended.context("a client task failed")?? {
            latency.push(one);
        }
    }
    ensure!(latency.count() > 0, "no write was acknowledged during the benchmark");
    Ok((counted.load(Ordering::Relaxed), time, latency))
}

async fn write(
    api: Api,
    hub: usize,
    number: usize,
    start: Instant,
    end: Instant,
    counted: Arc<AtomicU64>,
) -> Result<Vec<Duration>> {
    let name = format!("bench-{number}");
    let (mut times, mut round) = (Vec::new(), 0_u64);
    let (mut method, mut path) = (Method::POST, COLLECTION.to_owned());
    while Instant::now() < end {
        round += 1;
        let body = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"round": round.to_string()},
        });
        let sent = Instant::now();
        match api.send(hub, method, &path, Some(&body)).await {
            ApiResponse::Ok { .. } => {}
            ApiResponse::Refused { reason, .. } if reason == "AlreadyExists" => {}
            ApiResponse::NotDone(said) | ApiResponse::Unknown(said) => bail!("{name}: {said}"),
            ApiResponse::Refused { code, reason, message, .. } => bail!("{name}: {code} {reason}: {message}"),
        }
        (method, path) = (Method::PUT, format!("{COLLECTION}/{name}"));
        let answered = Instant::now();
        if sent >= start && answered <= end {
            counted.fetch_add(1, Ordering::Relaxed);
            times.push(answered - sent);
        }
    }
    Ok(times)
}

/// Measures how many appends, each followed by an fsync, the disk completes per second.
fn disk(folder: &Path) -> Result<f64> {
    let path = folder.join("raw");
    let mut file = File::create(&path).context("failed to create the disk benchmark file")?;
    let (start, mut count, record) = (Instant::now(), 0_u64, [7; RECORD_BYTES]);
    while start.elapsed() < DISK_TIME {
        file.write_all(&record).context("failed to write the disk benchmark file")?;
        file.sync_data().context("failed to fsync the disk benchmark file")?;
        count += 1;
    }
    let rate = count as f64 / start.elapsed().as_secs_f64();
    std::fs::remove_file(&path).context("failed to remove the disk benchmark file")?;
    Ok(rate)
}
