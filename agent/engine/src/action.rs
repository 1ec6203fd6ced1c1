//! The actions that the engine requests from its caller (the agent, the hub or a simulator), and their outcomes.
//! Callers match these enums without a wildcard, so that a new variant cannot be overlooked.
//!
//! Actions may run concurrently; the engine limits their number. The caller does not retry a failed action: the engine
//! decides on retries and backoff.

use std::{fmt, sync::Arc};

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::{
    deletion_cause::DeletionCause,
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
};

use crate::{
    discovery::GroupKind, may_delete::DeletePermit, metadata::Metadata, options::SyncOptions, packed::Packed,
    recreate::Recreation, resume::ResumePoint,
};

/// The ID of an action, unique within one [`crate::Reconciler`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionId(pub u64);

impl fmt::Display for ActionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A request from the engine to its caller. The caller must pass the outcome to [`crate::Reconciler::handle_outcome`]
/// exactly once, with the same ID.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The ID under which the outcome must be reported.
    pub id: ActionId,
    pub work: Work,
}

/// The I/O that the engine can request from its caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Starts watching a kind, if necessary, and lists the objects of that kind that are relevant to this Application.
    ///
    /// Respond with [`Outcome::Observed`] and every live object of the kind that [`crate::Reconciler::wants`]: those
    /// that this Application tracks, and those named by `keys` or by an earlier request. The engine treats any other
    /// object as absent. Pass later changes to [`crate::Reconciler::handle_live`]. A caller without a cache may list by
    /// the owner label and get `keys` one by one.
    Observe {
        kind: GroupKind,
        /// The API version of the manifests, if any. Read the objects in this version, so that conversion causes no
        /// differences.
        version: Option<String>,
        /// The objects to return even if they do not have this Application's tracking annotation yet.
        keys: Vec<ResourceKey>,
    },
    /// Repeats API discovery. Pass the result to [`crate::Reconciler::handle_kinds`], then respond with
    /// [`Outcome::Done`].
    RefreshKinds,
    /// Writes one object. Respond with [`Outcome::Applied`].
    Apply(Apply),
    /// Deletes one object if its UID matches. Respond with [`Outcome::Deleting`], or with [`Outcome::Gone`] if the
    /// object does not exist or has a different UID.
    Delete {
        key: ResourceKey,
        /// The API version for the request, or `None` for the preferred version.
        version: Option<String>,
        /// The UID precondition. It is `None` only if the live object was never observed.
        uid: Option<String>,
        /// The propagation policy for the object's dependents.
        propagation: Propagation,
        /// The caller must log the cause.
        cause: Box<DeletionCause>,
        /// A caller that knows other Applications must [confirm](DeletePermit::confirm) the permit with those facts.
        permit: DeletePermit,
    },
    /// Removes the tracking annotation, owner label and hook finalizer from an object if its UID matches. Respond with
    /// [`Outcome::Applied`] or [`Outcome::Gone`].
    Untrack { key: ResourceKey, uid: Option<String> },
    /// Removes the hook finalizer from an object if its UID matches. Respond with [`Outcome::Applied`] or
    /// [`Outcome::Gone`].
    LetGo { key: ResourceKey, uid: Option<String> },
    /// Lists the Pods that `owner` controls or selects. Respond with [`Outcome::Observed`], in any order.
    Pods {
        owner: ResourceKey,
        uid: String,
        /// The label selector of a workload or Service, whose Pods need not name it as their owner. Empty to match by
        /// owner reference.
        selector: String,
    },
    /// Saves the resume point to disk. The engine requests nothing else until it gets [`Outcome::Done`], and retries
    /// after a failure.
    Persist(Box<ResumePoint>),
}

impl Work {
    /// Returns the cause if this request can delete an object.
    #[must_use]
    pub fn deletion_cause(&self) -> Option<&DeletionCause> {
        match self {
            Self::Delete { cause, .. } => Some(cause),
            Self::Apply(Apply { mode: ApplyMode::Recreate(recreation), dry_run: DryRun::No, .. }) => {
                Some(&recreation.cause)
            }
            Self::Apply(_)
            | Self::Observe { .. }
            | Self::RefreshKinds
            | Self::Untrack { .. }
            | Self::LetGo { .. }
            | Self::Pods { .. }
            | Self::Persist(_) => None,
        }
    }
}

/// A request to write one object. The manifest is either parsed or [`Packed`].
#[derive(Clone, PartialEq)]
pub struct Apply<O = Arc<Value>> {
    pub key: ResourceKey,
    /// The complete object to send, including the tracking metadata. Never log it: it may be a Secret.
    pub manifest: O,
    pub mode: ApplyMode,
    /// Whether the API server only validates the write, without storing it.
    pub dry_run: DryRun,
    /// How the API server treats unknown fields. The sync option `Validate=false` makes it ignore them.
    pub validation: Validation,
    /// Whether the caller may fall back to a client-side merge if server-side apply fails. False with
    /// `ServerSideApply=true`.
    pub may_merge: bool,
    /// Whether the write would change `spec.replicas`, possibly by omitting it. If an autoscaler from outside this
    /// Application targets the object, the caller must keep the live replica count.
    pub may_be_scaled: bool,
    /// Whether another tool owns fields of the object, so that the caller must send the patch from [`crate::takeover`]
    /// first.
    pub takes_over: bool,
    /// The `fieldsV1` set that the write must remove, if other writers own a part of it.
    pub reclaimed: Option<Arc<Value>>,
}

impl Apply {
    /// Packs the manifest, to save memory while the write is queued.
    #[must_use]
    pub fn pack(self) -> Apply<Packed> {
        let Self { key, manifest, mode, dry_run, validation, may_merge, may_be_scaled, takes_over, reclaimed } = self;
        Apply {
            key,
            manifest: Packed::of(&manifest),
            mode,
            dry_run,
            validation,
            may_merge,
            may_be_scaled,
            takes_over,
            reclaimed,
        }
    }
}

impl<O> fmt::Debug for Apply<O> {
    /// Omits the manifest, which may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Apply")
            .field("key", &self.key)
            .field("mode", &self.mode)
            .field("dry_run", &self.dry_run)
            .finish_non_exhaustive()
    }
}

/// The method used to write an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyMode {
    /// Forced server-side apply with the field manager `windlass`.
    ServerSide,
    /// A three-way merge with the last-applied annotation, as `kubectl apply` does (`ServerSideApply=false`).
    ClientSide,
    /// Replaces the object completely, or creates it if it does not exist (`Replace=true`).
    Replace,
    /// Deletes the object, waits until it is gone, and creates it again. Used for `Replace=true,Force=true`, and for a
    /// forced change of an immutable field.
    Recreate(Box<Recreation>),
    /// Creates the object. If it exists, the action fails with [`crate::FailureReason::AlreadyExists`] and the engine reads
    /// the object.
    Create,
}

impl ApplyMode {
    /// Returns the write method that the sync options select for a resource that is not recreated.
    pub(crate) fn of(manifest: &impl Metadata, options: &SyncOptions) -> Self {
        if options.is(manifest, "Replace", "true") {
            Self::Replace
        } else if options.is(manifest, "ServerSideApply", "false") {
            Self::ClientSide
        } else {
            Self::ServerSide
        }
    }
}

/// Whether a write is a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DryRun {
    #[default]
    No,
    /// The API server validates the request but stores nothing.
    Server,
    /// Like `Server`, but nothing waits for the result, so the caller limits the rate of these requests.
    Background,
}

/// How the API server treats unknown and duplicate fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validation {
    /// Rejects the object (`fieldValidation=Strict`).
    #[default]
    Strict,
    /// Drops the fields without an error (`Validate=false`).
    Ignore,
}

/// The `propagationPolicy` of a delete request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted before their owner. This is Argo CD's default.
    #[default]
    Foreground,
    /// The owner is deleted immediately, and its dependents afterwards.
    Background,
    /// Dependents are not deleted.
    Orphan,
}

/// The result of an action. Objects in it are either parsed or [`Packed`].
#[derive(Clone, PartialEq)]
pub enum Outcome<O = Arc<Value>> {
    /// The action succeeded and has no result value.
    Done,
    /// The object that the API server returned. For a dry run, it is the object that would have been stored.
    Applied(O),
    /// The API server accepted the deletion. The object may exist until its finalizers are removed.
    Deleting,
    /// The object does not exist, or has a different UID.
    Gone,
    /// The complete list of objects for [`Work::Observe`] or [`Work::Pods`].
    Observed(Vec<O>),
    /// The action failed.
    Failed(Failure),
}

impl Outcome {
    pub(crate) fn pack(self) -> Outcome<Packed> {
        match self {
            Self::Done => Outcome::Done,
            Self::Applied(object) => Outcome::Applied(Packed::of(&object)),
            Self::Deleting => Outcome::Deleting,
            Self::Gone => Outcome::Gone,
            Self::Observed(objects) => Outcome::Observed(objects.iter().map(|object| Packed::of(object)).collect()),
            Self::Failed(failure) => Outcome::Failed(failure),
        }
    }
}

impl<O: Metadata> fmt::Debug for Outcome<O> {
    /// Prints object keys only, because the content may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("Done"),
            Self::Applied(object) => write!(f, "Applied({})", object.key()),
            Self::Deleting => f.write_str("Deleting"),
            Self::Gone => f.write_str("Gone"),
            Self::Observed(objects) => write!(f, "Observed({} objects)", objects.len()),
            Self::Failed(failure) => write!(f, "Failed({failure:?})"),
        }
    }
}

/// The error of a failed action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The category of the failure, which determines whether the action is retried.
    pub reason: FailureReason,
    /// The API server's complete error message.
    pub message: String,
    /// The delay that the API server requested with `Retry-After`, or zero.
    pub pause: Millis,
    /// The safeguard that has refused a deletion.
    pub blocker: Option<Box<Blocker>>,
    /// Whether the request did not reach the API server, so that the manifests cannot be the cause.
    pub is_unsent: bool,
}

impl Failure {
    /// Returns a failure without a retry delay.
    #[must_use]
    pub fn new(reason: FailureReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), pause: Millis(0), blocker: None, is_unsent: false }
    }

    /// Returns the refusal of a deletion. A sync can finish without a prune, while any other deletion is retried.
    #[must_use]
    pub fn blocked(blockers: Vec<Blocker>, permit: DeletePermit) -> Self {
        let blocker = blockers.into_iter().next().unwrap_or_default();
        let reason = match blocker.reason {
            _ if !permit.is_for_prune() => FailureReason::NotYet,
            Reason::ForeignContents => FailureReason::Unapproved,
            _ => FailureReason::Blocked,
        };
        Self { blocker: Some(Box::new(blocker.clone())), ..Self::new(reason, blocker.message) }
    }

    /// Sets the retry delay that the API server requested.
    #[must_use]
    pub fn after(self, pause: Millis) -> Self {
        Self { pause, ..self }
    }
}

/// The category of a failed action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureReason {
    /// The manifest is invalid regardless of the cluster's state: it has an unknown field or a wrong type, or changes
    /// an immutable field.
    Invalid,
    /// The cluster currently rejects the object, for example because of an admission rule, a quota or an unavailable
    /// webhook. An immediate retry would fail too.
    Rejected,
    /// The failure will resolve itself soon: the namespace is still terminating, or its default ServiceAccount does not
    /// exist yet.
    NotYet,
    /// The deletion must wait for a rollout, which can take days. Only the hub's own API returns this.
    Postponed,
    /// The prune has a [`crate::neighbours::Obstacle`]. The caller reports its end with [`crate::Reconciler::unblock_prune`].
    Blocked,
    /// The prune would destroy objects that no Application manages, so a user must approve it.
    Unapproved,
    /// The API server does not serve the kind (404 on the path, "no matches for kind").
    NoMatch,
    /// The object or its namespace does not exist.
    NotFound,
    /// The object already exists ([`ApplyMode::Create`]).
    AlreadyExists,
    /// A precondition or the `resourceVersion` did not match. The object must be read again.
    Conflict,
    /// The agent is not authorized to make the request. A 403 from admission control is `Rejected` instead.
    Forbidden,
    /// The API server reported an internal error. The request is retried a few times before the object counts as
    /// failed.
    Internal,
    /// The API server is unreachable, overloaded or too slow. The request is retried with backoff, and the object does
    /// not count as failed.
    Unavailable,
    /// A write ran out of time although the API server responds, usually because an admission webhook hangs. Each further
    /// attempt takes as long, so it is retried only once.
    TimedOut,
    /// The agent's disk did not store the resume point. Unlike any other failure of [`Work::Persist`], this does not
    /// stop self-heal.
    Disk,
}

impl FailureReason {
    /// Classifies a Kubernetes `Status` error by its code, reason and message.
    #[must_use]
    pub fn of_status(code: u16, reason: &str, message: &str) -> Self {
        let says = |words: &[&str]| words.iter().any(|words| message.contains(words));
        match code {
            404 if says(NO_MATCH) => Self::NoMatch,
            404 => Self::NotFound,
            409 if reason == "AlreadyExists" => Self::AlreadyExists,
            409 => Self::Conflict,
            // Webhooks can return any status code, and their rejection does not mean that the manifest is invalid.
            400..=599 if says(ADMISSION) => Self::Rejected,
            403 if says(NOT_YET) => Self::NotYet,
            // Admission control also returns 403, but only the authorizer's message has the form "User ... cannot ...".
            403 if message.contains(" cannot ") && message.contains("User ") => Self::Forbidden,
            422 if says(TAKEN) => Self::Rejected,
            // Server-side apply reports a wrong field type as a 500 without a reason. Server faults have a reason or
            // match `INTERNAL`.
            400 | 413 | 415 | 422 => Self::Invalid,
            500 if reason.is_empty() && !says(INTERNAL) => Self::Invalid,
            500 => Self::Internal,
            401 | 408 | 410 | 429 | 501..=599 => Self::Unavailable,
            _ => Self::Rejected,
        }
    }
}

/// Phrases in errors about a kind that is not served. Right after a CRD is created, the API server may return a
/// plain-text 404.
const NO_MATCH: &[&str] = &["could not find the requested resource", "no matches for kind", "404 page not found"];
/// Phrases in errors from an admission webhook or policy that rejected the object or could not be called. Single words
/// would be ambiguous, because an object may be named `webhook`.
const ADMISSION: &[&str] = &[
    "admission webhook \"",
    "failed calling webhook",
    "failed to call webhook",
    "conversion webhook for",
    "ValidatingAdmissionPolicy '",
    "MutatingAdmissionPolicy '",
];
/// Phrases in errors about a terminating namespace, or a ServiceAccount that has not been created yet.
const NOT_YET: &[&str] = &["because it is being terminated", "error looking up service account"];
/// Phrases in errors about a port or IP address that is allocated to another object.
const TAKEN: &[&str] = &["already allocated"];
/// Phrases in storage errors that the API server passes on without a `reason`.
const INTERNAL: &[&str] =
    &["etcdserver:", "rpc error:", "context deadline exceeded", "context canceled", "transport is closing"];

/// A watch event for one live object.
#[derive(Clone, PartialEq)]
pub enum LiveChange<O = Arc<Value>> {
    /// The object was added or modified. Contains the complete object, including `managedFields`.
    Present(O),
    /// The object was deleted. With a label selector, confirm a DELETED event with a GET first, because the object may
    /// only have lost its label.
    Gone {
        key: ResourceKey,
        /// The UID of the deleted object. A newer object with the same name is not affected.
        uid: String,
    },
    /// The object was deleted while the watch was interrupted, so its last changes are unknown.
    Vanished { key: ResourceKey, uid: String },
}

impl LiveChange {
    pub(crate) fn pack(self) -> LiveChange<Packed> {
        match self {
            Self::Present(object) => LiveChange::Present(Packed::of(&object)),
            Self::Gone { key, uid } => LiveChange::Gone { key, uid },
            Self::Vanished { key, uid } => LiveChange::Vanished { key, uid },
        }
    }
}

impl<O: Metadata> fmt::Debug for LiveChange<O> {
    /// Prints the object key only, because the content may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Present(object) => write!(f, "Present({})", object.key()),
            Self::Gone { key, uid } => write!(f, "Gone({key}, {uid})"),
            Self::Vanished { key, uid } => write!(f, "Vanished({key}, {uid})"),
        }
    }
}
