//! The gated Rollouts of state versions 5 and 6. This code is frozen: the logs of those versions must replay to the
//! same bytes.
//!
//! [`State::has_legacy_rollouts`] is the only version switch. `apply` enters this module only through the functions in
//! `hooks.rs`, which do nothing once the switch is off. The queries on the records do not check the switch.

mod added;
mod apply;
mod hooks;
mod lead;
mod migrate;
mod policy;
mod rules;
mod state;

use windlass_model::ids::NamespacedName;

pub(crate) use self::{
    hooks::MemberEvent,
    policy::{with_field_names, without_new_fields},
    state::LegacyState,
};
pub(crate) use self::{
    rules::rollback_target,
    state::{
        CheckProgress, CheckedRecord, DECISIONS_MAX, DecisionRecord, GatesRecord, NewApplication, OpenMember, Stage,
        Stall,
    },
};
use crate::State;

/// The first state version that does not use this module.
const REPLACED_IN_VERSION: u32 = 7;

impl State {
    /// Returns the results of a member's checks in the current step of its Rollout.
    #[must_use]
    pub fn checked(&self, rollout: &NamespacedName, application: &NamespacedName) -> Option<&CheckedRecord> {
        self.legacy.checked.get(&(rollout.clone(), application.clone())).map(|it| &**it)
    }

    /// Returns whether gated Rollouts follow the rules of state versions 5 and 6.
    #[must_use]
    pub const fn has_legacy_rollouts(&self) -> bool {
        self.meta.version < REPLACED_IN_VERSION
    }
}
