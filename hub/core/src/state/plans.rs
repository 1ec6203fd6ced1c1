//! The records of plans that are too large for one command, and of their Rollouts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    resource::{RolloutMember, RolloutStep},
};

use super::{MemberState, RolloutRecord, State};
use crate::command::PlannedChange;

/// A plan that is staged in parts and then carried out one part at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanRecord {
    /// `state.now` when its last part was staged.
    pub staged_at: Millis,
    /// The Rollout for the Applications whose bundle changes. `None` before activation, or if no bundle changes.
    pub rollout: Option<NamespacedName>,
    /// The number of parts, which is set on activation.
    pub parts: u32,
    /// The next part to carry out, or `None` before activation.
    pub next: Option<u32>,
}

impl State {
    pub(crate) fn insert_rollout(&mut self, name: NamespacedName, mut record: RolloutRecord) {
        // Each owner keeps several finished Rollouts, and each of them lists all its Applications.
        if record.phase.is_final() {
            record.done.compact(&record.spec);
        }
        self.rollouts.insert_mut(name, Arc::new(record));
    }

    /// Returns the plans that are staged or in progress, with the UIDs of their Rollouts.
    pub fn plans(&self) -> impl Iterator<Item = (&String, &PlanRecord)> {
        self.plans.iter().map(|(uid, record)| (uid, &**record))
    }

    /// Returns one part of a plan, if it has not been carried out yet.
    #[must_use]
    pub fn staged(&self, plan: &str, part: u32) -> Option<&[PlannedChange]> {
        self.staged.get(&(plan.to_owned(), part)).map(|changes| changes.as_slice())
    }
}

impl RolloutRecord {
    /// Returns whether no member has a previous bundle to roll back to.
    #[must_use]
    pub fn is_first_install(&self) -> bool {
        self.members().all(|member| member.previous.is_none())
    }

    /// Returns the members of all steps.
    pub fn members(&self) -> impl Iterator<Item = &RolloutMember> {
        self.spec.steps.iter().flat_map(|step| &step.members)
    }

    /// Returns the number of members, excluding those that were deleted during the Rollout.
    #[must_use]
    pub fn members_left(&self) -> usize {
        self.spec
            .steps
            .iter()
            .map(|step| step.members.len())
            .sum::<usize>()
            .saturating_sub(self.done.count(MemberState::Gone))
    }

    /// Returns whether an Application is a member of the Rollout.
    #[must_use]
    pub fn has(&self, application: &NamespacedName) -> bool {
        self.step_of(application).is_some()
    }

    /// Returns the index of the step that contains an Application. It relies on each step's members being sorted.
    #[must_use]
    pub fn step_of(&self, application: &NamespacedName) -> Option<usize> {
        let is_in = |step: &RolloutStep| step.members.binary_search_by(|one| one.application.cmp(application)).is_ok();
        self.spec.steps.iter().position(is_in)
    }
}
