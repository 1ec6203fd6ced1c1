//! The scenario for hubs in different regions: large writes, backlogs, snapshots and manifests on slow links.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    cluster::{
        api::Api,
        fixture::ScenarioFixture,
        fleet::{Delivery, Site},
        group::{FAST_GIT_POLLING, Group, GroupOptions},
        links::LinkFaults,
        register::COLLECTION,
    },
    host::{WAIT_DEADLINE, wait_until},
};

/// Each direction of a link with 2 Mbit/s, a round trip of 150 ms and 1 % loss.
const SLOW: LinkFaults = LinkFaults {
    blocked: false,
    lost: 10,
    doubled: 0,
    reordered: 0,
    delay_min: Duration::from_millis(75),
    delay_max: Duration::from_millis(75),
    bits_per_second: Some(2_000_000),
};
/// The size of the value in the largest write: the limit of 1 MiB, less room for metadata.
const LARGEST_BYTES: usize = (1 << 20) - (8 << 10);
/// The least time that the largest write needs on a [`SLOW`] link.
const LARGEST_TIME_MIN: Duration = Duration::from_secs(4);
/// The number of largest writes after which the leader must have purged its log. That takes two snapshots of 64 MiB.
const COMPACTION_WRITES_MAX: usize = 200;
/// The time in which a returning hub must catch up.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(300);
/// The interval at which the readiness of the hubs is checked during a write.
const READY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args, Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLinksOptions {
    /// Also send a snapshot, a forwarded write and large manifests, which takes several minutes
    #[arg(long)]
    pub long: bool,
    /// Heartbeat interval of the hubs in milliseconds
    #[arg(long, default_value_t = 250)]
    pub heartbeat: u64,
}

/// The zero-based indices of the hubs that have a part in the scenario.
#[derive(Clone, Copy)]
struct Roles {
    leader: usize,
    follower: usize,
    /// The follower that is stopped and must catch up.
    returning: usize,
}

pub(super) async fn slow_links(options: &GroupOptions, slow: SlowLinksOptions) -> Result<String> {
    ensure!(options.size >= 3, "this scenario needs at least three hubs");
    let settings = format!("{FAST_GIT_POLLING}[raft]\nheartbeat_milliseconds = {}\n", slow.heartbeat);
    let mut group = Group::start_with(options.clone(), |config| Ok(config + &settings)).await?;
    let api = group.access().connect_with_timeout(WAIT_DEADLINE)?;
    let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
    let roles = Roles { leader, follower: (leader + 1) % options.size, returning: (leader + 2) % options.size };
    let before = group.leader_and_term().await;
    let mut lines = Vec::new();
    if slow.long {
        lines.push(send_snapshot(&mut group, &api, roles).await?);
    }
    group.links()?.set_all(SLOW);
    let mut stage = ScenarioFixture::over(group, options.seed).await?;
    stage.group.kill(roles.returning)?;
    let took = write_largest(&api, roles, leader, "at-leader").await?;
    lines.push(format!("the largest write took {} ms", took.as_millis()));
    if slow.long {
        let took = write_largest(&api, roles, roles.follower, "at-follower").await?;
        lines.push(format!("the largest write through a follower took {} ms", took.as_millis()));
    }
    let took = catch_up(&mut stage.group, roles).await?;
    lines.push(format!("a returning hub received the backlog in {} ms", took.as_millis()));
    if slow.long {
        lines.push(deliver_large_manifests(&stage.group).await?);
        // Without loss, the sender's window grows until a whole write waits in the link's queue, ahead of the heartbeats.
        stage.group.links()?.set_all(LinkFaults { lost: 0, ..SLOW });
        for number in 0..3 {
            let took = write_largest(&api, roles, leader, &format!("without-loss-{number}")).await?;
            lines.push(format!("without loss, the largest write took {} ms", took.as_millis()));
        }
    }
    lines.push(stage.run_final_checks().await?);
    let after = stage.group.leader_and_term().await;
    ensure!(before == after, "the leader and term changed from {before:?} to {after:?}:\n{}", lines.join("\n"));
    Ok(lines.join("\n"))
}

/// Stops a hub until the leader has purged the entries that it lacks, and lets it return over slow links.
async fn send_snapshot(group: &mut Group, api: &Api, roles: Roles) -> Result<String> {
    group.kill(roles.returning)?;
    let missed = log_index(api, roles.leader, "lastLog").await?;
    api.send(roles.leader, Method::POST, COLLECTION, Some(&config_map("filler", 0))).await.ok()?;
    let mut writes = 0;
    while log_index(api, roles.leader, "purged").await? <= missed {
        writes += 1;
        ensure!(writes <= COMPACTION_WRITES_MAX, "the leader did not purge its log");
        let filler = config_map("filler", LARGEST_BYTES - writes);
        api.send(roles.leader, Method::PUT, &format!("{COLLECTION}/filler"), Some(&filler)).await.ok()?;
    }
    group.links()?.set_all(SLOW);
    let took = catch_up(group, roles).await?;
    ensure!(log_index(api, roles.returning, "snapshot").await? > missed, "the returning hub has no snapshot");
    Ok(format!("a returning hub received a snapshot in {} ms", took.as_millis()))
}

/// Sends the largest write to `hub` once, and returns its duration. The leader and its follower must stay ready.
async fn write_largest(api: &Api, roles: Roles, hub: usize, name: &str) -> Result<Duration> {
    let (start, body) = (Instant::now(), config_map(name, LARGEST_BYTES));
    tokio::select! {
        response = api.send(hub, Method::POST, COLLECTION, Some(&body)) => {
            response.ok().with_context(|| format!("the write {name} failed after {:?}", start.elapsed()))?;
        }
        error = first_unready(api, roles) => return Err(error.context(format!("{:?} into the write {name}", start.elapsed()))),
    }
    ensure!(start.elapsed() >= LARGEST_TIME_MIN, "the links are not slow: the write took {:?}", start.elapsed());
    Ok(start.elapsed())
}

/// Returns once the leader or its follower is not ready.
async fn first_unready(api: &Api, roles: Roles) -> anyhow::Error {
    loop {
        for hub in [roles.leader, roles.follower] {
            if let Err(error) = api.ready(hub).await {
                return error;
            }
        }
        tokio::time::sleep(READY_INTERVAL).await;
    }
}

/// Restarts the stopped hub, and returns the time until it has applied everything that it missed.
async fn catch_up(group: &mut Group, roles: Roles) -> Result<Duration> {
    let api = group.api().clone();
    let (start, wanted) = (Instant::now(), log_index(&api, roles.leader, "applied").await?);
    group.restart(roles.returning)?;
    wait_until(CATCH_UP_DEADLINE, "the returning hub to catch up", async || {
        let applied = log_index(&api, roles.returning, "applied").await?;
        ensure!(applied >= wanted, "it has applied the log up to {applied:?} of {wanted:?}");
        Ok(Some(start.elapsed()))
    })
    .await
}

/// Deploys an Application whose manifests take longer to replicate than any single request may.
async fn deliver_large_manifests(group: &Group) -> Result<String> {
    let site = Site::join(group, "east").await?;
    let delivery = Delivery::new(group, "blue")?;
    for name in ["first", "second", "third"] {
        delivery.add_manifest(name, &config_map(name, LARGEST_BYTES * 2 / 3))?;
    }
    delivery.commit("green")?;
    let start = Instant::now();
    delivery.deliver(group, &site, "green").await?;
    let took = start.elapsed();
    site.stop().await?;
    Ok(format!("2 MiB of manifests were deployed in {} ms", took.as_millis()))
}

async fn log_index(api: &Api, hub: usize, field: &str) -> Result<Option<u64>> {
    Ok(api.status(hub).await?.get(field).and_then(Value::as_u64))
}

fn config_map(name: &str, bytes: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": "x".repeat(bytes)}})
}
