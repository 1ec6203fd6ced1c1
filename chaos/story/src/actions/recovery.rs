//! Backups, restores and reverted data directories, with the review and the resumption that follow them.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde_json::{Value, json};
use windlass_test_support::Random;

use super::{
    Kind, Need,
    freezes::unfreeze,
    policies::{set_policy, set_project},
};
use crate::{
    blueprint::{application, tenant_of},
    history::{Condition, Event, Request, Restore},
    promises::held_tenants,
    views::{items, text},
    world::{Backup, World},
};

/// The longest time that a user waits for the fleet to come to rest.
const REST: Duration = Duration::from_secs(12);
/// The time that the agents have to finish their work after the hubs have stopped.
const DRAIN_TIME: Duration = Duration::from_secs(2);
/// The time for which the hubs run with the backup's objects, before a user applies the current ones.
const UNATTENDED_TIME: Duration = Duration::from_secs(5);
/// The time that the hubs have to notice that a problem has started or ended. It includes an agent's reconnection.
const PROBLEM_DEADLINE: Duration = Duration::from_secs(90);
const STATUS_PAUSE: Duration = Duration::from_secs(1);
/// The number of times that a user resumes: for a parent, its ApplicationSets and their Applications, and once more.
const ROUNDS_MAX: usize = 4;

pub(super) const KINDS: &[Kind] = &[
    Kind::new("backup", |world, _| back_up(world)),
    Kind::new("snapshot", |world, _| take_snapshot(world)),
    Kind::obstacle("restore", |world, random| switch(world, random, false)).needing(Need::Backup),
    Kind::obstacle("revert-data", |world, random| switch(world, random, true)).needing(Need::Snapshot),
];

pub(crate) fn back_up(world: &mut World) -> Result<bool> {
    let (backup, file) = (Backup::of(world), world.backup_file().display().to_string());
    let is_written = world.run(Request::Other, &["admin", "backup", &file, "--force"])?;
    if is_written {
        world.backup = Some(backup);
    }
    Ok(is_written)
}

pub(crate) fn take_snapshot(world: &mut World) -> Result<bool> {
    world.record(Event::Restarted("every hub".to_owned()));
    world.runtime.block_on(world.hub.stop())?;
    world.hub.take_snapshot()?;
    world.snapshot = Some(Backup::of(world));
    world.runtime.block_on(world.hub.start_stopped()).map(|()| true)
}

/// Returns the hubs to the last backup or snapshot, or resumes after that.
fn switch(world: &mut World, random: &mut Random, is_revert: bool) -> Result<bool> {
    if world.is_on(&Condition::Unreviewed) {
        return resume(world).map(|()| true);
    }
    let Some(backup) = (if is_revert { world.snapshot } else { world.backup }) else { return Ok(false) };
    if !can_return(world, backup, is_revert) {
        return Ok(false);
    }
    if random.chance(75) {
        world.rest(REST)?;
        world.wait(DRAIN_TIME)?;
    }
    let quiet_time = world.quiet_time();
    let modes = Vec::from_iter(world.sites.keys().map(|name| {
        (name.clone(), world.is_on(&Condition::Paused(name.clone())), world.is_on(&Condition::Observed(name.clone())))
    }));
    world.record(Event::Restarted("every hub".to_owned()));
    world.runtime.block_on(world.hub.stop())?;
    // The backup has only those settings that have not changed since.
    world.switch_off(|condition, since| match condition {
        Condition::RolloutsPaused | Condition::FreezeRequested | Condition::Frozen(_) => true,
        Condition::Disconnected(_) | Condition::DiskFull(_) | Condition::Relabelled(_) | Condition::WrongClock => false,
        _ => since > backup.moment,
    });
    if is_revert {
        world.hub.revert_to_snapshot()?;
    } else {
        world.hub.restore(&world.backup_file())?;
        // A snapshot from before the restore belongs to another hub cluster.
        world.snapshot = None;
    }
    sleep(DRAIN_TIME);
    world.record(Event::Restored(Restore { backup: backup.moment, is_revert, was_quiet: quiet_time >= DRAIN_TIME }));
    world.switch(Condition::Unreviewed, true);
    if is_revert {
        world.runtime.block_on(world.hub.start_stopped())?;
    } else {
        world.runtime.block_on(world.hub.start_restored())?;
    }
    world.wait(UNATTENDED_TIME)?;
    if !held_tenants(&world.history, world.history.now()).is_empty() {
        check_hubs(world, Some("HeldApplications"))?;
    }
    // The agents and the teams' tokens are from before the backup.
    world.run(Request::Other, &["recovery", "resume", "--confirm-credentials"])?;
    repeat_settings(world, &modes).map(|()| true)
}

/// Returns whether a user would have no more to do after the return than to [repeat the settings](repeat_settings).
fn can_return(world: &World, backup: Backup, is_revert: bool) -> bool {
    let (history, now) = (&world.history, world.history.now());
    // Only an agent's checkpoint can show a hub that its data directory was reverted.
    let has_checkpoint = |name: &String| {
        let loss = history.before(now).rfind(|(_, it)| matches!(it, Event::LostCheckpoint(lost) if lost == name));
        world.is_running(name) && loss.is_none_or(|(moment, _)| history.has_deployed(name, moment, now))
    };
    backup.clusters == world.sites.len()
        && (world.blueprint.has_sets || world.layout().has_parent)
        && (!is_revert || world.sites.keys().all(has_checkpoint))
}

/// Applies everything again that users have declared through the API, because the backup may be older. `clusters` has
/// the name of each cluster, whether it is paused, and whether it is observed.
fn repeat_settings(world: &mut World, clusters: &[(String, bool, bool)]) -> Result<()> {
    set_policy(world, world.policy.clone())?;
    let project = std::mem::take(&mut world.project);
    set_project(world, project)?;
    for (name, is_paused, is_observed) in clusters {
        super::clusters::set_paused(world, name, *is_paused)?;
        super::clusters::set_observed(world, name, *is_observed)?;
        let label = (!world.layout().lists_tenants() && world.blueprint.tenants.contains_key(name)).then_some("yes");
        world.patch_cluster(name, &json!({"metadata": {"labels": {"shop": label}}}))?;
    }
    if !world.layout().has_parent {
        world.apply_specs()?;
    }
    unfreeze(world)
}

/// Reviews and resumes until nothing is held, or until the rest waits for something else.
pub(super) fn resume(world: &mut World) -> Result<()> {
    resume_with(world, &[]).map(drop)
}

/// Resumes everything, in the end also the Applications whose clusters the hubs know nothing about.
pub(super) fn resume_all(world: &mut World) -> Result<()> {
    if !resume_with(world, &[])? {
        resume_with(world, &["--force"])?;
    }
    Ok(())
}

/// Returns whether nothing is held any more.
fn resume_with(world: &mut World, flags: &[&str]) -> Result<bool> {
    if !world.history.was_restored(0, world.history.now()) {
        return Ok(true);
    }
    for _ in 0..ROUNDS_MAX {
        world.run(Request::Review, &["recovery", "review", "-o", "json"])?;
        world.switch(Condition::Unreviewed, false);
        let review = world.last_json();
        let held = items(&review, "/status/items");
        if held.is_empty() {
            return Ok(true);
        }
        let summary = held.iter().map(|it| ["/name", "/effect", "/obstacle"].map(|field| text(it, field)).join(" "));
        world.record(Event::Noted(format!("  held: {}", Vec::from_iter(summary).join("; "))));
        world.run(Request::Resume, &[&["recovery", "resume", "--all", "-o", "json"], flags].concat())?;
        // A forced resume of unknown changes asks for the confirmation too.
        let is_unconfirmed = |it: &Value| text(it, "/obstacle") == "DeletionUnconfirmed";
        let needs_confirmation = items(&world.last_json(), "/status/items").iter().any(is_unconfirmed);
        // To confirm the deletion of an Application that Git still has is to delete it.
        let applications = world.history.tenants(world.history.now());
        let is_deleted = |tenant: &&str| {
            applications.get(tenant).is_some_and(|it| it.is_deleting) && world.blueprint.has_application(tenant)
        };
        for tenant in Vec::from_iter(held.iter().filter_map(|it| tenant_of(text(it, "/name"))).filter(is_deleted)) {
            let arguments = ["recovery", "resume", &application(tenant), "--confirm-deletions"];
            world.run(Request::Delete(Some(tenant.to_owned())), &arguments)?;
        }
        if needs_confirmation || held.iter().any(|it| text(it, "/effect") == "Deletion") {
            let arguments = ["recovery", "resume", "--all", "--confirm-deletions", "-o", "json"];
            world.run(Request::Resume, &[&arguments, flags].concat())?;
        }
        world.wait(STATUS_PAUSE)?;
    }
    Ok(false)
}

/// Records `hub status --strict` as soon as it shows `problem` or no problem, and at the latest at the deadline.
pub(crate) fn check_hubs(world: &mut World, problem: Option<&'static str>) -> Result<()> {
    let (arguments, start) = (["hub", "status", "--strict", "-o", "json"], Instant::now());
    while start.elapsed() < PROBLEM_DEADLINE {
        let Some(result) = world.runtime.block_on(world.hub.run_cli(&arguments))? else { break };
        let output = String::from_utf8_lossy(&result.stdout);
        if problem.map_or_else(|| result.status.success(), |problem| output.contains(problem)) {
            break;
        }
        world.wait(STATUS_PAUSE)?;
    }
    world.run(Request::HubStatus(problem), &arguments).map(drop)
}
