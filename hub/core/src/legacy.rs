//! The gated Rollouts of state versions 5 and 6. This code is frozen: the logs of those versions must replay to the
//! same bytes, and a hub runs it until every hub supports version 7.
//!
//! [`State::has_legacy_rollouts`] is the only version switch. `apply` enters this module only through the functions in
//! `hooks.rs`, which do nothing once the switch is off. The queries on the records do not check the switch.

mod added;
mod apply;
mod explain;
mod hooks;
mod lead;
mod migrate;
mod planner;
mod policy;
mod rules;
mod state;

pub(crate) use self::{
    explain::explain,
    hooks::MemberEvent,
    planner::proceed,
    policy::{with_field_names, without_new_fields},
    rules::rollback_target,
    state::LegacyState,
};
pub use self::{
    planner::{Comparison, begin, comparisons},
    state::{
        BlockedCommit, CheckProgress, CheckedRecord, DECISIONS_MAX, DecisionRecord, GatesRecord, NewApplication,
        OpenMember, Stage, Stall, Startable,
    },
};
use crate::State;

/// The first state version that does not use this module.
const REPLACED_IN_VERSION: u32 = 7;

impl State {
    /// Returns whether gated Rollouts follow the rules of state versions 5 and 6.
    #[must_use]
    pub const fn has_legacy_rollouts(&self) -> bool {
        self.meta.version < REPLACED_IN_VERSION
    }
}

#[cfg(test)]
mod tests;
