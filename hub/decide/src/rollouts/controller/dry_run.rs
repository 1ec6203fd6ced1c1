//! Evaluates a user's action without storing it. It runs the leader's rules, so the result is what the action then does.

use std::cell::OnceCell;

use windlass_model::windows::Calendar;
use windlass_rollout::{Action, Comparison, Scope, preview};

use super::Controller;
use crate::{
    planner::Renders,
    rollouts::{
        RolloutView,
        fleet::{HubFleet, Surroundings},
        orders::Orders,
    },
};

impl Controller {
    /// Returns a rollout's scope as it would be after an action that the rollout accepts. Any hub can call it.
    ///
    /// # Errors
    /// Returns the comparisons to answer before the next attempt.
    pub fn dry_run(
        &mut self,
        view: &RolloutView<'_>,
        calendar: &dyn Calendar,
        action: Action,
    ) -> Result<Scope, Vec<Comparison>> {
        let state = view.state;
        self.applications.update(state);
        let members: Vec<_> =
            self.applications.entries.iter().filter(|(name, _)| view.scope.track(name).is_some()).collect();
        let orders = Orders::default();
        let hub = Surroundings {
            state,
            renders: &Renders::default(),
            policies: &self.applications.policies,
            calendar,
            memory: &self.memory,
            new_uid: &String::new,
            // Sync windows delay a rollback, but do not change it.
            has_windows: false,
            deadlocked: &OnceCell::new(),
            orders: &orders,
        };
        let fleet = HubFleet::new(hub, view.scope_id, &members).assume_committed();
        preview(view.scope, &fleet, view.id, action).map_err(Vec::from_iter)
    }
}
