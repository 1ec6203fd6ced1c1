//! The cluster port: everything the agent asks of a cluster, with a real and a simulated implementation.
//!
//! The only place of the agent that names kube. The port carries objects as JSON and never decides anything: what to
//! apply, heal or delete is the engine's business.

mod embedded;
mod kubernetes;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use futures::{future::BoxFuture, stream::BoxStream};
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::AbortHandle};
use windlass_engine::{GroupKind, Kinds, Packed, Propagation, Scope};
use windlass_protocol::manifest::{self, ResourceKey};

pub use embedded::EmbeddedCluster;
pub use kubernetes::{ConnectError, KubernetesCluster, SecretStore, connect};

/// A cluster. Implementations bound their own concurrency and give every request a deadline.
pub trait ClusterPort: fmt::Debug + Send + Sync + 'static {
    /// The served resource types; cached until asked to be [`Freshness::Fresh`].
    fn discovery(&self, freshness: Freshness) -> BoxFuture<'_, Result<Arc<Discovery>, ClusterError>>;

    /// What the cluster says about itself, for `status.facts` of the hub.
    fn facts(&self) -> BoxFuture<'_, Result<Value, ClusterError>>;

    /// The same cluster, acting as one of its users.
    fn acting_as(&self, user: &str) -> Arc<dyn ClusterPort>;

    /// One object, or `None` where there is none (also where its namespace is missing).
    fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>>;

    /// The same with every entry of `managedFields`, where others are spared the memory.
    fn get_whole<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        self.get(target)
    }

    /// Names of the objects of a type in a namespace (of cluster-scoped ones when empty).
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

    /// Objects of a type in a namespace (all when empty) that match a label selector.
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

    /// Like [`Self::list`], but an implementation may avoid parsing the objects. Only the result of `reduce` is kept of each.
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

    /// Asks for the deletion of one object.
    fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deletion, ClusterError>>;

    /// Opens the log of a container. The lines come as fast as they are read; dropping them closes the log.
    fn logs<'a>(&'a self, request: &'a LogRequest) -> BoxFuture<'a, Result<LogLines, ClusterError>>;

    /// Events about the objects with a name in a namespace (all namespaces when empty), and with a uid unless that is empty.
    fn events<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>>;

    /// Reports the objects of a type that carry the owner label, first all of them, then each change, until the guard
    /// is dropped. Survives every failure of the connection by itself; a full channel slows it down.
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

/// Selects the objects that a watch reports. It is called for each event, so its result may change while the watch runs.
pub type ObjectFilter = Arc<dyn Fn(&ResourceKey) -> bool + Send + Sync>;

/// Lines of a log, each with its time (RFC 3339) before it, without line feeds.
pub type LogLines = BoxStream<'static, Result<String, ClusterError>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRequest {
    /// Namespace of the pod.
    pub namespace: String,
    /// Name of the pod.
    pub pod: String,
    /// Name of the container.
    pub container: String,
    /// Go on as lines are written.
    pub follow: bool,
    /// Only the last lines.
    pub tail_lines: Option<u64>,
    /// Only lines of the last seconds.
    pub since_seconds: Option<u64>,
    /// Only lines since a time (RFC 3339).
    pub since_time: Option<String>,
    /// Of the container before its last restart.
    pub previous: bool,
}

/// Whether a cached answer will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The last known answer.
    Cached,
    /// Ask again: a CRD was applied, or a type was not found.
    Fresh,
}

/// A resource type as served by the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceType {
    /// API group; empty for the core group.
    pub group: String,
    pub version: String,
    pub kind: String,
    /// Name in paths.
    pub plural: String,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// Whether it can be listed and watched.
    pub watchable: bool,
}

impl ResourceType {
    /// `apiVersion` of its objects.
    #[must_use]
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }
}

/// One object of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub resource: ResourceType,
    /// Empty for cluster-scoped types.
    pub namespace: String,
    /// `metadata.name`; empty where the server makes the name.
    pub name: String,
}

impl Target {
    /// The key of the object.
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
    /// Create; an existing object is an error.
    Create(&'a Value),
    /// Replace the whole object; bound to `metadata.resourceVersion` when it has one.
    Replace(&'a Value),
    /// JSON merge patch (RFC 7396).
    Merge(&'a Value),
    /// JSON merge patch of `status`, where it is a resource of its own.
    MergeStatus(&'a Value),
    /// Strategic merge patch; only types built into Kubernetes take it.
    Strategic(&'a Value),
    /// JSON patch (RFC 6902): a list of operations.
    Operations(&'a Value),
}

/// How a write is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Only say what would happen.
    pub dry_run: bool,
    /// Refuse unknown and duplicate fields instead of dropping them.
    pub strict: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// What becomes of the dependents.
    pub propagation: Propagation,
    /// Delete only the object with this uid.
    pub uid: Option<String>,
    /// Without the time that the object has to end.
    pub at_once: bool,
}

/// What became of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Accepted; the object may stay until its finalizers are done.
    Accepted,
    /// There is no such object, or it has another uid.
    NotThere,
}

/// What a watch reports.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Everything that carried the label when the watch began, or began anew, has been reported.
    Complete { resource: ResourceType },
    /// An object is there, new, changed or as it was; its label may be gone.
    Present {
        resource: ResourceType,
        /// The object as it is now.
        object: Packed,
    },
    /// An object is gone, which was checked by reading it.
    Gone { resource: ResourceType, key: ResourceKey, uid: String },
    /// The watch does not work now; it goes on trying.
    Interrupted { resource: ResourceType, error: ClusterError },
    /// The watch of unlabelled objects reports every change from now on. It may have missed earlier ones.
    UnlabelledStarted { resource: ResourceType },
    /// The watch of unlabelled objects failed and will start again.
    UnlabelledInterrupted { resource: ResourceType, error: ClusterError },
}

/// Ends a watch when dropped.
#[derive(Debug)]
pub struct WatchGuard(AbortHandle);

impl WatchGuard {
    /// Guards a task.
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

/// Why a request failed, in the API server's own words where it answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The API server refused.
    #[error("{message}")]
    Refused {
        code: u16,
        /// Machine-readable reason (`NotFound`, `Conflict`, `Invalid`, …).
        reason: String,
        message: String,
    },
    /// The API server has too much to do, and says when to come back.
    #[error("{message}")]
    Busy {
        code: u16,
        message: String,
        /// For how long it wants to be left alone.
        pause: Duration,
    },
    /// The cluster does not serve the type.
    #[error("no matches for kind \"{kind}\" in version \"{api_version}\"")]
    NoKind {
        /// `apiVersion` asked for.
        api_version: String,
        /// Kind asked for.
        kind: String,
    },
    /// The API server cannot be reached, or broke off.
    #[error("the API server cannot be reached: {0}")]
    Unreachable(String),
    /// No answer within the deadline.
    #[error("the API server did not answer within {0} s")]
    Timeout(u64),
    /// The answer makes no sense.
    #[error("the API server's answer cannot be read: {0}")]
    Unreadable(String),
    /// Hubs speak Kubernetes' API, too.
    #[error("this is a Windlass hub, not a cluster: name the cluster's kubeconfig or context")]
    Hub,
}

impl ClusterError {
    /// HTTP status, or 0 without an answer.
    #[must_use]
    pub const fn code(&self) -> u16 {
        match self {
            Self::Refused { code, .. } | Self::Busy { code, .. } => *code,
            Self::NoKind { .. } => 404,
            Self::Unreachable(_) | Self::Timeout(_) | Self::Unreadable(_) | Self::Hub => 0,
        }
    }

    /// The object, its namespace or its type is not there.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        self.code() == 404
    }

    /// Returns whether the agent has no credentials that the API server accepts.
    #[must_use]
    pub const fn is_unauthorized(&self) -> bool {
        self.code() == 401
    }

    /// The server is away or busy: the same request may work later, without any change.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Timeout(_) | Self::Busy { .. } => true,
            Self::Refused { code, .. } => matches!(*code, 408 | 429 | 500 | 502..=504),
            Self::NoKind { .. } | Self::Unreadable(_) | Self::Hub => false,
        }
    }

    /// How long the server wants to be left alone; zero where it says nothing.
    #[must_use]
    pub const fn pause(&self) -> Duration {
        match self {
            Self::Busy { pause, .. } => *pause,
            Self::Refused { .. }
            | Self::NoKind { .. }
            | Self::Unreachable(_)
            | Self::Timeout(_)
            | Self::Unreadable(_)
            | Self::Hub => Duration::ZERO,
        }
    }
}

/// The served resource types of a cluster, in the server's order of preference.
#[derive(Clone, Debug, Default)]
pub struct Discovery {
    types: Vec<ResourceType>,
    kinds: Arc<Kinds>,
}

impl Discovery {
    /// From the types in the server's order of preference, and the groups whose types could not be found out.
    #[must_use]
    pub fn new(types: Vec<ResourceType>, unavailable: BTreeSet<String>) -> Self {
        let mut kinds = Kinds::new();
        for served in &types {
            let scope = if served.namespaced { Scope::Namespaced } else { Scope::Cluster };
            kinds.insert(GroupKind::new(&*served.group, &*served.kind), scope, &*served.version);
        }
        for group in unavailable {
            kinds.set_unavailable(group);
        }
        Self { types, kinds: Arc::new(kinds) }
    }

    /// For the engine.
    #[must_use]
    pub const fn kinds(&self) -> &Arc<Kinds> {
        &self.kinds
    }

    /// One type for each kind: its preferred version.
    pub fn preferred(&self) -> impl Iterator<Item = &ResourceType> {
        let mut seen = BTreeSet::new();
        self.types.iter().filter(move |served| seen.insert((&served.group, &served.kind)))
    }

    /// Each version with its kinds; without any kinds where the text would be longer than `bytes_max`.
    #[must_use]
    pub fn api_versions(&self, bytes_max: usize) -> Value {
        let mut versions: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for served in &self.types {
            let version = match served.group.as_str() {
                "" => served.version.clone(),
                group => format!("{group}/{}", served.version),
            };
            versions.entry(version).or_default().insert(&served.kind);
        }
        let all = json!(versions);
        if all.to_string().len() <= bytes_max {
            return all;
        }
        versions.values_mut().for_each(BTreeSet::clear);
        json!(versions)
    }

    /// The kind that a plural name in paths stands for.
    #[must_use]
    pub fn kind_of(&self, group: &str, plural: &str) -> Option<GroupKind> {
        let served = self.types.iter().find(|served| served.group == group && served.plural == plural)?;
        Some(GroupKind::new(&*served.group, &*served.kind))
    }

    /// The type of a kind in a version, the preferred one when `None`.
    ///
    /// # Errors
    /// [`ClusterError::NoKind`] when it is not served.
    pub fn find(&self, group: &str, kind: &str, version: Option<&str>) -> Result<&ResourceType, ClusterError> {
        self.types
            .iter()
            .find(|served| {
                served.group == group && served.kind == kind && version.is_none_or(|version| served.version == version)
            })
            .ok_or_else(|| {
                let version = version.unwrap_or("any version");
                let api_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
                ClusterError::NoKind { api_version, kind: kind.to_owned() }
            })
    }
}
