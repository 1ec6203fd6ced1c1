//! Evaluates the rollout rules on a copy of the state, for a forecast.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::state::State;
use windlass_model::windows::Calendar;
use windlass_rollout::{ScopeId, decide};

use super::{Controller, Work};
use crate::{
    planner::Renders,
    rollouts::{
        fleet::{HubFleet, Surroundings},
        objects,
    },
};

impl Controller {
    /// Returns the commands that the leader would propose next for `scopes`, and the comparisons and renders that they still need.
    /// Applications without a result in `renders` keep their current target.
    pub(crate) fn rehearse(
        &mut self,
        (state, renders, calendar): (&State, &Renders, &dyn Calendar),
        scopes: &BTreeSet<ScopeId>,
        new_uid: &dyn Fn() -> String,
    ) -> Work {
        let mut work = Work::default();
        self.applications.update(state);
        self.assuming((state, renders, calendar), &BTreeMap::new(), |hub, members| {
            let hub = Surroundings { new_uid, ..hub };
            for (id, members) in members.iter().filter(|(id, _)| scopes.contains(**id)) {
                if let Some(rest) = objects::remaining_parts(state, id) {
                    work.commands.push(rest);
                    continue;
                }
                let scope = state.ledger().scope(id).cloned().unwrap_or_default();
                let decided = decide(&scope, &HubFleet::new(hub, id, members).assume_committed());
                work.comparisons.extend(decided.comparisons);
                work.joins.extend(self.join_work((id, &scope), decided.joins));
                if let Some(transition) = decided.transition {
                    work.commands.push(objects::commands(hub, id, &scope, transition, &BTreeMap::new()));
                }
            }
        });
        work
    }
}
