//! Argo CD's status types: sync status, health, operation phase and per-resource status.

pub mod blocker;
pub mod conditions;
pub mod existing;

use serde::{Deserialize, Serialize, Serializer, ser::SerializeStruct as _};

use crate::manifest::ResourceKey;

/// The key in a Cluster's `status.facts` for the Kubernetes version, such as `v1.31.2`.
pub const KUBERNETES_VERSION_FACT: &str = "kubernetesVersion";
/// The key in a Cluster's `status.facts` for the kinds that the API server serves, by `GROUP/VERSION`.
pub const API_VERSIONS_FACT: &str = "apiVersions";
/// The key in a Cluster's `status.facts` for the transport of the agent's connection.
pub const TRANSPORT_FACT: &str = "transport";
/// The key in a Cluster's `status.facts` for the Windlass version of its agent.
pub const AGENT_VERSION_FACT: &str = "agentVersion";
/// The key in a Cluster's `status.facts` for the hub addresses that its agent tries when it connects.
pub const HUB_ADDRESSES_FACT: &str = "hubAddresses";

/// The key in a Cluster's `status.facts` for the error that prevents its agent from reaching the API server. Absent if
/// there is none.
pub const API_SERVER_ERROR: &str = "apiServerError";

/// The key in a Cluster's `status.facts` for the error that prevents its agent from storing the desired state on disk.
/// Absent if there is none.
pub const DISK_ERROR: &str = "diskError";
/// The key of the fact with an agent's public age key. The hub moves it to the Cluster's `status.recipient`.
pub const RECIPIENT: &str = "recipient";

/// The key in a Cluster's `status.facts` that explains why its connected agent may not write to the cluster. Absent
/// while it may write.
pub const WRITES_BLOCKED: &str = "writesBlocked";

/// The key in a Cluster's `status.facts` that explains why its agent runs without a Lease. Absent while it has one.
pub const LEASE_WARNING: &str = "leaseWarning";

/// Argo CD's operation message for a sync that is only waiting for a hook.
pub const HOOK_AWAITED: &str = "waiting for completion of hook";
/// Argo CD's operation message for a sync that is waiting for a user to confirm a prune.
pub const CONSENT_AWAITED: &str = "Waiting for pruning confirmation of";

/// Argo CD's message of an operation that a user has terminated.
pub const TERMINATED: &str = "Operation terminated";
/// The message of an operation that has ended because newer manifests were released.
pub const SUPERSEDED: &str = "superseded by newer manifests";

/// The phrase in the operation message of a sync whose write conflicts with a resource that waits to be pruned.
pub const PRUNE_AWAITED: &str = "needs the prune of";
/// The health message of a release that only lacks its agent's new connection to a hub.
pub const CONNECTION_AWAITED: &str = "the agent has yet to confirm that it can open a new connection to a hub";
/// The start of the operation message of a release that its agent has undone for lack of that connection.
pub const UNDONE_WITHOUT_HUB: &str = "undone by the agent: ";
/// The phrase after a resource's key in the message of a sync or a deletion that waits for a receiver of that resource.
pub const MAY_HAVE_MOVED: &str = ": the resource may have moved to ";
/// The facts about a deletion that `windlass plan` and the dry run of an air-gap import lack.
pub const FORECAST_LIMITS: &str = "Not checked, and may keep a resource: options on live resources, freezes, invalid \
    manifests, replaced data, moves to broken Applications, the contents of Namespaces and CRDs, and earlier \
    rollouts, restores or upgrades.";
/// The phrase in the error of a request that did not reach the API server.
pub const API_SERVER_UNREACHABLE: &str = "the API server cannot be reached";
/// The phrase in the error of a write that the agent has not sent, for example because it cannot renew its Lease.
pub const WRITE_WITHHELD: &str = "the agent does not write to the cluster";

/// The marker in the operation message of a dry run.
pub const DRY_RUN: &str = "(dry run)";

/// The message for a failed or incomplete sync that the displayed operation hides, because that operation is a dry run
/// or for another commit.
pub const UNFINISHED: &str = "the last sync of these manifests has not succeeded";

/// The phrase that marks a source error as one that the hub keeps retrying.
pub const UNREAD: &str = "the hub goes on trying";

/// The phrase in the message of a failed signature verification.
pub const UNVERIFIED: &str = "cannot be verified:";

/// The phrase that follows [`HOOK_AWAITED`] if the hook can never start, for example because of a misspelt image. A new
/// sync may then replace the operation.
pub const HOOK_STUCK: &str = ", which cannot start";

/// Whether an Application's live state matches its target manifests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SyncStatus {
    /// The live state matches the target.
    Synced,
    /// The live state differs from the target.
    OutOfSync,
    /// Not yet compared, or the comparison failed.
    #[default]
    Unknown,
}

/// The health of a resource or Application, ordered from best to worst. The variant indices are stored and sent, so add
/// variants only at the end. If a new one is not the worst, implement `Ord` manually.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HealthStatus {
    /// The resource is working as intended.
    Healthy,
    /// The resource is deliberately paused.
    Suspended,
    /// The resource is not healthy yet but may become so.
    Progressing,
    /// The resource is desired but does not exist in the cluster.
    Missing,
    /// The resource has failed or did not become healthy in time.
    Degraded,
    /// The health could not be assessed.
    #[default]
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperationPhase {
    /// The operation is in progress.
    Running,
    /// The operation is stopping after a termination request.
    Terminating,
    /// A resource could not be applied or became Degraded.
    Failed,
    /// The operation itself could not run.
    Error,
    /// The operation completed successfully.
    Succeeded,
}

impl OperationPhase {
    /// Returns whether the operation has finished.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Failed | Self::Error | Self::Succeeded)
    }
}

macro_rules! as_str {
    ($type:ident: $($variant:ident),+) => {
        impl $type {
            /// Returns the name that Argo CD uses for this value.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant)),+ }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $type {
            type Err = UnknownName;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match text {
                    $(stringify!($variant) => Ok(Self::$variant),)+
                    other => Err(UnknownName { kind: stringify!($type), text: other.chars().take(64).collect() }),
                }
            }
        }
    };
}

as_str!(SyncStatus: Synced, OutOfSync, Unknown);
as_str!(HealthStatus: Healthy, Suspended, Progressing, Missing, Degraded, Unknown);
as_str!(OperationPhase: Running, Terminating, Failed, Error, Succeeded);

/// The error for a string that is not a valid sync status, health status or operation phase.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is no {kind}")]
pub struct UnknownName {
    kind: &'static str,
    text: String,
}

/// The health status of one resource, with an explanation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    pub status: HealthStatus,
    /// The explanation of the status. It can be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl Health {
    /// Creates a health status with an explanation.
    #[must_use]
    pub fn new(status: HealthStatus, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

/// The name under which a sync result shows the [blocker](blocker::Reason::skip_reason) of a prune.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PruneSkipReason {
    /// The resource is never pruned, for example because of `Prune=false`.
    Protected,
    /// Pruning was not requested.
    NotRequested,
    /// The resource may contain data, and the latest commit contains it or a rollback may need it.
    KeptForRollback,
    /// The resource may contain data, and the manifests may be older than it because the hub was restored.
    KeptAfterRestore,
    /// The agent has lost its checkpoint, and the resource may have existed before a rollout applied it.
    MayBeTakenOver,
    /// Some of the desired manifests are invalid.
    IncompleteBundle,
    /// The sync would prune more resources than the deletion safeguard allows without approval.
    NeedsApproval,
    /// The resource may have moved to an Application whose manifests are not known yet.
    MayHaveMoved,
    /// The condition `PruneBlocked` gives the reason.
    Blocked,
    /// The Application was frozen during the sync.
    Frozen,
    /// An app-of-apps parent prunes the resource after the sync, once its deletion is allowed.
    Postponed,
    /// The prune was postponed, and no longer applies.
    Cancelled,
    /// A reason that a newer Windlass version added.
    #[serde(other)]
    Unknown,
}

/// The way in which an unverified revision added a resource to its Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceOrigin {
    Created,
    /// The resource existed before, or nothing shows that it did not.
    #[serde(other)]
    MayBeTakenOver,
}

/// An entry of an Application's `status.resources`. Agents send it as JSON in a detail blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceStatus {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// API version without the group.
    pub version: String,
    pub kind: String,
    /// Namespace; empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
    /// The result of comparing the resource with its target manifest.
    pub status: SyncStatus,
    /// The resource's health, or `None` if its kind has no health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Whether the resource exists in the cluster but is no longer in the source.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub requires_pruning: bool,
    /// Whether the resource is a hook, which is excluded from the comparison.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hook: bool,
    /// Windlass only: whether the resource was already unhealthy before the last sync, which did not change it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_unhealthy: bool,
    /// Windlass only: whether the resource is not healthy, but `ignore-healthcheck` excludes it from the Application's health.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_health_ignored: bool,
    /// Windlass only: how the Application got the resource, if no verified revision contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<ResourceOrigin>,
    /// Windlass only: the keyed digest of the manifest, if the resource has or may have edits that wait for a manual sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unapplied: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_zero")]
    pub sync_wave: i64,
    /// The last operation's message for the resource. For an error, it is the API server's message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl ResourceStatus {
    /// Returns whether the resource is Missing, and its health is part of the Application's.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        !self.hook
            && !self.is_health_ignored
            && self.health.as_ref().is_some_and(|it| it.status == HealthStatus::Missing)
    }

    /// Returns the key of the resource.
    #[must_use]
    pub fn key(&self) -> ResourceKey {
        ResourceKey {
            group: self.group.clone(),
            kind: self.kind.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's skip_serializing_if passes a reference")]
const fn is_zero(value: &i64) -> bool {
    *value == 0
}

/// The wait of a running operation, or a cause of its end that its phase does not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationReason {
    /// It waits for a hook that is running or may still start.
    Hook,
    /// It waits for a hook that cannot start. A new sync may replace the operation.
    StuckHook,
    /// It waits for a user to confirm a prune (`Prune=confirm`).
    PruneConfirmation,
    /// A write needs a value, such as a port, of a resource whose prune is blocked.
    BlockedPrune,
    /// A prune waits for an Application to which the resource may have moved.
    Receiver,
    /// Its requests do not reach the API server. An error that the server returns does not count, because the release may
    /// have caused it, for example with a broken webhook.
    ApiServer,
    /// A user has terminated it.
    Terminated,
    /// Newer manifests were released.
    Superseded,
    /// A parent has applied its resources without some hooks.
    WithoutHooks,
    /// It stands for a release that the agent has undone, because it reached no hub.
    UndoneWithoutHub,
    /// Nothing that affects a decision.
    #[default]
    #[serde(other)]
    Other,
}

/// A condition of an Application (`status.conditions[]`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The condition type: one of Argo CD's, or one that Windlass adds (see [`conditions`]).
    #[serde(rename = "type")]
    pub kind: String,
    /// A description of the problem and how to resolve it.
    pub message: String,
    /// The wall-clock time at which the condition last changed, in RFC 3339 format.
    #[serde(default)]
    pub last_transition_time: Option<String>,
}

impl Serialize for Condition {
    /// Omits an unset time in JSON. Binary formats always include it, because they are positional.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let timeless = serializer.is_human_readable() && self.last_transition_time.is_none();
        let mut fields = serializer.serialize_struct("Condition", if timeless { 2 } else { 3 })?;
        fields.serialize_field("type", &self.kind)?;
        fields.serialize_field("message", &self.message)?;
        if !timeless {
            fields.serialize_field("lastTransitionTime", &self.last_transition_time)?;
        }
        fields.end()
    }
}

impl Condition {
    /// Creates a condition without a timestamp. The hub sets the timestamp when it stores the condition.
    #[must_use]
    pub fn new(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self { kind: kind.into(), message: message.into(), last_transition_time: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_back_from_text() {
        for condition in [
            Condition::new("SyncError", "why"),
            Condition { last_transition_time: Some("now".to_owned()), ..Condition::new("SyncError", "why") },
        ] {
            let text = serde_json::to_string(&condition).unwrap();
            assert_eq!(serde_json::from_str::<Condition>(&text).unwrap(), condition);
        }
        assert_eq!(serde_json::to_value(Condition::new("a", "b")).unwrap().as_object().unwrap().len(), 2);
    }

    #[test]
    fn health_orders_from_best_to_worst() {
        let worst = [HealthStatus::Healthy, HealthStatus::Missing, HealthStatus::Progressing].into_iter().max();
        assert_eq!(worst, Some(HealthStatus::Missing));
        assert_eq!("Degraded".parse(), Ok(HealthStatus::Degraded));
        assert!("Fine".parse::<HealthStatus>().is_err());
    }
}
