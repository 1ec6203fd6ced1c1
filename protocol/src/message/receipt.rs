//! The status reports that agents send to hubs, and the rules for when a new report is needed.

use serde::{Deserialize, Serialize};
use windlass_formats::{added, time::Millis};
use windlass_model::{
    ids::{Digest, NamespacedName, OperationId, Ordinal},
    older_peers,
    status::{HealthStatus, OperationPhase, OperationReason, SyncStatus},
};

use super::RECEIPT_BYTES_MAX;
use crate::{checks::CheckResult, codec};

/// An agent's status report for one Application. Its encoded size is at most [`RECEIPT_BYTES_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every report is the large variant, so boxing would only add an allocation"
)]
pub enum Receipt {
    /// The Application's sync and health status.
    V1(AssignmentReceipt),
    /// The agent has finished deleting the Application from the cluster.
    Ended {
        application: NamespacedName,
        uid: String,
        /// The description of the Namespaces and volumes that stay because of other data, or of all resources if the deletion did
        /// not cascade. It is empty if there are none.
        #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
        kept: String,
    },
    /// The agent has an Application that the hub's current epoch does not know, for example after a restore.
    Orphaned { application: NamespacedName, uid: String },
    /// The agent failed to delete the Application, for the reason in `message`.
    EndFailed { application: NamespacedName, uid: String, message: String },
    /// The result of a rollout check for the release `ordinal`.
    Checked { application: NamespacedName, uid: String, ordinal: Ordinal, check: String, answer: CheckResult },
    /// The status of an Application whose health in a rollout differs from its own health.
    V2(AssignmentReceipt, ReleaseHealth),
}

impl Receipt {
    /// Builds a `V2` report if `release` is given, otherwise `V1`. The message in `release` is dropped if the report
    /// would exceed the size limit.
    #[must_use]
    pub fn of(receipt: AssignmentReceipt, release: Option<ReleaseHealth>) -> Self {
        let Some(release) = release else { return Self::V1(receipt) };
        let mut whole = Self::V2(receipt, release);
        if let (true, Self::V2(_, release)) = (whole.encoded_len() > RECEIPT_BYTES_MAX, &mut whole) {
            release.message.clear();
            release.unapproved_swap.iter_mut().for_each(Vec::clear);
        }
        whole
    }

    /// Returns the sync and health status, or `None` for other kinds of report.
    #[must_use]
    pub const fn assignment(&self) -> Option<&AssignmentReceipt> {
        match self {
            Self::V1(receipt) | Self::V2(receipt, _) => Some(receipt),
            Self::Ended { .. } | Self::Orphaned { .. } | Self::EndFailed { .. } | Self::Checked { .. } => None,
        }
    }

    /// Sets [`AssignmentReceipt::health_of_existing`] if the report's health is Missing.
    #[must_use]
    pub fn with_health_of_existing(mut self, health: Option<HealthStatus>) -> Self {
        if let Self::V1(receipt) | Self::V2(receipt, _) = &mut self {
            receipt.health_of_existing = health.filter(|_| receipt.health == HealthStatus::Missing);
        }
        self
    }

    /// Carries over the worst health from `unheard`, an unacknowledged report that this one replaces, so that the hub
    /// still learns of a brief failure.
    pub fn inherit_worst(&mut self, unheard: &Self) {
        let Some(worst) = unheard.worst() else { return };
        if let Self::V1(receipt) | Self::V2(receipt, _) = self {
            receipt.worst_health = receipt.worst_health.max(worst.all);
        }
        if let Self::V2(_, release) = self {
            release.worst_health = release.worst_health.max(worst.of_release);
        }
    }

    /// Returns whether this report must be sent after the previous report `last_sent`: the current status changed, or the
    /// worst health got worse. An improved worst health alone needs no report.
    #[must_use]
    pub fn needs_sending_after(&self, last_sent: &Self) -> bool {
        let is_worse = |(new, last_sent): (WorstHealth, WorstHealth)| {
            new.all > last_sent.all || new.of_release > last_sent.of_release
        };
        self.worst().zip(last_sent.worst()).is_some_and(is_worse) || self.current_status() != last_sent.current_status()
    }

    fn worst(&self) -> Option<WorstHealth> {
        let all = self.assignment().map(|receipt| receipt.worst_health.max(receipt.health))?;
        let of_release = if let Self::V2(_, release) = self { release.worst_health.max(release.health) } else { all };
        Some(WorstHealth { all, of_release })
    }

    /// Returns a copy without the worst health and the timestamp, for comparing the current status.
    fn current_status(&self) -> Self {
        let mut now = self.clone();
        if let Self::V1(receipt) | Self::V2(receipt, _) = &mut now {
            (receipt.worst_health, receipt.observed_at) = (HealthStatus::Healthy, Millis::default());
        }
        if let Self::V2(_, release) = &mut now {
            release.worst_health = HealthStatus::Healthy;
        }
        now
    }

    /// Returns the encoded size in bytes, or `usize::MAX` if the report cannot be encoded within the limit.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        codec::encoded_len(self, RECEIPT_BYTES_MAX).unwrap_or(usize::MAX)
    }
}

#[derive(Clone, Copy)]
struct WorstHealth {
    all: HealthStatus,
    of_release: HealthStatus,
}

/// The sync and health status of an Application, with the exact bundle digests that it refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentReceipt {
    /// Namespace and name of the Application.
    pub application: NamespacedName,
    pub uid: String,
    /// The ordinal of the assignment that the agent is working on.
    pub ordinal: Ordinal,
    /// The digest of the bundle that the agent compared the live state with.
    pub target: Option<Digest>,
    /// The digest of the bundle of the last successful sync.
    pub applied: Option<Digest>,
    /// The result of comparing the live state with `target`.
    pub sync: SyncStatus,
    /// The current health, which is the worst of all resources.
    pub health: HealthStatus,
    /// The worst health since the last acknowledged report, so that even a brief failure interrupts a soak.
    pub worst_health: HealthStatus,
    /// The explanation of the health or sync status, truncated to [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX)
    /// characters.
    pub message: String,
    /// The progress of the latest operation.
    pub operation: Option<OperationReport>,
    /// The digest of the JSON blob with the per-resource [`Detail`](super::Detail).
    pub detail: Option<Digest>,
    /// The time at which the report was sent, on the same clock as the times in `operation`, or zero if unknown. Older
    /// agents use the time at which they created it.
    pub observed_at: Millis,
    /// The health that users see while `health` is Missing, if `detail` lists some resources that exist. Agents of 0.4.0
    /// report none.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub health_of_existing: Option<HealthStatus>,
}

/// An Application's health in a rollout. It excludes resources that were already unhealthy or that their manifests
/// suspend, and is Degraded if a container restarted within `minReady`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseHealth {
    /// The worst health that is attributed to the rollout. It ignores resources that were already unhealthy and that
    /// the rollout does not change.
    pub health: HealthStatus,
    /// The worst value of `health` since the last acknowledged report.
    pub worst_health: HealthStatus,
    /// The worst health of the resources that were not unhealthy before the rollout. It is never worse than `health`.
    pub new_health: HealthStatus,
    /// The health message of the newly unhealthy resource, or else of the one that determines `health`. It is truncated
    /// to [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX) characters.
    pub message: String,
    /// Whether the release only lacks its agent's new connection to a hub. Read it with [`Self::awaits_connection`].
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub is_unconfirmed: bool,
    /// Whether the agent has not begun the release, and will not while its rules suspend it.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub is_suspended: bool,
    /// Set while the release waits for the approval of a swap of data. It lists the selectors of the first old resources.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub unapproved_swap: Option<Vec<String>>,
}

impl ReleaseHealth {
    /// Returns [`Self::is_unconfirmed`], which agents of 0.4.0 send only as text.
    #[must_use]
    pub fn awaits_connection(&self) -> bool {
        self.is_unconfirmed || older_peers::awaits_connection(&self.message)
    }
}

/// The progress of a sync operation, as reported by the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationReport {
    /// The ID of a requested operation, or `None` for an automated sync or self-heal.
    pub id: Option<OperationId>,
    /// The digest of the bundle that the operation applies.
    pub bundle: Digest,
    pub phase: OperationPhase,
    /// The operation's message, truncated to [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX) characters.
    pub message: String,
    /// The start time on the agent's clock, for display only.
    pub started_at: Millis,
    /// The finish time, or `None` while the operation is running.
    pub finished_at: Option<Millis>,
    pub retries: u32,
    /// The code of the message, or `None` from an agent of 0.4.0. Read it with [`Self::reason`].
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub code: Option<OperationReason>,
}

impl OperationReport {
    /// Returns the operation's wait, or the cause of its end.
    #[must_use]
    pub fn reason(&self) -> OperationReason {
        self.code.unwrap_or_else(|| older_peers::operation_reason(&self.message))
    }
}
