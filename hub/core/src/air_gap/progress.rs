//! Decides which file an air-gapped site needs next, and writes the Cluster's `status.airGap`.
//!
//! Invariant: an enrolled site needs neither an export nor a report only if it has confirmed that it has applied the
//! current desired state, and no rollout or deletion waits for it.

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_ledger::MemberState;
use windlass_model::{
    ids::{Epoch, Generation, NamespacedName},
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::{message::AssignmentReceipt, site_status::REPORT_DEADLINE_ANNOTATION};

use super::{AirGapRecord, SiteDelivery};
use crate::{
    State,
    feature::Feature,
    state::{AssignmentRecord, ClusterRecord, has_sync_failed},
};

/// The maximum number of changed parts that the reason for an export names.
const NAMED_PARTS_MAX: usize = 8;
const UNRECORDED: &str = "the hub has no record of the site's keys and settings, because nothing was exported \
                          since the site enrolled or became air-gapped, or since Windlass was upgraded";
const UNCONFIRMED_EXPORT: &str = "no report shows that the site has imported the last export";

impl AirGapRecord {
    /// Returns whether the site has confirmed that it has stored the cluster's current desired state.
    fn is_delivered(&self, cluster: &ClusterRecord, epoch: Epoch) -> bool {
        // A cluster without Applications has the generation zero both before and after its first import.
        cluster.acknowledged == cluster.generation && (cluster.generation > Generation::ZERO || self.epoch == epoch)
    }

    /// Returns whether neither an export nor the site has the cluster's current desired state.
    fn needs_export(&self, cluster: &ClusterRecord, epoch: Epoch) -> bool {
        let is_exported = self.export.is_some_and(|it| (it.epoch, it.generation) == (epoch, cluster.generation));
        cluster.key.is_some() && !is_exported && !self.is_delivered(cluster, epoch)
    }

    /// Returns why the hub's statuses may not describe the site, although its last report was imported.
    #[must_use]
    pub fn report_warning(&self, epoch: Epoch) -> Option<String> {
        if self.epoch > epoch {
            Some(
                "the site follows hubs that were restored from a backup after these hubs were set up or restored, so \
                 its statuses here may be wrong; use those hubs for this site"
                    .to_owned(),
            )
        } else if self.epoch != epoch && self.epoch != Epoch::ZERO {
            Some(
                "the last report describes a desired state from before the hubs were restored, so the statuses here \
                 may be wrong and the site may run newer revisions; check the next export with `windlass-agent import \
                 --dry-run`"
                    .to_owned(),
            )
        } else {
            (self.ignored > 0).then(|| {
                format!(
                    "the hub ignored {} of the statuses in the last report, because it does not know their \
                     Applications or releases; the summary in the report file lists the site's Applications",
                    self.ignored
                )
            })
        }
    }

    /// Returns a warning for a report that has no effect because of its number, but was written after the imported one.
    #[must_use]
    pub fn lost_data_warning(&self, number: u64, created_at: Millis) -> Option<String> {
        (number <= self.report && created_at > self.created_at).then(|| {
            "by the site's clock, this report was written after the imported one; if the agent's data directory was \
             lost or restored, import a new export made with --full at the site, and write a new report"
                .to_owned()
        })
    }

    /// Writes the Cluster's `status.airGap` and `status.recipient`.
    pub(crate) fn write_status(&self, status: &mut Value, air_gap: Option<Value>) {
        let Some(air_gap) = air_gap else {
            json::remove(status, &["airGap"]);
            return;
        };
        json::set(status, &["airGap"], air_gap);
        if !self.recipient.is_empty() {
            json::set(status, &["recipient"], json!(self.recipient));
        }
    }
}

/// Returns a warning about an export that deletes resources which a user has since chosen to keep.
fn recalled_deletion_warning(delivery: &SiteDelivery, cluster: &ClusterRecord) -> Option<String> {
    let mut recalled = delivery.recalled_deletions.iter().rev();
    let (tombstone, at) = recalled.find_map(|(generation, at)| Some((cluster.tombstones.get(generation)?, at)))?;
    Some(format!(
        "exports up to {} delete the resources of {}, which are now to be kept; tell the site to import only a newer \
         export",
        at.rfc3339(),
        tombstone.application
    ))
}

impl State {
    /// Returns the `status.airGap` of the cluster with this UID, if it is air-gapped.
    pub(crate) fn air_gap_status(&self, uid: &str) -> Option<Value> {
        let (site, cluster, epoch) = (self.air_gap(uid)?, self.cluster(uid)?, self.meta.epoch);
        let awaited = self.awaited_report(uid, site, cluster);
        let needed = self.needed_export(uid, site, cluster);
        let mut fields = vec![
            ("needsExport", json!(needed.is_some())),
            ("awaitsReport", json!(awaited.is_some())),
            ("reportDeadline", json!(site.report_deadline().human_duration())),
        ];
        fields.extend(awaited.map(|reason| ("awaitsReportReason", json!(reason))));
        if let Some(delivery) = self.site_delivery(uid) {
            fields.extend(needed.map(|reason| ("needsExportReason", json!(reason))));
            let warnings: Vec<String> =
                recalled_deletion_warning(delivery, cluster).into_iter().chain(delivery.transit_warning()).collect();
            fields.extend((!warnings.is_empty()).then(|| ("transitWarning", json!(warnings.join("; ")))));
        }
        if let Some(export) = site.export {
            fields.push(("lastExportAt", json!(export.at.rfc3339())));
            fields.push(("exportedGeneration", json!(export.generation.0)));
        }
        if site.report > 0 {
            fields.push(("reportNumber", json!(site.report)));
            fields.push(("lastReportAt", json!(site.imported_at.rfc3339())));
            fields.push(("reportCreatedAt", json!(site.created_at.rfc3339())));
        }
        fields.extend(site.report_warning(epoch).map(|warning| ("reportWarning", json!(warning))));
        if site.deadline.is_none() {
            let problem = format!(
                "the annotation {REPORT_DEADLINE_ANNOTATION} must be a duration such as 30d or 12h; the default applies"
            );
            fields.push(("problem", json!(problem)));
        }
        Some(Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()))
    }

    /// Returns why a site needs an export: the parts of its description that differ from the last one that was sent.
    fn needed_export(&self, uid: &str, site: &AirGapRecord, cluster: &ClusterRecord) -> Option<String> {
        cluster.key.filter(|_| !self.has_restored_kit(uid))?;
        if self.site_delivery(uid).is_some_and(|record| record.is_reverted && record.unconfirmed.is_none()) {
            return Some("a report shows that the site has lost an imported export; export with --full".to_owned());
        }
        let has_due_deletion = self.has(Feature::DeletionRecords) && self.due_deletions(uid).next().is_some();
        let mut parts = Vec::new();
        parts.extend(site.needs_export(cluster, self.meta.epoch).then_some("releases"));
        parts.extend(has_due_deletion.then_some("deletions"));
        parts.extend(self.newest_kit(uid).filter(|kit| kit.needs_export).map(|_| "the agent's own keys"));
        match self.site_delivery(uid).map(|record| (&record.wanted, &record.sent)) {
            Some((Some(wanted), Some(sent))) => parts.extend(wanted.changes_since(sent).take(NAMED_PARTS_MAX)),
            Some((Some(_), None)) => return Some(UNRECORDED.to_owned()),
            _ => {}
        }
        (!parts.is_empty()).then(|| format!("changed since the last export: {}", parts.join(", ")))
    }

    /// Returns the first reason why the hub needs another report from a site.
    fn awaited_report(&self, uid: &str, site: &AirGapRecord, cluster: &ClusterRecord) -> Option<String> {
        let epoch = self.meta.epoch;
        if let Some(kit) = self.pending_kit(uid) {
            return Some(format!(
                "no agent has enrolled with the kit {}; import its report with --key",
                kit.id.short()
            ));
        }
        if !site.is_delivered(cluster, epoch) {
            let is_unconfirmed = site.export.is_some_and(|it| {
                it.epoch == epoch && (it.generation > cluster.acknowledged || it.generation == cluster.generation)
            });
            return is_unconfirmed.then(|| UNCONFIRMED_EXPORT.to_owned());
        }
        if self.site_delivery(uid).is_some_and(|record| record.unconfirmed.is_some()) {
            return Some(UNCONFIRMED_EXPORT.to_owned());
        }
        if let Some((name, _)) = self.assignments_of(uid).find(|(name, _)| self.application_hold(name).is_some()) {
            return Some(format!(
                "{name} is held, so the site keeps its earlier settings for it; run `windlass recovery review`"
            ));
        }
        if let Some(tombstone) = cluster.tombstones.values().next() {
            return Some(format!("no report shows that the deletion of {} has finished", tombstone.application));
        }
        let mut assignments = self.assignments_of(uid).filter(|(_, record)| record.cluster == uid);
        assignments.find_map(|(name, record)| self.unconfirmed_release(name, record))
    }

    /// Returns why the reports so far do not confirm an Application's release.
    fn unconfirmed_release(&self, name: &NamespacedName, record: &AssignmentRecord) -> Option<String> {
        let released = Some(record.released.as_ref()?.digest);
        let receipt = record.receipt.as_ref().filter(|it| it.ordinal == record.ordinal && record.operation.is_none());
        let is_withdrawn = released.is_some_and(|it| self.withdrawn_bundles(&record.cluster, name).contains(&it));
        let target = record.target.as_ref().map(|bundle| bundle.digest);
        // The sync status describes the target, and the health describes the release.
        let is_unreadable = |it: &AssignmentReceipt| {
            (target.is_some() && it.sync == SyncStatus::Unknown)
                || (target != released && it.health == HealthStatus::Unknown)
        };
        let get = windlass_formats::command!("windlass app get {}", name);
        match receipt {
            Some(receipt) if is_unreadable(receipt) => Some(format!(
                "the site cannot compare {name} with its manifests, for example because it cannot decrypt them; run \
                 `{get}` for details"
            )),
            Some(receipt) if is_withdrawn => {
                let is_done = receipt.operation.as_ref().is_some_and(|it| it.phase == OperationPhase::Succeeded);
                (!is_done || receipt.applied == released)
                    .then(|| format!("the site has not completed the rollback of {name}; run `{get}`"))
            }
            Some(receipt) if receipt.applied == released => {
                self.is_awaited_by_rollout(name).then(|| format!("a rollout waits for a report that verifies {name}"))
            }
            Some(receipt) if has_sync_failed(receipt, released) => {
                Some(format!("the sync of {name} failed or was rolled back at the site; run `{get}` for details"))
            }
            Some(_) if record.policy.automated.is_none() => Some(format!(
                "{name} has no automated sync, and does not run its released revision; sync it at the hub or at the site"
            )),
            _ => Some(format!("no report shows that the site has synced {name}")),
        }
    }

    /// Returns whether the rollout that released an Application's running version has yet to verify it.
    fn is_awaited_by_rollout(&self, name: &NamespacedName) -> bool {
        let Some((_, scope, track)) = self.ledger().track(name) else { return false };
        let found = track.running().and_then(|it| scope.rollout(it.rollout).zip(scope.member(it.rollout, name)));
        found.is_some_and(|(rollout, member)| match member.state {
            MemberState::Updating => member.is_late || !rollout.is_finished(),
            MemberState::Deferred => !rollout.is_finished(),
            _ => false,
        })
    }
}
