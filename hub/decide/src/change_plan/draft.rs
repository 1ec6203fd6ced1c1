//! A private copy of the state, to which a plan applies the commands that the hub would commit after the merge.

pub(super) mod commands;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    Command, Envelope, ObjectKey, ObjectRecord, Rejection, Reply, State,
    app_of_apps::DEPTH_MAX,
    command::{Part, Write},
    ownership::by_set,
};
use windlass_model::{
    ids::{NamespacedName, RequestId},
    manifest,
    resource::{APPROVED_ANNOTATION, ApplicationSetSpec, ClusterSecret, Kind, WITHHELD_ANNOTATION},
};

use super::{Finding, ProblemType};
use crate::{
    planner::{
        cluster_secrets, owners, regeneration,
        removal_gate::{Dependents, RemovalGate, SYNC_OPTIONS},
        sets,
    },
    settings::{
        kind_of,
        validate::{Scope, prune, validate},
    },
    status::wording,
};

/// The maximum number of comparisons per generator run: a move, an approval and an adoption each need another one.
const COMPARISONS_MAX: usize = 4;
/// The maximum number of garbage collection passes after one deletion. Each deletes hundreds of objects.
const COLLECTIONS_MAX: usize = 1_000;

/// The state as it would be after the merge. It shares all unchanged records with the live state.
#[derive(Clone, Debug)]
pub struct Draft {
    state: State,
    /// The number of request IDs and UIDs that have been used.
    serial: u128,
    /// The objects that commands have changed since [`Self::take_changed`].
    changed: BTreeSet<ObjectKey>,
    /// The Applications that another ApplicationSet than their owner generates, each with that ApplicationSet.
    claims: BTreeMap<ObjectKey, ObjectKey>,
    /// The Applications that each deferred ApplicationSet has dropped, and whose deletion a gate delays.
    gated_drops: BTreeMap<ObjectKey, Vec<ObjectKey>>,
    /// The subject of the commands that the hub would propose.
    subject: &'static str,
    /// The names of the Clusters that have got a join token.
    invited: BTreeSet<String>,
    /// The objects that the commands of API requests name.
    named: BTreeSet<ObjectKey>,
}

/// The authorization of a parent's writes.
pub trait ParentGate {
    /// Checks that `parent` may apply a manifest at all.
    ///
    /// # Errors
    /// Fails if it may not.
    fn admit(state: &State, parent: &NamespacedName, key: &ObjectKey, manifest: &Value) -> Result<(), String>;

    /// Sets the fields of `new` that depend on its writer, and authorizes the change. `None` is a missing object.
    ///
    /// # Errors
    /// Fails if `parent` lacks a right.
    fn authorize_write(
        state: &State,
        parent: &NamespacedName,
        key: &ObjectKey,
        change: (Option<&Value>, Option<&mut Value>),
    ) -> Result<(), String>;
}

/// The result of applying a generator run to a [`Draft`].
#[derive(Debug, Default)]
pub struct SetChanges {
    pub findings: Vec<Finding>,
    /// Whether another owner has an Application with a generated name. It may release that Application later.
    pub has_conflicts: bool,
    /// Whether nothing was applied, because a gate gives other owners time to take over the dropped Applications. Apply the
    /// run again after theirs. An ApplicationSet is deferred only once.
    pub is_deferred: bool,
}

impl Draft {
    #[must_use]
    pub fn of(live: &State) -> Self {
        let (changed, claims, gated_drops, invited, named) = Default::default();
        let subject = windlass_hub_core::restraint::PLAN_SUBJECT;
        Self { state: live.clone(), serial: 0, changed, claims, gated_drops, subject, invited, named }
    }

    /// Returns the state of a new hub to which an administrator has applied `objects`, for checks that have no hub. An object
    /// without a namespace is in the control namespace.
    ///
    /// # Errors
    /// Returns the reason for which the state rejects an object.
    pub fn of_objects(control_namespace: &str, objects: &[Value]) -> Result<Self, String> {
        let mut draft = Self::of(&State::default());
        let uids = ["a", "b", "c"].map(str::to_owned).to_vec();
        draft.apply(Command::Bootstrap { cluster_id: "draft".to_owned(), trust_domain: "draft".to_owned(), uids })?;
        draft.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION })?;
        if control_namespace != draft.state.control_namespace() {
            let (name, uids) = (control_namespace.to_owned(), ["d", "e"].map(str::to_owned));
            draft.apply(Command::SetControlNamespace { name, uids })?;
        }
        for (kind, object) in objects.iter().filter_map(|object| Some((kind_of(object)?, object))) {
            let namespace = match manifest::namespace(object) {
                _ if !kind.info().namespaced => "",
                "" => control_namespace,
                own => own,
            };
            let mut object = object.clone();
            if !namespace.is_empty() {
                let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
                draft.put(ObjectKey::new(Kind::Namespace, "", namespace), &body)?;
                json::set(&mut object, &["metadata", "namespace"], json!(namespace));
            }
            let key = ObjectKey::new(kind, namespace, manifest::name(&object));
            draft.put(key.clone(), &object)?;
            let secret =
                ClusterSecret::read(&object).filter(|_| kind == Kind::Secret && namespace == control_namespace);
            if let Some((secret, record)) = secret.zip(draft.state.object(&key).cloned()) {
                let uid = format!("cluster-{}", draft.serial);
                draft.write(cluster_secrets::plan(&draft.state, &key, &record, &secret, uid))?;
            }
        }
        Ok(draft)
    }

    fn put(&mut self, key: ObjectKey, object: &Value) -> Result<(), String> {
        let body = object.to_string();
        self.write(vec![match self.state.object(&key) {
            Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
            None => Write::Create { key, uid: format!("planned-{}", self.serial), body, sealed: None },
        }])
    }

    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Returns the objects that were written or deleted since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<ObjectKey> {
        std::mem::take(&mut self.changed)
    }

    fn apply(&mut self, command: Command) -> Result<(), String> {
        self.serial += 1;
        let envelope = Envelope {
            // The state ignores a request ID that it remembers, and the states of tests count theirs from 1.
            request: RequestId((!self.serial).to_le_bytes()),
            subject: self.subject.to_owned(),
            source: String::new(),
            proposed_at: self.state.meta().wall,
            preconditions: Vec::new(),
            command,
        };
        self.apply_envelope(&envelope).map(drop).map_err(|it| wording::translate(&it.to_string()).into_owned())
    }

    fn apply_envelope(&mut self, envelope: &Envelope) -> Result<Reply, Rejection> {
        let applied = self.state.apply(envelope);
        for effect in applied.effects {
            if let windlass_hub_core::Effect::Object(change) = effect {
                self.changed.insert(change.key);
            }
        }
        applied.result
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<(), String> {
        regeneration::batches(writes).into_iter().try_for_each(|writes| self.apply(Command::Write { writes }))
    }

    /// Returns whether a parent's sync refuses unknown fields of a manifest.
    fn validates(&self, parent: &NamespacedName, manifest: &Value) -> bool {
        let has = |option| manifest::annotation_has(manifest, SYNC_OPTIONS, option);
        let parent = self.state.object(&ObjectKey::application(parent)).map(|it| it.value_without_status());
        let options = parent.as_ref().and_then(|it| json::at(it, &["spec", "syncPolicy", "syncOptions"])?.as_array());
        let is_off = has("Validate=false") || options.into_iter().flatten().any(|it| it == "Validate=false");
        has("Validate=true") || !is_off
    }

    /// Applies a manifest with the rights of an app-of-apps parent. `previous` is its manifest before the change.
    ///
    /// # Errors
    /// Returns the reason for which the hub would reject the manifest.
    pub fn apply_manifest<Gate: ParentGate>(
        &mut self,
        parent: &NamespacedName,
        key: &ObjectKey,
        previous: Option<&Value>,
        manifest: &Value,
    ) -> Result<(), String> {
        Gate::admit(&self.state, parent, key, manifest)?;
        if let Some(field) = prune(key.kind, Scope::Main, &mut manifest.clone()).first()
            && self.validates(parent, manifest)
        {
            return Err(format!("{key} has the unknown field \"{field}\""));
        }
        let mut stored = self.state.object(key).map(|record| record.value());
        if let Some(secret) = stored.as_mut().filter(|_| key.kind == Kind::Secret) {
            // A plan cannot decrypt the stored values, so it assumes those of the previous manifest.
            merge(secret, None, previous.unwrap_or(manifest));
        }
        let mut value = stored.clone().unwrap_or_else(|| json!({}));
        merge(&mut value, previous, manifest);
        json::set(&mut value, &["metadata", "namespace"], json!(key.name.namespace));
        prune(key.kind, Scope::Main, &mut value);
        Gate::authorize_write(&self.state, parent, key, (stored.as_ref(), Some(&mut value)))?;
        if key.kind == Kind::Secret {
            // A plan uses only the credentials and clusters of the live state.
            return Ok(());
        }
        let known = stored.as_ref().and_then(|stored| validate(key, Scope::Main, stored).err()).unwrap_or_default();
        let errors = validate(key, Scope::Main, &value).err().unwrap_or_default();
        let errors: Vec<String> = errors.iter().filter(|it| !known.contains(it)).map(ToString::to_string).collect();
        if !errors.is_empty() {
            return Err(format!("{key} is invalid: {}", wording::translate(&errors.join("; "))));
        }
        let (key, body) = (key.clone(), value.to_string());
        self.write(vec![match stored {
            Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
            None => Write::Create { key, uid: format!("planned-{}", self.serial), body, sealed: None },
        }])
    }

    /// Deletes an object that `parent` no longer has a manifest for, unless another parent has taken it over.
    ///
    /// # Errors
    /// Returns the reason for which the hub would reject the deletion.
    pub fn prune<Gate: ParentGate>(&mut self, parent: &NamespacedName, key: &ObjectKey) -> Result<(), String> {
        let Some(record) = self.state.object(key).cloned() else { return Ok(()) };
        if record.parent(self.state.control_namespace()) != Some(parent) {
            return Ok(());
        }
        Gate::authorize_write(&self.state, parent, key, (Some(&record.value()), None))?;
        self.hand_over(key)?;
        self.write(vec![Write::Delete { key: key.clone() }])?;
        if key.kind != Kind::ApplicationSet {
            return Ok(());
        }
        for _ in 0..COLLECTIONS_MAX {
            let steps = owners::collect(&self.state);
            if steps.is_empty() {
                break;
            }
            steps.into_iter().try_for_each(|step| self.write(step.writes))?;
        }
        // A deletion in reverse order waits for the agents after each step.
        let members = self.state.applications_owned_by(&record.uid, &key.name.namespace);
        let left = members.filter(|(_, member)| !member.deleting);
        let deletions = left.map(|(key, _)| Write::Delete { key: key.clone() }).collect();
        self.write(deletions)
    }

    /// Gives the claimed Applications below an object to their new owners, if a gate leaves time for that.
    fn hand_over(&mut self, pruned: &ObjectKey) -> Result<(), String> {
        let gate = RemovalGate::new(&self.state);
        if gate.obstacle(pruned, Dependents::Deleted).is_none() {
            return Ok(());
        }
        let leaving = BTreeSet::from_iter(gate.deleted_with(pruned, Dependents::Deleted, |_| false));
        let adopt = |key: &ObjectKey| {
            let record = self.state.object(key).filter(|it| *key != *pruned && it.owner_flags().has_application_set)?;
            let owner = self.claims.get(key).cloned().or_else(|| sets::new_parent(&self.state, record));
            self.adoption(key, &owner.filter(|owner| !leaving.contains(owner))?)
        };
        let writes = leaving.iter().filter_map(adopt).collect();
        self.write(writes)
    }

    /// Returns the other ApplicationSets that may already generate an Application that `set` drops. Such a set reports an error.
    #[must_use]
    pub fn rivals_of(&self, set: &ObjectKey) -> Vec<ObjectKey> {
        let sets = self.state.objects(Kind::ApplicationSet, Some(set.name.namespace.as_str()));
        let failing = sets.filter(|(key, it)| *key != set && set_error(&it.value()).is_some());
        failing.map(|(key, _)| key.clone()).collect()
    }

    /// Returns whether a run generates one of the gated Applications that `set` has dropped.
    #[must_use]
    pub fn takes_dropped(&self, set: &ObjectKey, run: &GeneratorRun) -> bool {
        let dropped: BTreeSet<&str> =
            self.gated_drops.get(set).into_iter().flatten().map(|key| key.name.name.as_str()).collect();
        run.result.iter().flatten().any(|it| dropped.contains(it.name.as_str()))
    }

    /// Gives the gated Applications that were dropped to the ApplicationSets that claim them. Returns whether any has moved.
    fn hand_over_dropped(&mut self) -> Result<bool, String> {
        let dropped = self.gated_drops.values().flatten();
        let writes: Vec<Write> = dropped.filter_map(|key| self.adoption(key, self.claims.get(key)?)).collect();
        self.gated_drops.values_mut().for_each(|dropped| dropped.retain(|key| !self.claims.contains_key(key)));
        let has_moved = !writes.is_empty();
        self.write(writes).map(|()| has_moved)
    }

    /// Returns the write that gives a generated Application to another ApplicationSet or to a parent.
    fn adoption(&self, key: &ObjectKey, owner: &ObjectKey) -> Option<Write> {
        let is_set = owner.kind == Kind::ApplicationSet;
        let references = if is_set { by_set(owner, &self.state.object(owner)?.uid) } else { json!([]) };
        let mut value = self.state.object(key).filter(|record| !record.deleting)?.value();
        json::set(&mut value, &["metadata", "ownerReferences"], references);
        Some(Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None })
    }

    /// Applies a generator run. If the deletion safeguard blocks it, reports that and continues as if it were approved.
    pub fn apply_generated(&mut self, key: &ObjectKey, spec: &ApplicationSetSpec, run: &GeneratorRun) -> SetChanges {
        let mut changes = SetChanges::default();
        let before = self.state.object(key).map(|set| set.value()).unwrap_or_default();
        for _ in 0..COMPARISONS_MAX {
            match self.compare(key, spec, run, &before, &mut changes) {
                Ok(true) => {}
                Ok(false) => break,
                Err(rejection) => {
                    changes.findings.push(Finding::new(ProblemType::Denied, rejection));
                    break;
                }
            }
        }
        changes.findings.dedup();
        changes
    }

    /// Compares a run with the stored Applications and applies the difference. Returns whether to compare again.
    fn compare(
        &mut self,
        key: &ObjectKey,
        spec: &ApplicationSetSpec,
        run: &GeneratorRun,
        before: &Value,
        changes: &mut SetChanges,
    ) -> Result<bool, String> {
        let Some(set) = self.state.object(key).cloned() else { return Ok(false) };
        let (wall, serial) = (self.state.meta().wall, &mut self.serial);
        let plan = sets::plan_without_gates(&self.state, key, &set, spec, run, wall, || {
            *serial += 1;
            format!("planned-{serial}")
        });
        let is_adopting = plan.writes.len() > plan.written.len()
            || plan.first.iter().any(|command| matches!(command, Command::Undelete { .. }));
        self.claims.retain(|_, set| *set != *key);
        self.claims.extend(plan.claimed.into_iter().map(|application| (application, key.clone())));
        changes.has_conflicts = !plan.taken.is_empty();
        let gate = RemovalGate::new(&self.state);
        let dropped = plan.dropped.iter().flatten();
        let dropped =
            dropped.map(|it| ObjectKey::new(Kind::Application, key.name.namespace.as_str(), it.name.as_str()));
        let gated: Vec<ObjectKey> = dropped.filter(|it| gate.obstacle(it, Dependents::Deleted).is_some()).collect();
        let was_deferred = self.gated_drops.contains_key(key);
        changes.is_deferred = !was_deferred && !gated.is_empty();
        if was_deferred || changes.is_deferred {
            self.gated_drops.insert(key.clone(), gated);
        }
        let has_moved = self.hand_over_dropped()?;
        if has_moved || changes.is_deferred {
            return Ok(!changes.is_deferred);
        }
        plan.first.into_iter().try_for_each(|command| self.apply(command))?;
        self.write(plan.writes)?;
        self.write(plan.report)?;
        if plan.approves_previews {
            return Ok(true);
        }
        let mut after = self.state.object(key).map(|set| set.value()).unwrap_or_default();
        let Some(message) = set_error(&after) else { return Ok(is_adopting) };
        if set_error(before) == Some(message) {
            changes.findings.push(Finding::new(ProblemType::Existing, message));
            return Ok(is_adopting);
        }
        let annotation = |name| json::text(&after, &["metadata", "annotations", name]).to_owned();
        let (approval, approved) = (annotation(WITHHELD_ANNOTATION), annotation(APPROVED_ANNOTATION));
        if run.result.is_err() || approval.is_empty() {
            changes.findings.push(Finding::new(ProblemType::Error, message));
            return Ok(is_adopting);
        }
        if approval == approved {
            // A paused rollout blocks the change even with an approval.
            return Ok(false);
        }
        changes.findings.push(Finding::new(ProblemType::ApprovalRequired, message));
        json::set(&mut after, &["metadata", "annotations", APPROVED_ANNOTATION], json!(approval));
        self.write(vec![Write::Replace { key: key.clone(), part: Part::Main, body: after.to_string(), sealed: None }])?;
        Ok(true)
    }

    /// Removes and returns the objects of `due` that have no ancestor in `due`, which could still change them.
    pub fn take_topmost(&self, due: &mut BTreeSet<ObjectKey>) -> Vec<ObjectKey> {
        let sets: BTreeMap<&str, &ObjectKey> =
            self.state.objects(Kind::ApplicationSet, None).map(|(key, set)| (set.uid.as_str(), key)).collect();
        let above = |key: &ObjectKey| {
            let record: &ObjectRecord = self.state.object(key)?;
            let set = record.owners.iter().find_map(|uid| sets.get(uid.as_str())).map(|set| (*set).clone());
            set.or_else(|| record.parent(self.state.control_namespace()).map(ObjectKey::application))
        };
        let is_waiting = |key: &ObjectKey| {
            let ancestors = std::iter::successors(above(key), above).take(2 * DEPTH_MAX);
            ancestors.take_while(|ancestor| ancestor != key).any(|ancestor| due.contains(&ancestor))
        };
        let mut topmost: Vec<ObjectKey> = due.iter().filter(|key| !is_waiting(key)).cloned().collect();
        if topmost.is_empty() {
            // Tracking annotations can form a cycle.
            topmost.extend(due.iter().cloned());
        }
        for key in &topmost {
            due.remove(key);
        }
        topmost
    }
}

/// Returns an object unless it is missing or being deleted.
#[must_use]
pub fn living<'a>(state: &'a State, key: &ObjectKey) -> Option<&'a Arc<ObjectRecord>> {
    state.object(key).filter(|record| !record.deleting)
}

/// Returns the fields of an Application that a manifest or template sets.
#[must_use]
pub fn declared(application: &Value) -> Value {
    let mut kept =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "spec": application.get("spec")});
    for field in ["name", "namespace", "labels", "annotations", "finalizers"] {
        if let Some(value) = json::at(application, &["metadata", field]) {
            json::set(&mut kept, &["metadata", field], value.clone());
        }
    }
    kept
}

/// Returns the message of an ApplicationSet's `ErrorOccurred` condition, if that is true.
pub(super) fn set_error(set: &Value) -> Option<&str> {
    let conditions = json::at(set, &["status", "conditions"])?.as_array()?;
    let is_error = |it: &&Value| json::text(it, &["type"]) == "ErrorOccurred" && json::text(it, &["status"]) == "True";
    conditions.iter().find(is_error).map(|condition| json::text(condition, &["message"]))
}

/// Merges `wanted` into `stored`, and removes the fields that only `previous` has. Fields of other managers are kept.
pub(crate) fn merge(stored: &mut Value, previous: Option<&Value>, wanted: &Value) {
    let (Value::Object(fields), Value::Object(new)) = (&mut *stored, wanted) else {
        return stored.clone_from(wanted);
    };
    let empty = json!({});
    for (name, old) in previous.and_then(Value::as_object).into_iter().flatten() {
        let Some(field) = fields.get_mut(name).filter(|_| !new.contains_key(name)) else { continue };
        merge(field, Some(old), &empty);
        if *field == empty {
            fields.remove(name);
        }
    }
    for (name, value) in new {
        merge(fields.entry(name).or_insert(Value::Null), previous.and_then(|old| old.get(name)), value);
    }
}
