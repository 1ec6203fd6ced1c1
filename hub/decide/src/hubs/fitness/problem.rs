//! The problems that a hub can have, with the cause and the remedy of each.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::version::ProductVersion;

const MIGRATION_CAUSE: &str = "the hubs serve no users or agents until they have migrated the data of an earlier \
    Windlass version. The migration";
const PAUSE_CAUSE: &str = "new deployments, syncs and refreshes are paused until every hub is upgraded, and agents only \
    self-heal. The upgrade";

/// A problem that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    MajorityLost,
    /// Contains the cause and the remedy.
    OperatorKeyFile(String),
    /// Contains the cause and the remedy.
    TlsCertificate(String),
    DiskSpace,
    Clock {
        difference: Millis,
    },
    MissingManifests {
        count: usize,
    },
    Lagging {
        entries: u64,
    },
    Unreachable,
    CertificateExpiring {
        certificate: &'static str,
        life: Millis,
    },
    BackupOverdue {
        due: Millis,
    },
    HeldApplications {
        count: usize,
    },
    /// The state is too old to be served, and its migration waits for these hubs.
    MigrationPending {
        hubs: Vec<String>,
    },
    /// An upgraded hub is the leader, and plans nothing until these hubs are upgraded.
    PlanningPaused {
        hubs: Vec<String>,
    },
}

/// The type of a problem. The names are public, in the API, the metrics and notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProblemReason {
    MajorityLost,
    OperatorKeyFile,
    TlsCertificate,
    DiskSpace,
    Clock,
    MissingManifests,
    Lagging,
    Unreachable,
    CertificateExpiring,
    BackupOverdue,
    HeldApplications,
    UpgradePending,
    /// A problem that only a newer hub knows.
    #[serde(other)]
    Other,
}

/// A problem of one hub, as clients and other hubs receive it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubProblem {
    pub reason: ProblemReason,
    /// The hub that has the problem, or that has found a problem of the whole hub cluster.
    pub node: u64,
    /// The cause and the remedy.
    pub message: String,
}

impl Problem {
    /// The message for a lost Raft majority. It is also the body of `/readyz` in that case.
    pub const MAJORITY_LOST: &str = "this hub cannot reach a majority of the voting hubs: writes fail, nothing new is \
         deployed, and the data that it serves is stale. Start the stopped hubs or repair the network between them \
         (`windlass hub members`). If the other hubs are lost for good, run `windlass-hub recover` on this hub's \
         machine or in its Pod. That command checks the other hubs, and changes nothing without a confirmation";

    /// Returns this problem as a problem of the hub `node`.
    #[must_use]
    pub fn on(self, node: u64) -> HubProblem {
        let (reason, text) = self.describe();
        let message = if reason.is_cluster_wide() { text } else { format!("hub {node}: {text}") };
        HubProblem { reason, node, message }
    }

    fn describe(self) -> (ProblemReason, String) {
        match self {
            Self::MajorityLost => (ProblemReason::MajorityLost, Self::MAJORITY_LOST.to_owned()),
            Self::OperatorKeyFile(text) => (ProblemReason::OperatorKeyFile, text),
            Self::TlsCertificate(text) => (ProblemReason::TlsCertificate, text),
            Self::DiskSpace => (
                ProblemReason::DiskSpace,
                "the disk of the data directory is too full, lacks inodes or is read-only, so the hub cannot fetch from \
                 Git or store manifests. Free some space, or enlarge or repair the volume"
                    .to_owned(),
            ),
            Self::Clock { difference } => (
                ProblemReason::Clock,
                format!(
                    "the system clock differs from that of other hubs by {}. Check the time synchronization of the \
                     hubs' machines",
                    difference.human_duration()
                ),
            ),
            Self::MissingManifests { count } => (
                ProblemReason::MissingManifests,
                format!(
                    "stored manifests are missing or damaged ({count}). The hub tries to restore them from other hubs \
                     and from Git: check that it reaches both, and check its disk. Its log names the Applications"
                ),
            ),
            Self::Lagging { entries } => (
                ProblemReason::Lagging,
                format!(
                    "the hub is {entries} log entries behind. Do not stop another hub until it has caught up. If it \
                     does not, check its disk latency and CPU, and the bandwidth between the hubs"
                ),
            ),
            Self::Unreachable => (
                ProblemReason::Unreachable,
                "the hub does not respond. Do not stop another hub. Start this one or repair the network, or remove \
                 it with `windlass hub remove` if it is lost for good"
                    .to_owned(),
            ),
            Self::CertificateExpiring { certificate, life } => {
                let state = match life {
                    Millis(0) => "has expired".to_owned(),
                    life => format!("expires in {}", life.human_duration()),
                };
                let remedy = "Run `windlass hub rotate-root` to replace a root or issuer certificate, or restart the hub \
                              to renew a hub certificate";
                (ProblemReason::CertificateExpiring, format!("the {certificate} certificate {state}. {remedy}"))
            }
            Self::BackupOverdue { due } => (
                ProblemReason::BackupOverdue,
                format!(
                    "the scheduled backup that was due at {} has not succeeded. Run `windlass admin backup list` to \
                     see the error, and create a backup with `windlass admin backup FILE`",
                    due.rfc3339()
                ),
            ),
            Self::HeldApplications { count } => (
                ProblemReason::HeldApplications,
                format!(
                    "Applications or ApplicationSets are held ({count}), because the hub may be behind its agents after \
                     a restore. They get no changes. Run `windlass recovery review`, then `windlass recovery resume`"
                ),
            ),
            Self::MigrationPending { hubs } => (ProblemReason::UpgradePending, awaited_upgrade(MIGRATION_CAUSE, &hubs)),
            Self::PlanningPaused { hubs } => (ProblemReason::UpgradePending, awaited_upgrade(PAUSE_CAUSE, &hubs)),
        }
    }
}

fn awaited_upgrade(cause: &str, hubs: &[String]) -> String {
    format!(
        "{cause} waits for {}. Start each with Windlass {}, or remove it with `windlass hub remove` if it is lost for good",
        hubs.join(", "),
        ProductVersion::CURRENT
    )
}

impl ProblemReason {
    /// Every reason.
    pub const ALL: [Self; 13] = [
        Self::MajorityLost,
        Self::OperatorKeyFile,
        Self::TlsCertificate,
        Self::DiskSpace,
        Self::Clock,
        Self::MissingManifests,
        Self::Lagging,
        Self::Unreachable,
        Self::CertificateExpiring,
        Self::BackupOverdue,
        Self::HeldApplications,
        Self::UpgradePending,
        Self::Other,
    ];

    /// Returns the public name.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Returns whether a hub with this problem hands over its leadership and its agents.
    #[must_use]
    pub const fn causes_handover(self) -> bool {
        matches!(self, Self::DiskSpace | Self::Clock | Self::MissingManifests | Self::Lagging)
    }

    /// Returns whether the problem belongs to the whole hub cluster. It is listed once, however many hubs find it.
    #[must_use]
    pub const fn is_cluster_wide(self) -> bool {
        matches!(self, Self::BackupOverdue | Self::HeldApplications | Self::UpgradePending)
    }
}

impl HubProblem {
    /// Returns the identity of the problem: its reason, and its hub unless it belongs to the whole hub cluster.
    #[must_use]
    pub fn subject(&self) -> (ProblemReason, Option<u64>) {
        (self.reason, (!self.reason.is_cluster_wide()).then_some(self.node))
    }

    /// Returns whether the problem is in the field `problems` of the hub `responder`. Clients fail on any entry of that
    /// field, so it never gains reasons.
    #[must_use]
    pub fn is_critical_for(&self, responder: u64) -> bool {
        let is_local = matches!(self.reason, ProblemReason::MajorityLost | ProblemReason::TlsCertificate);
        self.reason == ProblemReason::OperatorKeyFile || (is_local && self.node == responder)
    }
}
