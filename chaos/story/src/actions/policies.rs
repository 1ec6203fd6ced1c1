//! Edits of the RolloutPolicy and of the AppProject.

use anyhow::Result;
use serde_json::json;
use windlass_test_support::Random;

use super::{Kind, pick_tenant};
use crate::{
    blueprint::Shape,
    history::Condition,
    manifests::{Policy, Project},
    world::World,
};

pub(super) const KINDS: &[Kind] = &[
    Kind::new("policy-approval", |world, _| {
        set_policy(world, Policy { needs_approval: !world.policy.needs_approval, ..world.policy.clone() })
    }),
    Kind::obstacle("policy-window", |world, _| {
        set_policy(world, Policy { is_window_closed: !world.policy.is_window_closed, ..world.policy.clone() })
    }),
    Kind::new("policy-pace", change_pace),
    Kind::obstacle("sync-window", switch_sync_window),
    Kind::new("project-kinds", |world, _| {
        set_project(world, Project { forbids_config_maps: !world.project.forbids_config_maps, ..world.project.clone() })
    }),
];

pub(crate) fn set_policy(world: &mut World, policy: Policy) -> Result<bool> {
    let conditions = [
        (Condition::ApprovalRequired, policy.needs_approval),
        (Condition::WindowClosed, policy.is_window_closed),
        (Condition::Checked, policy.has_check),
        (Condition::Tolerant, policy.max_failures > 0),
        (Condition::Canary, policy.has_canary && world.layout().shape != Shape::RollingSync),
    ];
    world.policy = policy;
    world.change(&conditions, |world| world.apply(&world.manifests.policy(&world.policy)))
}

pub(super) fn set_project(world: &mut World, project: Project) -> Result<bool> {
    let mut conditions = vec![(Condition::Forbidden, project.forbids_config_maps)];
    let old = std::mem::replace(&mut world.project, project).deny_window;
    if old != world.project.deny_window {
        conditions.extend(old.map(|(tenant, _)| (Condition::Denied(tenant), false)));
        conditions.extend(world.project.deny_window.clone().map(|(tenant, _)| (Condition::Denied(tenant), true)));
    }
    world.change(&conditions, |world| world.apply(&world.manifests.project(&world.project)))
}

/// Returns the policy with a canary step, a check and `maxFailures`, each with a probability of `percent` in 100.
pub(crate) fn with_safeguards(policy: Policy, random: &mut Random, percent: usize) -> Policy {
    let (has_canary, has_check) = (random.chance(percent), random.chance(percent));
    Policy { has_canary, has_check, max_failures: random.chance(percent).into(), ..policy }
}

/// Changes the settings other than the approval and the window.
fn change_pace(world: &mut World, random: &mut Random) -> Result<bool> {
    let choices = [
        json!({}),
        json!({"soak": "3s"}),
        json!({"maxUpdate": 1}),
        json!({"onFailure": "pause"}),
        json!({"unreachable": "wait"}),
    ];
    let defaults = random.pick(&choices).clone();
    set_policy(world, with_safeguards(Policy { defaults, ..world.policy.clone() }, random, 50))
}

/// Adds a deny window for one tenant, or removes it.
fn switch_sync_window(world: &mut World, random: &mut Random) -> Result<bool> {
    let tenant = pick_tenant(world, random).filter(|_| world.project.deny_window.is_none());
    set_project(
        world,
        Project { deny_window: tenant.map(|tenant| (tenant, random.chance(70))), ..world.project.clone() },
    )
}
