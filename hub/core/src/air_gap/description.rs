//! The description of everything that an air-gapped site should have, and the record of its delivery.
//!
//! The leader stores the description that an export would have now. An export stores the description that it carries,
//! and a report names the last export that the site imported. The releases are described by the cluster's generation.
//!
//! Invariant: a description is confirmed only by a report of an export after which no export had another one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_ledger::Named;
use windlass_model::ids::{Digest, Epoch, Generation, NamespacedName};
use windlass_protocol::{message::BundleRef, site_status::SiteAction};

use super::{AirGapCommand, KitChange, KitRecord, ReportHeader};
use crate::{Command, State};

/// The maximum number of releases in transit that are recorded for one site. The oldest are forgotten first.
pub const IN_TRANSIT_MAX: usize = 1_000;
/// The maximum number of replaced agent keys that are remembered for one site.
const REPLACED_KEYS_MAX: usize = 16;

/// The epoch and the sequence number of an export.
pub type ExportNumber = (Epoch, u64);

/// A digest of each part of a site's state, by the part's name, such as `keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteDescription(pub BTreeMap<String, Digest>);

impl SiteDescription {
    /// Returns the names of the parts that `earlier` lacks or has in another version. A part that only `earlier` has,
    /// such as a finished deletion, needs no delivery.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(|(part, digest)| earlier.0.get(*part) != Some(*digest)).map(|(part, _)| part.as_str())
    }
}

/// The progress of a site's description from the hub to the site, from state version 8.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteDelivery {
    /// The description that an export would have now.
    pub wanted: Option<SiteDescription>,
    /// The description in the last export or session.
    pub sent: Option<SiteDescription>,
    /// The first export with `sent`, until a report shows that the site has imported it or a later one.
    pub(crate) unconfirmed: Option<ExportNumber>,
    /// The export that `unconfirmed` named until a report confirmed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirmed: Option<ExportNumber>,
    /// Whether the site has lost a state that it had confirmed, until it confirms another export.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_reverted: bool,
    /// The exported releases that the site has not reported on, oldest first.
    pub(crate) in_transit: Vec<ReleaseInTransit>,
    /// The generation of each tombstone that has replaced an exported deletion of resources, and that export's time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) recalled_deletions: Vec<(Generation, Millis)>,
    /// The keys of the site's earlier agents, newest first.
    pub(crate) replaced_keys: Vec<Digest>,
    /// The identifiers of the site's actions that the audit log has, oldest first.
    pub(crate) audited_actions: Vec<u64>,
    /// The digest of the blob with the snapshot in the site's last report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Digest>,
    /// The Application and the start time of each sync that the last report attributes to a user at the site.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) user_syncs: BTreeSet<(NamespacedName, Millis)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kit: Option<KitRecord>,
    /// The bundles of each Application that were rolled back at the hub, oldest first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) withdrawn: BTreeMap<String, Vec<Digest>>,
    /// The bundle that the site last reported as applied for each Application. The hub may have forgotten its revision.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub running: BTreeMap<String, BundleRef>,
}

/// A release that the site may still import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReleaseInTransit {
    application: NamespacedName,
    bundle: BundleRef,
    /// The first and the last export with this release.
    exports: (ExportNumber, ExportNumber),
    /// The generation of the last of those exports.
    generation: Generation,
    /// Whether the hub has quarantined the release. It stays set when a newer commit ends the quarantine.
    is_quarantined: bool,
}

/// A change to a [`SiteDelivery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeliveryChange {
    /// Stores the description that an export would have now.
    Described(SiteDescription),
    /// Records an export, with the releases that the site has not reported as applied.
    Exported {
        number: ExportNumber,
        generation: Generation,
        description: SiteDescription,
        releases: Vec<(NamespacedName, BundleRef)>,
    },
    /// Records the last export that a site has imported. The agents of the previous Windlass version name none.
    Imported { report: ReportHeader, export: Option<ExportNumber> },
    /// Audits the actions of the site's users that the audit log lacks.
    Acted { report: ReportHeader, actions: Vec<SiteAction> },
    /// Records the snapshot and the users' syncs in a report. It precedes the report's statuses.
    Listed { report: ReportHeader, snapshot: Option<Digest>, syncs: BTreeSet<(NamespacedName, Millis)> },
    /// Records that a report which cannot be imported shows a loss of data at the site.
    Reverted,
    /// Creates or revokes the site's kit, or enrols its agent.
    Kit(KitChange),
    /// Audits the actions that a site lists in a session, and that the audit log lacks.
    Connected { actions: Vec<SiteAction> },
}

impl DeliveryChange {
    /// Returns the command that makes this change for the cluster with this UID.
    #[must_use]
    pub fn command(self, cluster: &str) -> Command {
        AirGapCommand::Delivery { cluster: cluster.to_owned(), change: Named(self) }.into()
    }
}

/// The reason why a key cannot be enrolled for a Cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyRefusal {
    #[error(
        "the report is signed by a key that is enrolled for another Cluster, as happens when sites are installed from \
         one machine image; at this site, stop the agent, delete its data directory and identity, and write a new report"
    )]
    OtherCluster,
    #[error(
        "the report is signed by the key of an agent that has been replaced; discard the report, or, if that agent \
         still runs the site, delete its data directory and identity, and enrol it again"
    )]
    Replaced,
}

impl SiteDelivery {
    pub(crate) fn note_export(
        &mut self,
        (number, generation): (ExportNumber, Generation),
        description: &SiteDescription,
        releases: &[(NamespacedName, BundleRef)],
    ) {
        let has_new_keys = self.kit.as_mut().is_some_and(|kit| std::mem::take(&mut kit.needs_export));
        let has_changes = self.sent.as_ref().is_none_or(|sent| description.changes_since(sent).next().is_some());
        if has_new_keys || has_changes || self.is_reverted {
            self.unconfirmed = self.unconfirmed.max(Some(number));
        }
        (self.wanted, self.sent) = (Some(description.clone()), Some(description.clone()));
        let mut new: BTreeMap<_, _> = releases.iter().map(|(name, bundle)| ((name, bundle.digest), bundle)).collect();
        let known: BTreeSet<_> = self.in_transit.iter().map(|it| (it.application.clone(), it.bundle.digest)).collect();
        for release in &mut self.in_transit {
            if new.contains_key(&(&release.application, release.bundle.digest)) {
                (release.exports.1, release.generation) = (number, generation);
            }
        }
        new.retain(|(name, digest), _| !known.contains(&((*name).clone(), *digest)));
        self.in_transit.extend(new.into_iter().map(|((name, _), bundle)| ReleaseInTransit {
            application: name.clone(),
            bundle: bundle.clone(),
            exports: (number, number),
            generation,
            is_quarantined: false,
        }));
        let excess = self.in_transit.len().saturating_sub(IN_TRANSIT_MAX);
        self.in_transit.drain(..excess);
    }

    /// Records a report. `has_last_generation` is the only evidence from an agent that names no export.
    pub(crate) fn note_report(
        &mut self,
        report: &ReportHeader,
        export: Option<ExportNumber>,
        has_last_generation: bool,
    ) {
        if export.map_or(has_last_generation, |imported| Some(imported) >= self.unconfirmed) {
            self.is_reverted &= self.unconfirmed.is_none();
            self.confirmed = self.confirmed.max(self.unconfirmed.take());
        }
        self.is_reverted |= export.is_some_and(|imported| Some(imported) < self.confirmed);
        self.in_transit.retain(|it| (it.exports.1.0, it.generation) > (report.epoch, report.generation));
    }

    /// Returns the record for a site whose state is unknown, because its agent or its mode has changed.
    pub(crate) fn restarted(&self, replaced_key: Option<Digest>) -> Self {
        let keys = replaced_key.iter().chain(&self.replaced_keys).copied();
        Self {
            replaced_keys: keys.take(REPLACED_KEYS_MAX).collect(),
            audited_actions: self.audited_actions.clone(),
            withdrawn: self.withdrawn.clone(),
            kit: self.kit.map(|kit| KitRecord { needs_export: false, ..kit }),
            ..Self::default()
        }
    }

    /// Adds the ID of a kit to the replaced keys.
    pub(crate) fn note_replaced(&mut self, id: Digest) {
        if !self.replaced_keys.contains(&id) {
            self.replaced_keys.insert(0, id);
            self.replaced_keys.truncate(REPLACED_KEYS_MAX);
        }
    }

    /// Returns the record of the cluster with this UID with the current quarantines, or `None` if none has changed.
    pub(crate) fn with_quarantines(&self, state: &State, cluster: &str) -> Option<Self> {
        let mut record = self.clone();
        for release in &mut record.in_transit {
            release.is_quarantined = release.is_quarantined_in(state);
        }
        record.follow_withdrawals(state, cluster);
        (record != *self).then_some(record)
    }

    pub(super) fn is_in_transit(&self, name: &NamespacedName, digest: Digest) -> bool {
        self.in_transit.iter().any(|release| release.application == *name && release.bundle.digest == digest)
    }

    /// Returns a warning that names the exports in transit with a quarantined release.
    pub(crate) fn transit_warning(&self) -> Option<String> {
        let quarantined: Vec<_> = self.in_transit.iter().filter(|release| release.is_quarantined).collect();
        let ReleaseInTransit { application, bundle, .. } = quarantined.first()?;
        let first = quarantined.iter().map(|release| release.exports.0).min()?;
        let last = quarantined.iter().map(|release| release.exports.1).max()?;
        let name = |(epoch, sequence): ExportNumber| format!("{epoch}.{sequence}");
        let exports = if first == last {
            format!("export {} carries", name(first))
        } else {
            format!("exports {} to {} carry", name(first), name(last))
        };
        let more = Some(quarantined.len() - 1).filter(|more| *more > 0).map(|more| format!(" (and {more} more)"));
        Some(format!(
            "{exports} revision {} of {application}{}, which has since been rolled back; tell the site to import \
             only a newer export",
            bundle.revision,
            more.unwrap_or_default()
        ))
    }
}

impl ReleaseInTransit {
    fn is_quarantined_in(&self, state: &State) -> bool {
        let (name, digest) = (&self.application, self.bundle.digest);
        let released = state.assignment(name).and_then(|record| record.released.as_ref());
        released.is_none_or(|bundle| bundle.digest != digest)
            && (self.is_quarantined || state.is_rejected(name, digest))
    }
}

impl State {
    /// Returns the delivery record of the cluster with this UID.
    #[must_use]
    pub fn site_delivery(&self, cluster: &str) -> Option<&SiteDelivery> {
        self.site_deliveries.get(cluster).map(|record| &**record)
    }

    /// Returns the UIDs of the air-gapped clusters.
    pub fn air_gapped_clusters(&self) -> impl Iterator<Item = &str> {
        self.air_gaps.iter().filter(|(_, record)| record.is_active).map(|(uid, _)| uid.as_str())
    }

    /// Returns whether a key is enrolled for an air-gapped cluster other than the one with this UID.
    pub(crate) fn is_key_of_other_site(&self, cluster: &str, key: Digest) -> bool {
        let has_key = |uid: &str| self.cluster(uid).is_some_and(|record| record.key == Some(key));
        self.air_gapped_clusters().any(|uid| uid != cluster && has_key(uid))
    }

    /// Returns why a key cannot be enrolled for the cluster with this UID, or `None` if it can.
    #[must_use]
    pub fn key_refusal(&self, cluster: &str, key: Digest) -> Option<KeyRefusal> {
        if self.site_delivery(cluster).is_some_and(|record| record.replaced_keys.contains(&key)) {
            return Some(KeyRefusal::Replaced);
        }
        let is_taken = self.clusters().any(|(uid, record)| uid.as_str() != cluster && record.key == Some(key));
        is_taken.then_some(KeyRefusal::OtherCluster)
    }
}
