//! The object store of the simulated cluster. It assigns UIDs, resource versions and generations, handles finalizers,
//! and queues watch events and the objects to reconcile.

mod index;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_formats::{
    json::{self, text},
    time::Millis,
};
use windlass_model::{
    ids,
    manifest::{self, ResourceKey},
};

use self::index::Index;
use crate::action::{LiveChange, Propagation};

/// The objects of a simulated cluster.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) now: Millis,
    objects: BTreeMap<ResourceKey, Arc<Value>>,
    index: Index,
    /// The keys of the objects, present or deleted, whose controllers have not seen all changes that concern them.
    pub(super) stale: BTreeSet<ResourceKey>,
    /// The creation time of each object by UID. `creationTimestamp` lacks the millisecond precision that the
    /// controllers need.
    born: BTreeMap<String, Millis>,
    seed: u64,
    pub(super) version: u64,
    uids: u64,
    /// The keys with an undelivered watch event, oldest first and without duplicates.
    changed: VecDeque<ResourceKey>,
    queued: BTreeSet<ResourceKey>,
    /// The UIDs of deleted objects whose watch event has not been delivered yet.
    buried: BTreeMap<ResourceKey, String>,
}

impl Store {
    pub(super) fn new(seed: u64, now: Millis) -> Self {
        Self {
            now,
            objects: BTreeMap::new(),
            index: Index::default(),
            stale: BTreeSet::new(),
            born: BTreeMap::new(),
            seed,
            version: 0,
            uids: 0,
            changed: VecDeque::new(),
            queued: BTreeSet::new(),
            buried: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, key: &ResourceKey) -> Option<&Arc<Value>> {
        self.objects.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ResourceKey, &Arc<Value>)> {
        self.objects.iter()
    }

    /// Returns the objects of one kind, sorted by namespace and name.
    pub(super) fn of_kind<'a>(
        &'a self,
        group: &'a str,
        kind: &'a str,
    ) -> impl Iterator<Item = (&'a ResourceKey, &'a Arc<Value>)> {
        let first = ResourceKey { group: group.to_owned(), kind: kind.to_owned(), ..ResourceKey::default() };
        self.objects.range(first..).take_while(move |(key, _)| key.group == group && key.kind == kind)
    }

    pub(super) fn with_uid(&self, uid: &str) -> Option<&Arc<Value>> {
        self.objects.get(self.index.key_of(uid)?)
    }

    /// Returns the objects that have a deletion timestamp.
    pub(super) fn terminating(&self) -> impl Iterator<Item = (&ResourceKey, &Arc<Value>)> {
        self.index.terminating.iter().filter_map(|key| self.objects.get_key_value(key))
    }

    pub(super) fn born(&self, object: &Value) -> Millis {
        self.born.get(text(object, &["metadata", "uid"])).copied().unwrap_or(self.now)
    }

    /// Stores an object and returns the stored version. Writing an unchanged object has no effect.
    pub(super) fn put(&mut self, key: &ResourceKey, mut object: Value) -> Arc<Value> {
        let old = self.objects.get(key);
        if old.is_some_and(|old| **old == object) {
            return old.cloned().unwrap_or_default();
        }
        self.version += 1;
        let version = self.version.to_string();
        json::set(&mut object, &["metadata", "resourceVersion"], Value::from(version));
        if let Some(old) = old {
            let generation = json::at(old, &["metadata", "generation"]).and_then(Value::as_u64).unwrap_or(1);
            let changed = spec(old) != spec(&object);
            json::set(&mut object, &["metadata", "generation"], Value::from(generation + u64::from(changed)));
        } else {
            self.uids += 1;
            let random = (u128::from(self.seed) << 64 | u128::from(self.uids))
                .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            let uid = ids::uuid_v4(random.to_be_bytes());
            json::set(&mut object, &["metadata", "uid"], Value::from(uid.as_str()));
            json::set(&mut object, &["metadata", "generation"], Value::from(1));
            json::set(&mut object, &["metadata", "creationTimestamp"], Value::from(self.now.rfc3339()));
            self.born.insert(uid, self.now);
        }
        let finished = crate::tracking::is_terminating(&object) && manifest::finalizers(&object).is_empty();
        let object = Arc::new(object);
        if let Some(old) = self.objects.insert(key.clone(), Arc::clone(&object)) {
            self.index.remove(key, &old);
            self.mark_stale(key, &old);
        }
        self.index.insert(key, &object);
        self.mark_stale(key, &object);
        self.queue_change(key);
        if finished {
            self.remove_object(key);
        }
        object
    }

    pub(super) fn put_status(&mut self, key: &ResourceKey, status: Value) {
        let Some(old) = self.objects.get(key).filter(|old| old.get("status") != Some(&status)) else { return };
        let mut object = (**old).clone();
        json::set(&mut object, &["status"], status);
        self.put(key, object);
    }

    pub(super) fn delete(&mut self, key: &ResourceKey, propagation: Propagation) {
        let Some(live) = self.objects.get(key).cloned() else { return };
        if crate::tracking::is_terminating(&live) {
            return;
        }
        let mut waiting = manifest::finalizers(&live);
        match propagation {
            Propagation::Foreground if self.has_dependents(&live) => waiting.push(FOREGROUND),
            Propagation::Foreground | Propagation::Background => {}
            Propagation::Orphan => self.orphan_dependents(&live),
        }
        // A namespace is removed only after all objects in it.
        if key.kind == "Namespace" && key.group.is_empty() {
            waiting.push(NAMESPACE);
        }
        if waiting.is_empty() {
            self.remove_object(key);
            return;
        }
        let mut object = (*live).clone();
        json::set(&mut object, &["metadata", "deletionTimestamp"], Value::from(self.now.rfc3339()));
        json::set(&mut object, &["metadata", "finalizers"], json!(waiting));
        self.put(key, object);
    }

    /// Removes a finalizer. A terminating object is deleted when its last finalizer is removed.
    pub(super) fn release(&mut self, key: &ResourceKey, finalizer: &str) {
        let Some(live) = self.objects.get(key) else { return };
        let mut rest = manifest::finalizers(live);
        rest.retain(|it| *it != finalizer);
        let mut object = (**live).clone();
        json::set(&mut object, &["metadata", "finalizers"], json!(rest));
        self.put(key, object);
    }

    fn remove_object(&mut self, key: &ResourceKey) {
        if let Some(object) = self.objects.remove(key) {
            self.version += 1;
            let uid = text(&object, &["metadata", "uid"]).to_owned();
            self.born.remove(&uid);
            self.index.remove(key, &object);
            self.mark_stale(key, &object);
            self.queue_change(key);
            self.buried.insert(key.clone(), uid);
        }
    }

    /// Marks the objects that a change of `object` concerns: itself, its dependents, and two levels of its controllers.
    pub(super) fn mark_stale(&mut self, key: &ResourceKey, object: &Value) {
        let mut concerned = self.dependents(object);
        for (key, controller) in self.controllers_of(key, object) {
            concerned.push(key.clone());
            concerned.extend(self.controllers_of(key, controller).into_iter().map(|(key, _)| key.clone()));
        }
        self.stale.insert(key.clone());
        self.stale.extend(concerned);
    }

    /// Returns an object's owners, and the workloads that would give its name to an object of their own.
    fn controllers_of(&self, key: &ResourceKey, object: &Value) -> Vec<(&ResourceKey, &Arc<Value>)> {
        let kinds: &[&str] = match (&*key.group, &*key.kind) {
            ("", "Pod") => &["ReplicaSet", "StatefulSet", "DaemonSet"],
            ("apps", "ReplicaSet") => &["Deployment"],
            _ => &[],
        };
        let name = key.name.rsplit_once('-').map_or("", |(name, _)| name);
        let named = kinds.iter().map(|kind| ResourceKey {
            group: "apps".to_owned(),
            kind: (*kind).to_owned(),
            namespace: key.namespace.clone(),
            name: name.to_owned(),
        });
        let owners = owner_uids(object).into_iter().filter_map(|uid| self.index.key_of(uid).cloned());
        let keys: BTreeSet<ResourceKey> = named.chain(owners).collect();
        keys.iter().filter_map(|key| self.objects.get_key_value(key)).collect()
    }

    fn queue_change(&mut self, key: &ResourceKey) {
        if self.queued.insert(key.clone()) {
            self.changed.push_back(key.clone());
        }
    }

    pub(super) fn poll_change(&mut self) -> Option<LiveChange> {
        let key = self.changed.pop_front()?;
        self.queued.remove(&key);
        let buried = self.buried.remove(&key);
        match self.objects.get(&key) {
            Some(object) => Some(LiveChange::Present(Arc::clone(object))),
            None => Some(LiveChange::Gone { key, uid: buried.unwrap_or_default() }),
        }
    }

    /// Returns the keys of the objects that have an owner reference to `owner`.
    pub(super) fn dependents(&self, owner: &Value) -> Vec<ResourceKey> {
        self.dependents_of_uid(text(owner, &["metadata", "uid"]))
    }

    pub(super) fn dependents_of_uid(&self, uid: &str) -> Vec<ResourceKey> {
        self.index.dependents(uid).cloned().collect()
    }

    fn has_dependents(&self, owner: &Value) -> bool {
        !self.dependents(owner).is_empty()
    }

    fn orphan_dependents(&mut self, owner: &Value) {
        for key in self.dependents(owner) {
            if let Some(object) = self.objects.get(&key) {
                let mut object = (**object).clone();
                json::remove(&mut object, &["metadata", "ownerReferences"]);
                self.put(&key, object);
            }
        }
    }

    /// Returns whether an object has owners, all of which have been deleted.
    pub(super) fn is_abandoned(&self, key: &ResourceKey) -> bool {
        let owners = self.objects.get(key).map(|object| owner_uids(object)).unwrap_or_default();
        !owners.is_empty() && owners.iter().all(|uid| self.index.key_of(uid).is_none())
    }
}

/// Returns the UIDs in `metadata.ownerReferences`.
pub(super) fn owner_uids(object: &Value) -> Vec<&str> {
    let owners = json::at(object, &["metadata", "ownerReferences"]).and_then(Value::as_array);
    owners.into_iter().flatten().map(|owner| text(owner, &["uid"])).collect()
}

/// Returns the top-level fields whose changes increment `metadata.generation`.
fn spec(object: &Value) -> Vec<(&String, &Value)> {
    let map = object.as_object().into_iter().flatten();
    map.filter(|(key, _)| !matches!(key.as_str(), "metadata" | "status")).collect()
}

/// The finalizer that foreground deletion adds.
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that keeps a namespace until it is empty.
pub(super) const NAMESPACE: &str = "kubernetes";
