//! The objects of a simulated cluster, its controllers, and the log of changes that watches read.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::sync::watch;

use crate::{
    blueprint::{BROKEN_FOR_USERS, Field, Slot, is_broken},
    history::{Event, Recorder},
    manifests::{REGISTRY, merge, merged},
    views::{number, text},
    worker::PodSpec,
};

const POD: &str = "/spec/template/spec";
const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// The address of an object. An empty namespace or name selects all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) plural: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Key {
    fn contains(&self, other: &Self) -> bool {
        self.plural == other.plural && (self.namespace.is_empty() || self.namespace == other.namespace)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Create,
    Replace,
    /// A server-side apply: a merge that can create the object. It replaces the Pod of a template, which has no other
    /// writer and is the only place where the story's manifests drop a field.
    Apply,
    /// A merge patch, which only users send.
    Patch,
}

/// The `reason` of a refused request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Refusal {
    NotFound,
    AlreadyExists,
    Conflict,
    Invalid,
}

#[derive(Debug)]
pub(super) struct Store {
    cluster: String,
    recorder: Recorder,
    objects: BTreeMap<Key, Value>,
    /// The watch events of the episode, with their resource versions.
    changes: Vec<(u64, Key, Value)>,
    version: watch::Sender<u64>,
}

impl Store {
    pub(super) fn new(cluster: &str, recorder: Recorder) -> Self {
        let version = watch::Sender::new(1);
        Self { cluster: cluster.to_owned(), recorder, objects: BTreeMap::new(), changes: Vec::new(), version }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    pub(super) fn get(&self, key: &Key) -> Result<Value, Refusal> {
        self.objects.get(key).cloned().ok_or(Refusal::NotFound)
    }

    pub(super) fn list(&self, collection: &Key, selector: &str) -> Value {
        let listed = self.objects.iter().filter(|(key, object)| collection.contains(key) && selects(selector, object));
        json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": self.version.borrow().to_string()},
            "items": Vec::from_iter(listed.map(|(_, object)| object))})
    }

    /// Returns the watch events after `version` as lines, and advances `version`.
    pub(super) fn changes(&self, collection: &Key, selector: &str, version: &mut u64) -> String {
        let after = std::mem::replace(version, *self.version.borrow());
        let newer = self.changes.iter().skip(self.changes.partition_point(|(at, ..)| *at <= after));
        newer
            .filter(|(_, key, event)| {
                collection.contains(key) && event.get("object").is_some_and(|it| selects(selector, it))
            })
            .map(|(.., event)| format!("{event}\n"))
            .collect()
    }

    pub(super) fn write(&mut self, key: &Key, write: Write, body: &Value, is_dry_run: bool) -> Result<Value, Refusal> {
        if !body.is_object() {
            return Err(Refusal::Invalid);
        }
        let old = self.objects.get(key);
        let expected = text(body, "/metadata/resourceVersion");
        if old.is_some_and(|old| !expected.is_empty() && expected != text(old, "/metadata/resourceVersion")) {
            return Err(Refusal::Conflict);
        }
        let mut new = match (write, old) {
            (Write::Create, Some(_)) => return Err(Refusal::AlreadyExists),
            (Write::Replace | Write::Patch, None) => return Err(Refusal::NotFound),
            (Write::Create | Write::Apply, None) => merged(body.clone(), &self.initial_fields(key)),
            (Write::Apply | Write::Patch, Some(old)) => merged(old.clone(), body),
            (Write::Replace, Some(old)) => {
                let kept = |name| old.pointer(name).cloned();
                let metadata = json!({"uid": kept("/metadata/uid"), "generation": kept("/metadata/generation")});
                merged(body.clone(), &json!({"metadata": metadata, "status": kept("/status")}))
            }
        };
        if let Some((stored, applied)) = new.pointer_mut(POD).zip(body.pointer(POD)).filter(|_| write == Write::Apply) {
            stored.clone_from(applied);
        }
        if let Some(old) = old.filter(|old| old.get("spec") != new.get("spec")) {
            merge(&mut new, &json!({"metadata": {"generation": number(old, "/metadata/generation") + 1}}));
        }
        if is_dry_run || old == Some(&new) {
            return Ok(new);
        }
        self.record(key, Some(&new), write != Write::Patch);
        let change = if old.is_some() { "MODIFIED" } else { "ADDED" };
        Ok(self.commit(key, change, new))
    }

    pub(super) fn delete(&mut self, key: &Key, options: &Value, is_dry_run: bool) -> Result<Value, Refusal> {
        let object = self.get(key)?;
        let uid = text(options, "/preconditions/uid");
        if !uid.is_empty() && uid != text(&object, "/metadata/uid") {
            return Err(Refusal::Conflict);
        }
        if is_dry_run {
            return Ok(object);
        }
        if key.plural == "namespaces" {
            let contents: Vec<Key> = self.objects.keys().filter(|it| it.namespace == key.name).cloned().collect();
            for content in contents {
                self.delete(&content, &Value::Null, false)?;
            }
        }
        self.record(key, None, true);
        let object = self.commit(key, "DELETED", object);
        self.objects.remove(key);
        Ok(object)
    }

    pub(super) fn images(&self, namespace: &str) -> Vec<String> {
        let changes =
            self.changes.iter().filter(|(_, key, _)| key.plural == "deployments" && key.namespace == namespace);
        let objects = changes.filter_map(|(_, _, change)| change.get("object"));
        let mut images: Vec<String> = objects.map(|object| text(object, IMAGE).to_owned()).collect();
        images.dedup();
        images
    }

    /// Reports a changed Deployment as ready, or as past its progress deadline if its image is broken.
    pub(super) fn update_deployment_status(&mut self, key: &Key) {
        let Ok(object) = self.get(key) else { return };
        let (generation, replicas) = (number(&object, "/metadata/generation"), number(&object, "/spec/replicas"));
        if generation == number(&object, "/status/observedGeneration") {
            return;
        }
        let image = text(&object, IMAGE);
        let (ready, status, reason) = if is_broken(image, &self.cluster) {
            (0, "False", "ProgressDeadlineExceeded")
        } else {
            let slots = self.slots(key).filter(|slot| slot.field.is_image());
            slots.for_each(|slot| self.recorder.record(Event::Ready { slot, image: image.to_owned() }));
            (replicas, "True", "NewReplicaSetAvailable")
        };
        let status = json!({"observedGeneration": generation, "replicas": replicas, "updatedReplicas": replicas,
            "readyReplicas": ready, "availableReplicas": ready,
            "conditions": [{"type": "Available", "status": status}, {"type": "Progressing", "status": status, "reason": reason}]});
        self.commit(key, "MODIFIED", merged(object, &json!({"status": status})));
    }

    /// Ends a new Pod, which fails if its image is broken.
    pub(super) fn finish_hook(&mut self, key: &Key) {
        let Some(pod) = self.get(key).ok().filter(|pod| pod.get("status").is_none()) else { return };
        let Some(slot) = Slot::within(&self.cluster, &key.namespace, Field::Web) else { return };
        let image = text(&pod, "/spec/containers/0/image").to_owned();
        let phase = if is_broken(&image, &self.cluster) { "Failed" } else { "Succeeded" };
        self.recorder.record(Event::HookRan { slot, image });
        self.commit(key, "MODIFIED", merged(pod, &json!({"status": {"phase": phase}})));
    }

    /// Ends a new Job, which fails if its namespace runs an image that is broken for users.
    pub(super) fn finish_job(&mut self, key: &Key) {
        let Some(job) = self.get(key).ok().filter(|job| job.get("status").is_none()) else { return };
        let has_failed = self
            .objects
            .iter()
            .any(|(other, object)| other.namespace == key.namespace && text(object, IMAGE).ends_with(BROKEN_FOR_USERS));
        let condition = json!({"type": if has_failed { "Failed" } else { "Complete" }, "status": "True"});
        self.commit(key, "MODIFIED", merged(job, &json!({"status": {"conditions": [condition]}})));
    }

    /// Returns the result of the cluster's check.
    pub(super) fn serves_users(&self) -> bool {
        !self.objects.values().any(|object| text(object, IMAGE).ends_with(BROKEN_FOR_USERS))
    }

    fn initial_fields(&self, key: &Key) -> Value {
        let status = match key.plural.as_str() {
            "persistentvolumeclaims" => Some(json!({"phase": "Bound"})),
            "namespaces" => Some(json!({"phase": "Active"})),
            // A real API server does the same. Without a status, a CronJob is Progressing.
            "cronjobs" => Some(json!({})),
            _ => None,
        };
        let uid = format!("{}-{}", self.cluster, *self.version.borrow());
        let namespace = Some(&key.namespace).filter(|namespace| !namespace.is_empty());
        json!({"metadata": {"uid": uid, "generation": 1, "namespace": namespace, "creationTimestamp": "2025-01-01T00:00:00Z"},
            "status": status})
    }

    /// Stores an object with a new resource version, and wakes the watches.
    fn commit(&mut self, key: &Key, change: &str, mut object: Value) -> Value {
        let version = *self.version.borrow() + 1;
        merge(&mut object, &json!({"metadata": {"resourceVersion": version.to_string()}}));
        // Agents renew their Lease every few seconds, and never watch it.
        if key.plural != "leases" {
            self.changes.push((version, key.clone(), json!({"type": change, "object": object})));
        }
        self.objects.insert(key.clone(), object.clone());
        self.version.send_replace(version);
        object
    }

    fn slots(&self, key: &Key) -> impl Iterator<Item = Slot> {
        let fields = Field::OF_SHOP
            .into_iter()
            .chain([Field::Database, Field::Volume])
            .filter(|field| field.object() == key.name);
        fields.filter_map(|field| Slot::within(&self.cluster, &key.namespace, field))
    }

    /// Records the values that change if `new` replaces the stored object.
    fn record(&self, key: &Key, new: Option<&Value>, is_sync: bool) {
        if key.plural == "secrets" && key.name == REGISTRY && new.is_some() {
            self.recorder.record(Event::SecretArrived(self.cluster.clone()));
        }
        for slot in self.slots(key) {
            let read = |object: &Value| match slot.field {
                Field::Web | Field::Side | Field::Own | Field::Database => text(object, IMAGE).to_owned(),
                Field::Replicas => number(object, "/spec/replicas").to_string(),
                Field::Claim | Field::Volume => "present".to_owned(),
                Field::Settings => text(object, "/data/value").to_owned(),
                Field::Worker => PodSpec(object.pointer(POD).cloned().unwrap_or_default()).version(),
            };
            let value = new.map(read);
            if value != self.objects.get(key).map(read) {
                self.recorder.record(Event::Wrote { slot, value, is_sync });
            }
        }
    }
}

/// Returns whether an object matches a label selector with the terms `KEY`, `!KEY` and `KEY=VALUE`.
fn selects(selector: &str, object: &Value) -> bool {
    let label = |key: &str| object.pointer("/metadata/labels").and_then(|labels| labels.get(key)?.as_str());
    selector.split(',').filter(|term| !term.is_empty()).all(|term| {
        match (term.strip_prefix('!'), term.split_once('=')) {
            (Some(key), _) => label(key).is_none(),
            (None, Some((key, value))) => label(key) == Some(value),
            (None, None) => label(term).is_some(),
        }
    })
}
