//! Finds the objects that parents and ApplicationSets take over from other owners, so that they are not deleted.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::{access::check_hub_object, planner::sets::Moves};
use windlass_hub_core::{State, app_of_apps};
use windlass_model::ids::NamespacedName;

use super::Planner;

impl Planner {
    /// Records the children in the new targets of parents. `unplanned` are the Applications whose target may be outdated.
    pub(super) async fn record_children(&mut self, unplanned: &BTreeSet<NamespacedName>) {
        let state = self.replica.state();
        let mut is_complete = !state.assignments_of(app_of_apps::CLUSTER).any(|(name, _)| unplanned.contains(name));
        let unread = self.tracker.renders.unread_parents(&state);
        let has_new = !unread.is_empty();
        for (parent, target) in unread {
            let Some(indexes) = self.renderer.indexes(vec![target]).await else {
                is_complete = false;
                continue;
            };
            let resources = indexes.iter().flat_map(|index| index.iter()).map(|resource| &resource.key);
            self.tracker.renders.record_children(&state, (&parent, target), resources);
        }
        self.tracker.renders.finish_children(&state, is_complete);
        if has_new {
            self.authorize_claims(&state);
        }
    }

    fn authorize_claims(&mut self, state: &State) {
        self.tracker.renders.authorize_claims(state, |parent, key| check_hub_object(state, parent, key).is_ok());
    }

    /// Returns the moves that ApplicationSets carry out in this pass.
    pub(super) fn moves(&mut self, state: &State) -> Arc<Moves> {
        self.authorize_claims(state);
        self.removals.read(state, &self.tracker.renders);
        Arc::new(self.removals.moves().clone())
    }
}
