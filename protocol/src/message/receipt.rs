//! What agents prove, and when one receipt says more than the one before.

use serde::{Deserialize, Serialize};

use super::RECEIPT_BYTES_MAX;
use crate::{
    checks::CheckAnswer,
    codec,
    ids::{Digest, NamespacedName, OperationId, Ordinal},
    status::{HealthStatus, OperationPhase, SyncStatus},
    time::Millis,
};

/// Says that a hub takes [`Receipt::V2`].
pub const RELEASE_HEALTH_CAPABILITY: &str = "release-health";

/// What an agent proves about one assignment, at most [`RECEIPT_BYTES_MAX`] encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly every receipt is the large one: a box would only cost")]
pub enum Receipt {
    /// State of an assignment.
    V1(AssignmentReceipt),
    /// A tombstone is carried out: the assignment is gone from the cluster.
    Ended { application: NamespacedName, uid: String },
    /// The agent has an assignment that the hub's epoch does not know.
    Orphaned { application: NamespacedName, uid: String },
    /// A tombstone cannot be carried out; why.
    EndFailed { application: NamespacedName, uid: String, message: String },
    /// What came of a check of this release. Only for hubs that know [`CHECKS_CAPABILITY`](crate::checks::CHECKS_CAPABILITY).
    Checked { application: NamespacedName, uid: String, ordinal: Ordinal, check: String, answer: CheckAnswer },
    /// State of an assignment that had sick objects before its release. Only for hubs that know [`RELEASE_HEALTH_CAPABILITY`].
    V2(AssignmentReceipt, ReleaseHealth),
}

impl Receipt {
    /// The state of an assignment. Beside the longest names and messages, the words about its release find no room.
    #[must_use]
    pub fn of(receipt: AssignmentReceipt, release: Option<ReleaseHealth>) -> Self {
        let Some(release) = release else { return Self::V1(receipt) };
        let mut whole = Self::V2(receipt, release);
        if let (true, Self::V2(_, release)) = (whole.encoded_len() > RECEIPT_BYTES_MAX, &mut whole) {
            release.message.clear();
        }
        whole
    }

    /// The state of an assignment, if it tells one.
    #[must_use]
    pub const fn assignment(&self) -> Option<&AssignmentReceipt> {
        match self {
            Self::V1(receipt) | Self::V2(receipt, _) => Some(receipt),
            Self::Ended { .. } | Self::Orphaned { .. } | Self::EndFailed { .. } | Self::Checked { .. } => None,
        }
    }

    /// For a hub that knows no [`ReleaseHealth`].
    #[must_use]
    pub fn without_release_health(self) -> Self {
        match self {
            Self::V2(receipt, _) => Self::V1(receipt),
            other => other,
        }
    }

    /// Carries on the worst that a receipt has told which this one replaces before the hub has it.
    pub fn inherit_worst(&mut self, unheard: &Self) {
        let Some(worst) = unheard.worst() else { return };
        if let Self::V1(receipt) | Self::V2(receipt, _) = self {
            receipt.worst_health = receipt.worst_health.max(worst.all);
        }
        if let Self::V2(_, release) = self {
            release.worst_health = release.worst_health.max(worst.of_release);
        }
    }

    /// Whether it says something that the one before did not. That the worst is over is no news: every receipt says how it is now.
    #[must_use]
    pub fn is_news_after(&self, told: &Self) -> bool {
        let is_worse = |(new, told): (Worst, Worst)| new.all > told.all || new.of_release > told.of_release;
        self.worst().zip(told.worst()).is_some_and(is_worse) || self.of_the_moment() != told.of_the_moment()
    }

    fn worst(&self) -> Option<Worst> {
        let all = self.assignment().map(|receipt| receipt.worst_health.max(receipt.health))?;
        let of_release = if let Self::V2(_, release) = self { release.worst_health.max(release.health) } else { all };
        Some(Worst { all, of_release })
    }

    /// Without its past and its time.
    fn of_the_moment(&self) -> Self {
        let mut now = self.clone();
        if let Self::V1(receipt) | Self::V2(receipt, _) = &mut now {
            (receipt.worst_health, receipt.observed_at) = (HealthStatus::Healthy, Millis::default());
        }
        if let Self::V2(_, release) = &mut now {
            release.worst_health = HealthStatus::Healthy;
        }
        now
    }

    /// Its size in the log; one that cannot be encoded has none that fits.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        codec::to_bytes(self, RECEIPT_BYTES_MAX).map_or(usize::MAX, |bytes| bytes.len())
    }
}

#[derive(Clone, Copy)]
struct Worst {
    all: HealthStatus,
    of_release: HealthStatus,
}

/// State of an assignment, bound to exact digests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentReceipt {
    /// Namespace and name of the Application.
    pub application: NamespacedName,
    pub uid: String,
    /// Of what the agent works on.
    pub ordinal: Ordinal,
    /// What it compared against.
    pub target: Option<Digest>,
    /// The bundle of the last successful sync.
    pub applied: Option<Digest>,
    /// Compared with `target`.
    pub sync: SyncStatus,
    /// Worst of all resources, now.
    pub health: HealthStatus,
    /// Worst since the last acknowledged receipt: a short failure still breaks a soak.
    pub worst_health: HealthStatus,
    /// Why the health or the comparison is as it is; cut at [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX).
    pub message: String,
    /// The newest operation.
    pub operation: Option<OperationReport>,
    /// Address of the detail: [`Detail`](super::Detail) as JSON.
    pub detail: Option<Digest>,
    /// When the receipt was sent, by the clock that gave the times of `operation`; zero if unknown. Older agents give the time at
    /// which they made it.
    pub observed_at: Millis,
}

/// How an assignment is but for what was sick before its release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseHealth {
    /// Worst of what the release answers for: all objects but those that were sick before it, and that it does not touch.
    pub health: HealthStatus,
    /// The same since the last acknowledged receipt.
    pub worst_health: HealthStatus,
    /// Worst of the objects that were not sick before; never worse than `health`.
    pub new_health: HealthStatus,
    /// Of the newly sick object, else of the one that `health` is of; cut at [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX).
    pub message: String,
}

/// How far an operation is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationReport {
    /// The number of the asked operation; `None` for one that the agent started by itself (automated, self-heal).
    pub id: Option<OperationId>,
    /// What it applies.
    pub bundle: Digest,
    pub phase: OperationPhase,
    /// Cut at [`RECEIPT_MESSAGE_MAX`](super::RECEIPT_MESSAGE_MAX).
    pub message: String,
    /// The agent's clock, for display only.
    pub started_at: Millis,
    /// Set once the phase is final.
    pub finished_at: Option<Millis>,
    pub retries: u32,
}
