//! Parents that contain themselves or one of their ancestors.
//!
//! Invariant: every cycle has one back edge, which leads to its oldest Application. Health, sync waves and cascading deletions
//! do not follow it, so no Application waits for itself.

use windlass_model::{ids::NamespacedName, resource::Kind};

use super::{CLUSTER, ancestors, owner};
use crate::{
    feature::Feature,
    state::{ObjectKey, State},
};

/// Returns whether an object is the parent itself, or an Application or ApplicationSet above it.
#[must_use]
pub fn encloses(state: &State, parent: &NamespacedName, key: &ObjectKey) -> bool {
    let mut chain = std::iter::once_with(|| [vec![parent.clone()], ancestors(state, parent)].concat()).flatten();
    (key.kind == Kind::Application && chain.any(|name| name == key.name))
        || (key.kind == Kind::ApplicationSet && chain.any(|name| owner(state, &ObjectKey::application(&name)) == *key))
}

/// Returns whether an object of a parent is the top of a cycle that the parent closes.
#[must_use]
pub fn is_back_edge(state: &State, parent: &NamespacedName, key: &ObjectKey) -> bool {
    let Some(record) = state.object(key).filter(|_| state.has(Feature::ParentSettings)) else { return false };
    if key.kind != Kind::Application {
        return encloses(state, parent, key);
    }
    if key.name == *parent {
        return true;
    }
    // Most children are no parents, and the search for ancestors parses objects.
    if !record.deleting && state.assignment(&key.name).is_none_or(|it| it.cluster != CLUSTER) {
        return false;
    }
    let above = ancestors(state, parent);
    let Some(distance) = above.iter().position(|name| *name == key.name) else { return false };
    let age =
        |name: &NamespacedName| (state.object(&ObjectKey::application(name)).map(|it| it.created_at()), name.clone());
    let own = age(&key.name);
    above.iter().take(distance).chain([parent]).all(|name| own < age(name))
}
