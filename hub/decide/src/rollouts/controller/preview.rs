//! Evaluates the rollout rules for manifests that have not been committed, for `windlass plan`.

use windlass_hub_core::state::State;
use windlass_model::{resource::Kind, windows::Calendar};
use windlass_rollout::{JoinRender, Repetition, Scope, ScopeId, decide};

use super::Controller;
use crate::{
    planner::Renders,
    rollouts::{
        fleet::{HubFleet, Surroundings},
        orders::Orders,
    },
    windows,
};

/// The maximum number of evaluations. One can request comparisons, and another the renders of new Applications.
const EVALUATIONS_MAX: usize = 4;

impl Controller {
    /// Returns a scope as it would be once `renders` are committed, or `None` if it would not change. Applications
    /// without a result in `renders` keep their current target. The new manifests are assumed not to be quarantined.
    pub(crate) fn preview(
        &mut self,
        state: &State,
        renders: &Renders,
        calendar: &dyn Calendar,
        id: &ScopeId,
    ) -> Option<Scope> {
        if self.applications.is_empty() {
            self.read_applications(state);
        }
        let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
        let scope = state.ledger().scope(id).cloned().unwrap_or_default();
        let members = self.applications.iter().filter(|(name, entry)| match &entry.owner {
            Some(owner) => owner == id,
            None => scope.track(name).is_some(),
        });
        let members: Vec<_> = members.collect();
        for _ in 0..EVALUATIONS_MAX {
            let (policies, memory) = (&self.policies, &self.memory);
            let deadlocked = &std::cell::OnceCell::new();
            let orders = &Orders::default();
            let hub = Surroundings {
                orders,
                deadlocked,
                state,
                renders,
                policies,
                calendar,
                memory,
                new_uid: &String::new,
                has_windows,
            };
            let decided = decide(&scope, &HubFleet::new(hub, id, &members).assume_committed());
            if decided.comparisons.is_empty() && decided.joins.is_empty() {
                return decided.transition.map(|transition| transition.scope);
            }
            self.memory.repetitions.extend(decided.comparisons.into_iter().map(|it| (it, Repetition::Nothing)));
            for join in decided.joins {
                let uid = self.applications.get(&join.application)?.object.uid.clone();
                self.memory.joins.insert((uid, join.rollout), JoinRender::Absent);
            }
        }
        None
    }
}
