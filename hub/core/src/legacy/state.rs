//! The records of gated Rollouts, and the queries that read them.

mod baseline_health;
mod candidates;
mod checks;
mod decisions;
mod gates;
mod joining;
mod newest;
mod quarantine;
mod waits;

use windlass_model::ids::NamespacedName;

pub(super) use self::candidates::UnchangedMemberEffect;
pub(crate) use self::{
    checks::{CheckProgress, CheckedRecord},
    gates::{DECISIONS_MAX, DecisionRecord, GatesRecord, OpenMember, Stage, Stall},
    joining::NewApplication,
};
use crate::state::{Map, Owner};

/// The part of the replicated state that only state versions 5 and 6 write.
#[derive(Clone, Debug, Default)]
pub(crate) struct LegacyState {
    /// The progress of each Rollout that follows a policy.
    pub(crate) gates: Map<NamespacedName, GatesRecord>,
    /// Applications whose target is waiting for a Rollout, with the owner of that future Rollout.
    pub(crate) candidates: Map<NamespacedName, Owner>,
    /// The results of the current step's checks, by Rollout and Application.
    pub(crate) checked: Map<(NamespacedName, NamespacedName), CheckedRecord>,
}
