//! Makes later rollout steps postpone a prune that waits in an earlier step.
//!
//! For example, a commit removes a Service, and staging keeps it for a broken Application. Staging then passes without
//! having tested the removal, so production keeps the Service until staging has pruned it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use windlass_decide::{
    agents::report_facts::ReportFacts,
    rollouts::{ChangeGroup, step_of},
    settings::quotas::StoredContent,
};
use windlass_hub_core::{State, state::AssignmentRecord};
use windlass_model::{ids::NamespacedName, status::SyncStatus};

/// The time that an Application gets for its prune once its wait has ended. It may stay OutOfSync for other reasons.
const PRUNE_TIME: Duration = Duration::from_secs(60);

/// The Application of an earlier step that a prune waits for.
#[derive(Clone, Debug)]
pub(super) struct EarlierStep {
    pub(super) name: NamespacedName,
    /// The last time at which that Application's own prune was waiting.
    seen_at: Instant,
}

impl EarlierStep {
    pub(super) fn new(name: NamespacedName) -> Self {
        Self { name, seen_at: Instant::now() }
    }
}

/// The Applications whose prunes wait for a receiver.
#[derive(Debug, Default)]
pub(super) struct WaitingSteps {
    names: Vec<NamespacedName>,
    /// The earliest step of each change, with one of its Applications.
    earliest: BTreeMap<ChangeGroup, (usize, NamespacedName)>,
    /// Whether the rollout of one of them has yet to begin.
    pub(super) has_unknown_step: bool,
}

impl WaitingSteps {
    pub(super) fn of(state: &State, mut names: Vec<NamespacedName>) -> Self {
        names.sort();
        let mut found = Self::default();
        for (name, (group, step)) in names.iter().filter_map(|name| Some((name, step_of(state, name)?))) {
            found.has_unknown_step |= step.is_none();
            if let Some(step) = step.filter(|step| found.earliest.get(&group).is_none_or(|(known, _)| step < known)) {
                found.earliest.insert(group, (step, name.clone()));
            }
        }
        Self { names, ..found }
    }

    /// Returns the Application that `name` waits for. `known` is the previous result.
    pub(super) fn review(
        &self,
        state: &State,
        content: &dyn StoredContent,
        name: &NamespacedName,
        known: Option<EarlierStep>,
    ) -> Option<EarlierStep> {
        if let Some(known) = known {
            if self.names.binary_search(&known.name).is_ok() {
                return Some(EarlierStep::new(known.name));
            }
            if known.seen_at.elapsed() < PRUNE_TIME && !has_pruned(state, content, &known.name) {
                return Some(known);
            }
        }
        let (group, step) = (!self.earliest.is_empty()).then_some(name).and_then(|name| step_of(state, name))?;
        let (earliest, other) = self.earliest.get(&group)?;
        (*earliest < step?).then(|| EarlierStep::new(other.clone()))
    }
}

/// Returns whether an Application is gone, or its agent reports no difference from its target.
pub(super) fn is_synced(state: &State, name: &NamespacedName) -> bool {
    state.assignment(name).is_none_or(|known| {
        let target = known.target.as_ref().map(|target| target.digest);
        known.receipt.as_ref().is_some_and(|it| it.target == target && it.sync == SyncStatus::Synced)
    })
}

/// Returns whether an Application is gone, or has no prune left. Synced alone does not show that, because a prune that
/// waits for a receiver leaves the Application Synced.
pub(super) fn has_pruned(state: &State, content: &dyn StoredContent, name: &NamespacedName) -> bool {
    let Some(assignment) = state.assignment(name) else { return true };
    is_synced(state, name)
        && is_report_complete(state, content, name)
        && finished_report(content, assignment).is_some_and(|report| !report.requires_pruning)
}

/// Returns whether a Synced report lists all resources that wait for their prune.
pub(super) fn is_report_complete(state: &State, content: &dyn StoredContent, name: &NamespacedName) -> bool {
    let Some(assignment) = state.assignment(name) else { return false };
    let of_agent = state.on_agent(name).unwrap_or(assignment);
    let Some(report) = finished_report(content, of_agent) else { return false };
    // A parent's report lacks the resources in the cluster if its hub could not read the agent's report.
    of_agent.cluster == assignment.cluster || !report.requires_pruning
}

/// Returns the detailed report of an assignment, unless a sync is running. The details can then be older than the status.
fn finished_report(content: &dyn StoredContent, assignment: &AssignmentRecord) -> Option<Arc<ReportFacts>> {
    let receipt = assignment.receipt.as_ref()?;
    if receipt.operation.as_ref().is_some_and(|operation| !operation.phase.is_final()) {
        return None;
    }
    content.report_facts(&receipt.detail?)
}
