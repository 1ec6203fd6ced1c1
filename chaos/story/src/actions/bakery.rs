//! Good releases that meet the events of an ordinary day, and fixes that keep a part of what was rolled back.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use windlass_test_support::Random;

use super::{Kind, Need};
use crate::{
    blueprint::BROKEN,
    history::{Event, Request},
    hub::ROLLOUTS,
    kubernetes::Kubernetes,
    promises::OBLIGATION_DEADLINE,
    views::{items, number, text},
    world::{
        World,
        bakery::{BAKERY, DEADLINE_SECONDS, Recipe, running},
    },
};

pub(super) const KINDS: &[Kind] = &[
    Kind::new("autoscaler", |world, _| release_despite(world, scale)).needing(Need::Bakery),
    Kind::new("flaky-cronjob", |world, _| release_despite(world, fail_nightly_job)).needing(Need::Bakery),
    Kind::new("api-server-outage", |world, _| release_despite(world, lose_api_server)).needing(Need::Bakery),
    Kind::new("paused-canary", |world, _| release_despite(world, pause)).needing(Need::Bakery),
    Kind::new("partial-fix", fix_partly).needing(Need::Bakery),
];

const OVEN: [&str; 3] = ["deployments", BAKERY, "oven"];
const NIGHTLY: [&str; 3] = ["cronjobs", BAKERY, "nightly"];
/// The duration of a disturbance. It exceeds the deadline, and the 30 seconds after which Degraded is a failure.
const DISTURBANCE: Duration = Duration::from_secs(DEADLINE_SECONDS + 15);

fn clusters(world: &World) -> Result<[Kubernetes; 2]> {
    Ok(world.bakery.as_ref().context("the episode has no bakery")?.clusters())
}

fn commit(world: &mut World, recipe: &Recipe) -> Result<()> {
    world.bakery.as_mut().context("the episode has no bakery")?.commit(recipe)
}

/// Returns the status of the bakery's newest rollout.
fn newest(world: &World) -> Value {
    let all = world.runtime.block_on(world.hub.get(ROLLOUTS)).unwrap_or_default();
    let own = items(&all, "/items").iter().filter(|it| text(it, "/metadata/name").starts_with(BAKERY));
    own.filter_map(|it| it.get("status")).max_by_key(|it| number(it, "/number")).cloned().unwrap_or_default()
}

/// Waits until `is_done` accepts the newest rollout, and records the result. Gives approvals if `approves`.
fn expect(world: &mut World, subject: &str, approves: bool, is_done: impl Fn(&Value) -> bool) -> Result<()> {
    let start = Instant::now();
    let mut status = newest(world);
    while !is_done(&status) && start.elapsed() < OBLIGATION_DEADLINE {
        if approves && text(&status, "/waitingFor") == "Approval" {
            world.runtime.block_on(world.hub.run_cli(&["rollout", "approve", BAKERY]))?;
        }
        world.tick()?;
        status = newest(world);
    }
    let request = Request::Arrival { is_overdue: !is_done(&status) };
    world.record(Event::Began { request, line: format!("# wait for {subject}") });
    world.record(Event::Ended { code: Some(0), output: status.to_string(), errors: String::new() });
    Ok(())
}

fn expect_arrival(world: &mut World, image: &str) -> Result<()> {
    let [_, production] = clusters(world)?;
    expect(world, &format!("{image} in production"), true, |status| {
        text(status, "/phase") == "Succeeded" && running(&production).image.starts_with(image)
    })
}

/// Releases a good image. `disturb` runs once staging has it, and returns when its disturbance has ended.
fn release_despite(world: &mut World, disturb: fn(&mut World, &[Kubernetes; 2]) -> Result<()>) -> Result<bool> {
    expect_arrival(world, "bread:")?;
    let clusters = clusters(world)?;
    let [staging, _] = &clusters;
    let recipe = Recipe { image: format!("bread:{}", world.next_number()), ..running(staging) };
    commit(world, &recipe)?;
    expect(world, "the soak", false, |it| running(staging).image == recipe.image && number(it, "/proven") > 0)?;
    disturb(world, &clusters)?;
    expect_arrival(world, &recipe.image).map(|()| true)
}

/// Lets a Pod of staging start every few seconds. The step must pass meanwhile.
fn scale(world: &mut World, [staging, _]: &[Kubernetes; 2]) -> Result<()> {
    let began = Instant::now();
    expect(world, "a step that passes between two scalings", false, |status| {
        let has_passed = text(status, "/waitingFor") == "Approval";
        let is_starting = !has_passed && began.elapsed().as_secs() % 4 < 2;
        staging.patch(OVEN, &json!({"status": {"availableReplicas": if is_starting { 1 } else { 2 }}}));
        has_passed
    })
}

fn fail_nightly_job(world: &mut World, [staging, _]: &[Kubernetes; 2]) -> Result<()> {
    expect(world, "staging to pass", false, |status| text(status, "/waitingFor") == "Approval")?;
    let run = |succeeded: &str| {
        let status = json!({"lastScheduleTime": "2025-01-02T03:00:00Z", "lastSuccessfulTime": succeeded});
        staging.patch(NIGHTLY, &json!({"status": status}));
    };
    run("2025-01-01T03:01:00Z");
    world.wait(DISTURBANCE)?;
    run("2025-01-02T03:01:00Z");
    Ok(())
}

fn lose_api_server(world: &mut World, [_, production]: &[Kubernetes; 2]) -> Result<()> {
    production.set_down(true);
    expect(world, "the step of production", true, |status| {
        text(status, "/stepName") == "production" && text(status, "/waitingFor") != "Approval"
    })?;
    world.wait(DISTURBANCE)?;
    production.set_down(false);
    Ok(())
}

fn pause(world: &mut World, [staging, _]: &[Kubernetes; 2]) -> Result<()> {
    staging.patch(OVEN, &json!({"spec": {"paused": true}, "status": {"observedGeneration": u32::MAX}}));
    world.wait(DISTURBANCE)?;
    let resumed = staging.patch(OVEN, &json!({"spec": {"paused": false}}));
    staging.patch(OVEN, &json!({"status": {"observedGeneration": number(&resumed, "/metadata/generation")}}));
    Ok(())
}

/// Changes the image together with a setting, and has that rolled back. The fix replaces only the image.
fn fix_partly(world: &mut World, random: &mut Random) -> Result<bool> {
    expect_arrival(world, "bread:")?;
    let (number, is_by_user) = (world.next_number(), random.chance(70));
    let image = format!("bread:{number}-first{}", if is_by_user { "" } else { BROKEN });
    let recipe = Recipe { image, setting: format!("rye:{number}") };
    commit(world, &recipe)?;
    if is_by_user {
        expect_arrival(world, &recipe.image)?;
        world.runtime.block_on(world.hub.run_cli(&["rollout", "rollback", BAKERY]))?;
    }
    expect(world, "the rollback", false, |status| text(status, "/phase") == "RolledBack")?;
    let fix = Recipe { image: format!("bread:{number}-fixed"), ..recipe };
    commit(world, &fix)?;
    expect_arrival(world, &fix.image).map(|()| true)
}
