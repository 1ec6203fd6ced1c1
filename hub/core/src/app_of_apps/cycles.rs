//! Parents that contain themselves or one of their ancestors.
//!
//! Invariants: no cascading deletion follows an edge of a cycle, because nothing shows which of its Applications is the root.
//! Health and sync waves omit only the edge to the oldest Application, so no Application waits for itself.

use std::collections::BTreeSet;

use windlass_model::{ids::NamespacedName, resource::Kind};

use super::{CLUSTER, ancestors, owner};
use crate::{
    feature::Feature,
    state::{ObjectKey, State},
};

/// Returns a parent and the Applications and ApplicationSets above it, including one that no longer exists.
#[must_use]
pub fn lineage(state: &State, parent: &NamespacedName) -> BTreeSet<ObjectKey> {
    let chain = |name: &NamespacedName| [vec![name.clone()], ancestors(state, name)].concat();
    let mut names = chain(parent);
    // An ApplicationSet can be gone before its Applications are.
    let top = names.last().and_then(|name| state.object(&ObjectKey::application(name)));
    let deleted: Vec<_> = top.iter().flat_map(|it| &*it.owners).filter_map(|uid| state.deletion(uid)).collect();
    names.extend(deleted.iter().filter_map(|set| set.parent()).flat_map(|name| chain(&name)));
    let applications = names.iter().map(ObjectKey::application);
    applications.flat_map(|key| [owner(state, &key), key]).chain(deleted.iter().map(|set| set.object.clone())).collect()
}

/// Returns whether an object is the parent itself, or an Application or ApplicationSet above it.
#[must_use]
pub fn encloses(state: &State, parent: &NamespacedName, key: &ObjectKey) -> bool {
    matches!(key.kind, Kind::Application | Kind::ApplicationSet) && lineage(state, parent).contains(key)
}

/// Returns whether a parent's health and sync waves omit one of its objects, because they would wait for the parent itself.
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
