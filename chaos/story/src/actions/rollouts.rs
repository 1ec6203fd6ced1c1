//! The subcommands of `windlass rollout`.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use windlass_test_support::Random;

use super::{Kind, commits::GOOD_IMAGE};
use crate::{
    blueprint::tenant_of,
    history::{Condition, Request, Verb},
    promises::{recommended_command, was_removed},
    views::RolloutView,
    world::World,
};

/// The longest time that a user waits for a rollout to ask for its approval.
const APPROVAL_WAIT: Duration = Duration::from_secs(8);
/// The longest time that a user follows a step of a release.
const RELEASE_WAIT: Duration = Duration::from_secs(18);
/// The number of approvals that a release can need: for two steps of the shop, of its database and of the stores.
const APPROVALS_MAX: usize = 6;

pub(super) const APPROVE: Kind = Kind::new("approve", approve);

pub(super) const RELEASE: Kind = Kind::new("release", release);

pub(super) const KINDS: &[Kind] = &[
    APPROVE,
    RELEASE,
    Kind::new("promote", |world, random| {
        let flags: &[&str] = if random.chance(30) { &["--emergency"] } else { &[] };
        decide_newest(world, Verb::Promote, flags, |view| !view.is_finished())
    }),
    Kind::new("skip", |world, _| decide_newest(world, Verb::Skip, &[], |view| !view.is_finished())),
    Kind::intervention("abort", |world, _| decide_newest(world, Verb::Abort, &[], |view| !view.is_finished())),
    Kind::new("retry", |world, _| {
        decide_newest(world, Verb::Retry, &[], |view| {
            matches!(view.phase.as_str(), "RolledBack" | "Aborted" | "Degraded")
        })
    }),
    Kind::obstacle("pause", switch_pause),
    Kind::intervention("rollback", roll_back),
    Kind::intervention("rollback-further", roll_back_further),
    Kind::new("follow-advice", |world, random| {
        let name = random.try_pick(&newest_of_owners(world)).cloned();
        name.map_or(Ok(false), |name| follow_advice(world, &name, |_| true))
    }),
    Kind::new("inspect-rollout", inspect),
];

/// Approves a waiting rollout, the newest or the oldest, and sometimes reads its diff first.
fn approve(world: &mut World, random: &mut Random) -> Result<bool> {
    if world.rollouts(RolloutView::awaits_approval).is_empty() && world.policy.needs_approval {
        world.rest(APPROVAL_WAIT)?;
    }
    let waiting = world.rollouts(RolloutView::awaits_approval);
    let chosen = if random.chance(50) { waiting.last() } else { waiting.first() };
    let Some((name, _)) = chosen else { return Ok(false) };
    if random.chance(60) {
        return world.approve(name);
    }
    world.run(Request::Diff(name.clone()), &["rollout", "diff", name, "-o", "json"])?;
    world.decide(Verb::Approve, name, &[])
}

/// Gives the newest version all its approvals, often after approving the oldest waiting rollout.
/// Commits a good image first, unless a rollout is in progress.
fn release(world: &mut World, random: &mut Random) -> Result<bool> {
    world.rest(APPROVAL_WAIT)?;
    if world.rollouts(|view| view.is_moving() || view.awaits_approval()).is_empty() {
        (GOOD_IMAGE.play)(world, random)?;
    }
    for round in 0..APPROVALS_MAX {
        world.rest(RELEASE_WAIT)?;
        let waiting = world.rollouts(RolloutView::awaits_approval);
        let chosen = if round == 0 && random.chance(70) { waiting.first() } else { waiting.last() };
        let Some((name, _)) = chosen else { break };
        world.approve(name)?;
    }
    Ok(true)
}

/// Rolls back the newest rollout that has deployed something, sometimes after a dry run.
fn roll_back(world: &mut World, random: &mut Random) -> Result<bool> {
    let is_undoable = |view: &RolloutView| {
        view.is_of_shop() && view.number > 1 && view.is_released && (view.has_succeeded() || !view.is_finished())
    };
    let is_new = |name: &String| {
        world.history.commands.iter().all(|it| it.request != Request::Decide(Verb::Rollback, name.clone()))
    };
    let Some((name, _)) = world.rollouts(is_undoable).into_iter().rfind(|(name, _)| is_new(name)) else {
        return Ok(false);
    };
    if random.chance(30) {
        world.run(Request::PreviewRollback(name.clone()), &["rollout", "rollback", &name, "--dry-run"])?;
    }
    world.decide(Verb::Rollback, &name, &[]).map(|_| true)
}

fn decide_newest(world: &mut World, verb: Verb, flags: &[&str], matches: fn(&RolloutView) -> bool) -> Result<bool> {
    let Some((name, _)) = world.rollouts(|view| view.is_of_shop() && matches(view)).pop() else { return Ok(false) };
    world.decide(verb, &name, flags).map(|_| true)
}

/// Rolls back with `--to` or `--step`, which name the owner instead of a rollout.
fn roll_back_further(world: &mut World, random: &mut Random) -> Result<bool> {
    let succeeded = world.rollouts(|view| view.is_of_shop() && view.has_succeeded());
    let Some((name, view)) = random.try_pick(&succeeded) else { return Ok(false) };
    let flags = if random.chance(50) { ["--to", name] } else { ["--step", "production"] };
    world.decide(Verb::Rollback, &view.owner, &flags).map(|_| true)
}

/// Returns the newest rollout of each owner of the shop.
pub(super) fn newest_of_owners(world: &World) -> Vec<String> {
    let mut newest = BTreeMap::new();
    newest.extend(world.rollouts(RolloutView::is_of_shop).into_iter().map(|(name, view)| (view.owner, name)));
    newest.into_values().collect()
}

/// Pauses all rollouts of the shop, or resumes them.
fn switch_pause(world: &mut World, _: &mut Random) -> Result<bool> {
    let is_paused = world.is_on(&Condition::RolloutsPaused) || !world.rollouts(|view| view.is_paused).is_empty();
    let rollouts = newest_of_owners(world);
    let mut is_accepted = !rollouts.is_empty();
    for name in &rollouts {
        is_accepted &= world.decide(if is_paused { Verb::Resume } else { Verb::Pause }, name, &[])?;
    }
    // A pause ends with its ApplicationSet, whose deletion may already be in progress.
    let now = world.history.now();
    if is_accepted && !is_paused && !was_removed(&world.history, None, now, now) {
        world.switch(Condition::RolloutsPaused, true);
    }
    Ok(is_accepted)
}

/// Explains the shop's newest rollout, unless it has succeeded.
pub(crate) fn explain_newest(world: &mut World) -> Result<bool> {
    let newest = world.rollouts(RolloutView::is_of_shop).pop().filter(|(_, view)| !view.has_succeeded());
    newest.map_or(Ok(false), |(name, _)| explain(world, &name))
}

fn explain(world: &mut World, rollout: &str) -> Result<bool> {
    world.run(Request::Explain(rollout.to_owned()), &["rollout", "explain", rollout])
}

/// Runs the decision or the manual sync that `explain` recommends, if `is_acceptable`.
pub(super) fn follow_advice(world: &mut World, rollout: &str, is_acceptable: fn(Verb) -> bool) -> Result<bool> {
    if !explain(world, rollout)? {
        return Ok(false);
    }
    let advice = world.history.commands.last().and_then(|explain| recommended_command(&explain.output));
    let advice = advice.unwrap_or_default().to_owned();
    let words: Vec<&str> = advice.split(' ').collect();
    match words.as_slice() {
        ["rollout", verb, name, flags @ ..] => match Verb::ALL.into_iter().find(|it| it.name() == *verb) {
            Some(verb) if is_acceptable(verb) => world.decide(verb, name.trim_start_matches("argocd/"), flags)?,
            _ => false,
        },
        ["app", "sync", name, ..] => match tenant_of(name) {
            Some(tenant) => {
                world.run(Request::Sync(tenant.to_owned()), &[&words[..], &["--timeout", "20"]].concat())?
            }
            None => false,
        },
        _ => false,
    };
    Ok(true)
}

fn inspect(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some((name, view)) = random.try_pick(&world.rollouts(|_| true)).cloned() else { return Ok(false) };
    let commands: [&[&str]; 6] = [
        &["list"],
        &["get", &name],
        &["history", &view.owner],
        &["diff", &name],
        &["explain", &name, "--all"],
        &["watch", &name, "--timeout", "2"],
    ];
    for _ in 0..2 {
        world.run(Request::Other, &[&["rollout"], *random.pick(&commands)].concat())?;
    }
    Ok(true)
}
