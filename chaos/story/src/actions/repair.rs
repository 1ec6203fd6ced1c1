//! The end of every episode: users end all outages, fix Git, and give the approvals that the product asks for.

use std::time::Duration;

use anyhow::Result;

use super::{
    air_gap,
    clusters::restore_all,
    freezes::unfreeze,
    outages,
    policies::{set_policy, set_project},
    recovery::{check_hubs, resume, resume_all},
    rollouts::{follow_advice, newest_of_owners},
};
use crate::{
    history::{Request, Verb},
    manifests::{Policy, Project},
    views::RolloutView,
    world::World,
};

/// The time without any event after which a user asks the product for advice.
const STALL: Duration = Duration::from_secs(8);

pub(crate) fn repair(world: &mut World) -> Result<()> {
    outages::end_all(world)?;
    set_policy(world, Policy { needs_approval: world.policy.needs_approval, ..Policy::patient() })?;
    set_project(world, Project::default())?;
    restore_all(world)?;
    unfreeze(world)?;
    resume(world)?;
    air_gap::repair(world)?;
    let is_pause = |request: &Request| matches!(request, Request::Decide(Verb::Pause, _));
    if world.history.commands.iter().any(|command| is_pause(&command.request)) {
        for name in newest_of_owners(world) {
            world.decide(Verb::Resume, &name, &[])?;
        }
    }
    let lists_tenants = world.layout().lists_tenants();
    world.edit(|next, number| {
        (next.web, next.spec.side) = (format!("web:{number}"), format!("side:{number}"));
        (next.replicas, next.database) = (number + 1, format!("database:{number}"));
        next.tenants.values_mut().filter(|_| lists_tenants).for_each(|tenant| tenant.own = format!("own:{number}"));
        next.settings = Some(format!("settings:{number}"));
        format!("new images with the tag {number}")
    })?;
    Ok(())
}

/// Approves the newest waiting rollout. If the fleet has stalled, follows any advice that bypasses no gate.
pub(crate) fn continue_repair(world: &mut World) -> Result<()> {
    world.tick()?;
    if let Some((name, _)) = world.rollouts(RolloutView::awaits_approval).pop() {
        world.approve(&name)?;
    } else if world.quiet_time() >= STALL {
        world.restore_sets()?;
        resume_all(world)?;
        // An agent that has lost its checkpoint does not repeat a Job until a user requests it.
        let lacks_result = |view: &RolloutView| !view.is_finished() && view.message.contains("has no result");
        if let Some((name, _)) = world.rollouts(lacks_result).pop()
            && world.decide(Verb::Verify, &name, &[])?
        {
            return Ok(());
        }
        if let Some(name) = named_retry(world) {
            return world.decide(Verb::Retry, &name, &[]).map(drop);
        }
        for name in newest_of_owners(world) {
            follow_advice(world, &name, |verb| matches!(verb, Verb::Approve | Verb::Resume | Verb::Retry))?;
        }
    }
    Ok(())
}

/// Records the state of the teams and of the hubs, once the fleet has converged.
pub(crate) fn inspect_after_repair(world: &mut World) -> Result<()> {
    resume_all(world)?;
    if let Some(state) = world.teams.as_ref().map(|teams| teams.inspect(world)).transpose()? {
        world.record(state);
    }
    check_hubs(world, None)
}

/// Returns the rollout that the condition of a quarantined Application tells its user to retry. A fix can be blocked
/// for an Application that was unreachable at its approval.
fn named_retry(world: &World) -> Option<String> {
    let applications = world.history.tenants(world.history.now());
    let mut conditions = applications.values().flat_map(|it| &it.conditions).filter(|it| it.starts_with("Quarantined"));
    let (_, rest) = conditions.find_map(|condition| condition.split_once("`windlass rollout retry "))?;
    Some(rest.split('`').next()?.trim_start_matches("argocd/").to_owned())
}
