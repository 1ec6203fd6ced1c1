//! The replicated record of an air-gapped Cluster, and the commands that change it.
//!
//! Invariant: a report takes effect at most once, and never after a newer one. Reports are cumulative, so the state
//! after the newest report does not depend on which earlier reports were lost.

mod actions;
mod description;
mod kit;
mod progress;
mod withdrawals;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::{json::Json, time::Millis};
use windlass_ledger::Named;
use windlass_model::{
    ids::{Digest, Epoch, Generation, NamespacedName},
    manifest,
    status::HealthStatus,
};
use windlass_protocol::site_status::{REPORT_DEADLINE_ANNOTATION, SiteEvidence, SiteInventory, SiteStatus};

pub use self::description::{DeliveryChange, ExportNumber, IN_TRANSIT_MAX, KeyRefusal, SiteDelivery, SiteDescription};
pub use self::kit::{KitChange, KitRecord, KitStatus};
use crate::{Command, State};

const DAY: Millis = Millis::from_secs(86_400);
/// The default time for which a rollout step waits for a site's report.
pub const REPORT_DEADLINE: Millis = Millis(14 * DAY.0);

/// The record of a Cluster that is or was air-gapped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AirGapRecord {
    /// Whether the Cluster is air-gapped now. The record outlives that, so that old reports stay refused.
    pub is_active: bool,
    /// The value of [`REPORT_DEADLINE_ANNOTATION`], or `None` if it is invalid.
    pub(crate) deadline: Option<Millis>,
    pub export: Option<ExportRecord>,
    /// The number of the newest imported report, or zero.
    pub report: u64,
    /// The epoch of the desired state that this report describes, or zero if the site had imported none.
    pub(crate) epoch: Epoch,
    /// The number of statuses in that report that matched no Application or release of the cluster.
    pub(crate) ignored: u32,
    /// `state.now` when that report was imported.
    pub reported_at: Millis,
    /// The wall-clock time at which that report was imported.
    pub imported_at: Millis,
    /// The time at which that report was written, on the site's clock.
    pub created_at: Millis,
    /// The number of a report whose import has not finished, and how many of its parts are stored.
    pub(crate) unfinished: (u64, u32),
    /// The age recipient to which the site's Secrets are encrypted.
    pub recipient: String,
    pub inventory: SiteInventory,
    pub(crate) applications: BTreeMap<NamespacedName, SiteApplication>,
}

/// A site's measurements for one Application, in addition to its status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SiteApplication {
    pub(crate) uid: String,
    /// The report that this record is from. It is ahead of the site's while an import is unfinished.
    pub(crate) report: u64,
    pub(crate) evidence: SiteEvidence,
}

/// The newest export for a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRecord {
    pub at: Millis,
    /// The epoch of the exported desired state, or zero if the site can no longer import the export.
    pub epoch: Epoch,
    pub generation: Generation,
}

/// A change to an [`AirGapRecord`]. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AirGapCommand {
    /// Records that this generation of a cluster's desired state was exported.
    Exported { cluster: String, generation: Generation },
    /// Binds an agent's key to the cluster. It is rejected unless the cluster's key is still `replaces`.
    Enrol { cluster: String, key: Digest, replaces: Option<Digest> },
    /// Stores one part of the statuses of a report.
    Statuses { report: ReportHeader, part: u32, statuses: Vec<SiteStatus> },
    /// Completes the import of a report whose `parts` are stored.
    Reported {
        report: ReportHeader,
        parts: u32,
        created_at: Millis,
        recipient: String,
        facts: Json,
        inventory: SiteInventory,
    },
    /// Changes the [`SiteDelivery`] of a cluster, from state version 8.
    Delivery { cluster: String, change: Named<DeliveryChange> },
}

/// The fields that decide whether a report is accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportHeader {
    /// The UID of the Cluster.
    pub cluster: String,
    /// The fingerprint of the key that signed the report.
    pub key: Digest,
    pub number: u64,
    /// The desired state that the site has.
    pub epoch: Epoch,
    pub generation: Generation,
}

/// The reason why a correctly signed report has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportRefusal {
    #[error("the cluster is not air-gapped; set spec.airGapped on the Cluster first")]
    NotAirGapped,
    #[error("the cluster's agent is connected to a hub, which has its current status")]
    Connected,
    #[error("the report is signed by a key that is not enrolled for the cluster")]
    OtherKey,
    #[error("the hub has already imported this report or a newer one (number {newest})")]
    Known { newest: u64 },
    #[error(
        "the site has confirmed generation {acknowledged} of its desired state, but this report describes the older \
         generation {reported}; if the agent lost its data directory, import an export made with --full there and \
         write a new report"
    )]
    Behind { reported: Generation, acknowledged: Generation },
}

impl From<AirGapCommand> for Command {
    fn from(command: AirGapCommand) -> Self {
        Self::AirGap { command: Box::new(command) }
    }
}

impl AirGapCommand {
    /// Returns the UID of the Cluster.
    pub(crate) fn cluster(&self) -> &str {
        match self {
            Self::Exported { cluster, .. } | Self::Enrol { cluster, .. } | Self::Delivery { cluster, .. } => cluster,
            Self::Statuses { report, .. } | Self::Reported { report, .. } => &report.cluster,
        }
    }

    /// Returns the verb, object and detail for the audit log. The API audits exports, and a report has one record.
    pub(crate) fn describe(&self, state: &State) -> Option<(&'static str, String, String)> {
        let object = format!("Cluster {}", state.cluster(self.cluster())?.name);
        match self {
            Self::Delivery { change: Named(DeliveryChange::Kit(change)), .. } => {
                let (verb, detail) = change.describe();
                Some((verb, object, detail))
            }
            Self::Exported { .. } | Self::Statuses { .. } | Self::Delivery { .. } => None,
            Self::Enrol { key, .. } => Some(("join", object, format!("agent key sha256:{key}"))),
            Self::Reported { report, .. } => Some(("import-report", object, format!("report {}", report.number))),
        }
    }
}

/// Returns a Cluster's report deadline, or `None` if its annotation is neither a number of days nor a duration.
pub(crate) fn parse_deadline(cluster: &Value) -> Option<Millis> {
    let Some(text) = manifest::annotation(cluster, REPORT_DEADLINE_ANNOTATION) else { return Some(REPORT_DEADLINE) };
    let deadline = match text.strip_suffix('d') {
        Some(days) => Millis(days.parse::<u64>().ok()?.checked_mul(DAY.0)?),
        // A bare number would mean seconds, where a user probably means days.
        None => Millis::parse_duration(text).filter(|_| text.ends_with(['h', 'm', 's']))?,
    };
    (deadline > Millis(0)).then_some(deadline)
}

impl AirGapRecord {
    /// Returns the time for which a rollout step waits for the site's report.
    #[must_use]
    pub fn report_deadline(&self) -> Millis {
        self.deadline.unwrap_or(REPORT_DEADLINE)
    }
}

impl State {
    /// Returns the record of the cluster with this UID, if it is air-gapped.
    #[must_use]
    pub fn air_gap(&self, cluster: &str) -> Option<&AirGapRecord> {
        self.air_gaps.get(cluster).map(|record| &**record).filter(|record| record.is_active)
    }

    /// Returns the record of an air-gapped cluster whose agent has no session, so that only reports show its status.
    #[must_use]
    pub fn offline_site(&self, cluster: &str) -> Option<&AirGapRecord> {
        self.air_gap(cluster).filter(|_| self.has_no_session(cluster))
    }

    /// Returns what an air-gapped site has measured for an Application's current release.
    pub fn site_evidence(&self, application: &NamespacedName) -> Option<&SiteEvidence> {
        let ordinal = self.assignment(application)?.ordinal;
        self.last_site_evidence(application).filter(|evidence| evidence.ordinal == ordinal)
    }

    /// Returns what the site has last measured for an Application, for whichever release.
    #[must_use]
    pub fn last_site_evidence(&self, application: &NamespacedName) -> Option<&SiteEvidence> {
        let record = self.assignment(application)?;
        let SiteApplication { uid, evidence, .. } =
            self.offline_site(&record.cluster)?.applications.get(application)?;
        (*uid == record.uid).then_some(evidence)
    }

    /// Returns whether an Application's per-resource details are from an agent that has since been replaced at its site.
    /// They are kept for the new agent, but describe nothing that runs.
    #[must_use]
    pub fn has_details_of_replaced_agent(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| {
            self.air_gap(&record.cluster).is_some_and(|site| !site.applications.contains_key(application))
                && record.receipt.as_ref().is_some_and(|it| it.applied.is_none() && it.health == HealthStatus::Unknown)
        })
    }

    /// Returns why a report would have no effect, or `None` if it can be imported.
    #[must_use]
    pub fn report_refusal(&self, report: &ReportHeader) -> Option<ReportRefusal> {
        let Some((site, cluster)) = self.air_gap(&report.cluster).zip(self.cluster(&report.cluster)) else {
            return Some(ReportRefusal::NotAirGapped);
        };
        let (reported, acknowledged) = (report.generation, cluster.acknowledged);
        // An acknowledged generation always belongs to the current epoch.
        let is_behind = acknowledged > Generation::ZERO && (report.epoch, reported) < (self.meta.epoch, acknowledged);
        if cluster.key != Some(report.key) {
            Some(ReportRefusal::OtherKey)
        } else if report.number <= site.report || report.number < site.unfinished.0 {
            Some(ReportRefusal::Known { newest: site.report.max(site.unfinished.0) })
        } else if cluster.session.is_some() {
            Some(ReportRefusal::Connected)
        } else {
            is_behind.then_some(ReportRefusal::Behind { reported, acknowledged })
        }
    }
}
