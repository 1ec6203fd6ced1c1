//! Reads the CPU time, memory and disk space that processes use.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use reqwest::Method;
use tokio::time::sleep;

use super::benchmark::{Benchmark, to_f64};
use crate::{
    cluster::group::Group,
    host::{Process, WAIT_DEADLINE, wait_until},
};

/// The time without a changed object after which the hubs are considered to have finished their work.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
const QUIET_PERIODS_MAX: usize = 60;

/// Returns the total CPU time of processes.
pub(super) fn cpu_time<'a>(processes: impl IntoIterator<Item = &'a Process>) -> Result<Duration> {
    processes.into_iter().map(Process::cpu_time).sum()
}

/// Returns the resident memory of all hubs together, in KiB.
pub(super) fn total_memory_kib(group: &Group) -> Result<u64> {
    group.processes().map(|hub| Ok(hub.memory_kib()?.0)).sum()
}

/// Returns a line with the memory and disk space of the hub that uses the most.
pub(super) fn describe_hubs(group: &Group) -> Result<String> {
    let memory = group.processes().map(Process::memory_kib).collect::<Result<Vec<(u64, u64)>>>()?;
    let (now, peak) = memory.iter().fold((0, 0), |most: (u64, u64), hub| (most.0.max(hub.0), most.1.max(hub.1)));
    let disk = (0..group.size()).map(|hub| directory_bytes(&group.data(hub))).max().unwrap_or_default();
    Ok(format!("largest hub: {} MiB of memory (peak {} MiB), {} MiB on disk", now >> 10, peak >> 10, disk >> 20))
}

/// Prints [`describe_hubs`], and records the memory of the hub that uses the most.
pub(super) fn record_hubs(group: &Group, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let (mut resident, mut anonymous) = (0_u64, 0_u64);
    for hub in group.processes() {
        (resident, anonymous) = (resident.max(hub.memory_kib()?.0), anonymous.max(hub.anonymous_kib()?));
    }
    benchmark.print(describe_hubs(group)?);
    benchmark.record("resident memory of the largest hub, MiB", to_f64(resident) / 1024.0);
    benchmark.record("anonymous memory of the largest hub, MiB", to_f64(anonymous) / 1024.0);
    Ok(())
}

/// Returns the size of all files below a directory. Files that the hub deletes meanwhile are ignored.
fn directory_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}

/// Fails unless every hub responds. A hub that has exited or is frozen uses no CPU time, which would improve the results.
pub(super) async fn ensure_hubs_respond(group: &Group) -> Result<()> {
    for hub in 0..group.size() {
        let what = format!("hub {} to respond", hub + 1);
        wait_until(WAIT_DEADLINE, what, async || group.api().status(hub).await.map(Some)).await?;
    }
    Ok(())
}

/// Waits until the hubs have finished the writes that follow a change, and warns if they have not within a minute. Their
/// CPU use cannot show that, because the cost of idle sessions depends on the fleet and the machine.
pub(super) async fn wait_for_quiet(group: &Group) -> Result<()> {
    ensure_hubs_respond(group).await?;
    let mut previous = None;
    for _ in 0..QUIET_PERIODS_MAX {
        // Every list has the resource version of the newest change to any object.
        let list = group.request_until_accepted(Method::GET, "/api/v1/namespaces", None).await?;
        let version = list.pointer("/metadata/resourceVersion").context("the list has no resource version")?;
        if previous.replace(version.clone()).as_ref() == Some(version) {
            return Ok(());
        }
        sleep(QUIET_PERIOD).await;
    }
    eprintln!("warning: the hubs are still writing after a minute; the next result omits the rest of their CPU time");
    Ok(())
}
