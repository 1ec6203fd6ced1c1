//! The [`ClusterPort`] trait, through which the agent accesses a cluster, with a real and a simulated implementation.
//!
//! No other part of the agent uses the kube crate. Objects are passed as JSON. The engine, not this module, determines
//! which objects to apply, heal or delete.

mod dependent;
mod discovery;
mod embedded;
mod exec;
mod kubernetes;
mod rights;
mod watched;

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

pub use dependent::{Dependent, OwnerAnnotations, OwnerReference};
pub use discovery::Discovery;
pub use embedded::EmbeddedCluster;
pub use exec::{ExecOutput, ExecRequest, ExecSession};
use futures::{future::BoxFuture, stream::BoxStream};
pub(crate) use kubernetes::credential::{SERVICE_ACCOUNT, credential_expiry};
pub use kubernetes::{ConnectError, KubernetesCluster, SecretStore, connect};
pub use rights::Rights;
use serde_json::Value;
use tokio::{
    sync::{mpsc, watch},
    task::AbortHandle,
};
use windlass_engine::{Metadata as _, Packed, Propagation, takeover::EDIT_MANAGER, tracking};
use windlass_model::manifest::{self, ResourceKey};

/// The agent's interface to a Kubernetes cluster. Implementations limit their own concurrency and apply a timeout to
/// every request.
pub trait ClusterPort: fmt::Debug + Send + Sync + 'static {
    /// Returns the resource types that the cluster serves. The result is cached unless `freshness` is
    /// [`Freshness::Fresh`].
    fn discovery(&self, freshness: Freshness) -> BoxFuture<'_, Result<Arc<Discovery>, ClusterError>>;

    /// Returns the cluster's version and platform, which the hub shows in the Cluster's `status.facts`.
    fn facts(&self) -> BoxFuture<'_, Result<Value, ClusterError>>;

    /// Returns whether the agent's permissions let it change every resource.
    fn can_write(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(async { Ok(true) })
    }

    /// Returns the permissions of this client's identity in a namespace, or in all of them if `namespace` is empty.
    fn rights<'a>(&'a self, _namespace: &'a str) -> BoxFuture<'a, Result<Rights, ClusterError>> {
        Box::pin(async { Ok(Rights::default()) })
    }

    /// Checks with one request that the API server responds. Returns whether discovery must be repeated.
    fn probe(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(async { self.facts().await.map(|_| false) })
    }

    /// Follows the discovery results that are reported to the hub. A simulated cluster reports none.
    fn reported_apis(&self) -> watch::Receiver<Option<Arc<Discovery>>> {
        watch::channel(None).1
    }

    /// Returns how many more requests `limits.api_requests` allows now, or `None` if that limit does not apply.
    fn free_request_slots(&self) -> Option<usize> {
        None
    }

    /// Returns a client for the same cluster that impersonates `user`.
    fn acting_as(&self, user: &str) -> Arc<dyn ClusterPort>;

    /// Returns one object, or `None` if the object or its namespace does not exist.
    fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>>;

    /// Like [`Self::get`], but keeps all `managedFields` entries, which other reads trim to save memory.
    fn get_whole<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        self.get(target)
    }

    /// Returns the names of the objects of a type in a namespace. Pass an empty namespace for a cluster-scoped type.
    fn names<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<BTreeSet<String>, ClusterError>> {
        Box::pin(async {
            let objects = self.list(resource, namespace, "").await?;
            Ok(objects.iter().map(|object| manifest::name(object).to_owned()).collect())
        })
    }

    /// Returns the metadata of the objects of a type that have an owner. An empty namespace means all namespaces.
    fn dependents<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Dependent>, ClusterError>> {
        Box::pin(async { Ok(self.list(resource, namespace, "").await?.iter().filter_map(Dependent::of).collect()) })
    }

    /// Returns at least the metadata of the objects of a type that have a tracking annotation and lack the owner label.
    fn inherited<'a>(&'a self, resource: &'a ResourceType) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        Box::pin(async {
            let mut objects = self.list_packed(resource, "", "", std::convert::identity).await?;
            objects.retain(is_inherited);
            Ok(objects)
        })
    }

    /// Returns the objects of a type that match a label selector. An empty namespace means all namespaces.
    fn list<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>>;

    /// Writes one object and returns it as stored (as it would be stored, for a dry run).
    fn write<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Value, ClusterError>>;

    /// Like [`Self::get`], but an implementation may avoid parsing the object.
    fn get_packed<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Packed>, ClusterError>> {
        Box::pin(async { Ok(self.get(target).await?.as_ref().map(Packed::of)) })
    }

    /// Like [`Self::list`], but an implementation may avoid parsing the objects. Each object is passed through
    /// `reduce`, and only the result is kept.
    fn list_packed<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
        reduce: fn(Packed) -> Packed,
    ) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        Box::pin(async move {
            let objects = self.list(resource, namespace, selector).await?;
            Ok(objects.iter().map(Packed::of).map(reduce).collect())
        })
    }

    /// Like [`Self::write`], but an implementation may avoid parsing the result.
    fn write_packed<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Packed, ClusterError>> {
        Box::pin(async move { Ok(Packed::of(&self.write(target, write, options).await?)) })
    }

    /// Requests the deletion of one object.
    fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deletion, ClusterError>>;

    /// Opens the log of a container. Lines are fetched only as fast as they are consumed, and dropping the stream
    /// closes the log.
    fn logs<'a>(&'a self, request: &'a LogRequest) -> BoxFuture<'a, Result<LogLines, ClusterError>>;

    /// Starts a command in a container.
    fn exec<'a>(&'a self, request: &'a ExecRequest) -> BoxFuture<'a, Result<ExecSession, ClusterError>>;

    /// Returns the Events for the objects with this name. An empty `namespace` or `uid` matches any value.
    fn events<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>>;

    /// Watches the objects of a type that have the owner label, until the guard is dropped. Sends all existing objects
    /// first, and then each change. It reconnects automatically after any failure, and pauses while the channel is
    /// full.
    fn watch(&self, resource: &ResourceType, changes: mpsc::Sender<Change>) -> WatchGuard;

    /// Reports changes to the objects of a type that lack the owner label and that `filter` accepts, until the guard is dropped.
    ///
    /// It lists nothing: after each [`Change::UnlabelledStarted`] the caller has to read the objects that it needs.
    fn watch_unlabelled(
        &self,
        resource: &ResourceType,
        filter: ObjectFilter,
        changes: mpsc::Sender<Change>,
    ) -> WatchGuard;
}

fn is_inherited(object: &Packed) -> bool {
    object.owner_label().is_none() && tracking::tracked_by(object).is_some()
}

/// Returns [`ClusterPort::facts`] after an attempt to discover the cluster's APIs, so that both can be reported together.
pub(crate) async fn read_facts(port: &dyn ClusterPort) -> Result<Value, ClusterError> {
    let facts = port.facts().await?;
    // The executor reports a failure, and the hub keeps the APIs that it knows.
    let _ = port.discovery(Freshness::Cached).await;
    Ok(facts)
}

/// Returns the result of [`read_facts`], and for an observing agent whether it has the permissions for a cutover.
pub(crate) async fn read_facts_in_mode(
    port: &dyn ClusterPort,
    observes: watch::Receiver<bool>,
) -> Result<Value, ClusterError> {
    let (mut facts, is_observing) = (read_facts(port).await?, *observes.borrow());
    if is_observing && port.can_write().await.unwrap_or(false) {
        windlass_formats::json::set(&mut facts, &[windlass_model::resource::CAN_WRITE_FACT], true.into());
    }
    Ok(facts)
}

/// Selects the objects that a watch reports. It is called for each event, so its result may change while the watch runs.
pub type ObjectFilter = Arc<dyn Fn(&ResourceKey) -> bool + Send + Sync>;

/// A stream of log lines. Each starts with an RFC 3339 timestamp and has no trailing newline.
pub type LogLines = BoxStream<'static, Result<String, ClusterError>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRequest {
    /// The namespace of the Pod.
    pub namespace: String,
    /// The name of the Pod.
    pub pod: String,
    pub container: String,
    /// Whether to keep streaming new lines.
    pub follow: bool,
    /// Return only the last N lines.
    pub tail_lines: Option<u64>,
    /// Return only lines from the last N seconds.
    pub since_seconds: Option<u64>,
    /// Return only lines written since this time (RFC 3339).
    pub since_time: Option<String>,
    /// Whether to return the log of the previous instance of a restarted container.
    pub previous: bool,
}

/// Whether API discovery may return a cached result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Use the cached result if there is one.
    Cached,
    /// Query the API server again, for example after a CRD was applied or a type was not found.
    Fresh,
}

/// A resource type as served by the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceType {
    /// API group; empty for the core group.
    pub group: String,
    pub version: String,
    pub kind: String,
    /// The plural name used in API paths, such as `deployments`.
    pub plural: String,
    /// Whether the type is namespaced.
    pub namespaced: bool,
    /// Whether the type supports the `list` and `watch` verbs.
    pub watchable: bool,
}

impl ResourceType {
    /// Returns the `apiVersion` of this type's objects.
    #[must_use]
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }
}

/// The resource type, namespace and name that address one object in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub resource: ResourceType,
    /// The namespace, which is empty for cluster-scoped types.
    pub namespace: String,
    /// The object's `metadata.name`, which is empty if the API server generates it.
    pub name: String,
}

impl Target {
    /// Returns the object's group, kind, namespace and name.
    #[must_use]
    pub fn key(&self) -> ResourceKey {
        ResourceKey {
            group: self.resource.group.clone(),
            kind: self.resource.kind.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Write<'a> {
    /// Server-side apply as `windlass`, taking over conflicting fields.
    Apply(&'a Value),
    /// Server-side apply of a manifest that is sent without being parsed.
    ApplyPacked(&'a Packed),
    /// Create the object. Fails if it already exists.
    Create(&'a Value),
    /// Replace the whole object. If it has a `metadata.resourceVersion`, the write is conditional on that version.
    Replace(&'a Value),
    /// JSON merge patch (RFC 7396).
    Merge(&'a Value),
    /// JSON merge patch of the `status` subresource.
    MergeStatus(&'a Value),
    /// Strategic merge patch, which only built-in Kubernetes types support.
    Strategic(&'a Value),
    /// JSON patch (RFC 6902): a list of operations.
    Operations(&'a Value),
}

/// The options of a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether to perform a server-side dry run, which stores nothing.
    pub dry_run: bool,
    /// Whether to reject unknown and duplicate fields instead of dropping them.
    pub strict: bool,
    /// Whether a user has made the change, which then gets a field manager of its own.
    pub is_edit: bool,
}

impl WriteOptions {
    /// The options of a user's patch or resource action.
    pub const EDIT: Self = Self { dry_run: false, strict: false, is_edit: true };

    const fn field_manager(self) -> &'static str {
        if self.is_edit { EDIT_MANAGER } else { manifest::FIELD_MANAGER }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// The deletion propagation policy for dependent objects.
    pub propagation: Propagation,
    /// Delete only the object with this uid.
    pub uid: Option<String>,
    /// Whether to delete with a grace period of zero.
    pub at_once: bool,
}

/// The result of a delete request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The API server accepted the request. The object may remain until its finalizers have completed.
    Accepted,
    /// The object does not exist, or has a different uid.
    NotThere,
}

/// An event from a watch on one resource type.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The watch has started or restarted, and has sent all existing objects that have the owner label.
    Complete { resource: ResourceType },
    /// An object exists. It may be new, modified or unchanged, and may have lost the owner label.
    Present {
        resource: ResourceType,
        /// The current state of the object.
        object: Packed,
    },
    /// An object was deleted. The watch confirms this by reading the object.
    Gone { resource: ResourceType, key: ResourceKey, uid: String },
    /// An object was deleted while the watch was interrupted.
    Vanished { resource: ResourceType, key: ResourceKey, uid: String },
    /// The watch failed and will be retried.
    Interrupted { resource: ResourceType, error: ClusterError },
    /// The watch of unlabelled objects reports every change from now on. It may have missed earlier ones.
    UnlabelledStarted { resource: ResourceType },
    /// The watch of unlabelled objects failed and will start again.
    UnlabelledInterrupted { resource: ResourceType, error: ClusterError },
}

/// A guard that stops a watch when it is dropped.
#[derive(Debug)]
pub struct WatchGuard(AbortHandle);

impl WatchGuard {
    /// Creates a guard that aborts `task` when it is dropped.
    #[must_use]
    pub const fn new(task: AbortHandle) -> Self {
        Self(task)
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An error from a request to the cluster. If the API server responded, its message is kept unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The API server returned an error status.
    #[error("{message}")]
    Refused {
        code: u16,
        /// Machine-readable reason (`NotFound`, `Conflict`, `Invalid`, …).
        reason: String,
        message: String,
    },
    /// The API server is overloaded and specified when to retry.
    #[error("{message}")]
    Busy {
        code: u16,
        message: String,
        /// The delay that the server requested before a retry.
        pause: Duration,
        /// Whether the agent's own write gate has answered in place of the server.
        is_withheld: bool,
    },
    /// The cluster does not serve the type.
    #[error("no matches for kind \"{kind}\" in version \"{api_version}\"")]
    NoKind {
        /// The requested `apiVersion`.
        api_version: String,
        /// The requested kind.
        kind: String,
    },
    /// The connection to the API server failed or was interrupted.
    #[error("{phrase}: {0}", phrase = windlass_model::status::API_SERVER_UNREACHABLE)]
    Unreachable(String),
    /// The API server did not respond within this many seconds.
    #[error("the API server did not respond within {0} s")]
    Timeout(u64),
    /// A write ran out of time, but the API server still responds to reads. Contains the write's error.
    #[error("{0}")]
    Stalled(String),
    /// The request could not be built, or the response could not be parsed.
    #[error("invalid API server request or response: {0}")]
    Unreadable(String),
    /// The server is a Windlass hub. This mistake is easy to make, because hubs also serve the Kubernetes API.
    #[error(
        "the kubeconfig points to a Windlass hub, not a cluster; select the Kubernetes cluster with --kubeconfig \
         or --context"
    )]
    Hub,
}

/// The reason of the 401 error that the agent creates itself if the kubeconfig's credential plugin fails.
const CREDENTIAL_PLUGIN_FAILED: &str = "CredentialPluginFailed";

impl ClusterError {
    /// Returns whether the request did not reach the API server, or was withheld by the agent's own write gate.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Busy { is_withheld: true, .. })
    }

    /// Returns the HTTP status code, or 0 if there was no usable response.
    #[must_use]
    pub const fn code(&self) -> u16 {
        match self {
            Self::Refused { code, .. } | Self::Busy { code, .. } => *code,
            Self::NoKind { .. } => 404,
            Self::Stalled(_) => 504,
            Self::Unreachable(_) | Self::Timeout(_) | Self::Unreadable(_) | Self::Hub => 0,
        }
    }

    /// Returns whether the object, its namespace or its type does not exist.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        self.code() == 404
    }

    /// Returns whether the agent has no credentials that the API server accepts.
    #[must_use]
    pub const fn is_unauthorized(&self) -> bool {
        self.code() == 401
    }

    /// Returns the message for the Cluster's status, where this error explains why the agent cannot observe the
    /// cluster.
    pub(crate) fn status_message(&self) -> String {
        match self {
            Self::Refused { reason, .. } if reason == CREDENTIAL_PLUGIN_FAILED => {
                format!("the agent cannot obtain credentials for the API server: {self}")
            }
            _ if self.is_unauthorized() => format!(
                "the API server rejected the agent's credentials: {self}; check the kubeconfig or ServiceAccount"
            ),
            Self::Refused { .. } | Self::Busy { .. } => format!("the API server returned an error: {self}"),
            _ => self.to_string(),
        }
    }

    /// Returns whether the API server is unreachable or overloaded, so that the same request may succeed later.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Timeout(_) | Self::Stalled(_) | Self::Busy { .. } => true,
            Self::Refused { code, .. } => matches!(*code, 408 | 429 | 500 | 502..=504),
            Self::NoKind { .. } | Self::Unreadable(_) | Self::Hub => false,
        }
    }

    /// Returns the delay that the server requested before a retry, or zero if it requested none.
    #[must_use]
    pub const fn pause(&self) -> Duration {
        match self {
            Self::Busy { pause, .. } => *pause,
            Self::Refused { .. }
            | Self::NoKind { .. }
            | Self::Unreachable(_)
            | Self::Timeout(_)
            | Self::Stalled(_)
            | Self::Unreadable(_)
            | Self::Hub => Duration::ZERO,
        }
    }
}
