//! Which assignments want to hear of which objects, so that a change is not offered to all of them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use windlass_engine::{Metadata as _, Outcome, Packed};
use windlass_protocol::manifest::ResourceKey;

use super::Key;
use crate::cluster::ObjectFilter;

/// Nearly every object has one assignment, for which a set would allocate room for eleven.
type AssignmentsByObject = HashMap<ResourceKey, Vec<Key>>;

/// What the machines have asked for or were given. One that has lost its interest says so when it is offered a change.
///
/// Clones share their content, so the watches of unlabelled objects see an object as soon as it is added.
#[derive(Clone, Debug, Default)]
pub(super) struct Interest {
    by_object: Arc<Mutex<AssignmentsByObject>>,
}

impl Interest {
    /// Returns a filter that accepts the objects in which any assignment is interested at the time of the call.
    pub(super) fn filter(&self) -> ObjectFilter {
        let interest = self.clone();
        Arc::new(move |object| interest.lock().contains_key(object))
    }

    fn lock(&self) -> MutexGuard<'_, AssignmentsByObject> {
        self.by_object.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An assignment wants to hear of these objects.
    pub(super) fn add<'a>(&mut self, key: &Key, objects: impl IntoIterator<Item = &'a ResourceKey>) {
        let mut by_object = self.lock();
        for object in objects {
            let known = by_object.get_mut(object);
            if known.as_ref().is_some_and(|known| known.contains(key)) {
                continue;
            }
            match known {
                Some(known) => known.push(key.clone()),
                None => drop(by_object.insert(object.clone(), vec![key.clone()])),
            }
        }
    }

    /// An assignment is told of what an action has found or made.
    pub(super) fn learn(&mut self, key: &Key, outcome: &Outcome<Packed>) {
        match outcome {
            Outcome::Observed(objects) => {
                self.add(key, &objects.iter().map(Packed::key).collect::<Vec<_>>());
            }
            Outcome::Applied(object) => self.add(key, [&object.key()]),
            Outcome::Done | Outcome::Deleting | Outcome::Gone | Outcome::Failed(_) => {}
        }
    }

    /// An assignment is no longer worked on.
    pub(super) fn remove(&mut self, key: &Key) {
        self.lock().retain(|_, known| {
            known.retain(|other| other != key);
            !known.is_empty()
        });
    }

    /// Who may want to hear of an object.
    pub(super) fn of(&self, object: &ResourceKey) -> BTreeSet<Key> {
        self.lock().get(object).into_iter().flatten().cloned().collect()
    }
}
