//! Benchmarks an agent's peak memory on a real API server, with a few large objects and with many small ones.
//!
//! Run `tests/tools/build`, then `cargo bench -p windlass-tests --bench memory`. For each workload, a new agent syncs
//! it, syncs a change to every object, and restarts from its checkpoint. The budget is the estimate with which
//! the agent admits a revision: 40 MiB, four times the size of the manifests, and 10 KiB per resource. It is not enforced for
//! debug builds, which map several times as much code.

#![allow(clippy::print_stdout, reason = "benchmarks print their results")]
#![allow(dead_code, unused_imports, reason = "this benchmark uses only part of the shared fleet module")]

mod fleet;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{GitRepo, Process, scenario, wait_until};

use self::fleet::Fleet;

const BASE_BUDGET_KIB: u64 = 40 * 1024;
const BUDGET_PER_MANIFEST_BYTE: u64 = 4;
const BUDGET_PER_RESOURCE_KIB: u64 = 10;
/// The sampling interval for anonymous memory, whose peak the kernel does not record.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
const RESTART_DEADLINE: Duration = Duration::from_secs(300);

/// A set of objects to deploy: their number, and a function that builds one from its index and the revision.
struct Workload {
    name: &'static str,
    count: usize,
    object: fn(usize, usize) -> Value,
}

const WORKLOADS: [Workload; 3] = [
    Workload { name: "CRDs with dense schemas", count: 8, object: definition },
    Workload { name: "large ConfigMaps", count: 32, object: |index, revision| config_map(index, revision, 512 << 10) },
    Workload { name: "small ConfigMaps", count: 2000, object: |index, revision| config_map(index, revision, 512) },
];

fn main() -> Result<()> {
    let mut exceeded = Vec::new();
    for workload in &WORKLOADS {
        scenario(async {
            exceeded.extend((!measure(workload).await?).then_some(workload.name));
            Ok(())
        })?;
    }
    ensure!(cfg!(debug_assertions) || exceeded.is_empty(), "over the memory budget: {}", exceeded.join(", "));
    Ok(())
}

/// Prints the figures of one workload. Returns whether it stayed within the budget.
async fn measure(workload: &Workload) -> Result<bool> {
    let mut fleet = Fleet::start(["bench"]).await?;
    fleet.hub.connected("bench").await?;
    let repository = fleet.repository("bench")?;
    let (idle, _) = fleet.first()?.agent.memory_kib()?;
    let idle_anonymous = anonymous_kib(&fleet.first()?.agent);
    let kib = commit(&repository, workload, 0)? / 1024;
    let budget =
        BASE_BUDGET_KIB + BUDGET_PER_MANIFEST_BYTE * kib + BUDGET_PER_RESOURCE_KIB * u64::try_from(workload.count)?;
    println!("{} {}, {kib} KiB; budget {budget} KiB", workload.count, workload.name);
    println!("  idle: resident {idle} KiB, anonymous {idle_anonymous} KiB");
    let policy = json!({"syncOptions": ["CreateNamespace=true"]});
    fleet.hub.apply(&fleet.application("bench", &repository, ".", policy)?).await?;

    let mut peak = report(&fleet, "first sync", idle, sync(&fleet, &repository)).await?;
    commit(&repository, workload, 1)?;
    peak = peak.max(report(&fleet, "update", idle, sync(&fleet, &repository)).await?);
    fleet.sites.first_mut().context("a cluster")?.agent.restart()?;
    let synced =
        wait_until(RESTART_DEADLINE, "a sync after the restart", async || sync(&fleet, &repository).await.map(Some));
    peak = peak.max(report(&fleet, "restart", idle, synced).await?);
    Ok(peak <= budget)
}

/// Runs one phase and prints the agent's memory. Returns the peak resident memory of the process in KiB.
async fn report(fleet: &Fleet, phase: &str, idle: u64, work: impl Future<Output = Result<()>>) -> Result<u64> {
    let agent = &fleet.first()?.agent;
    let mut anonymous = 0;
    tokio::select! {
        done = work => done?,
        never = sample(agent, &mut anonymous) => match never {},
    }
    let (_, peak) = agent.memory_kib()?;
    let growth = peak.saturating_sub(idle);
    println!("  {phase}: peak resident {peak} KiB, {growth} KiB over idle; peak anonymous {anonymous} KiB");
    Ok(peak)
}

async fn sample(agent: &Process, peak: &mut u64) -> ! {
    loop {
        *peak = anonymous_kib(agent).max(*peak);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

fn anonymous_kib(agent: &Process) -> u64 {
    let status = agent.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
    let line = status.as_deref().and_then(|status| status.lines().find_map(|line| line.strip_prefix("RssAnon:")));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

async fn sync(fleet: &Fleet, repository: &GitRepo) -> Result<()> {
    let (code, text) = fleet.hub.windlass(&["app", "sync", "bench", "--timeout", "300"]).await?;
    ensure!(code == 0, "{text}");
    fleet.hub.settled("bench", &repository.head()?).await.map(drop)
}

/// Commits one revision of the workload. Returns the total size of its manifests in bytes.
fn commit(repository: &GitRepo, workload: &Workload, revision: usize) -> Result<u64> {
    let mut bytes = 0;
    for index in 0..workload.count {
        let text = (workload.object)(index, revision).to_string();
        bytes += u64::try_from(text.len())?;
        repository.write(&format!("{index}.json"), &text)?;
    }
    repository.commit_and_push(&format!("revision {revision}"))?;
    Ok(bytes)
}

/// Returns a ConfigMap with random base64 data, which compresses least.
fn config_map(index: usize, revision: usize, bytes: usize) -> Value {
    use base64::Engine as _;
    let mut data = vec![0; bytes / 4 * 3];
    blake3::Hasher::new().update(format!("{index}/{revision}").as_bytes()).finalize_xof().fill(&mut data);
    let data = base64::engine::general_purpose::STANDARD.encode(data);
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("map-{index}")}, "data": {"value": data}})
}

/// Returns a CustomResourceDefinition whose schema has 9,331 small objects.
fn definition(index: usize, revision: usize) -> Value {
    fn schema(depth: u32) -> Value {
        let Some(below) = depth.checked_sub(1) else { return json!({"type": "string"}) };
        let properties: Value = (0..6).map(|field| (format!("f{field}"), schema(below))).collect();
        json!({"type": "object", "properties": properties})
    }
    let mut schema = schema(5);
    windlass_formats::json::set(&mut schema, &["description"], json!(format!("revision {revision}")));
    let group = format!("g{index}.example.com");
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("widgets.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}
