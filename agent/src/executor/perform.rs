//! Performs one action of the sync engine against the cluster, and converts the result to an engine [`Outcome`].
//!
//! An action may consist of several requests. The engine, not this module, retries a failed action.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, stream};
use serde_json::Value;
use windlass_engine::{
    Apply, ApplyMode, DryRun, Failure, FailureReason, Metadata as _, Outcome, Packed, Propagation,
    action::Validation,
    diff,
    may_delete::DeletePermit,
    prepare,
    scope::{AUTOSCALERS, autoscaled},
    takeover::{takeover, version_migration},
};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    deletion_cause::DeletionCause,
    ids::NamespacedName,
    manifest::{OWNER_LABEL, ResourceKey},
    secrets,
};

use super::{conflicting_fields, decryption, merge, recreate::recreate, write_budget::WriteBudget};
use crate::{
    cluster::{
        ClusterError, ClusterPort, DeleteOptions, Deletion, Discovery, ResourceType, Target, Write, WriteOptions,
    },
    deletion::{DeleteRequest, delete_resource},
};

/// The maximum number of concurrent reads when fetching the live objects of one type.
const READS: usize = 8;

/// Performs sync actions against the cluster, using the API discovery result from when the action started.
#[derive(Clone, Debug)]
pub(crate) struct Performer {
    pub(crate) port: Arc<dyn ClusterPort>,
    /// The client with the identity of the agent. `port` can impersonate the account of a project.
    pub(crate) own_port: Arc<dyn ClusterPort>,
    pub(crate) discovery: Arc<Discovery>,
    /// The Application whose actions are performed.
    pub(crate) application: NamespacedName,
}

impl Performer {
    pub(crate) fn new(port: &Arc<dyn ClusterPort>, discovery: Arc<Discovery>, application: NamespacedName) -> Self {
        Self { port: Arc::clone(port), own_port: Arc::clone(port), discovery, application }
    }

    /// Reads the live objects of a type that have this owner label, if one is given, and any other objects in `keys`.
    pub(super) async fn observe(
        &self,
        resource: &ResourceType,
        owner: Option<&str>,
        keys: Vec<ResourceKey>,
        reduce: fn(Packed) -> Packed,
    ) -> Outcome<Packed> {
        match self.try_observe(resource, owner, keys, reduce).await {
            Ok(objects) => Outcome::Observed(objects),
            Err(error) => Outcome::Failed(failure(&error)),
        }
    }

    async fn try_observe(
        &self,
        resource: &ResourceType,
        owner: Option<&str>,
        keys: Vec<ResourceKey>,
        reduce: fn(Packed) -> Packed,
    ) -> Result<Vec<Packed>, ClusterError> {
        let mut objects = match owner {
            Some(owner) => self.port.list_packed(resource, "", &format!("{OWNER_LABEL}={owner}"), reduce).await?,
            None => Vec::new(),
        };
        let seen: std::collections::BTreeSet<ResourceKey> = objects.iter().map(Packed::key).collect();
        let unseen = keys.into_iter().filter(|key| !seen.contains(key)).collect();
        let targets: Vec<Target> = self
            .existing(resource, unseen)
            .await?
            .into_iter()
            .map(|key| Target { resource: resource.clone(), namespace: key.namespace, name: key.name })
            .collect();
        let reads: Vec<_> = targets.iter().map(|target| self.port.get_packed(target)).collect();
        let mut reads = stream::iter(reads).buffer_unordered(READS);
        while let Some(read) = reads.next().await {
            objects.extend(read?.map(reduce));
        }
        Ok(objects)
    }

    /// Returns the keys whose objects may exist. For many keys in one namespace, it lists the names first, because most
    /// of the objects usually do not exist yet.
    async fn existing(
        &self,
        resource: &ResourceType,
        keys: Vec<ResourceKey>,
    ) -> Result<Vec<ResourceKey>, ClusterError> {
        let mut by_namespace: BTreeMap<String, Vec<ResourceKey>> = BTreeMap::new();
        for key in keys {
            by_namespace.entry(key.namespace.clone()).or_default().push(key);
        }
        let mut existing = Vec::new();
        for (namespace, mut keys) in by_namespace {
            if keys.len() > READS {
                let names = self.port.names(resource, &namespace).await?;
                keys.retain(|key| names.contains(&key.name));
            }
            existing.append(&mut keys);
        }
        Ok(existing)
    }

    pub(super) async fn apply(&self, apply: Apply<Packed>, budget: &WriteBudget) -> Outcome<Packed> {
        if apply.dry_run == DryRun::Background {
            budget.pace().await;
        }
        match self.try_apply(&apply, budget).await {
            Ok(object) => Outcome::Applied(object),
            Err(error) => {
                let mut failure = failure(&error);
                // An aggregated API can be down on its own. Its dry runs must not block the wave that repairs it.
                if apply.dry_run == DryRun::Server
                    && failure.reason == FailureReason::Unavailable
                    && matches!(error, ClusterError::Refused { code: 500.., .. })
                    && self.port.probe().await.is_ok()
                {
                    failure.reason = FailureReason::Internal;
                }
                if secrets::is_secret_key(&apply.key) || decryption::is_encrypted(&apply.manifest) {
                    failure.message = secrets::redact(&failure.message, &[&apply.manifest.parse()]);
                }
                Outcome::Failed(failure)
            }
        }
    }

    /// Applies one manifest. A plain server-side apply sends the packed bytes; only other modes and the workarounds for
    /// a rejected apply parse the manifest.
    async fn try_apply(&self, apply: &Apply<Packed>, budget: &WriteBudget) -> Result<Packed, ClusterError> {
        let target = self.target(&apply.key, Some(apply.manifest.group_version().1))?;
        let options = WriteOptions {
            dry_run: apply.dry_run != DryRun::No,
            strict: apply.validation == Validation::Strict,
            is_edit: false,
        };
        let mut refusal = None;
        if apply.mode == ApplyMode::ServerSide && !apply.takes_over && !apply.may_be_scaled {
            let _room = budget.reserve(apply.manifest.text_len()).await;
            match self.port.write_packed(&target, Write::ApplyPacked(&apply.manifest), options).await {
                Err(error @ ClusterError::Refused { .. }) => refusal = Some(error),
                written => return written,
            }
        }
        let _room = budget.reserve(apply.manifest.tree_bytes()).await;
        Ok(Packed::of(&self.write(&target, apply, options, refusal).await?))
    }

    /// Writes a manifest, and retries once after removing mutually exclusive fields if the API server rejects it.
    /// `refusal` is the error from an earlier server-side apply of this manifest, which is then not repeated.
    async fn write(
        &self,
        target: &Target,
        apply: &Apply<Packed>,
        options: WriteOptions,
        refusal: Option<ClusterError>,
    ) -> Result<Value, ClusterError> {
        let manifest = apply.manifest.parse();
        let scaled = if apply.may_be_scaled { self.scaled(target, &manifest).await? } else { None };
        let object = scaled.as_ref().unwrap_or(&manifest);
        let written = self.write_as(target, apply, object, options, refusal).await;
        let Err(ClusterError::Refused { code: 422, message, .. }) = &written else { return written };
        if !matches!(apply.mode, ApplyMode::ServerSide | ApplyMode::ClientSide) {
            return written;
        }
        let live = self.port.get(target).await?;
        let Some(patch) = live.and_then(|live| conflicting_fields::removal_patch(&live, object, message)) else {
            return written;
        };
        let patched = self.port.write(target, Write::Operations(&patch), options).await?;
        if options.dry_run { Ok(patched) } else { self.write_as(target, apply, object, options, None).await }
    }

    async fn write_as(
        &self,
        target: &Target,
        apply: &Apply<Packed>,
        object: &Value,
        options: WriteOptions,
        refusal: Option<ClusterError>,
    ) -> Result<Value, ClusterError> {
        let reclaimed = apply.reclaimed.as_deref();
        match &apply.mode {
            ApplyMode::ServerSide => {
                if apply.takes_over && !options.dry_run {
                    let live = self.port.get_whole(target).await?;
                    if let Some(patch) = live.and_then(|live| takeover(&live, object, reclaimed)) {
                        self.port.write(target, Write::Merge(&patch), WriteOptions::default()).await?;
                    }
                }
                let applied = match refusal {
                    Some(refusal) => Err(refusal),
                    None => self.port.write(target, Write::Apply(object), options).await,
                };
                match applied {
                    // A dry run cannot take fields over, and the manifest may be valid only without them.
                    Err(ClusterError::Refused { code: 422, .. }) if options.dry_run && reclaimed.is_some() => {
                        let mut object = object.clone();
                        prepare::clear_rolling_update(&mut object);
                        self.merge(target, &object, reclaimed, options).await
                    }
                    // A dry run cannot migrate the field managers, and a merge needs no conversion.
                    Err(error) if is_of_older_version(&error) && options.dry_run => {
                        self.merge(target, object, reclaimed, options).await
                    }
                    Err(error) if is_of_older_version(&error) => {
                        let live = self.port.get_whole(target).await?;
                        let Some(patch) = live.as_ref().and_then(version_migration) else { return Err(error) };
                        self.port.write(target, Write::Merge(&patch), WriteOptions::default()).await?;
                        self.port.write(target, Write::Apply(object), options).await
                    }
                    Err(error) if is_duplicate_port(&error) || is_former_strategy(&error) => {
                        self.apply_after(target, object, options, error).await
                    }
                    Err(error) if is_duplicate_key(&error) && apply.may_merge => {
                        tracing::warn!(object = %target.key(), %error, "server-side apply rejected duplicate list keys; falling back to client-side apply");
                        self.merge(target, object, reclaimed, options).await
                    }
                    // With `Validate=false`, server-side apply still rejects unknown fields, but a client-side merge
                    // drops them.
                    Err(error) if !options.strict && is_unknown_field(&error) => {
                        self.merge(target, object, reclaimed, options).await
                    }
                    applied => applied,
                }
            }
            ApplyMode::ClientSide => self.merge(target, object, reclaimed, options).await,
            ApplyMode::Create => self.port.write(target, Write::Create(object), options).await,
            ApplyMode::Replace => self.replace(target, object, options).await,
            ApplyMode::Recreate(recreation) => Box::pin(recreate(self, target, object, options, recreation)).await,
        }
    }

    async fn autoscalers_of(&self, target: &Target) -> Result<Vec<Value>, ClusterError> {
        let mut autoscalers = Vec::new();
        for (group, kind) in AUTOSCALERS {
            let Ok(resource) = self.discovery.find(group, kind, None) else { continue };
            let found = match self.port.list(resource, &target.namespace, "").await {
                Ok(found) => found,
                // Without permission to list autoscalers, assume that there are none.
                Err(ClusterError::Refused { code: 403 | 404, .. }) => continue,
                Err(error) => return Err(error),
            };
            autoscalers
                .extend(found.into_iter().filter(|it| !it.is_terminating() && autoscaled(it) == Some(target.key())));
        }
        Ok(autoscalers)
    }

    /// Returns the manifest with the live replica count if an autoscaler decides it. Otherwise returns `None`.
    pub(crate) async fn scaled(&self, target: &Target, object: &Value) -> Result<Option<Value>, ClusterError> {
        let autoscalers = self.autoscalers_of(target).await?;
        if autoscalers.is_empty() {
            return Ok(None);
        }
        let Some(live) = self.port.get(target).await? else { return Ok(None) };
        if !autoscalers.iter().any(|autoscaler| diff::controls_replicas(autoscaler, object, &live)) {
            return Ok(None);
        }
        let mut object = object.clone();
        diff::keep_replicas(&mut object, &live);
        Ok(Some(object))
    }

    /// Recovers from a rejected apply: patches the ports or update strategy that server-side apply cannot remove, and
    /// then applies again.
    async fn apply_after(
        &self,
        target: &Target,
        object: &Value,
        options: WriteOptions,
        refusal: ClusterError,
    ) -> Result<Value, ClusterError> {
        let Some(live) = self.port.get(target).await? else { return Err(refusal) };
        let patch = if is_duplicate_port(&refusal) { merge::ports(&live, object) } else { merge::strategy(object) };
        let Some(patch) = patch else { return Err(refusal) };
        let patched = self.port.write(target, Write::Strategic(&patch), options).await?;
        if options.dry_run { Ok(patched) } else { self.port.write(target, Write::Apply(object), options).await }
    }

    /// Applies an object by a three-way merge with the last-applied annotation, like client-side `kubectl apply`.
    async fn merge(
        &self,
        target: &Target,
        object: &Value,
        reclaimed: Option<&Value>,
        options: WriteOptions,
    ) -> Result<Value, ClusterError> {
        let desired = merge::with_last_applied(object);
        let Some(live) = self.port.get(target).await? else {
            return self.port.write(target, Write::Create(&desired), options).await;
        };
        if merge::supports_strategic(&target.resource.group) {
            let patch = merge::strategic(&live, &desired, reclaimed);
            self.port.write(target, Write::Strategic(&patch), options).await
        } else {
            let patch = merge::plain(&live, &desired, reclaimed);
            self.port.write(target, Write::Merge(&patch), options).await
        }
    }

    async fn replace(&self, target: &Target, object: &Value, options: WriteOptions) -> Result<Value, ClusterError> {
        let Some(live) = self.port.get_packed(target).await? else {
            return self.port.write(target, Write::Create(object), options).await;
        };
        // Some types require a resourceVersion, which also makes the write conditional on the version just read.
        let mut desired = object.clone();
        json::set(&mut desired, &["metadata", "resourceVersion"], Value::from(live.resource_version()));
        self.port.write(target, Write::Replace(&desired), options).await
    }

    pub(super) async fn remove(
        &self,
        key: &ResourceKey,
        version: Option<&str>,
        uid: Option<String>,
        propagation: Propagation,
        (cause, permit): (&DeletionCause, DeletePermit),
    ) -> Outcome<Packed> {
        let deleted = async {
            let (target, options) = (&self.target(key, version)?, DeleteOptions { propagation, uid, at_once: false });
            delete_resource(
                &*self.port,
                permit,
                DeleteRequest { application: &self.application, target, options, cause },
            )
            .await
        };
        match deleted.await {
            Ok(Deletion::Accepted) => Outcome::Deleting,
            Ok(Deletion::NotThere) => Outcome::Gone,
            Err(error) => Outcome::Failed(failure(&error)),
        }
    }

    /// Reads an object and applies the merge patch that `patch` computes from its type and metadata. Does nothing if
    /// the object is missing, its uid differs from `uid`, or `patch` returns `None`.
    pub(super) async fn patch(
        &self,
        key: &ResourceKey,
        uid: Option<&str>,
        patch: impl Fn(&Value) -> Option<Value>,
    ) -> Outcome<Packed> {
        let patched = async {
            let target = self.target(key, None)?;
            let Some(live) = self.port.get_packed(&target).await? else { return Ok(None) };
            if uid.is_some_and(|uid| uid != live.uid()) {
                return Ok(None);
            }
            let Some(patch) = patch(&live.parse_fields(&["apiVersion", "kind", "metadata"])) else { return Ok(None) };
            self.port.write_packed(&target, Write::Merge(&patch), WriteOptions::default()).await.map(Some)
        };
        match patched.await {
            Ok(Some(object)) => Outcome::Applied(object),
            Ok(None) => Outcome::Gone,
            Err(error) if error.is_not_found() => Outcome::Gone,
            Err(error) => Outcome::Failed(failure(&error)),
        }
    }

    /// Lists the Pods that match `selector`, or the Pods that `owner` owns if the selector is empty.
    pub(super) async fn pods(&self, owner: &ResourceKey, uid: &str, selector: String) -> Outcome<Packed> {
        let is_selected = !selector.is_empty();
        let listed = async {
            let pods = self.discovery.find("", "Pod", None)?;
            // Jobs label their Pods, which avoids listing the whole namespace.
            let selector = if owner.kind == "Job" { format!("controller-uid={uid}") } else { selector };
            self.port.list_packed(pods, &owner.namespace, &selector, std::convert::identity).await
        };
        let controlled = |pod: &Packed| {
            let pod = pod.parse_fields(&["metadata"]);
            let owners = json::at(&pod, &["metadata", "ownerReferences"]).and_then(Value::as_array);
            owners.is_some_and(|owners| owners.iter().any(|owner| json::text(owner, &["uid"]) == uid))
        };
        match listed.await {
            Ok(pods) => Outcome::Observed(pods.into_iter().filter(|pod| is_selected || controlled(pod)).collect()),
            Err(error) => Outcome::Failed(failure(&error)),
        }
    }

    fn target(&self, key: &ResourceKey, version: Option<&str>) -> Result<Target, ClusterError> {
        let resource = self.discovery.find(&key.group, &key.kind, version)?.clone();
        Ok(Target { resource, namespace: key.namespace.clone(), name: key.name.clone() })
    }
}

/// Converts a cluster error to the sync engine's failure type.
pub(super) fn failure(error: &ClusterError) -> Failure {
    let reason = match error {
        ClusterError::NoKind { .. } => FailureReason::NoMatch,
        ClusterError::Unreachable(_) | ClusterError::Timeout(_) | ClusterError::Busy { .. } => {
            FailureReason::Unavailable
        }
        ClusterError::Stalled(_) => FailureReason::TimedOut,
        ClusterError::Unreadable(_) | ClusterError::Hub => FailureReason::Rejected,
        ClusterError::Refused { code, reason, message } => FailureReason::of_status(*code, reason, message),
    };
    let is_unsent = error.is_unsent();
    Failure { is_unsent, ..Failure::new(reason, error.to_string()) }
        .after(Millis(u64::try_from(error.pause().as_millis()).unwrap_or(u64::MAX)))
}

/// Returns whether a failed dry run of a server-side apply says nothing against the manifest `object`: the agent may not
/// write, or a sync makes the change in another way.
pub(crate) fn is_inconclusive(error: &ClusterError, live: &Value, object: &Value) -> bool {
    let is_repaired = matches!(error, ClusterError::Refused { code: 422, message, .. }
        if conflicting_fields::removal_patch(live, object, message).is_some());
    is_repaired
        || failure(error).reason == FailureReason::Forbidden
        || is_duplicate_port(error)
        || is_former_strategy(error)
        || is_duplicate_key(error)
        || is_of_older_version(error)
}

/// Returns whether server-side apply rejected a list whose entries have the same merge key. Client-side apply accepts
/// such lists.
fn is_duplicate_key(error: &ClusterError) -> bool {
    matches!(error, ClusterError::Refused { message, .. } if message.contains("duplicate entries for key"))
}

/// Returns whether server-side apply failed to convert the object to the API version of a `managedFields` entry.
fn is_of_older_version(error: &ClusterError) -> bool {
    let phrases = ["failed to convert merged object", "failed to convert new object", "failed to convert old object"];
    // A manifest that does not fit its own version is a "new object (NAME)".
    matches!(error, ClusterError::Refused { message, .. }
        if phrases.iter().any(|phrase| message.contains(phrase)) && !message.contains("failed to convert new object ("))
}

fn is_unknown_field(error: &ClusterError) -> bool {
    matches!(error, ClusterError::Refused { message, .. } if message.contains("field not declared in schema"))
}

/// Returns whether the error is caused by leftover `rollingUpdate` parameters after a change of strategy. The API
/// server defaulted them, so server-side apply does not remove them.
fn is_former_strategy(error: &ClusterError) -> bool {
    let is_strategy = |message: &str| message.to_lowercase().contains("strategy") && message.contains("rollingUpdate");
    matches!(error, ClusterError::Refused { code: 422, message, .. } if is_strategy(message))
}

/// Returns whether the error reports duplicate or missing port names, or a duplicate node port. Ports are merged by
/// number, so after a manual change of the number, an apply adds a second port.
fn is_duplicate_port(error: &ClusterError) -> bool {
    let is_port = |message: &str| {
        message.contains("ports[")
            && (message.contains("Duplicate value") || message.contains("].name: Required value"))
    };
    // The node port allocator uses a different message.
    matches!(error, ClusterError::Refused { code, message, .. }
        if (*code == 422 && is_port(message)) || message.starts_with("duplicate nodePort"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_dry_run_counts_unless_a_sync_avoids_it_or_the_agent_may_not_write() {
        for (code, message, expected) in [
            (422, "spec.replicas: Invalid value: -1: must be greater than or equal to 0", false),
            (403, "pods \"x\" is forbidden: exceeded quota", false),
            (500, ".spec.replica: field not declared in schema", false),
            (403, "pods is forbidden: User \"x\" cannot patch resource \"pods\"", true),
            (422, "spec.ports[1].name: Duplicate value: \"http\"", true),
        ] {
            let error = ClusterError::Refused { code, reason: String::new(), message: message.into() };
            let object = serde_json::json!({"spec": {"replicas": -1}});
            assert_eq!(is_inconclusive(&error, &object, &object), expected, "{message}");
        }
    }

    #[test]
    fn api_errors_map_to_failure_reasons() {
        let check = |code: u16, reason: &str, message: &str, expected: FailureReason| {
            let error = ClusterError::Refused { code, reason: reason.into(), message: message.into() };
            assert_eq!(failure(&error), Failure::new(expected, message));
        };
        check(404, "NotFound", "the server could not find the requested resource", FailureReason::NoMatch);
        check(404, "NotFound", "namespaces \"shop\" not found", FailureReason::NotFound);
        check(409, "AlreadyExists", "exists", FailureReason::AlreadyExists);
        check(409, "Conflict", "the object has been modified", FailureReason::Conflict);
        check(403, "Forbidden", "pods is forbidden: User \"x\" cannot list", FailureReason::Forbidden);
        check(403, "Forbidden", "pods \"x\" is forbidden: exceeded quota", FailureReason::Rejected);
        check(422, "Invalid", "spec: Invalid value", FailureReason::Invalid);
        check(503, "ServiceUnavailable", "apiserver not ready", FailureReason::Unavailable);
        check(500, "InternalError", "failed calling webhook \"x\"", FailureReason::Rejected);
    }
}
