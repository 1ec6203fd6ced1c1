//! An index from objects to the assignments that use them, so that a watch event is not offered to every assignment.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use windlass_engine::{Metadata as _, Outcome, Packed};
use windlass_model::manifest::ResourceKey;

use super::Key;
use crate::cluster::ObjectFilter;

/// The assignments interested in each object, by the hash of its key. A collision only offers a change to one more
/// assignment. Most objects have one assignment, and a `BTreeSet` would allocate room for eleven.
type AssignmentsByObject = HashMap<u64, Vec<Arc<Key>>>;

/// An index of the objects that each assignment has read or written. Entries may be stale; a reconciler ignores changes
/// that it no longer needs.
///
/// Clones share the index, so the watches of unlabelled objects see an object as soon as it is added.
#[derive(Clone, Debug, Default)]
pub(super) struct Interest {
    by_object: Arc<Mutex<AssignmentsByObject>>,
    hasher: RandomState,
}

impl Interest {
    /// Returns a filter that accepts the objects in which any assignment is interested at the time of the call.
    pub(super) fn filter(&self) -> ObjectFilter {
        let interest = self.clone();
        Arc::new(move |object| interest.lock().contains_key(&interest.hash(object)))
    }

    fn hash(&self, object: &ResourceKey) -> u64 {
        self.hasher.hash_one(object)
    }

    fn lock(&self) -> MutexGuard<'_, AssignmentsByObject> {
        self.by_object.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers an assignment's interest in changes to `objects`.
    pub(super) fn add<'a>(&mut self, key: &Key, objects: impl IntoIterator<Item = &'a ResourceKey>) {
        let (mut by_object, shared) = (self.lock(), Arc::new(key.clone()));
        for object in objects {
            let known = by_object.entry(self.hash(object)).or_default();
            if !known.contains(&shared) {
                known.reserve_exact(1);
                known.push(Arc::clone(&shared));
            }
        }
    }

    /// Registers an assignment's interest in the objects that an action has read or applied.
    pub(super) fn learn(&mut self, key: &Key, outcome: &Outcome<Packed>) {
        match outcome {
            Outcome::Observed(objects) => {
                self.add(key, &objects.iter().map(Packed::key).collect::<Vec<_>>());
            }
            Outcome::Applied(object) => self.add(key, [&object.key()]),
            Outcome::Done | Outcome::Deleting | Outcome::Gone | Outcome::Failed(_) => {}
        }
    }

    /// Removes an assignment from the index.
    pub(super) fn remove(&mut self, key: &Key) {
        self.lock().retain(|_, known| {
            known.retain(|other| **other != *key);
            !known.is_empty()
        });
    }

    /// Returns the assignments that may be interested in an object.
    pub(super) fn of(&self, object: &ResourceKey) -> BTreeSet<Key> {
        self.lock().get(&self.hash(object)).into_iter().flatten().map(|key| Key::clone(key)).collect()
    }
}
