//! Creates, replaces and deletes API objects, following Kubernetes' rules for UID, generation, resourceVersion,
//! finalizers and immutable metadata.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    manifest,
    resource::{ClusterSpec, DELETION_APPROVED_ANNOTATION, Kind, RESOURCES_FINALIZER},
};

use super::{Transaction, applications::specs::UserRequests, not_found, plural};
use crate::{
    command::{Part, Rejection, Write},
    effect::{Change, ChangeType, Effect},
    feature::Feature,
    gating::Rolling,
    ownership::ORPHAN_FINALIZER,
    state::{ClusterRecord, ObjectKey, ObjectRecord, ParsedFields},
    status::reconciled_at,
};

/// Metadata fields that clients cannot set.
const OWN_METADATA: [&str; 4] = ["uid", "creationTimestamp", "deletionTimestamp", "generation"];

/// The name of the Secret that stores the hub's accounts.
const ACCOUNTS: &str = "windlass-accounts";
const MANAGERS: &[&str] = &["metadata", "managedFields"];

impl Transaction {
    pub(super) fn write_all(&mut self, writes: &[Write]) -> Result<(), Rejection> {
        for write in writes {
            self.write(write)?;
        }
        self.settle();
        Ok(())
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), Rejection> {
        match write {
            Write::Create { key, uid, body, sealed } => self.create(key, uid, body, sealed.clone()),
            Write::Replace { key, part, body, sealed } => self.replace(key, *part, body, sealed.clone()),
            Write::Delete { key } => self.delete(key),
        }
    }

    fn create(&mut self, key: &ObjectKey, uid: &str, body: &str, sealed: Option<Vec<u8>>) -> Result<(), Rejection> {
        if self.state.object(key).is_some() {
            return Err(Rejection::AlreadyExists { kind: plural(key.kind), name: key.name.name.clone() });
        }
        self.check_namespace(key)?;
        let mut value = json_of(key, body)?;
        self.check_cluster_servers(key, &value)?;
        if key.kind.info().status {
            json::remove(&mut value, &["status"]);
        }
        json::remove(&mut value, &["metadata", "deletionTimestamp"]);
        json::set(&mut value, &["metadata", "uid"], json!(uid));
        json::set(&mut value, &["metadata", "generation"], json!(1));
        json::set(&mut value, &["metadata", "creationTimestamp"], json!(self.wall.rfc3339()));
        let requests = UserRequests::of(&value);
        self.note_group_additions(key, &Value::Null, &value);
        self.put(key, value, sealed);
        self.note_requests(key, uid, &UserRequests::default(), &requests);
        self.after_write(key, uid);
        Ok(())
    }

    fn replace(&mut self, key: &ObjectKey, part: Part, body: &str, sealed: Option<Vec<u8>>) -> Result<(), Rejection> {
        let record = self.state.object(key).cloned().ok_or_else(|| not_found(key))?;
        let mut old = record.value();
        let mut new = json_of(key, body)?;
        if key.kind == Kind::Application && part == Part::Main && old.get("spec") != new.get("spec") {
            reconciled_at::advance(&mut old, &self.state, (&key.name, &record), self.wall);
        }
        let mut is_taken_back = false;
        match part {
            Part::Status => {
                let status = json::remove(&mut new, &["status"]).unwrap_or_default();
                let managers = json::remove(&mut new, MANAGERS);
                new = old.clone();
                json::set(&mut new, &["status"], status);
                if let Some(managers) = managers {
                    json::set(&mut new, MANAGERS, managers);
                }
            }
            Part::Main => {
                self.check_cluster_servers(key, &new)?;
                self.check_own_replace(key, &old, &new)?;
                self.check_rollout(key, &old, &new)?;
                self.legacy_check_replace(key, &old, &new)?;
                self.check_group_keys(key, &old, &new)?;
                self.note_group_write(key, &old, &mut new);
                self.keep_clusters_private(key, &old, &mut new);
                let project = |value| json::text(value, &["spec", "project"]);
                if key.kind == Kind::Cluster && self.state.has(Feature::MovedClusters) && project(&old) != project(&new)
                {
                    // The previous project's users must not be able to take over the cluster with an unused join token.
                    self.forget_tokens(|token| token.cluster == record.uid && token.redeemed_by.is_none());
                }
                keep_server_fields(&old, &mut new, key.kind.info().status);
                if record.deleting {
                    self.date_deletion_approval(&old, &mut new);
                } else {
                    self.note_cascade_edit(key, &record.uid, &old, &new);
                }
                is_taken_back = self.cancel_pending_operation(key, &old, &mut new);
                if main_part(&old) != main_part(&new) {
                    self.note_source_edit(key, &record.uid, &old, &new);
                    let generation = json::at(&old, &["metadata", "generation"]).and_then(Value::as_u64).unwrap_or(1);
                    json::set(&mut new, &["metadata", "generation"], json!(generation.saturating_add(1)));
                    if key.kind == Kind::ApplicationSet && self.state.has(Feature::FreshSetConditions) {
                        // The conditions described the previous spec.
                        json::remove(&mut new, &["status", "conditions"]);
                    }
                }
            }
        }
        let deleted = record.deleting && manifest::finalizers(&new).is_empty();
        if deleted && !self.is_nonempty_namespace(key) {
            self.remove(key);
        } else {
            let requests = UserRequests::of(&new);
            self.put(key, new, sealed.or_else(|| record.sealed.clone()));
            self.note_requests(key, &record.uid, &UserRequests::of(&old), &requests);
            self.finish_group_removals(key, &old);
        }
        self.after_write(key, &record.uid);
        if is_taken_back {
            self.release_after_refusal(&key.name);
        }
        // Earlier state versions do not support decisions, and store the annotation like any other.
        let is_decided = key.kind == Kind::Rollout && part == Part::Main && self.state.has(Feature::Decisions);
        match (is_decided, self.state.has_legacy_rollouts()) {
            (false, _) => Ok(()),
            (true, true) => self.legacy_decision(key),
            (true, false) => self.queue_action(key),
        }
    }

    fn delete(&mut self, key: &ObjectKey) -> Result<(), Rejection> {
        let record = self.state.object(key).cloned().ok_or_else(|| not_found(key))?;
        self.may_delete(key)?;
        self.check_own_delete(key)?;
        self.legacy_check_delete(key)?;
        self.check_unfinished(key)?;
        self.check_restrained_delete(key, &record)?;
        self.note_deletion(key, &record);
        let mut value = record.value();
        if self.state.has(Feature::ReversedDeletion) && !record.deleting && is_reversed(key, &record, &value) {
            // The finalizer keeps the ApplicationSet until its Applications have been deleted step by step.
            let list =
                manifest::finalizers(&value).into_iter().chain([RESOURCES_FINALIZER]).map(str::to_owned).collect();
            manifest::set_finalizers(&mut value, list);
        }
        if manifest::finalizers(&value).is_empty() && !self.is_nonempty_namespace(key) {
            self.remove(key);
        } else if !record.deleting {
            json::set(&mut value, &["metadata", "deletionTimestamp"], json!(self.wall.rfc3339()));
            json::set(&mut value, &["metadata", "deletionGracePeriodSeconds"], json!(0));
            if self.state.has(Feature::DeletionConsent) {
                // Remove an earlier approval. Timestamps have whole seconds, so it could be mistaken for approval of
                // this deletion.
                json::remove(&mut value, &["metadata", "annotations", DELETION_APPROVED_ANNOTATION]);
            }
            self.put(key, value, record.sealed.clone());
            self.leave_when_deleted(key);
        } else if !self.is_hub_write && self.is_held(&value) {
            // An explicit deletion by a user ends the undelete period.
            self.end_undelete_period(key, &record);
        }
        self.after_write(key, &record.uid);
        Ok(())
    }

    /// Rejects a change to the spec of a Rollout, which is immutable.
    fn check_rollout(&self, key: &ObjectKey, old: &Value, new: &Value) -> Result<(), Rejection> {
        if key.kind != Kind::Rollout
            || !self.state.has(Feature::FixedRollouts)
            || is_equal_ignoring_nulls(
                json::at(old, &["spec"]).unwrap_or(&Value::Null),
                json::at(new, &["spec"]).unwrap_or(&Value::Null),
            )
        {
            return Ok(());
        }
        Err(Rejection::Invalid(
            "spec: it says what is released, and cannot be changed: see windlass rollout --help".to_owned(),
        ))
    }

    fn may_delete(&self, key: &ObjectKey) -> Result<(), Rejection> {
        let name = key.name.name.as_str();
        match key.kind {
            Kind::Namespace if name == "default" || name == self.state.control_namespace() => Err(
                Rejection::Forbidden(format!("namespaces {name:?} is forbidden: this namespace may not be deleted")),
            ),
            Kind::Secret if name == ACCOUNTS && key.name.namespace == self.state.control_namespace() => {
                Err(Rejection::Forbidden(format!(
                    "secrets {name:?} is forbidden: it holds the accounts; without it nobody gets in again"
                )))
            }
            Kind::AppProject if name == "default" && key.name.namespace == self.state.control_namespace() => {
                Err(Rejection::Forbidden("the project \"default\" cannot be deleted".to_owned()))
            }
            _ => Ok(()),
        }
    }

    fn check_namespace(&self, key: &ObjectKey) -> Result<(), Rejection> {
        if !key.kind.info().namespaced {
            return Ok(());
        }
        let namespace = ObjectKey::new(Kind::Namespace, "", key.name.namespace.as_str());
        let record = self.state.object(&namespace).ok_or_else(|| not_found(&namespace))?;
        if record.deleting {
            let (kind, name, inside) = (plural(key.kind), &key.name.name, &key.name.namespace);
            return Err(Rejection::Forbidden(format!(
                "{kind} \"{name}\" is forbidden: unable to create new content in namespace {inside} because it is being \
                 terminated"
            )));
        }
        Ok(())
    }

    /// Returns whether `key` is a Namespace that still contains objects.
    fn is_nonempty_namespace(&self, key: &ObjectKey) -> bool {
        key.kind == Kind::Namespace
            && self.state.objects.iter().any(|(inside, _)| inside.name.namespace == key.name.name)
    }

    /// Rejects a Cluster that lists a server URL which another Cluster already uses.
    fn check_cluster_servers(&self, key: &ObjectKey, value: &Value) -> Result<(), Rejection> {
        if key.kind != Kind::Cluster {
            return Ok(());
        }
        let servers = |value: &Value| -> Vec<String> {
            let spec = serde_json::from_value::<ClusterSpec>(value.get("spec").cloned().unwrap_or_default());
            spec.map(|spec| spec.servers).unwrap_or_default()
        };
        let claimed = servers(value);
        if claimed.is_empty() {
            return Ok(());
        }
        for (other, record) in self.state.objects(Kind::Cluster, None).filter(|(other, _)| *other != key) {
            // Parsing thousands of Clusters for each new one would take minutes.
            let mut shared = claimed.iter().filter(|url| self.state.may_list_server(record, url));
            if let Some(url) = shared.find(|url| servers(&record.value()).contains(url)) {
                let owner = &other.name.name;
                return Err(Rejection::Invalid(format!(
                    "spec.servers: {url} belongs to the cluster {owner:?} already"
                )));
            }
        }
        Ok(())
    }

    /// Stores an object with the next resource version, unless it is unchanged.
    pub(crate) fn put(&mut self, key: &ObjectKey, mut value: Value, sealed: Option<Vec<u8>>) {
        let previous = self.state.object(key).cloned();
        self.set_version_label(key, &mut value, previous.as_deref());
        if let Some(previous) = &previous {
            json::set(&mut value, &["metadata", "resourceVersion"], json!(previous.revision.to_string()));
            let text = to_text(&value);
            if text == previous.body && sealed == previous.sealed && !self.touched.contains(key) {
                return;
            }
        }
        self.touched.remove(key);
        let revision = self.next_revision();
        json::set(&mut value, &["metadata", "resourceVersion"], json!(revision.to_string()));
        let object = self.state.sharing_metadata(key, record(&value, revision, sealed));
        self.state.insert_object(key.clone(), Arc::clone(&object));
        if previous.is_none() && self.unfinished.contains(key) {
            return;
        }
        let previous = previous.filter(|_| !self.unfinished.remove(key));
        let change = if previous.is_some() { ChangeType::Modified } else { ChangeType::Added };
        self.effects.push(Effect::Object(Change { change, key: key.clone(), revision, object, previous }));
    }

    /// Removes an object. The watch event contains its last content with the resource version of the deletion.
    pub(super) fn remove(&mut self, key: &ObjectKey) {
        let Some(previous) = self.state.object(key).cloned() else { return };
        let mut value = previous.value();
        self.note_removed_project(key, &value);
        let revision = self.next_revision();
        json::set(&mut value, &["metadata", "resourceVersion"], json!(revision.to_string()));
        let object = Arc::new(record(&value, revision, previous.sealed.clone()));
        self.state.remove_object(key);
        self.state.holds.objects.remove_mut(key);
        if key.kind == Kind::Application {
            self.state.sync_counters.applications.remove_mut(&key.name);
            self.state.freezes.applications.remove_mut(&key.name);
            self.state.freezes.unannounced.remove_mut(&key.name);
        }
        if key.kind == Kind::Cluster {
            self.remember_removed_names(&value);
        }
        let (change, previous) = (ChangeType::Deleted, Some(previous));
        self.effects.push(Effect::Object(Change { change, key: key.clone(), revision, object, previous }));
    }

    fn next_revision(&mut self) -> windlass_model::ids::StateRevision {
        self.state.meta.revision = self.state.meta.revision.next();
        self.state.meta.revision
    }

    /// Updates the records that depend on an object, after the object was written or deleted.
    fn after_write(&mut self, key: &ObjectKey, uid: &str) {
        let exists = self.state.object(key).is_some_and(|record| record.uid == uid);
        if matches!(key.kind, Kind::Application | Kind::ApplicationSet | Kind::AppProject) {
            self.governed = None;
        }
        self.legacy_write(key, exists);
        match key.kind {
            Kind::Cluster if exists => {
                if self.state.cluster(uid).is_none() {
                    let record = ClusterRecord { name: key.name.name.clone(), ..ClusterRecord::default() };
                    self.state.insert_cluster(uid.to_owned(), record);
                }
                self.dirty_clusters.insert(uid.to_owned());
                self.follow_air_gap(uid);
                self.state.clone().assignments_of(uid).for_each(|(name, _)| self.follow_cluster_freezes(name, None));
            }
            Kind::Cluster => self.forget_cluster(uid),
            Kind::Application if self.state.object(key).is_some_and(|record| record.deleting) => {
                self.begin_deletion(&key.name);
            }
            Kind::Application if !exists => self.forget_application(&key.name, uid),
            Kind::ApplicationSet if !exists => drop(self.state.sets.remove_mut(uid)),
            Kind::Rollout if !exists => drop(self.state.rollouts.remove_mut(&key.name)),
            _ => {}
        }
    }
}

/// Returns whether an object is an ApplicationSet that deletes its Applications in reverse step order and has no
/// finalizer for that yet.
fn is_reversed(key: &ObjectKey, record: &ObjectRecord, value: &Value) -> bool {
    let known = manifest::finalizers(value);
    key.kind == Kind::ApplicationSet
        && !known.iter().any(|name| [RESOURCES_FINALIZER, ORPHAN_FINALIZER].contains(name))
        && Rolling::of(record).is_ok_and(|rolling| rolling.is_some_and(|rolling| rolling.deletes_in_reverse()))
}

/// Removes Argo CD's resource finalizers, which the hub handles itself.
pub(super) fn drop_resource_finalizers(value: &mut Value) {
    let Some(Value::Array(list)) = value.pointer_mut("/metadata/finalizers") else { return };
    list.retain(|entry| !entry.as_str().is_some_and(|name| name.starts_with(RESOURCES_FINALIZER)));
    if list.is_empty() {
        json::remove(value, &["metadata", "finalizers"]);
    }
}

/// Parses the body of a write, checks that its name matches `key`, and sets its namespace.
pub(super) fn json_of(key: &ObjectKey, body: &str) -> Result<Value, Rejection> {
    let mut value: Value = serde_json::from_str(body)
        .map_err(|error| Rejection::Invalid(format!("{key}: the body is not JSON: {error}")))?;
    if !value.is_object() {
        return Err(Rejection::Invalid(format!("{key}: the body is not an object")));
    }
    if json::text(&value, &["metadata", "name"]) != key.name.name {
        return Err(Rejection::Invalid(format!("{key}: metadata.name is another name")));
    }
    if key.kind.info().namespaced {
        json::set(&mut value, &["metadata", "namespace"], json!(key.name.namespace));
    } else {
        json::remove(&mut value, &["metadata", "namespace"]);
    }
    Ok(value)
}

/// Copies the metadata that clients cannot set from `old` to `new`, and also the status if `status` is true.
fn keep_server_fields(old: &Value, new: &mut Value, status: bool) {
    for field in OWN_METADATA {
        match json::at(old, &["metadata", field]) {
            Some(value) => json::set(new, &["metadata", field], value.clone()),
            None => {
                json::remove(new, &["metadata", field]);
            }
        }
    }
    if status {
        match old.get("status") {
            Some(value) => json::set(new, &["status"], value.clone()),
            None => {
                json::remove(new, &["status"]);
            }
        }
    }
}

/// Returns the top-level fields whose change increments `metadata.generation`.
fn main_part(value: &Value) -> BTreeMap<&String, &Value> {
    let fields = value.as_object().into_iter().flatten();
    fields.filter(|(name, _)| !matches!(name.as_str(), "metadata" | "status")).collect()
}

/// Returns the compact JSON of a value. It is faster than `to_string`, which writes through a formatter.
fn to_text(value: &Value) -> String {
    // Serializing JSON values cannot fail.
    serde_json::to_string(value).unwrap_or_default()
}

fn record(value: &Value, revision: windlass_model::ids::StateRevision, sealed: Option<Vec<u8>>) -> ObjectRecord {
    let labels = value.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten();
    let owners = value.pointer("/metadata/ownerReferences").and_then(Value::as_array).into_iter().flatten();
    ObjectRecord {
        uid: json::text(value, &["metadata", "uid"]).to_owned(),
        revision,
        generation: json::at(value, &["metadata", "generation"]).and_then(Value::as_u64).unwrap_or_default(),
        labels: Arc::new(labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()),
        owners: owners.map(|owner| json::text(owner, &["uid"]).to_owned()).collect(),
        deleting: json::at(value, &["metadata", "deletionTimestamp"]).is_some(),
        body: to_text(value).into(),
        sealed,
        known: ParsedFields::default(),
    }
}

/// Returns whether two JSON values are equal when a null field is treated as absent, because clients omit null fields.
fn is_equal_ignoring_nulls(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old.keys().chain(new.keys()).all(|key| {
            is_equal_ignoring_nulls(old.get(key).unwrap_or(&Value::Null), new.get(key).unwrap_or(&Value::Null))
        }),
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_equal_ignoring_nulls(old, new))
        }
        (old, new) => old == new,
    }
}
