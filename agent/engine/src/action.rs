//! What the engine asks its shell to do, and what comes back. Closed lists: a shell matches them without a wildcard.
//!
//! Actions without an outcome yet may run side by side, the engine bounds their number. The shell retries nothing by itself
//! beyond one request: waiting and trying again is decided here.

use std::{fmt, sync::Arc};

use serde_json::Value;
use windlass_protocol::{manifest::ResourceKey, time::Millis};

use crate::{discovery::GroupKind, metadata::Metadata, packed::Packed, resume::ResumePoint};

/// Names an action within the life of one [`crate::Reconciler`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionId(pub u64);

impl fmt::Display for ActionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// One thing to do. Its outcome goes to [`crate::Reconciler::handle_outcome`] under the same id, exactly once.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// Names the action in its outcome.
    pub id: ActionId,
    pub work: Work,
}

/// The closed list of what a shell can be asked for.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Make sure that a kind is watched and deliver what of it concerns this assignment, once completely.
    ///
    /// Answer: [`Outcome::Observed`] with every live object of the kind that [`crate::Reconciler::wants`] (tracked by this
    /// application, or named by `keys` or an earlier request); what is not in the list is not there. Later changes go to
    /// [`crate::Reconciler::handle_live`]. A shell without a cache may list by the owner label and get `keys` one by one.
    Observe {
        kind: GroupKind,
        /// The version in which the manifests are written, if there are any; read in it to avoid differences of conversion.
        version: Option<String>,
        /// Objects whose state is needed although they may not carry our tracking yet.
        keys: Vec<ResourceKey>,
    },
    /// Ask the API server for its kinds again, give them to [`crate::Reconciler::handle_kinds`], then answer [`Outcome::Done`].
    RefreshKinds,
    /// Write one object. Answer: [`Outcome::Applied`].
    Apply(Apply),
    /// Delete one object, only while its uid is this one. Answer: [`Outcome::Deleting`], or [`Outcome::Gone`] when it is not
    /// there (any more) or has another uid.
    Delete {
        key: ResourceKey,
        /// Version to delete through; the preferred one when `None`.
        version: Option<String>,
        /// Precondition. `None` only where the live object was never seen.
        uid: Option<String>,
        /// What becomes of its dependents.
        propagation: Propagation,
    },
    /// Take our tracking annotation, owner label and hook finalizer from an object, while its uid is this one. Answer as for
    /// [`Work::Apply`], or [`Outcome::Gone`].
    Untrack { key: ResourceKey, uid: Option<String> },
    /// Take the finalizer of hooks from an object, while its uid is this one. Answer as for [`Work::Apply`], or
    /// [`Outcome::Gone`].
    LetGo { key: ResourceKey, uid: Option<String> },
    /// Read the Pods that an object controls. Answer: [`Outcome::Observed`] with them, in no order.
    Pods {
        owner: ResourceKey,
        uid: String,
        /// Of a workload, whose Pods may belong to something between them: the labels that it selects them by. Else "".
        selector: String,
    },
    /// Bring this to the disk. Nothing else is asked for until [`Outcome::Done`]. A failure is asked for again later.
    Persist(Box<ResumePoint>),
}

/// A write of one object, which is parsed or [`Packed`].
#[derive(Clone, PartialEq)]
pub struct Apply<O = Arc<Value>> {
    /// Group, kind, namespace and name.
    pub key: ResourceKey,
    /// The whole object as it is to be sent (tracking included). Contains secret values for Secrets: never log it.
    pub manifest: O,
    pub mode: ApplyMode,
    /// Whether the API server should only say what would happen.
    pub dry_run: DryRun,
    /// `Validate=false`: unknown fields are not refused.
    pub validation: Validation,
    /// Whether the object may be merged by the client where the API server cannot apply it (`ServerSideApply` unset).
    pub may_merge: bool,
    /// The write would change the number of replicas, be it by leaving it out, and an autoscaler of which this application knows
    /// nothing may be in charge of it: then the number stays.
    pub may_be_scaled: bool,
    /// Another tool made it: the patch of [`crate::takeover`] comes first.
    pub takes_over: bool,
}

impl Apply {
    /// Packs the manifest, for a write that waits for its turn.
    #[must_use]
    pub fn pack(self) -> Apply<Packed> {
        let Self { key, manifest, mode, dry_run, validation, may_merge, may_be_scaled, takes_over } = self;
        Apply { key, manifest: Packed::of(&manifest), mode, dry_run, validation, may_merge, may_be_scaled, takes_over }
    }
}

impl<O> fmt::Debug for Apply<O> {
    /// Without the manifest: it may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Apply")
            .field("key", &self.key)
            .field("mode", &self.mode)
            .field("dry_run", &self.dry_run)
            .finish_non_exhaustive()
    }
}

/// How an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyMode {
    /// Server-side apply as manager `windlass`, with force.
    ServerSide,
    /// Three-way merge with the last-applied annotation, as kubectl (`ServerSideApply=false`).
    ClientSide,
    /// Create; when it exists, replace all of it (`Replace=true`).
    Replace,
    /// Delete, wait until it is gone, create (`Replace=true,Force=true`, or an immutable field with force).
    Recreate,
    /// Create only. "Already exists" is [`FailureReason::AlreadyExists`]: the engine then looks at the object.
    Create,
}

/// Whether a write really writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DryRun {
    #[default]
    No,
    /// The API server evaluates it and stores nothing.
    Server,
}

/// What the API server does about unknown and duplicate fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validation {
    /// Refuses them (`fieldValidation=Strict`).
    #[default]
    Strict,
    /// Drops them silently (`Validate=false`).
    Ignore,
}

/// `propagationPolicy` of a deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted before their owner goes (Argo CD's default).
    #[default]
    Foreground,
    /// The owner goes at once, dependents follow.
    Background,
    /// Dependents stay.
    Orphan,
}

/// The result of an action. Its objects are parsed or [`Packed`].
#[derive(Clone, PartialEq)]
pub enum Outcome<O = Arc<Value>> {
    /// Done; nothing to tell.
    Done,
    /// The object as the API server returned it (with a dry run: as it would be).
    Applied(O),
    /// The deletion is accepted; the object may stay until its finalizers are done.
    Deleting,
    /// There is no such object (with this uid).
    Gone,
    /// The complete answer to [`Work::Observe`].
    Observed(Vec<O>),
    /// It did not work.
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
    /// Names objects, never their content: it may be a Secret.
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

/// Why an action did not work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// What kind of failure, decides whether to try again.
    pub reason: FailureReason,
    /// The API server's own words, whole.
    pub message: String,
    /// How long the API server wants to be left alone (`Retry-After`); zero where it says nothing.
    pub pause: Millis,
}

impl Failure {
    /// A failure with its text.
    #[must_use]
    pub fn new(reason: FailureReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), pause: Millis(0) }
    }

    /// The same with a pause that the API server asks for.
    #[must_use]
    pub fn after(self, pause: Millis) -> Self {
        Self { pause, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureReason {
    /// The manifest is wrong, whatever else the cluster holds: an unknown field, a wrong type, a field that cannot be changed.
    Invalid,
    /// The cluster refuses this object as it stands now: admission, quota, a webhook that is down. Trying again at once is useless.
    Rejected,
    /// It will work soon without any doing: a namespace is on its way out, or what every namespace gets is not there yet.
    NotYet,
    /// The API server does not serve the kind (404 on the path, "no matches for kind").
    NoMatch,
    /// The object, or the namespace that it should be in, does not exist.
    NotFound,
    /// It exists already ([`ApplyMode::Create`]).
    AlreadyExists,
    /// A precondition or resourceVersion did not hold; look again.
    Conflict,
    /// The agent may not do this (403 of authorization, not of admission).
    Forbidden,
    /// The API server answers, but something inside of it failed. Worth a few tries, then it is this object's failure.
    Internal,
    /// API server not reachable, overloaded, or too slow. Not the object's fault: tried again with backoff.
    Unavailable,
}

impl FailureReason {
    /// What an API server means with the code, reason and message of a `Status`.
    #[must_use]
    pub fn of_status(code: u16, reason: &str, message: &str) -> Self {
        let says = |words: &[&str]| words.iter().any(|words| message.contains(words));
        match code {
            404 if says(NO_MATCH) => Self::NoMatch,
            404 => Self::NotFound,
            409 if reason == "AlreadyExists" => Self::AlreadyExists,
            409 => Self::Conflict,
            // Before everything else: webhooks answer with any code, and what they say is no statement on the manifest.
            400..=599 if says(ADMISSION) => Self::Rejected,
            403 if says(NOT_YET) => Self::NotYet,
            // Admission refuses with 403 too; only the authorizer speaks of what a user cannot do.
            403 if message.contains(" cannot ") && message.contains("User ") => Self::Forbidden,
            422 if says(TAKEN) => Self::Rejected,
            // Server-side apply answers a wrong type with a 500 that has no reason; trouble of the server always has one.
            400 | 413 | 415 | 422 => Self::Invalid,
            500 if reason.is_empty() && !says(INTERNAL) => Self::Invalid,
            500 => Self::Internal,
            401 | 408 | 410 | 429 | 501..=599 => Self::Unavailable,
            _ => Self::Rejected,
        }
    }
}

/// What a server says about paths of types that it does not serve (a plain text right after a definition), and clients about kinds.
const NO_MATCH: &[&str] = &["could not find the requested resource", "no matches for kind", "404 page not found"];
/// Who speaks when an object is refused by a rule of the cluster, or by a rule that cannot be asked. Whole phrases: an object may be
/// named `webhook`.
const ADMISSION: &[&str] = &[
    "admission webhook \"",
    "failed calling webhook",
    "failed to call webhook",
    "conversion webhook for",
    "ValidatingAdmissionPolicy '",
    "MutatingAdmissionPolicy '",
];
/// A namespace on its way out, and a service account that the controllers have not made yet.
const NOT_YET: &[&str] = &["because it is being terminated", "error looking up service account"];
/// Ports and addresses that another object has at this moment.
const TAKEN: &[&str] = &["already allocated"];
/// Trouble of the server with its own storage, which it passes on without a reason.
const INTERNAL: &[&str] =
    &["etcdserver:", "rpc error:", "context deadline exceeded", "context canceled", "transport is closing"];

/// A change of a live object, from a watch.
#[derive(Clone, PartialEq)]
pub enum LiveChange<O = Arc<Value>> {
    /// It was added or modified; the whole object (managedFields included).
    Present(O),
    /// It is gone. A DELETED event of a filtered watch has to be checked with a GET before.
    Gone {
        key: ResourceKey,
        /// The uid it had; another object of the same name is not affected.
        uid: String,
    },
}

impl LiveChange {
    pub(crate) fn pack(self) -> LiveChange<Packed> {
        match self {
            Self::Present(object) => LiveChange::Present(Packed::of(&object)),
            Self::Gone { key, uid } => LiveChange::Gone { key, uid },
        }
    }
}

impl<O: Metadata> fmt::Debug for LiveChange<O> {
    /// Names the object, never its content: it may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Present(object) => write!(f, "Present({})", object.key()),
            Self::Gone { key, uid } => write!(f, "Gone({key}, {uid})"),
        }
    }
}
