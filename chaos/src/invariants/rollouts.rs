//! Invariant: a Rollout needs at least one verified member to succeed, unless all members are manual, superseded or
//! deleted.

use windlass_hub_core::{State, state::MemberState};
use windlass_protocol::resource::RolloutPhase;

use super::InvariantViolation;

/// The checker that requires a verified member in each successful Rollout.
#[derive(Debug)]
pub(crate) struct Rollouts;

impl Rollouts {
    pub(crate) fn in_state(state: &State) -> Result<(), InvariantViolation> {
        for (name, rollout) in state.rollouts().filter(|(_, rollout)| rollout.phase == RolloutPhase::Succeeded) {
            let proven = rollout.done.count(MemberState::Proven) > 0;
            let excused = [MemberState::Manual, MemberState::Superseded, MemberState::Gone];
            let excused: usize = excused.into_iter().map(|state| rollout.done.count(state)).sum();
            let members: usize = rollout.spec.steps.iter().map(|step| step.members.len()).sum();
            let all_excused = members > 0 && excused >= members;
            if !proven && !all_excused {
                return Err(InvariantViolation {
                    invariant: "successful rollouts are verified",
                    rule: "a Rollout may succeed only after at least one Application has reported that it is synced \
                         and healthy",
                    message: format!(
                        "rollout {name} succeeded with none of its {members} members verified and only {excused} \
                         manual, superseded or deleted",
                    ),
                });
            }
        }
        Ok(())
    }
}
