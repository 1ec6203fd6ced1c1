//! The status of an air-gapped site, as its report file states it and as the hub stores it.
//!
//! These types are JSON in the file and bincode in the hub's log, so no field may be skipped. Durations come from the
//! site's monotonic clock, which makes them valid evidence even if its time of day is wrong.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Ordinal};

pub use crate::message::site_action::{SiteAction, SiteActionKind};
use crate::{checks::CheckResult, message::Receipt};

/// The Cluster annotation with the time for which a rollout step waits for the site's report, such as `30d`.
pub const REPORT_DEADLINE_ANNOTATION: &str = "windlass.io/report-deadline";
/// The maximum number of manifests that a report confirms. Exports carry the others again.
pub const INVENTORY_BLOBS_MAX: usize = 20_000;
/// The maximum number of image layers that a report confirms.
pub const INVENTORY_LAYERS_MAX: usize = 4_096;
/// The maximum number of finished syncs that a report lists for one Application.
pub const PAST_SYNCS_MAX: usize = 10;
/// The maximum number of results that a report lists for one check.
pub const SITE_RESULTS_MAX: usize = 12;
/// The maximum number of actions that a report lists. They are the newest ones.
pub const SITE_ACTIONS_MAX: usize = 1_000;
/// The maximum number of actions in one message or log entry.
pub const PART_ACTIONS_MAX: usize = 100;

const LAYER_PREFIX: &str = "sha256:";

/// Everything that a site reports about one Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// The newest status report, in the form that a connected agent sends.
    pub current: Receipt,
    pub evidence: Option<SiteEvidence>,
    /// The latest finished syncs, oldest first.
    pub history: Vec<PastSync>,
}

/// The measurements of a site for one release of an Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteEvidence {
    pub ordinal: Ordinal,
    /// The time for which the agent has watched this release. The times of check results are on the same scale.
    pub observed_for: Millis,
    /// The time for which the release has been applied and healthy without interruption.
    pub healthy_for: Millis,
    /// The time for which the release has been applied and not healthy without interruption.
    pub unhealthy_for: Millis,
    /// The part of `unhealthy_for` since which a resource that was healthy before the release is Degraded.
    pub degraded_for: Millis,
    /// The results of the rollout's checks, by name.
    pub checks: BTreeMap<String, CheckEvidence>,
}

/// The measurements of a site for one check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckEvidence {
    /// The time with passing results since the check last failed or the Application was last unhealthy.
    pub passed_for: Millis,
    /// The latest results with their times, oldest first.
    pub results: Vec<(Millis, CheckResult)>,
}

/// A sync that has finished at a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PastSync {
    /// The number of the first report that listed the sync. The hub skips the syncs of reports that it has passed.
    pub report: u64,
    /// The revision of the synced bundle, which the hub may no longer know. Empty if the site does not know it.
    pub revision: String,
    pub status: Receipt,
}

/// The content that a site has, and that an export can therefore omit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteInventory {
    /// The digests of bundle indexes and manifests.
    pub blobs: BTreeSet<Digest>,
    /// The SHA-256 digests of the image layers in the site's registry.
    pub layers: BTreeSet<Digest>,
}

impl SiteInventory {
    /// Builds an inventory within the limits. Layers are named `sha256:HEX`; those with another hash are left out.
    #[must_use]
    pub fn new(blobs: impl IntoIterator<Item = Digest>, layers: impl IntoIterator<Item = String>) -> Self {
        let layers = layers.into_iter().filter_map(|layer| layer.strip_prefix(LAYER_PREFIX)?.parse::<Digest>().ok());
        Self {
            blobs: blobs.into_iter().take(INVENTORY_BLOBS_MAX).collect(),
            layers: layers.take(INVENTORY_LAYERS_MAX).collect(),
        }
    }

    /// Returns the image layers as `sha256:HEX`.
    #[must_use]
    pub fn image_layers(&self) -> BTreeSet<String> {
        self.layers.iter().map(|layer| format!("{LAYER_PREFIX}{layer}")).collect()
    }

    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        self.blobs.len() <= INVENTORY_BLOBS_MAX && self.layers.len() <= INVENTORY_LAYERS_MAX
    }
}
