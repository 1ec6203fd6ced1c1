//! The part of an agent's rules that comes from gated Rollouts.

use windlass_model::ids::{Digest, NamespacedName};

use crate::{
    gating::{FailureAction, StepRules},
    legacy::Stage,
    state::State,
};

/// Returns the bundle that an Application would be rolled back to, until its policy's rollout has succeeded and the new
/// bundle is verified.
pub(crate) fn rollback_target(state: &State, cluster: &str, application: &NamespacedName) -> Option<Digest> {
    // The agent's part of an app-of-apps parent has different digests, so that agent learns only that a rollback is
    // possible.
    let has_part = state.on_agent(application).is_some_and(|part| part.cluster == cluster);
    let record = state.assignment(application).filter(|record| record.cluster == cluster || has_part)?;
    let gates = state.gates(record.rollout.as_ref()?)?;
    let (good, released) = (record.last_good.as_ref()?.digest, record.released.as_ref()?.digest);
    let is_of_policy = |rules: &StepRules| match rules.failure {
        FailureAction::Rollback => true,
        // The ungated policy that replaces a removed one tolerates any number of failures.
        FailureAction::Pause => rules.max_failures != usize::MAX,
        FailureAction::Wait => false,
    };
    let is_settled = gates.stage == Stage::Succeeded && good == released;
    (!is_settled && gates.rules.iter().any(is_of_policy)).then_some(good)
}
