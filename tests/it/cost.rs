//! Benchmarks an agent against `kubectl apply --server-side`, applying the same manifests to two namespaces of one API
//! server.
//!
//! Run `tests/tools/build`, then `cargo bench -p windlass-tests --bench apply`. The agent's wall time is that of
//! `windlass app sync`. CPU time is reported for the client and for the API server. `WINDLASS_BENCH_OBJECTS` sets the
//! number of objects.

#![allow(clippy::print_stdout, reason = "benchmarks print their results")]
#![allow(dead_code, unused_imports, reason = "this benchmark uses only part of the shared fleet module")]

mod fleet;

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_tests::{GitRepo, scenario};

use self::fleet::{AgentOptions, Fleet};

/// The number of objects that change in the third round.
const CHANGED: usize = 10;
/// The number of no-op syncs to average over. One takes only about one tick of the CPU time counter.
const IDLE_SYNCS: u32 = 10;

/// The name of the first round, which creates the objects.
const FIRST: &str = "first apply";

/// The wall time of one apply, and the CPU time of its client and of the API server.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    wall: Duration,
    client: Duration,
    server: Duration,
}

impl Cost {
    fn mean(all: &[Self]) -> Self {
        let count = u32::try_from(all.len()).unwrap_or(u32::MAX).max(1);
        let mean = |of: fn(&Self) -> Duration| all.iter().map(of).sum::<Duration>() / count;
        Self { wall: mean(|cost| cost.wall), client: mean(|cost| cost.client), server: mean(|cost| cost.server) }
    }
}

fn main() -> Result<()> {
    scenario(async {
        let objects = std::env::var("WINDLASS_BENCH_OBJECTS").ok().and_then(|text| text.parse().ok()).unwrap_or(500);
        let mut fleet = Fleet::start_with(["bench"], AgentOptions::default()).await?;
        let repository = fleet.repository("bench")?;
        println!("{objects} ConfigMaps; wall time, CPU time of the client and of the API server");
        for (round, changed, times) in [(FIRST, 0, 1), ("nothing changed", 0, IDLE_SYNCS), ("ten changed", CHANGED, 1)]
        {
            let theirs = kubectl(&mut fleet, objects, changed).await?;
            let mut ours = Vec::new();
            for time in 1..=times {
                let commit = format!("{round}, {time} of {times}");
                ours.push(agent(&mut fleet, &repository, &commit, objects, changed).await?);
            }
            print(round, Cost::mean(&ours), theirs);
        }
        fleet.first()?.print_memory()
    })
}

fn manifests(namespace: &str, objects: usize, changed: usize) -> String {
    let mut text = String::new();
    for index in 0..objects {
        let value = if index < changed { "new" } else { "old" };
        let notes = "x".repeat(500);
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: map-{index}, namespace: {namespace}}}\ndata: {{value: {value}, notes: {notes}}}"
        );
    }
    text
}

async fn kubectl(fleet: &mut Fleet, objects: usize, changed: usize) -> Result<Cost> {
    let site = fleet.sites.first_mut().context("a cluster")?;
    // The namespace may already exist.
    let _ = site.plane.kubectl(&["create", "namespace", "theirs"]).await;
    let (server, children) = (site.plane.api_server().cpu_time()?, children()?);
    let begun = Instant::now();
    let manifests = manifests("theirs", objects, changed);
    site.plane.kubectl_with_input(&["apply", "--server-side", "-f", "-"], &manifests).await?;
    Ok(Cost {
        wall: begun.elapsed(),
        client: self::children()?.saturating_sub(children),
        server: site.plane.api_server().cpu_time()?.saturating_sub(server),
    })
}

/// Returns the total CPU time of this process's finished child processes.
fn children() -> Result<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").context("read the process's times")?;
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default().split_whitespace();
    let ticks: u64 = fields.skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Ok(Duration::from_millis(ticks * 10))
}

async fn agent(fleet: &mut Fleet, repository: &GitRepo, subject: &str, objects: usize, changed: usize) -> Result<Cost> {
    repository.write("all.yaml", &manifests("ours", objects, changed))?;
    // Makes a new commit even in rounds that change no object.
    repository.write("README.md", subject)?;
    let commit = repository.commit_and_push(subject)?;
    if subject.starts_with(FIRST) {
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": "bench", "namespace": "argocd"},
            "spec": {
                "project": "default", "source": {"repoURL": repository.url(), "path": ".", "targetRevision": "main"},
                "destination": {"name": "bench", "namespace": "ours"},
                "syncPolicy": {"syncOptions": ["CreateNamespace=true"]},
            },
        });
        fleet.hub.apply(&application).await?;
    }
    let site = fleet.sites.first_mut().context("a cluster")?;
    let (server, client) = (site.plane.api_server().cpu_time()?, site.agent.cpu_time()?);
    let begun = Instant::now();
    let (code, text) = fleet.hub.windlass(&["app", "sync", "bench", "--timeout", "300"]).await?;
    ensure!(code == 0, "{text}");
    let wall = begun.elapsed();
    fleet.hub.settled("bench", &commit).await?;
    Ok(Cost {
        wall,
        client: site.agent.cpu_time()?.saturating_sub(client),
        server: site.plane.api_server().cpu_time()?.saturating_sub(server),
    })
}

fn print(round: &str, ours: Cost, theirs: Cost) {
    let ratio = |ours: Duration, theirs: Duration| ours.as_secs_f64() / theirs.as_secs_f64().max(0.001);
    println!("{round}");
    for (what, ours, theirs) in [
        ("wall", ours.wall, theirs.wall),
        ("client", ours.client, theirs.client),
        ("API server", ours.server, theirs.server),
    ] {
        println!("  {what:<12} agent {ours:>9.2?}   kubectl {theirs:>9.2?}   {:.2}", ratio(ours, theirs));
    }
}
