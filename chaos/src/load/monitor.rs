//! Observes the hubs during a measurement: how quickly they respond to reads, and whether the leader stays the same.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{benchmark::Benchmark, fixture::cluster_name, usage::ensure_hubs_respond};
use crate::cluster::{api::Api, fleet::CLUSTERS, group::Group, latency::Latencies};

/// The pause between two reads.
const READ_PAUSE: Duration = Duration::from_millis(50);

/// The start and the duration of a read.
type Read = (Instant, Duration);

/// A client that reads one Cluster from each hub in turn.
pub(super) struct HubMonitor {
    leader: (usize, u64),
    reader: JoinHandle<(Vec<Read>, u64)>,
    stop: DropGuard,
}

impl HubMonitor {
    pub(super) async fn start(group: &Group) -> Result<Self> {
        let leader = group.leader_and_term().await.context("the hubs have no leader")?;
        let (access, stop) = (group.access().clone(), CancellationToken::new());
        let stopped = stop.clone();
        // The reader has its own thread, because thousands of light agents would delay its task.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let api = access.connect()?;
        let reader = tokio::task::spawn_blocking(move || runtime.block_on(read_until(&api, &stopped)));
        Ok(Self { leader, reader, stop: stop.drop_guard() })
    }

    /// Prints and records the latency of the reads. Fails if a hub does not respond, or if there was an election since the start.
    pub(super) async fn finish(self, group: &Group, benchmark: &mut Benchmark<'_>) -> Result<()> {
        drop(self.stop);
        let (reads, failed) = self.reader.await?;
        let (mut latencies, mut during_changes) = (Latencies::default(), Latencies::default());
        for (begun, time) in reads {
            latencies.push(time);
            if benchmark.is_during_change(begun) {
                during_changes.push(time);
            }
        }
        ensure_hubs_respond(group).await?;
        let (before, now) = (self.leader, group.leader_and_term().await.context("the hubs have no leader")?);
        let describe = |(hub, term): (usize, u64)| format!("hub {} in term {term}", hub + 1);
        ensure!(now == before, "the leader changed from {} to {}", describe(before), describe(now));
        benchmark
            .print(format!("API reads: {latencies}, {failed} failed; the leader did not change during these reads"));
        benchmark.record("P99 latency of API reads, ms", latencies.percentile(99).map(|it| it.as_secs_f64() * 1e3));
        if let Some(time) = during_changes.percentile(99) {
            benchmark.record("P99 latency of API reads during the commits, ms", time.as_secs_f64() * 1e3);
        }
        Ok(())
    }
}

/// Returns all reads, and the number of reads that failed.
async fn read_until(api: &Api, stop: &CancellationToken) -> (Vec<Read>, u64) {
    let (mut reads, mut failed) = (Vec::new(), 0_u64);
    let path = format!("{CLUSTERS}/{}", cluster_name(0));
    for hub in (0..api.hubs()).cycle().take_while(|_| !stop.is_cancelled()) {
        let begun = Instant::now();
        failed += u64::from(api.get(hub, &path).await.is_err());
        reads.push((begun, begun.elapsed()));
        tokio::time::sleep(READ_PAUSE).await;
    }
    (reads, failed)
}
