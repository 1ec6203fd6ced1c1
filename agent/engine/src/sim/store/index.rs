//! The indexes of the simulated cluster's objects, with which no controller has to scan the store.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json::text;
use windlass_model::manifest::ResourceKey;

use super::owner_uids;
use crate::tracking::is_terminating;

/// The keys of the stored objects, by the properties that controllers search for.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    by_uid: BTreeMap<String, ResourceKey>,
    /// By the UID of an owner, which may have been deleted.
    by_owner: BTreeMap<String, BTreeSet<ResourceKey>>,
    pub(super) terminating: BTreeSet<ResourceKey>,
}

impl Index {
    pub(super) fn insert(&mut self, key: &ResourceKey, object: &Value) {
        self.by_uid.insert(text(object, &["metadata", "uid"]).to_owned(), key.clone());
        for owner in owner_uids(object) {
            self.by_owner.entry(owner.to_owned()).or_default().insert(key.clone());
        }
        if is_terminating(object) {
            self.terminating.insert(key.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &ResourceKey, object: &Value) {
        self.by_uid.remove(text(object, &["metadata", "uid"]));
        for owner in owner_uids(object) {
            let Some(dependents) = self.by_owner.get_mut(owner) else { continue };
            dependents.remove(key);
            if dependents.is_empty() {
                self.by_owner.remove(owner);
            }
        }
        self.terminating.remove(key);
    }

    pub(super) fn key_of(&self, uid: &str) -> Option<&ResourceKey> {
        self.by_uid.get(uid)
    }

    /// Returns the keys of the objects that have an owner reference to `uid`, in order.
    pub(super) fn dependents(&self, uid: &str) -> impl Iterator<Item = &ResourceKey> + use<'_> {
        self.by_owner.get(uid).into_iter().flatten()
    }
}
