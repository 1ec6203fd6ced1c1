//! A minimal Kubernetes API server and Deployment controller, with server-side apply, UIDs, resource versions and
//! deletion.
//!
//! It validates nothing and treats lists as atomic, because the simulation tests the agent's writes and deletions, not
//! the API server.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Map, Value, json};
use windlass_engine::{GroupKind, Kinds, LiveChange, Scope};
use windlass_formats::json;
use windlass_model::manifest::{self, FIELD_MANAGER, OWNER_LABEL, ResourceKey, TRACKING_ANNOTATION};

use super::git::{CLAIM_KIND, CRASHES};

/// The simulated API server of one cluster. Its controllers act after a delay.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The cluster name. It is part of every object UID, which keeps UIDs unique across clusters.
    name: String,
    objects: BTreeMap<ResourceKey, Object>,
    version: u64,
    changes: Vec<LiveChange>,
}

#[derive(Debug)]
struct Object {
    live: Value,
    /// The manifest that the agent last applied, which determines the fields that it owns.
    applied: Option<Value>,
}

/// Returns the resource kinds that every simulated cluster serves.
pub(crate) fn kinds() -> Arc<Kinds> {
    let mut kinds = Kinds::new();
    for kind in ["ConfigMap", "Secret", CLAIM_KIND] {
        kinds.insert(GroupKind::new("", kind), Scope::Namespaced, "v1");
    }
    kinds.insert(GroupKind::new("apps", "Deployment"), Scope::Namespaced, "v1");
    kinds.insert(GroupKind::new("", "Namespace"), Scope::Cluster, "v1");
    Arc::new(kinds)
}

impl Cluster {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), objects: BTreeMap::new(), version: 0, changes: Vec::new() }
    }

    pub(crate) fn get(&self, key: &ResourceKey) -> Option<&Value> {
        self.objects.get(key).map(|object| &object.live)
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = (&ResourceKey, &Value)> {
        self.objects.iter().map(|(key, object)| (key, &object.live))
    }

    /// Returns the changes since the last call, in order.
    pub(crate) fn take_changes(&mut self) -> Vec<LiveChange> {
        std::mem::take(&mut self.changes)
    }

    /// Performs a forced server-side apply, so that the agent owns every field in `manifest`.
    pub(crate) fn apply(&mut self, manifest: &Value) -> Value {
        let key = ResourceKey::of(manifest);
        let known = self.objects.get(&key);
        let mut next = known.map_or_else(|| json!({}), |object| object.live.clone());
        if let Some(before) = known.and_then(|object| object.applied.as_ref()) {
            remove_dropped(&mut next, before, manifest);
        }
        merge(&mut next, manifest);
        let fields = json!([{"manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": owned(manifest)}]);
        json::set(&mut next, &["metadata", "managedFields"], fields);
        self.store(&key, next, Some(manifest.clone()))
    }

    /// Applies a merge patch on behalf of a client other than the agent.
    pub(crate) fn edit(&mut self, key: &ResourceKey, patch: &Value) {
        let Some(object) = self.objects.get(key) else { return };
        let (mut next, applied) = (object.live.clone(), object.applied.clone());
        merge(&mut next, patch);
        self.store(key, next, applied);
    }

    /// Removes the tracking annotation and label from an object, provided that `uid` matches or is `None`.
    pub(crate) fn untrack(&mut self, key: &ResourceKey, uid: Option<&str>) -> Option<Value> {
        let object = self.objects.get(key)?;
        if uid.is_some_and(|uid| uid != self::uid(&object.live)) {
            return None;
        }
        let mut next = object.live.clone();
        json::remove(&mut next, &["metadata", "annotations", TRACKING_ANNOTATION]);
        json::remove(&mut next, &["metadata", "labels", OWNER_LABEL]);
        Some(self.store(key, next, None))
    }

    /// Sets an object's deletion timestamp and returns its UID. Returns `None` if the object is missing or `uid` does
    /// not match.
    pub(crate) fn delete(&mut self, key: &ResourceKey, uid: Option<&str>) -> Option<String> {
        let object = self.objects.get(key)?;
        if uid.is_some_and(|uid| uid != self::uid(&object.live)) {
            return None;
        }
        let (mut next, applied) = (object.live.clone(), object.applied.clone());
        let uid = self::uid(&next).to_owned();
        if json::at(&next, &["metadata", "deletionTimestamp"]).is_none() {
            json::set(&mut next, &["metadata", "deletionTimestamp"], json!("2026-01-01T00:00:00Z"));
            self.store(key, next, applied);
        }
        Some(uid)
    }

    /// Completes the deletion of an object, unless it has been recreated with another UID.
    pub(crate) fn vanish(&mut self, key: &ResourceKey, uid: &str) {
        if self.objects.get(key).is_some_and(|object| self::uid(&object.live) == uid) {
            self.objects.remove(key);
            self.changes.push(LiveChange::Gone { key: key.clone(), uid: uid.to_owned() });
        }
    }

    /// Runs the Deployment controller: all replicas become ready, unless the Deployment is marked as crashing.
    pub(crate) fn settle(&mut self, key: &ResourceKey) {
        let Some(object) = self.objects.get(key).filter(|_| key.kind == "Deployment") else { return };
        let (mut next, applied) = (object.live.clone(), object.applied.clone());
        let number = |path: &[&str]| json::at(&next, path).and_then(Value::as_u64).unwrap_or(1);
        let (generation, replicas) = (number(&["metadata", "generation"]), number(&["spec", "replicas"]));
        let status = json!({
            "observedGeneration": generation, "replicas": replicas, "updatedReplicas": replicas,
            "availableReplicas": replicas, "readyReplicas": replicas,
        });
        let crashed = json!({
            "observedGeneration": generation, "replicas": replicas, "updatedReplicas": replicas,
            "conditions": [{"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}],
        });
        let status = if json::at(&next, &["spec", CRASHES]).is_some() { crashed } else { status };
        json::set(&mut next, &["status"], status);
        self.store(key, next, applied);
    }

    /// Stores an object with a new resource version, unless it is unchanged.
    fn store(&mut self, key: &ResourceKey, mut next: Value, applied: Option<Value>) -> Value {
        let known = self.objects.get(key).map(|object| &object.live);
        if let Some(known) = known {
            if *known == next {
                let same = next.clone();
                self.objects.insert(key.clone(), Object { live: next, applied });
                return same;
            }
            if known.get("spec") != next.get("spec") {
                let generation = json::at(known, &["metadata", "generation"]).and_then(Value::as_u64).unwrap_or(1);
                json::set(&mut next, &["metadata", "generation"], json!(generation + 1));
            }
        } else {
            let uid = format!("{}-{}", self.name, self.version + 1);
            json::set(&mut next, &["metadata", "uid"], json!(uid));
            json::set(&mut next, &["metadata", "generation"], json!(1));
            json::set(&mut next, &["metadata", "creationTimestamp"], json!("2026-01-01T00:00:00Z"));
            if key.kind == CLAIM_KIND {
                json::set(&mut next, &["status", "phase"], json!("Bound"));
            }
        }
        self.version += 1;
        json::set(&mut next, &["metadata", "resourceVersion"], json!(self.version.to_string()));
        self.changes.push(LiveChange::Present(Arc::new(next.clone())));
        self.objects.insert(key.clone(), Object { live: next.clone(), applied });
        next
    }
}

pub(crate) fn uid(object: &Value) -> &str {
    json::text(object, &["metadata", "uid"])
}

/// Returns the Application name in an object's tracking annotation, or an empty string.
pub(crate) fn tracked_by(object: &Value) -> &str {
    let tracking = manifest::annotation(object, TRACKING_ANNOTATION).unwrap_or_default();
    tracking.split(':').next().unwrap_or_default()
}

/// Returns whether `live` has every field of `manifest` with the same value.
pub(crate) fn matches_manifest(live: &Value, manifest: &Value) -> bool {
    match (live, manifest) {
        (Value::Object(live), Value::Object(wanted)) => {
            wanted.iter().all(|(key, wanted)| live.get(key).is_some_and(|live| matches_manifest(live, wanted)))
        }
        (live, wanted) => live == wanted,
    }
}

/// Recursively merges `from` into `into`.
fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from.clone(),
    }
}

/// Removes from `live` the fields that are in the previous manifest `before` but not in the new manifest `now`.
fn remove_dropped(live: &mut Value, before: &Value, now: &Value) {
    let (Value::Object(live), Value::Object(before)) = (live, before) else { return };
    for (key, before) in before {
        match (now.get(key), live.get_mut(key)) {
            (Some(now), Some(live)) => remove_dropped(live, before, now),
            (None, Some(_)) => {
                live.remove(key);
            }
            (_, None) => {}
        }
    }
}

/// Returns the `fieldsV1` entry for the fields that applying `manifest` takes ownership of.
fn owned(manifest: &Value) -> Value {
    let Value::Object(map) = manifest else { return json!({}) };
    let fields: Map<String, Value> = map
        .iter()
        .filter(|(key, _)| !matches!(key.as_str(), "apiVersion" | "kind" | "name" | "namespace"))
        .map(|(key, value)| (format!("f:{key}"), owned(value)))
        .collect();
    Value::Object(fields)
}
