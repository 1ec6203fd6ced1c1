//! Tracks the work that passes have left for later.

mod older_agents;

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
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
    /// The number of the pass that read the target's commit.
    pub pass: u64,
    /// The time at which the target was found.
    pub found_at: Millis,
}

/// The Applications and ApplicationSets with unfinished work, each with the number of the first pass that wanted it.
#[derive(Debug, Default)]
pub struct Backlog {
    pass: u64,
    running: BTreeMap<ObjectKey, u64>,
    /// The objects that this pass has not started.
    waiting: BTreeMap<ObjectKey, u64>,
    /// The objects that the last pass did not start.
    earlier: BTreeMap<ObjectKey, u64>,
    held: BTreeMap<NamespacedName, Removal>,
}

impl Backlog {
    #[must_use]
    pub const fn pass(&self) -> u64 {
        self.pass
    }

    /// Starts a pass. `is_retried` tests whether a held Application will be planned again.
    pub fn begin_pass(&mut self, is_retried: impl Fn(&NamespacedName) -> bool) {
        self.pass += 1;
        self.earlier = std::mem::take(&mut self.waiting);
        self.held.retain(|name, _| is_retried(name));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty() && self.held.is_empty()
    }

    /// Records that this pass wants an object and does not start it.
    pub fn wait(&mut self, key: ObjectKey) {
        let since = self.earlier.get(&key).copied().unwrap_or(self.pass);
        self.waiting.insert(key, since);
    }

    /// Records that an object waits for another reason. It keeps its place if it was waiting already.
    pub fn keep_waiting(&mut self, key: ObjectKey) {
        if self.earlier.contains_key(&key) {
            self.wait(key);
        }
    }

    /// Records that the work for an object continues in the background.
    pub fn start(&mut self, key: ObjectKey) {
        let since = self.earlier.remove(&key).unwrap_or(self.pass);
        self.running.entry(key).or_insert(since);
    }

    /// Records the end of an object's work. If `heirs` must wait or run in the background in this pass, they take its place.
    pub fn finish(&mut self, key: &ObjectKey, heirs: impl IntoIterator<Item = ObjectKey>) {
        let Some(since) = self.running.remove(key).or_else(|| self.earlier.remove(key)) else { return };
        for heir in heirs {
            self.earlier.entry(heir).and_modify(|own| *own = since.min(*own)).or_insert(since);
        }
    }

    /// Records the end of an Application's work that began in the pass `began`. If it is still wanted, it may have missed
    /// the commits of every later pass.
    pub fn finish_batched(&mut self, key: ObjectKey, began: u64) {
        self.running.remove(&key);
        self.waiting.insert(key, began + 1);
    }

    /// Records that an object's work was cancelled, and is still wanted.
    pub fn cancel(&mut self, key: ObjectKey) {
        let since = self.running.remove(&key).unwrap_or(self.pass);
        self.earlier.insert(key.clone(), since);
        self.waiting.insert(key, since);
    }

    #[must_use]
    pub fn is_running(&self, key: &ObjectKey) -> bool {
        self.running.contains_key(key)
    }

    #[must_use]
    pub fn is_held(&self, name: &NamespacedName) -> bool {
        self.held.contains_key(name)
    }

    /// Returns whether an Application's stored target is about to be replaced.
    #[must_use]
    pub fn is_unfinished(&self, name: &NamespacedName) -> bool {
        let key = ObjectKey::application(name);
        self.is_running(&key) || self.waiting.contains_key(&key) || self.is_held(name)
    }

    /// Returns the Applications whose stored target is about to be replaced.
    pub fn applications(&self) -> impl Iterator<Item = &NamespacedName> {
        let keys = self.unfinished().filter(|key| key.kind == Kind::Application);
        keys.map(|key| &key.name).chain(self.held.keys())
    }

    /// Records that an Application has a result that need not wait.
    pub fn release(&mut self, name: &NamespacedName) {
        self.held.remove(name);
    }

    /// Returns the Applications and ApplicationSets that are running in the background or waiting.
    pub fn unfinished(&self) -> impl Iterator<Item = &ObjectKey> {
        self.running.keys().chain(self.waiting.keys())
    }
}
