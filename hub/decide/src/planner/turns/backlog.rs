//! Tracks the work that passes have left for later.

use std::collections::BTreeSet;

use windlass_hub_core::state::ObjectKey;
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::Kind,
};

/// The resources that a new target lacks.
#[derive(Clone, Debug)]
pub struct Removal {
    pub bundle: Digest,
    pub resources: Vec<ResourceKey>,
}

/// The Applications and ApplicationSets with unfinished work.
#[derive(Debug, Default)]
pub struct Backlog {
    pass: u64,
    running: BTreeSet<ObjectKey>,
    /// The objects that this pass has not started.
    waiting: BTreeSet<ObjectKey>,
    /// The objects that the last pass did not start.
    earlier: BTreeSet<ObjectKey>,
}

impl Backlog {
    #[must_use]
    pub const fn pass(&self) -> u64 {
        self.pass
    }

    pub fn begin_pass(&mut self) {
        self.pass += 1;
        self.earlier = std::mem::take(&mut self.waiting);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    /// Records that this pass wants an object and does not start it.
    pub fn wait(&mut self, key: ObjectKey) {
        self.waiting.insert(key);
    }

    /// Records that an object waits for another reason. It stays in the backlog if it was waiting already.
    pub fn keep_waiting(&mut self, key: ObjectKey) {
        if self.earlier.contains(&key) {
            self.wait(key);
        }
    }

    /// Records that the work for an object continues in the background.
    pub fn start(&mut self, key: ObjectKey) {
        self.earlier.remove(&key);
        self.running.insert(key);
    }

    /// Records the end of an object's work. If `heirs` must wait in this pass, they take its place.
    pub fn finish(&mut self, key: &ObjectKey, heirs: impl IntoIterator<Item = ObjectKey>) {
        if self.running.remove(key) || self.earlier.remove(key) {
            self.earlier.extend(heirs);
        }
    }

    /// Records the end of an Application's work in the background. It may have missed the commits of later passes.
    pub fn finish_batched(&mut self, key: ObjectKey) {
        self.running.remove(&key);
        self.waiting.insert(key);
    }

    /// Records that an object's work was cancelled, and is still wanted.
    pub fn cancel(&mut self, key: ObjectKey) {
        self.running.remove(&key);
        self.earlier.insert(key.clone());
        self.waiting.insert(key);
    }

    #[must_use]
    pub fn is_running(&self, key: &ObjectKey) -> bool {
        self.running.contains(key)
    }

    /// Returns whether an Application's stored target is about to be replaced.
    #[must_use]
    pub fn is_unfinished(&self, name: &NamespacedName) -> bool {
        let key = ObjectKey::application(name);
        self.is_running(&key) || self.waiting.contains(&key)
    }

    /// Returns the Applications whose stored target is about to be replaced.
    pub fn applications(&self) -> impl Iterator<Item = &NamespacedName> {
        self.unfinished().filter(|key| key.kind == Kind::Application).map(|key| &key.name)
    }

    /// Returns the Applications and ApplicationSets that are running in the background or waiting.
    pub fn unfinished(&self) -> impl Iterator<Item = &ObjectKey> {
        self.running.iter().chain(&self.waiting)
    }
}
