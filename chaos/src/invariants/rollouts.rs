//! Invariant: a Rollout without gates needs at least one verified member to succeed, unless all members are manual,
//! superseded or deleted.

use windlass_hub_core::{State, state::MemberState as UngatedState};
use windlass_model::{ids::NamespacedName, resource::RolloutPhase};

use super::InvariantViolation;

/// The checker that requires a verified member in each successful Rollout.
#[derive(Debug)]
pub(crate) struct Rollouts;

impl Rollouts {
    pub(crate) fn in_state(state: &State) -> Result<(), InvariantViolation> {
        for (name, rollout) in state.rollouts().filter(|(_, rollout)| rollout.phase == RolloutPhase::Succeeded) {
            let excused = [UngatedState::Manual, UngatedState::Superseded, UngatedState::Gone];
            let excused = excused.into_iter().map(|state| rollout.done.count(state)).sum();
            let members = rollout.spec.steps.iter().map(|step| step.members.len()).sum();
            check_counts(name, members, rollout.done.count(UngatedState::Proven), excused)?;
        }
        Ok(())
    }
}

fn check_counts(
    name: &NamespacedName,
    members: usize,
    verified: usize,
    excused: usize,
) -> Result<(), InvariantViolation> {
    if verified > 0 || (members > 0 && excused >= members) {
        return Ok(());
    }
    Err(InvariantViolation {
        invariant: "successful rollouts are verified",
        rule: "a Rollout may succeed only after at least one Application has reported that it is synced and healthy",
        message: format!(
            "rollout {name} succeeded with none of its {members} members verified and only {excused} manual, \
             superseded or deleted",
        ),
    })
}
