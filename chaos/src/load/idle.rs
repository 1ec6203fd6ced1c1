//! Measures hubs that have nothing to do: with one Application, and with very many.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    agent_pool::CONCURRENT_ENROLMENTS,
    benchmark::{Benchmark, to_f64},
    commit::{Workload, deploy},
    fixture::{LoadFixture, PHASE_TIMEOUT, config_map},
    fleet::{AgentType, Fleet, FleetOptions},
    usage::{cpu_time, ensure_hubs_respond, record_hubs},
};
use crate::{
    cluster::{
        fleet::APPLICATIONS,
        group::{Group, GroupOptions},
    },
    host::wait_until,
};

/// The time after its last change by which a hub has slowed its timers and ended its spare threads.
const SETTLE: Duration = Duration::from_secs(45);
/// The interval at which threads are read. An idle thread lives longer, so none is missed.
const THREAD_INTERVAL: Duration = Duration::from_secs(1);
/// The resolution with which busy periods are measured.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The period for which hubs without agents must use less than a fifth of a core to have finished their work.
const QUIET_PERIOD: Duration = Duration::from_secs(5);

/// Measures the CPU time and the wake-ups of hubs with one agent and one Application.
pub(super) async fn measure_wakeups(hubs: GroupOptions, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let fixture = LoadFixture::start(hubs).await?;
    let _fleet = Fleet::start(&fixture, FleetOptions { agents: 1, agent_type: AgentType::Light }).await?;
    deploy(&fixture, 1, (1, Workload::Same), benchmark).await?;
    sleep(SETTLE).await;
    let group = &fixture.group;
    let (begun, cpu, before) = (Instant::now(), cpu_time(group.processes())?, read_wakeups(group)?);
    let mut after = before.clone();
    while begun.elapsed() < benchmark.idle_period {
        sleep(THREAD_INTERVAL).await;
        after.extend(read_wakeups(group)?);
    }
    let seconds = begun.elapsed().as_secs_f64() * to_f64(group.size());
    let cpu = cpu_time(group.processes())?.saturating_sub(cpu);
    ensure_hubs_respond(group).await?;
    let wakeups = after.values().sum::<u64>().saturating_sub(before.values().sum());
    benchmark.record("CPU time per hub, ms per second", cpu.as_secs_f64() * 1e3 / seconds);
    benchmark.record("wake-ups per hub and second", to_f64(wakeups) / seconds);
    Ok(())
}

/// Returns the number of wake-ups of each thread of the hubs, by thread ID.
fn read_wakeups(group: &Group) -> Result<BTreeMap<u32, u64>> {
    let mut threads = BTreeMap::new();
    for hub in group.processes() {
        threads.extend(hub.wakeups()?);
    }
    Ok(threads)
}

/// Creates `sets` Applications on each of `clusters` clusters without agents. Watches the idle hubs for `period`, and
/// then measures their restart.
pub(super) async fn measure_applications(
    hubs: GroupOptions,
    (clusters, sets): (usize, u16),
    period: Duration,
    benchmark: &mut Benchmark<'_>,
) -> Result<()> {
    let mut fixture = LoadFixture::start(hubs).await?;
    let registering = stream::iter(0..clusters).map(|number| fixture.register(number));
    registering.buffered(CONCURRENT_ENROLMENTS).map_ok(drop).try_collect::<()>().await?;
    let names: Vec<String> = (0..sets).map(|number| format!("set-{number}")).collect();
    names.iter().try_for_each(|name| fixture.commit(name, &config_map(0)).map(drop))?;
    for (number, name) in (1_usize..).zip(&names) {
        fixture.create_fleet_set(name, json!({})).await?;
        wait_for_applications(&fixture.group, clusters * number).await?;
    }
    let group = &mut fixture.group;
    watch_idle_hubs(group, period, benchmark).await?;
    record_hubs(group, benchmark)?;
    for hub in 0..group.size() {
        group.terminate(hub).await?;
    }
    let begun = Instant::now();
    (0..group.size()).try_for_each(|hub| group.restart(hub))?;
    group.all_ready().await?;
    benchmark.record("start until ready, s", begun.elapsed().as_secs_f64());
    wait_for_applications(group, clusters * names.len()).await?;
    benchmark.record("CPU time from the start until idle, s", cpu_time(group.processes())?.as_secs_f64());
    Ok(())
}

/// Waits until `count` Applications exist and the hubs have finished their work.
async fn wait_for_applications(group: &Group, count: usize) -> Result<()> {
    wait_until(PHASE_TIMEOUT, format!("{count} Applications and idle hubs"), async || {
        let before = cpu_time(group.processes())?;
        sleep(QUIET_PERIOD).await;
        let used = cpu_time(group.processes())?.saturating_sub(before);
        ensure!(used < QUIET_PERIOD / 5, "the hubs used {used:.2?} of CPU time in {QUIET_PERIOD:?}");
        let list = group.api().get(0, &format!("{APPLICATIONS}?limit=1")).await?;
        let listed = list.get("items").and_then(Value::as_array).map_or(0, Vec::len);
        let remaining = list.pointer("/metadata/remainingItemCount").and_then(Value::as_u64).unwrap_or_default();
        let found = listed + usize::try_from(remaining)?;
        ensure!(found == count, "{found} Applications exist");
        Ok(Some(()))
    })
    .await
}

/// Records the idle CPU time, and the longest time for which the hubs used more than half a core without interruption.
/// That time needs no metric, so it can be compared between any binaries.
async fn watch_idle_hubs(group: &Group, period: Duration, benchmark: &mut Benchmark<'_>) -> Result<()> {
    let (begun, first) = (Instant::now(), cpu_time(group.processes())?);
    let (mut previous, mut busy, mut longest) = ((begun, first), Duration::ZERO, Duration::ZERO);
    while begun.elapsed() < period {
        sleep(SAMPLE_INTERVAL).await;
        let sample = (Instant::now(), cpu_time(group.processes())?);
        let (elapsed, used) = (sample.0 - previous.0, sample.1.saturating_sub(previous.1));
        busy = if used > elapsed / 2 { busy + elapsed } else { Duration::ZERO };
        (previous, longest) = (sample, longest.max(busy));
    }
    let share = previous.1.saturating_sub(first).div_duration_f64(begun.elapsed());
    ensure_hubs_respond(group).await?;
    benchmark.record("idle CPU time of the hubs, ms per second", share * 1e3);
    benchmark.record("longest idle pass, s", longest.as_secs_f64());
    Ok(())
}
