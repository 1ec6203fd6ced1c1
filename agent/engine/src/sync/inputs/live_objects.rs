//! The live objects of one Application, with an index of those that have a health.
//!
//! Most objects of a large Application exist and have no health check, so its health can be computed without them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use windlass_model::{argo_cd::Component, manifest::ResourceKey, status::Health};

use super::facts::LiveFacts;
use crate::{diff::SelectorHistory, health::HealthSource, packed::Packed, scope::SharedKey, tracking::Owner};

/// A cached live object with its health and owner.
#[derive(Debug)]
pub(crate) struct Live {
    pub(crate) object: Packed,
    pub(crate) facts: LiveFacts,
    pub(crate) selectors: SelectorHistory,
    pub(crate) health: Option<(Health, HealthSource)>,
    pub(crate) owner: Owner,
    /// Whether the object has been healthy before. If so, a sync wave waits for its generic `Ready` condition.
    pub(crate) was_ready: bool,
    pub(crate) component: Option<Component>,
}

#[derive(Debug, Default)]
pub(crate) struct LiveObjects {
    all: BTreeMap<SharedKey, Live>,
    with_health: BTreeSet<SharedKey>,
    /// Replaced whenever an object is removed, which invalidates every [`KnownPresence`].
    since_removal: Arc<()>,
}

/// Remembers that all objects of one fixed set were present.
#[derive(Debug, Default)]
pub(crate) struct KnownPresence(Mutex<Weak<()>>);

impl Deref for LiveObjects {
    type Target = BTreeMap<SharedKey, Live>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl LiveObjects {
    pub(crate) fn insert(&mut self, key: SharedKey, live: Live) {
        if live.health.is_some() {
            self.with_health.insert(Arc::clone(&key));
        } else {
            self.with_health.remove(&key);
        }
        self.all.insert(key, live);
    }

    pub(crate) fn remove(&mut self, key: &ResourceKey) {
        if self.all.remove(key).is_some() {
            self.with_health.remove(key);
            self.since_removal = Arc::default();
        }
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&ResourceKey, &Live) -> bool) {
        for (key, _) in self.all.extract_if(.., |key, live| !is_kept(key, live)) {
            self.with_health.remove(&key);
            self.since_removal = Arc::default();
        }
    }

    pub(crate) fn assess_again(&mut self, assess: impl Fn(&Packed) -> Option<(Health, HealthSource)>) {
        self.all.values_mut().for_each(|live| live.health = assess(&live.object));
        self.with_health = self.scan_for_health().cloned().collect();
    }

    pub(crate) fn disown(&mut self, key: &ResourceKey) {
        if let Some(live) = self.all.get_mut(key).filter(|live| live.owner == Owner::Ours) {
            live.owner = Owner::Nobody;
        }
    }

    /// Returns the sorted keys of the objects that have a health.
    pub(crate) fn keys_with_health(&self) -> impl Iterator<Item = &ResourceKey> + Clone {
        debug_assert!(self.with_health.iter().eq(self.scan_for_health()));
        self.with_health.iter().map(|key| &**key)
    }

    fn scan_for_health(&self) -> impl Iterator<Item = &SharedKey> {
        self.all.iter().filter(|(_, live)| live.health.is_some()).map(|(key, _)| key)
    }

    /// Returns the result of `are_present`. Once it is true, it is not called again until an object is removed.
    pub(crate) fn confirm(&self, known: &KnownPresence, are_present: impl Fn() -> bool) -> bool {
        let mut known = known.0.lock().unwrap_or_else(PoisonError::into_inner);
        let current = Arc::downgrade(&self.since_removal);
        let is_confirmed = known.ptr_eq(&current) || are_present();
        debug_assert_eq!(is_confirmed, are_present());
        if is_confirmed {
            *known = current;
        }
        is_confirmed
    }
}
