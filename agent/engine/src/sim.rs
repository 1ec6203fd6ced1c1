//! An in-memory simulation of an API server and its controllers, in virtual time. It is used by the demo, the chaos
//! tests and the unit tests.
//!
//! It implements server-side apply with field ownership, preconditions, finalizers, garbage collection, namespaces,
//! workloads whose Pods become ready after a delay, Jobs, CRDs and fault injection. It never reads a clock:
//! [`SimulatedCluster::advance`] sets the time. The same calls always produce the same state, including UIDs.

mod apply;
mod controllers;
mod faults;
mod store;
mod validate;

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::{self, FIELD_MANAGER, OWNER_LABEL, ResourceKey, TRACKING_ANNOTATION};

pub use self::faults::{Delays, Faults};
use self::{controllers::Schedule, store::Store};
use crate::{
    action::{Apply, ApplyMode, DryRun, Failure, FailureReason, LiveChange, Outcome, Propagation, Work},
    diff,
    discovery::{GroupKind, Kinds, Scope},
    hook, scope,
};

/// An in-memory Kubernetes cluster that runs in virtual time.
#[derive(Clone, Debug)]
pub struct SimulatedCluster {
    store: Store,
    kinds: Arc<Kinds>,
    /// The kinds that CRDs have added.
    custom: BTreeSet<GroupKind>,
    schedule: Schedule,
    /// The injected faults.
    pub faults: Faults,
    /// The simulated durations, such as the time until a Pod is ready.
    pub delays: Delays,
}

impl SimulatedCluster {
    /// Returns a cluster with one node and the namespaces `default` and `kube-system`. UIDs are derived from `seed`.
    #[must_use]
    pub fn new(seed: u64, now: Millis) -> Self {
        let mut cluster = Self {
            store: Store::new(seed, now),
            kinds: Arc::new(built_in()),
            custom: BTreeSet::new(),
            schedule: Schedule::default(),
            faults: Faults::default(),
            delays: Delays::default(),
        };
        for name in ["default", "kube-system"] {
            let namespace = serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            // Creating a namespace cannot fail.
            let _ = cluster.apply(&namespace, "kube-apiserver", DryRun::No);
        }
        cluster.advance(now);
        cluster
    }

    /// Advances the virtual time to `now` and runs the controllers. An earlier time does not move the clock back.
    pub fn advance(&mut self, now: Millis) {
        controllers::advance(self, now);
    }

    /// Returns the next time at which a controller has work to do.
    #[must_use]
    pub fn next_event_at(&self) -> Option<Millis> {
        controllers::next_event_at(self)
    }

    /// Returns the cluster's virtual time.
    #[must_use]
    pub const fn now(&self) -> Millis {
        self.store.now
    }

    /// Returns the served kinds, including those of CRDs.
    #[must_use]
    pub fn kinds(&self) -> Arc<Kinds> {
        Arc::clone(&self.kinds)
    }

    /// Serves an additional kind without a CRD, such as one of the hub's own kinds.
    pub fn serve(&mut self, kind: GroupKind, scope: Scope, version: &str) {
        Arc::make_mut(&mut self.kinds).insert(kind, scope, version);
    }

    #[must_use]
    pub fn get(&self, key: &ResourceKey) -> Option<&Arc<Value>> {
        self.store.get(key)
    }

    /// Returns the objects of a kind, sorted by namespace and name.
    #[must_use]
    pub fn list(&self, kind: &GroupKind) -> Vec<Arc<Value>> {
        self.store.of_kind(&kind.group, &kind.kind).map(|(_, object)| Arc::clone(object)).collect()
    }

    /// Returns all objects, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&ResourceKey, &Arc<Value>)> {
        self.store.iter()
    }

    /// Returns the next watch event. Several changes to one object are combined into one event with its latest state.
    pub fn poll_change(&mut self) -> Option<LiveChange> {
        self.store.poll_change()
    }

    /// Performs an action as the API server would. [`Work::RefreshKinds`] and [`Work::Persist`] only return
    /// [`Outcome::Done`], because the caller handles them.
    pub fn perform(&mut self, work: &Work) -> Outcome {
        if let Some(message) = &self.faults.down
            && !matches!(work, Work::Persist(_))
        {
            return Outcome::Failed(Failure::new(FailureReason::Unavailable, message));
        }
        let result = match work {
            Work::Observe { kind, keys, .. } => Ok(Outcome::Observed(self.observe(kind, keys))),
            Work::RefreshKinds | Work::Persist(_) => Ok(Outcome::Done),
            Work::Apply(apply) => self.perform_apply(apply).map(Outcome::Applied),
            Work::Delete { key, uid, propagation, .. } => self.delete(key, uid.as_deref(), *propagation),
            Work::Untrack { key, uid } => self.untrack(key, uid.as_deref()),
            Work::LetGo { key, uid } => self.release(key, uid.as_deref()),
            Work::Pods { owner, uid, .. } => Ok(Outcome::Observed(controllers::pods_of(self, owner, uid))),
        };
        result.unwrap_or_else(Outcome::Failed)
    }

    fn observe(&self, kind: &GroupKind, keys: &[ResourceKey]) -> Vec<Arc<Value>> {
        let mut objects = self.list(kind);
        objects.retain(|object| {
            manifest::annotation(object, TRACKING_ANNOTATION).is_some() || keys.contains(&ResourceKey::of(object))
        });
        objects
    }

    fn perform_apply(&mut self, apply: &Apply) -> Result<Arc<Value>, Failure> {
        let exists = self.store.get(&apply.key).is_some();
        let apply = &self.scaled(apply);
        if apply.mode == ApplyMode::Create {
            // As in Kubernetes, a validation error takes precedence over "already exists".
            self.admit(&apply.manifest)?;
        }
        if apply.takes_over
            && apply.dry_run == DryRun::No
            && let Some(live) = self.store.get(&apply.key)
            && let Some(patch) = crate::takeover::takeover(live, &apply.manifest, apply.reclaimed.as_deref())
        {
            self.patch(&apply.key, &patch, FIELD_MANAGER)?;
        }
        match apply.mode {
            ApplyMode::ServerSide | ApplyMode::ClientSide => self.apply(&apply.manifest, FIELD_MANAGER, apply.dry_run),
            ApplyMode::Create if exists => {
                let message = format!("{} {:?} already exists", plural(&apply.key.kind), apply.key.name);
                Err(Failure::new(FailureReason::AlreadyExists, message))
            }
            ApplyMode::Create => self.apply(&apply.manifest, FIELD_MANAGER, apply.dry_run),
            ApplyMode::Replace => self.replace(&apply.manifest, FIELD_MANAGER, apply.dry_run),
            ApplyMode::Recreate(_) if exists && apply.dry_run != DryRun::No => {
                self.admit(&apply.manifest)?;
                Ok(Arc::clone(&apply.manifest))
            }
            ApplyMode::Recreate(_) => {
                if exists {
                    self.admit(&apply.manifest)?;
                    self.delete(&apply.key, None, Propagation::Background)?;
                }
                self.apply(&apply.manifest, FIELD_MANAGER, apply.dry_run)
            }
        }
    }

    /// Returns the write with the live replica count if an autoscaler targets the object, as the agent would send it.
    fn scaled(&self, apply: &Apply) -> Apply {
        let mut apply = apply.clone();
        let key = Some(apply.key.clone());
        let autoscalers = scope::AUTOSCALERS.into_iter().flat_map(|(group, kind)| self.store.of_kind(group, kind));
        let mut autoscalers = autoscalers.filter(|(_, it)| scope::autoscaled(it) == key);
        if apply.may_be_scaled
            && let Some(live) = self.store.get(&apply.key)
            && autoscalers.any(|(_, it)| diff::controls_replicas(it, &apply.manifest, live))
        {
            diff::keep_replicas(Arc::make_mut(&mut apply.manifest), live);
        }
        apply
    }

    /// Applies a manifest with forced server-side apply.
    ///
    /// # Errors
    /// Returns the error that a real API server would return.
    pub fn apply(&mut self, manifest: &Value, manager: &str, dry_run: DryRun) -> Result<Arc<Value>, Failure> {
        let key = self.admit(manifest)?;
        let live = self.store.get(&key).cloned();
        let merged = apply::server_side(live.as_deref(), manifest, manager, self.store.now);
        validate::change(live.as_deref(), &merged)?;
        Ok(self.write(&key, merged, dry_run))
    }

    /// Replaces an object, or creates it if it does not exist.
    ///
    /// # Errors
    /// Returns the error that a real API server would return.
    pub fn replace(&mut self, manifest: &Value, manager: &str, dry_run: DryRun) -> Result<Arc<Value>, Failure> {
        let key = self.admit(manifest)?;
        let live = self.store.get(&key).cloned();
        let replaced = apply::update(live.as_deref(), manifest.clone(), manager);
        validate::change(live.as_deref(), &replaced)?;
        Ok(self.write(&key, replaced, dry_run))
    }

    /// Applies a JSON merge patch, as `kubectl edit` or another controller would.
    ///
    /// # Errors
    /// Fails if the object does not exist or the patched object is invalid.
    pub fn patch(&mut self, key: &ResourceKey, patch: &Value, manager: &str) -> Result<Arc<Value>, Failure> {
        self.edit(key, manager, |object| {
            json_patch::merge(object, patch);
            Ok(())
        })
    }

    /// Applies a JSON Patch (RFC 6902).
    ///
    /// # Errors
    /// Fails if the object does not exist, a patch operation fails, or the patched object is invalid.
    pub fn patch_by_operations(
        &mut self,
        key: &ResourceKey,
        patch: &Value,
        manager: &str,
    ) -> Result<Arc<Value>, Failure> {
        let rejected = |error: String| Failure::new(FailureReason::Rejected, error);
        let operations: json_patch::Patch =
            serde_json::from_value(patch.clone()).map_err(|error| rejected(error.to_string()))?;
        self.edit(key, manager, |object| {
            json_patch::patch(object, &operations).map_err(|error| rejected(error.to_string()))
        })
    }

    fn edit(
        &mut self,
        key: &ResourceKey,
        manager: &str,
        edit: impl FnOnce(&mut Value) -> Result<(), Failure>,
    ) -> Result<Arc<Value>, Failure> {
        let Some(live) = self.store.get(key).cloned() else { return Err(not_found(key)) };
        let mut object = (*live).clone();
        edit(&mut object)?;
        let object = apply::update(Some(&live), object, manager);
        validate::object(&object)?;
        validate::change(Some(&live), &object)?;
        Ok(self.write(key, object, DryRun::No))
    }

    /// Deletes an object if its UID matches `uid`, or unconditionally if `uid` is `None`.
    ///
    /// # Errors
    /// Fails if a fault is injected for the object.
    pub fn delete(
        &mut self,
        key: &ResourceKey,
        uid: Option<&str>,
        propagation: Propagation,
    ) -> Result<Outcome, Failure> {
        self.faults.check(key)?;
        let Some(live) = self.store.get(key) else { return Ok(Outcome::Gone) };
        if uid.is_some_and(|uid| json::text(live, &["metadata", "uid"]) != uid) {
            return Ok(Outcome::Gone);
        }
        self.store.delete(key, propagation);
        Ok(if self.store.get(key).is_some() { Outcome::Deleting } else { Outcome::Gone })
    }

    fn untrack(&mut self, key: &ResourceKey, uid: Option<&str>) -> Result<Outcome, Failure> {
        let Some(live) = self.store.get(key).cloned() else { return Ok(Outcome::Gone) };
        if uid.is_some_and(|uid| json::text(&live, &["metadata", "uid"]) != uid) {
            return Ok(Outcome::Gone);
        }
        let mut object = (*live).clone();
        for annotation in [TRACKING_ANNOTATION, manifest::APPLIED_ANNOTATION, manifest::HOOK_RUN_ANNOTATION] {
            json::remove(&mut object, &["metadata", "annotations", annotation]);
        }
        json::remove(&mut object, &["metadata", "labels", OWNER_LABEL]);
        self.write(key, object, DryRun::No);
        self.release(key, uid)
    }

    /// Removes the hook finalizer, which may complete the deletion of a terminating object.
    fn release(&mut self, key: &ResourceKey, uid: Option<&str>) -> Result<Outcome, Failure> {
        self.faults.check(key)?;
        let Some(live) = self.store.get(key).cloned() else { return Ok(Outcome::Gone) };
        if uid.is_some_and(|uid| json::text(&live, &["metadata", "uid"]) != uid) {
            return Ok(Outcome::Gone);
        }
        let mut object = (*live).clone();
        let kept =
            json::at(&hook::finalizer_removal_patch(&live), &["metadata", "finalizers"]).cloned().unwrap_or_default();
        json::set(&mut object, &["metadata", "finalizers"], kept);
        let written = self.write(key, object, DryRun::No);
        Ok(if self.store.get(key).is_some() { Outcome::Applied(written) } else { Outcome::Gone })
    }

    /// Runs the checks that precede every write: the kind is served, no fault is injected, the manifest is valid and
    /// the namespace exists.
    fn admit(&self, manifest: &Value) -> Result<ResourceKey, Failure> {
        let key = ResourceKey::of(manifest);
        let kind = GroupKind::of(&key);
        let (_, version) = manifest::group_version(manifest);
        if !self.kinds.serves(&kind, version) {
            let version = manifest::api_version(manifest);
            let message = format!("no matches for kind {:?} in version {version:?}", key.kind);
            return Err(Failure::new(FailureReason::NoMatch, message));
        }
        self.faults.check(&key)?;
        validate::object(manifest)?;
        if self.kinds.scope(&kind) == Some(Scope::Namespaced) {
            self.admit_into_namespace(&key)?;
        }
        Ok(key)
    }

    fn admit_into_namespace(&self, key: &ResourceKey) -> Result<(), Failure> {
        let namespace =
            ResourceKey { kind: "Namespace".to_owned(), name: key.namespace.clone(), ..ResourceKey::default() };
        let Some(live) = self.store.get(&namespace) else { return Err(not_found(&namespace)) };
        if crate::tracking::is_terminating(live) && self.store.get(key).is_none() {
            let message = format!(
                "{} {:?} is forbidden: unable to create new content in namespace {} because it is being terminated",
                plural(&key.kind),
                key.name,
                key.namespace
            );
            return Err(Failure::new(FailureReason::NotYet, message));
        }
        Ok(())
    }

    fn write(&mut self, key: &ResourceKey, object: Value, dry_run: DryRun) -> Arc<Value> {
        if dry_run != DryRun::No {
            return Arc::new(object);
        }
        let written = self.store.put(key, object);
        controllers::notice(self, key, &written);
        self.store.get(key).cloned().unwrap_or(written)
    }
}

fn not_found(key: &ResourceKey) -> Failure {
    let group = if key.group.is_empty() { String::new() } else { format!(".{}", key.group) };
    Failure::new(FailureReason::NotFound, format!("{}{group} {:?} not found", plural(&key.kind), key.name))
}

/// Returns the plural resource name of a kind by the regular rules of English.
#[must_use]
pub fn plural(kind: &str) -> String {
    let kind = kind.to_lowercase();
    match kind.strip_suffix('y') {
        Some(stem) if !kind.ends_with("ay") => format!("{stem}ies"),
        _ if kind.ends_with('s') => format!("{kind}es"),
        _ => format!("{kind}s"),
    }
}

/// Returns the built-in kinds. Each table row is (group, version, namespaced kinds, cluster-scoped kinds).
fn built_in() -> Kinds {
    const TABLE: [(&str, &str, &[&str], &[&str]); 14] = [
        (
            "",
            "v1",
            &[
                "ConfigMap",
                "Secret",
                "Service",
                "ServiceAccount",
                "Pod",
                "PersistentVolumeClaim",
                "Endpoints",
                "Event",
                "LimitRange",
                "ResourceQuota",
                "ReplicationController",
            ],
            &["Namespace", "Node", "PersistentVolume"],
        ),
        ("apps", "v1", &["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ControllerRevision"], &[]),
        ("batch", "v1", &["Job", "CronJob"], &[]),
        ("autoscaling", "v2", &["HorizontalPodAutoscaler"], &[]),
        ("autoscaling", "v1", &["HorizontalPodAutoscaler"], &[]),
        ("policy", "v1", &["PodDisruptionBudget"], &[]),
        ("networking.k8s.io", "v1", &["Ingress", "NetworkPolicy"], &["IngressClass"]),
        ("rbac.authorization.k8s.io", "v1", &["Role", "RoleBinding"], &["ClusterRole", "ClusterRoleBinding"]),
        ("storage.k8s.io", "v1", &[], &["StorageClass", "CSIDriver"]),
        ("scheduling.k8s.io", "v1", &[], &["PriorityClass"]),
        ("apiextensions.k8s.io", "v1", &[], &["CustomResourceDefinition"]),
        ("apiregistration.k8s.io", "v1", &[], &["APIService"]),
        (
            "admissionregistration.k8s.io",
            "v1",
            &[],
            &["ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"],
        ),
        ("coordination.k8s.io", "v1", &["Lease"], &[]),
    ];
    let mut kinds = Kinds::new();
    for (group, version, namespaced, cluster) in TABLE {
        for kind in namespaced {
            kinds.insert(GroupKind::new(group, *kind), Scope::Namespaced, version);
        }
        for kind in cluster {
            kinds.insert(GroupKind::new(group, *kind), Scope::Cluster, version);
        }
    }
    kinds
}

#[cfg(test)]
mod tests;
