//! Interrupts the slow renders of one project while another project is waiting for the planner.
//!
//! The interrupted Applications stay unplanned, as after a failed proposal, so data that may move to them waits.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use windlass_decide::planner::turns::{LinkedProjects, TURN};
use windlass_hub_core::State;
use windlass_model::{application::project_or_default, ids::NamespacedName, resource::Kind};

use super::Planner;

/// The interval at which a slow pass looks for waiting projects. Each look reads every Application.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The progress of one pass through its Applications.
#[derive(Debug)]
pub(super) struct PassProgress {
    /// The Applications of the current group and of later ones.
    pub(super) remaining: BTreeSet<NamespacedName>,
    pub(super) is_interrupted: bool,
    began: Instant,
    check_at: Instant,
}

impl PassProgress {
    pub(super) fn new(remaining: BTreeSet<NamespacedName>) -> Self {
        let began = Instant::now();
        Self { remaining, is_interrupted: false, began, check_at: began + TURN }
    }
}

impl Planner {
    /// Returns whether the pass must end now. `finished` is the number of results in the current group.
    pub(super) fn must_yield(&mut self, state: &State, pass: &mut PassProgress, finished: usize) -> bool {
        if Instant::now() < pass.check_at {
            return false;
        }
        let slow = self.turns.overdue(state, &pass.remaining, &self.renderer.spent_time(), pass.began.elapsed());
        if let Some(slow) = slow.filter(|slow| self.is_another_waiting(state, &pass.remaining, slow)) {
            tracing::info!(projects = ?slow, "rendering is slow, and continues after the changes of other projects");
            self.turns.interrupt(slow, finished);
            pass.is_interrupted = true;
        }
        pass.check_at = Instant::now() + CHECK_INTERVAL;
        pass.is_interrupted
    }

    /// Returns whether a project other than `slow` has work for the planner. `before` is the state of this pass.
    fn is_another_waiting(&self, before: &State, remaining: &BTreeSet<NamespacedName>, slow: &LinkedProjects) -> bool {
        let (now, asking) = (self.replica.state(), BTreeSet::from_iter(self.application_index.asking()));
        let mut applications = now.objects(Kind::Application, None).filter(|(_, it)| !slow.contains(it.project()));
        let has_application = applications.any(|(key, record)| {
            let mut sources = self.tracker.planned_sources(&key.name, record).into_iter().flatten();
            remaining.contains(&key.name)
                || asking.contains(&key.name)
                || self.tracker.is_incomplete(&key.name)
                || before.object(key).is_none_or(|known| known.head_id() != record.head_id())
                || sources.any(|(reference, _)| self.watches.has_changed(reference))
        });
        has_application
            || now.objects(Kind::ApplicationSet, None).any(|(key, set)| {
                before.object(key).is_none_or(|known| known.generation != set.generation)
                    && !slow.contains(project_or_default(&set.footprint().project))
            })
    }
}
