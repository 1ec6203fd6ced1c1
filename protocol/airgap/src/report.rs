//! The report: the signed text file that carries a site's status back to the hub.
//!
//! ```text
//! windlass-report 1
//! # a summary for the reader
//! { the SiteReport as JSON }
//! signature: BASE64
//! ```
//!
//! Invariant: [`SiteReport::verify`] returns only a report that is within all limits, and whose every line, including
//! the summary, the returned key has signed. Only line endings may change on the way. The caller decides whether that
//! key belongs to the cluster.

pub mod problems;
mod summary;

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_encryption::Recipient;
use windlass_formats::time::Millis;
use windlass_model::{
    cluster_apis::ApiReport,
    ids::{Digest, Epoch, Generation, NamespacedName},
};
use windlass_protocol::{
    history::{HistoryClaim, RunningApplication},
    message::{Detail, RECEIPT_BYTES_MAX, facts_fit},
    site_status::{PAST_SYNCS_MAX, SITE_ACTIONS_MAX, SITE_RESULTS_MAX, SiteAction, SiteInventory, SiteStatus},
};
use windlass_transport::identity::{IdentityError, KeyMaterial, SubjectKey};

use crate::{export::ExportOrder, kit::KitClaim};

/// The maximum size of a report file in bytes.
pub const REPORT_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The maximum number of statuses in a report. It allows a deletion and an orphan next to each Application.
pub const STATUSES_MAX: usize = 5_000;
/// The maximum size in bytes of a site's snapshot, which a hub stores as one blob. A larger one is omitted.
pub const SNAPSHOT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The key in a report's facts with the [`key_group_tag`] of each key group that the site has, by the group's name.
pub const KEY_GROUPS_FACT: &str = "keyGroups";
/// The key in a report's facts that is `true` if the report has the statuses of an agent that is not running.
pub const AGENT_STOPPED_FACT: &str = "agentStopped";
/// The maximum number of checks of one Application.
const CHECKS_MAX: usize = 30;
/// The maximum size in bytes of a name or a revision.
const NAME_BYTES_MAX: usize = 2_048;

const FORMAT: &str = "windlass-report ";
const VERSION: &str = "1";
const SIGNATURE: &str = "signature: ";
const PURPOSE: &str = "site report";

/// Everything that the hub needs to know about a site. A newer report replaces all earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteReport {
    /// The name of the Cluster.
    pub cluster: String,
    /// The UID of the Cluster, or `None` before the site's first import. The report then requests enrolment.
    pub cluster_uid: Option<String>,
    /// A counter that orders the reports of one agent. It starts at 1.
    pub number: u64,
    /// The time on the site's clock, for display only.
    pub created_at: Millis,
    /// Whether the agent was running. If not, the statuses are those that it saw last.
    pub is_agent_running: bool,
    /// The desired state that the site has.
    pub epoch: Epoch,
    pub generation: Generation,
    /// The value for the Cluster's `status.facts`.
    pub facts: Value,
    /// The APIs of the cluster. Older and stopped agents omit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apis: Option<ApiReport>,
    pub applications: Vec<SiteStatus>,
    /// The per-resource status of Applications, by `namespace/name`.
    pub details: BTreeMap<String, Detail>,
    pub inventory: SiteInventory,
    /// The age recipient to which exports must encrypt Secrets.
    pub recipient: String,
    /// The site's history. Older agents omit it, and `releases` too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryClaim>,
    /// The releases in the site's checkpoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<RunningApplication>,
    /// The last export that the site imported, or the default if there is none. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<ExportOrder>,
    /// The newest actions of users at the site, oldest first, including those that earlier reports listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<SiteAction>,
    /// The evidence that the agent was installed from a kit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kit: Option<KitClaim>,
    /// The Application and the start time of the newest syncs that users at the site requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_syncs: Vec<(NamespacedName, Millis)>,
    /// The engine's `SiteSnapshot` as JSON, from which the hub plans the next import. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
}

/// Returns the identifier of one cluster's encrypted copy of the keys of a key group.
#[must_use]
pub fn key_group_tag(wrapped: &str) -> String {
    Digest::of(wrapped.as_bytes()).short()
}

/// The JSON of a report file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document<R> {
    report: R,
    /// A certificate signing request in Base64, which contains the agent's public key.
    signing_request: String,
}

/// The reason why a report cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    #[error("the file is not a report of `windlass-agent report`")]
    NotAReport,
    #[error("the report has a newer format than this Windlass version can read; upgrade the hub and the CLI")]
    TooNew,
    #[error("the report is larger than {REPORT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the report is damaged ({0}); copy it again, or write a new one at the site")]
    Damaged(String),
    #[error("the report does not match its signature, so it was changed after it was written; use an unchanged copy")]
    Changed,
    #[error("the report's field {0} is invalid or exceeds its limit")]
    Invalid(&'static str),
    #[error("cannot sign the report")]
    Signing(#[from] IdentityError),
}

impl SiteReport {
    /// Returns the content of the report file, signed with the agent's key.
    ///
    /// # Errors
    /// Fails if the report exceeds a limit, so that no file is carried that the hub would refuse.
    pub fn sign(&self, key: &KeyMaterial) -> Result<String, ReportError> {
        self.validate()?;
        self.sign_unchecked(key)
    }

    fn sign_unchecked(&self, key: &KeyMaterial) -> Result<String, ReportError> {
        let document = Document { report: self, signing_request: STANDARD.encode(key.signing_request()?) };
        let json = serde_json::to_string_pretty(&document).map_err(damaged)?;
        let summary = self.summary(&Digest(key.public().digest()));
        let summary: String = summary.lines().map(|line| format!("# {line}\n")).collect();
        let signed = format!("{FORMAT}{VERSION}\n{summary}{json}");
        let text = format!("{signed}\n{SIGNATURE}{}\n", STANDARD.encode(key.sign(PURPOSE, signed.as_bytes())?));
        if text.len() > REPORT_BYTES_MAX { Err(ReportError::TooLarge) } else { Ok(text) }
    }

    /// Parses a report file, and returns the report with the fingerprint of the key that has signed it.
    ///
    /// # Errors
    /// Fails if the text is not an unchanged report within the limits.
    pub fn verify(text: &str) -> Result<(Self, Digest), ReportError> {
        if text.len() > REPORT_BYTES_MAX {
            return Err(ReportError::TooLarge);
        }
        // Mail programs and editors on Windows add these.
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let version = text.lines().next().and_then(|line| line.strip_prefix(FORMAT)).ok_or(ReportError::NotAReport)?;
        if version != VERSION {
            return Err(ReportError::TooNew);
        }
        let cut = || damaged("its last line is not a signature");
        let (signed, last) = text.trim_end().rsplit_once('\n').ok_or_else(cut)?;
        let signature = STANDARD.decode(last.strip_prefix(SIGNATURE).ok_or_else(cut)?).map_err(damaged)?;
        let json = signed.find("\n{").and_then(|start| signed.get(start..)).ok_or_else(|| damaged("it has no data"))?;
        let document: Document<Self> = serde_json::from_str(json).map_err(damaged)?;
        let request = STANDARD.decode(document.signing_request).map_err(damaged)?;
        let key = SubjectKey::from_signing_request(&request).map_err(damaged)?;
        if !key.verify(PURPOSE, signed.as_bytes(), &signature) {
            return Err(ReportError::Changed);
        }
        document.report.validate()?;
        Ok((document.report, Digest(key.digest())))
    }

    fn validate(&self) -> Result<(), ReportError> {
        let has_short_names = self.user_syncs.iter().all(|(name, _)| name.to_string().len() <= NAME_BYTES_MAX);
        let fields = [
            ("userSyncs", self.user_syncs.len() <= SITE_ACTIONS_MAX && has_short_names),
            ("snapshot", self.snapshot.as_ref().is_none_or(|text| text.len() <= SNAPSHOT_BYTES_MAX)),
            (
                "actions",
                self.actions.len() <= SITE_ACTIONS_MAX && self.actions.iter().all(SiteAction::is_within_limits),
            ),
            ("cluster", !self.cluster.is_empty() && self.cluster.len() <= NAME_BYTES_MAX),
            ("number", self.number > 0),
            ("facts", facts_fit(&self.facts)),
            ("apis", self.apis.as_ref().is_none_or(ApiReport::is_within_limit)),
            ("applications", self.applications.len() <= STATUSES_MAX && self.applications.iter().all(is_within_limits)),
            ("releases", self.releases.len() <= STATUSES_MAX),
            ("inventory", self.inventory.is_within_limits()),
            ("recipient", is_recipient(&self.recipient)),
        ];
        fields.into_iter().find(|(_, is_valid)| !is_valid).map_or(Ok(()), |(name, _)| Err(ReportError::Invalid(name)))
    }
}

/// Returns whether a string is a public age key to which an export can be encrypted.
#[must_use]
pub fn is_recipient(text: &str) -> bool {
    text.parse::<Recipient>().is_ok()
}

/// Returns whether a status is small enough for the hub's log.
fn is_within_limits(status: &SiteStatus) -> bool {
    let checks = || status.evidence.iter().flat_map(|evidence| &evidence.checks);
    let mut receipts = status.history.iter().map(|sync| &sync.status).chain([&status.current]);
    status.history.len() <= PAST_SYNCS_MAX
        && receipts.all(|receipt| receipt.encoded_len() <= RECEIPT_BYTES_MAX)
        && status.history.iter().all(|sync| sync.revision.len() <= NAME_BYTES_MAX)
        && checks().count() <= CHECKS_MAX
        && checks().all(|(name, check)| {
            name.len() <= NAME_BYTES_MAX
                && check.results.len() <= SITE_RESULTS_MAX
                && check.results.iter().all(|(_, result)| result.is_short())
        })
}

fn damaged(reason: impl std::fmt::Display) -> ReportError {
    ReportError::Damaged(reason.to_string())
}

#[cfg(test)]
mod tests;
