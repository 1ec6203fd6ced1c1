//! Keeps the agent from beginning a release that the hub has suspended, or may have withdrawn while the agent was down.
//!
//! A release that has begun is never suspended, because a half-applied release is worse than either release.

use windlass_model::status::blocker::{Blocker, Reason};

use crate::sync::inputs::{Inputs, record::Record};

/// Returns whether the first sync of the released bundle must wait.
pub(crate) fn blocks_release(inputs: &Inputs, record: &Record) -> bool {
    // No hub answers at an air-gapped site.
    let awaits_hub = inputs.awaits_hub && inputs.rules.site.is_none();
    (is_suspended(inputs) || awaits_hub) && !has_begun(inputs, record)
}

/// Returns whether the hub may take the release back.
pub(crate) fn is_confirmed(inputs: &Inputs, record: &Record) -> bool {
    is_suspended(inputs) && !has_begun(inputs, record)
}

pub(crate) fn blocker(inputs: &Inputs) -> Blocker {
    if is_suspended(inputs) {
        Blocker::new(
            Reason::RolloutDecision,
            "the release does not begin, because its rollout is paused or was aborted",
        )
    } else {
        Blocker::new(
            Reason::RolloutStep,
            "the agent has restarted, and asks a hub whether the release is still current",
        )
    }
}

/// Returns whether the released version has been applied, or a sync of it has started.
pub(crate) fn has_begun(inputs: &Inputs, record: &Record) -> bool {
    let Some(released) = inputs.assignment.released.as_ref().map(|bundle| bundle.digest) else { return true };
    let is_started = record.applied.as_ref().is_some_and(|applied| applied.digest == released)
        || record.attempt.as_ref().is_some_and(|attempt| attempt.digest == released)
        || record.running.as_ref().is_some_and(|running| running.bundle.digest == released);
    is_started && record.placement_change.is_none()
}

fn is_suspended(inputs: &Inputs) -> bool {
    // Rules arrive before their assignment, so a later release must not inherit the suspension.
    inputs.rules.suspended.is_some_and(|last| inputs.assignment.ordinal <= last)
}
