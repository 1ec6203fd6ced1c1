//! The Applications that are passing from an ApplicationSet to another owner.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::{
    app_of_apps,
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::ids::NamespacedName;

/// The moves that ApplicationSets must carry out, as [`crate::rollouts::WantedRemovals`] finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moves {
    /// The ApplicationSet or parent that takes each Application over.
    pub(crate) new_owners: BTreeMap<NamespacedName, ObjectKey>,
    /// The ApplicationSets that are waiting for their own deletion.
    pub(crate) leaving_sets: BTreeSet<ObjectKey>,
}

impl Moves {
    /// Returns whether the moves affect the plan of an ApplicationSet.
    #[must_use]
    pub fn involve(&self, set: &ObjectKey) -> bool {
        self.leaving_sets.contains(set) || self.new_owners.values().any(|owner| owner == set)
    }

    /// Returns whether an ApplicationSet must not write an existing Application that it generates. An ApplicationSet that
    /// waits for its deletion still generates the Applications that are moving away, and must not take them back.
    pub(super) fn is_off_limits(&self, set: &ObjectKey, application: &NamespacedName, is_owned: bool) -> bool {
        self.leaving_sets.contains(set) && (!is_owned || self.new_owners.contains_key(application))
    }
}

/// Returns the parent that has applied a generated Application. Each update by an ApplicationSet removes the tracking
/// annotation, so that parent was the last to write the Application.
pub(crate) fn new_parent(state: &State, record: &ObjectRecord) -> Option<ObjectKey> {
    let parent = record.parent(state.control_namespace())?;
    let key = ObjectKey::application(parent);
    let is_parent = state.assignment(parent).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
    (is_parent && !state.object(&key)?.deleting).then_some(key)
}
