//! Tests that no acknowledged write is lost when the power fails or the process is killed.
//!
//! A child process runs on a disk that records every write and sync (`chaos/shim`). The test rebuilds possible disk
//! images for many power cuts (see `windlass_tests::power`) and opens each with the production code.
//!
//! `WINDLASS_POWER_CUTS=2000 WINDLASS_POWER_SEED=7 cargo test -p windlass-tests power` tries more and different cuts. A
//! failing cut is printed with its number, and its image is kept.

mod damage;
mod expect;
mod hub;
mod kill;

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{sync::Semaphore, task::JoinSet};
use windlass_chaos::shim::{Disk as Shim, Event, read_trace};
use windlass_test_support::{Random, short_or_long};
use windlass_tests::{
    Workdir,
    power::{Disk, UnsyncedChanges},
    scenario,
};

use self::expect::Promises;

/// The number of disk images that are checked concurrently.
const AT_ONCE: usize = 4;

#[test]
fn a_power_cut_at_any_moment_loses_nothing_acknowledged() -> Result<()> {
    let cuts = number_from_env("WINDLASS_POWER_CUTS").unwrap_or_else(|| short_or_long(30, 150));
    let seed = number_from_env("WINDLASS_POWER_SEED").unwrap_or(1);
    scenario(async {
        let dir = image_folder("power")?;
        let trace = record(&dir, seed, 60)?;
        let events = read_trace(&trace)?;
        let data = dir.join("data").canonicalize()?;
        let mut tally = Summary::default();
        tally.count(&events);
        let check = |image: PathBuf, promises| expect::check(image, promises);
        let failed = cut(&dir, &data, &events, usize::try_from(cuts)?, seed, check).await?;
        println!("power: {cuts} cuts, seed {seed}: {tally}; {} failed", failed.len());
        ensure!(failed.is_empty(), "{}", failed.join("\n"));
        Ok(())
    })
}

/// Statistics of a disk trace, for the test's output.
#[derive(Debug, Default)]
struct Summary {
    writes: usize,
    bytes: usize,
    syncs: usize,
    acknowledged: usize,
    streams: String,
}

impl Summary {
    fn count(&mut self, events: &[Event]) {
        for event in events {
            match event {
                Event::Write { data, .. } => {
                    self.writes += 1;
                    self.bytes += data.len();
                }
                Event::Sync { .. } | Event::SyncFolder { .. } => self.syncs += 1,
                Event::Mark { text } if text.starts_with("ack") => self.acknowledged += 1,
                Event::Mark { text } if text.starts_with("streams") => self.streams.clone_from(text),
                _ => {}
            }
        }
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { writes, bytes, syncs, acknowledged, streams } = self;
        write!(f, "{writes} writes of {} KiB, {syncs} syncs, {acknowledged} commands, {streams}", bytes >> 10)
    }
}

/// Runs the child process to completion on a recording disk. Returns the path of the trace.
fn record(dir: &Workdir, seed: u64, commands: u64) -> Result<PathBuf> {
    let (data, trace) = (dir.join("data"), dir.join("trace"));
    let disk = Shim::new(&data, &dir.join("control"))?.recording(&trace);
    let mut child = child(&data, &trace, seed, commands);
    let output = child.envs(disk.environment()).output().context("run the child")?;
    ensure!(output.status.success(), "the child process failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(trace)
}

fn child(data: &Path, trace: &Path, seed: u64, commands: u64) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_windlass-power-child"));
    command.arg(data).arg(trace).args([seed.to_string(), commands.to_string()]).stdin(Stdio::null());
    command
}

/// Simulates `cuts` power cuts and runs `check` on each resulting disk image. Returns one message per failure.
async fn cut<F>(
    dir: &Workdir,
    root: &Path,
    events: &[Event],
    cuts: usize,
    seed: u64,
    check: impl Fn(PathBuf, Promises) -> F,
) -> Result<Vec<String>>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let mut random = Random::new(seed);
    let mut points: Vec<usize> = (0..cuts).map(|_| point(events, &mut random)).collect();
    points.sort_unstable();
    let mut disk = Disk::new(root);
    let mut promises = Promises::default();
    let (mut at, mut running, mut failed) = (0, JoinSet::new(), Vec::new());
    let free = Arc::new(Semaphore::new(AT_ONCE));
    for (number, point) in points.into_iter().enumerate() {
        for event in events.get(at..point).unwrap_or_default() {
            disk.advance(event)?;
            promises.note(event)?;
        }
        at = point;
        let rest = match random.below(10) {
            0..2 => UnsyncedChanges::Gone,
            2 => UnsyncedChanges::There,
            3..5 => UnsyncedChanges::SomeWrites,
            5..8 => UnsyncedChanges::SomeSectors,
            _ => UnsyncedChanges::Torn,
        };
        let image = dir.join(format!("image-{number}"));
        let permit = Arc::clone(&free).acquire_owned().await?;
        disk.after_power_cut(rest, &mut random, &image)?;
        let checked = check(image.clone(), promises.clone());
        running.spawn(async move {
            let result = checked.await;
            drop(permit);
            (number, point, rest, image, result)
        });
        while let Some(ended) = running.try_join_next() {
            failed.extend(cut_failure(ended?));
        }
    }
    while let Some(ended) = running.join_next().await {
        failed.extend(cut_failure(ended?));
    }
    Ok(failed)
}

type CutResult = (usize, usize, UnsyncedChanges, PathBuf, Result<()>);

fn cut_failure((number, point, rest, image, result): CutResult) -> Option<String> {
    match result {
        Ok(()) => {
            drop(std::fs::remove_dir_all(&image));
            None
        }
        Err(error) => Some(format!("cut {number} after event {point}, rest {rest:?}: {error:#}")),
    }
}

/// Picks a trace position for a power cut: a random one, right after an acknowledgement, or right before a sync.
fn point(events: &[Event], random: &mut Random) -> usize {
    let any = random.below(events.len() + 1);
    let find = |wanted: fn(&Event) -> bool| {
        let rest = events.get(any..).unwrap_or_default();
        rest.iter().position(wanted).map_or(any, |further| any + further)
    };
    match random.below(4) {
        0 => find(|event| matches!(event, Event::Mark { .. })) + 1,
        1 => find(|event| matches!(event, Event::Sync { .. } | Event::SyncFolder { .. })),
        _ => any,
    }
    .min(events.len())
}

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Creates the temporary directory for the trace and the disk images.
fn image_folder(name: &str) -> Result<Workdir> {
    Workdir::new(name)
}

/// The timeout for a leader election, long enough for a loaded machine.
const ELECTION: Duration = Duration::from_secs(60);
