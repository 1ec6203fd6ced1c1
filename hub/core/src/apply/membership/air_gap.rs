//! Keeps the record of air-gapped Clusters, and applies their reports. See [`crate::air_gap`].

mod kit;

use std::sync::Arc;

use windlass_formats::json;
use windlass_model::{
    cluster_values::VALUES_FIELD,
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq},
    resource::Kind,
    sops::KIT_KEYS_FACT,
};
use windlass_protocol::{
    message::{BundleRef, Receipt},
    site_status::{PAST_SYNCS_MAX, SITE_ACTIONS_MAX, SiteInventory, SiteStatus},
};

use super::disconnection::with_unknown_status;
use crate::{
    State,
    air_gap::{
        AirGapCommand, AirGapRecord, DeliveryChange, ExportRecord, KitChange, ReportHeader, ReportRefusal,
        SiteApplication, SiteDelivery, parse_deadline,
    },
    app_of_apps,
    apply::{Transaction, within_limit},
    command::{Rejection, SessionChange},
    effect::Effect,
    feature::Feature,
    state::{AssignmentRecord, ClusterRecord, ObjectKey},
};

/// The node ID for session changes that no hub's session has made.
const NO_HUB: u64 = 0;

impl Transaction {
    /// Updates a cluster's record from its Cluster object.
    pub(in crate::apply) fn follow_air_gap(&mut self, uid: &str) {
        let is_active = self.state.is_air_gapped(uid);
        let was_active = self.state.air_gap(uid).is_some();
        let Some(cluster) = self.state.cluster(uid).filter(|_| is_active || was_active) else { return };
        let object = self.state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()));
        let deadline = object.and_then(|object| parse_deadline(&object.value()));
        self.edit_air_gap(uid, |site| (site.is_active, site.deadline) = (is_active, deadline));
        if is_active != was_active {
            self.edit_delivery(uid, |record| *record = record.restarted(None));
            // A site that is not expected to connect is not unreachable.
            self.state.silent.remove_mut(uid);
            self.dirty_applications.extend(self.state.assignments_of(uid).map(|(name, _)| name.clone()));
            let tombstones = self.state.cluster(uid).into_iter().flat_map(|record| record.tombstones.values());
            self.dirty_applications.extend(tombstones.map(|tombstone| tombstone.application.clone()));
            self.clusters_with_new_rules.insert(uid.to_owned());
        }
    }

    /// Marks the status of an Application's cluster as outdated if the cluster is air-gapped, because that status shows
    /// whether the Application needs another report.
    pub(in crate::apply) fn touch_site_of(&mut self, application: &NamespacedName) {
        if self.state.air_gaps.is_empty() {
            return;
        }
        let record = self.state.assignment(application).filter(|it| self.state.air_gap(&it.cluster).is_some());
        self.dirty_clusters.extend(record.map(|record| record.cluster.clone()));
    }

    /// Drops what a site's last report confirmed. A connected agent changes its content without reporting it.
    pub(in crate::apply) fn forget_site_content(&mut self, uid: &str) {
        let has_content = |site: &Arc<AirGapRecord>| !site.inventory.blobs.is_empty() || !site.applications.is_empty();
        if self.state.air_gaps.get(uid).is_some_and(has_content) {
            self.edit_air_gap(uid, |site| {
                site.inventory.blobs.clear();
                site.applications.clear();
            });
        }
    }

    pub(in crate::apply) fn air_gap_command(&mut self, command: &AirGapCommand) -> Result<(), Rejection> {
        let uid = command.cluster();
        // The Cluster may have been written before the state version was raised.
        self.follow_air_gap(uid);
        // A drive can be lost, and actions can be unreported, after a site has got a link.
        let outlasts_air_gap = match command {
            AirGapCommand::Delivery { change, .. } => {
                matches!(change.0, DeliveryChange::Kit(KitChange::Revoke { .. }) | DeliveryChange::Connected { .. })
                    && self.state.site_delivery(uid).is_some()
            }
            _ => false,
        };
        if self.state.air_gap(uid).is_none() && !outlasts_air_gap {
            return Err(refused(ReportRefusal::NotAirGapped));
        }
        let (now, wall) = (self.state.meta.now, self.wall);
        match command {
            AirGapCommand::Exported { generation, .. } => self.record_export(uid, *generation),
            AirGapCommand::Delivery { change, .. } => self.change_delivery(uid, &change.0)?,
            AirGapCommand::Enrol { key, replaces, .. } => self.enrol_site(uid, *key, *replaces)?,
            AirGapCommand::Statuses { report, part, statuses } => self.store_site_statuses(report, *part, statuses)?,
            AirGapCommand::Reported { report, parts, created_at, recipient, facts, inventory } => {
                self.check_last_part(report, *parts, inventory)?;
                let ReportHeader { number, epoch, generation, .. } = *report;
                self.session(NO_HUB, &SessionChange::Acknowledged { cluster: uid.to_owned(), epoch, generation });
                if facts.is_object() {
                    self.session(NO_HUB, &SessionChange::Facts { cluster: uid.to_owned(), facts: facts.clone() });
                }
                let state = self.state.clone();
                self.edit_air_gap(uid, |site| {
                    (site.report, site.epoch, site.unfinished) = (number, epoch, (0, 0));
                    if *parts == 0 {
                        site.ignored = 0;
                    }
                    (site.reported_at, site.imported_at, site.created_at) = (now, wall, *created_at);
                    // The site cannot decrypt an export that was made for its previous age key.
                    let is_new_key = !site.recipient.is_empty() && site.recipient != *recipient;
                    if let Some(export) = site.export.as_mut().filter(|_| is_new_key) {
                        export.epoch = Epoch::ZERO;
                    }
                    site.recipient.clone_from(recipient);
                    site.inventory.clone_from(inventory);
                    site.applications.retain(|name, _| state.assignment(name).is_some_and(|it| it.cluster == uid));
                });
            }
        }
        Ok(())
    }

    fn record_export(&mut self, uid: &str, generation: Generation) {
        let export = ExportRecord { at: self.wall, epoch: self.state.meta.epoch, generation };
        self.edit_air_gap(uid, |site| site.export = Some(export));
        self.note_offered(uid, generation);
    }

    fn change_delivery(&mut self, uid: &str, change: &DeliveryChange) -> Result<(), Rejection> {
        match change {
            DeliveryChange::Described(description) => {
                let is_connected = !self.state.has_no_session(uid);
                self.edit_delivery(uid, |record| {
                    // A session delivers every change at once.
                    if is_connected {
                        *record = SiteDelivery { sent: Some(description.clone()), ..record.restarted(None) };
                    }
                    record.wanted = Some(description.clone());
                });
            }
            DeliveryChange::Exported { number, generation, description, releases } => {
                self.record_export(uid, *generation);
                self.edit_delivery(uid, |record| record.note_export((*number, *generation), description, releases));
            }
            DeliveryChange::Kit(change) => self.change_kit(uid, change)?,
            DeliveryChange::Acted { report, actions } => {
                within_limit(actions.len())?;
                self.stored_parts(report)?;
                self.edit_delivery(uid, |record| record.note_actions(actions));
            }
            DeliveryChange::Connected { actions } => {
                within_limit(actions.len())?;
                self.edit_delivery(uid, |record| record.note_actions(actions));
            }
            DeliveryChange::Reverted => self.edit_delivery(uid, |record| record.is_reverted = true),
            DeliveryChange::Listed { report, snapshot, syncs } => {
                self.stored_parts(report)?;
                let syncs = syncs.iter().take(SITE_ACTIONS_MAX).cloned().collect();
                self.edit_delivery(uid, |record| (record.snapshot, record.user_syncs) = (*snapshot, syncs));
            }
            DeliveryChange::Imported { report, export } => {
                self.stored_parts(report)?;
                let last = self.state.air_gap(uid).and_then(|site| site.export);
                let has_last = last.is_some_and(|it| (it.epoch, it.generation) == (report.epoch, report.generation));
                self.edit_delivery(uid, |record| record.note_report(report, *export, has_last));
            }
        }
        Ok(())
    }

    /// Records the releases that the hub has quarantined, which a site may run or may still import.
    pub(in crate::apply) fn follow_quarantines_in_transit(&mut self, uid: &str) {
        if let Some(record) = self.state.site_delivery(uid).and_then(|record| record.with_quarantines(&self.state, uid))
        {
            self.state.site_deliveries.insert_mut(uid.to_owned(), Arc::new(record));
        }
    }

    /// Records a user's full sync of `chosen`, if the Application is at an air-gapped site.
    pub(in crate::apply) fn note_site_sync(
        &mut self,
        name: &NamespacedName,
        record: &AssignmentRecord,
        chosen: Digest,
        is_rollback: bool,
    ) {
        if self.state.air_gap(&record.cluster).is_some() {
            self.edit_delivery(&record.cluster, |delivery| delivery.note_sync(name, record, chosen, is_rollback));
        }
    }

    /// Records that an orphaning tombstone replaces the cascading one of the generation `sent`, if an export has that.
    pub(in crate::apply) fn note_recalled_deletion(&mut self, uid: &str, sent: Generation, orphaned: Generation) {
        let export = self.state.offline_site(uid).and_then(|site| site.export).filter(|it| it.generation >= sent);
        let Some((export, cluster)) = export.zip(self.state.cluster(uid).cloned()) else { return };
        self.edit_delivery(uid, |record| {
            record.recalled_deletions.retain(|(generation, _)| cluster.tombstones.contains_key(generation));
            record.recalled_deletions.push((orphaned, export.at));
        });
    }

    fn edit_delivery(&mut self, uid: &str, edit: impl FnOnce(&mut SiteDelivery)) {
        if self.state.has(Feature::SiteDeliveries) {
            let mut record = self.state.site_delivery(uid).cloned().unwrap_or_default();
            edit(&mut record);
            self.state.site_deliveries.insert_mut(uid.to_owned(), Arc::new(record));
            self.dirty_clusters.insert(uid.to_owned());
        }
    }

    fn enrol_site(&mut self, uid: &str, key: Digest, replaces: Option<Digest>) -> Result<(), Rejection> {
        let known = self.state.cluster(uid).filter(|record| record.key == replaces).cloned();
        let known = known.ok_or_else(|| refused(ReportRefusal::OtherKey))?;
        if let Some(refusal) = self.state.key_refusal(uid, key).filter(|_| self.state.has(Feature::SiteDeliveries)) {
            return Err(Rejection::Precondition(refusal.to_string()));
        }
        self.reset_site(uid);
        let record = ClusterRecord {
            key: Some(key),
            serial: None,
            previous_serial: None,
            session: None,
            incarnation: Incarnation::ZERO,
            acknowledged: Generation::ZERO,
            receipts: ReceiptSeq::ZERO,
            ..(*known).clone()
        };
        self.put_cluster(uid, record);
        let reason = "another agent enrolled for this cluster".to_owned();
        self.effects.push(Effect::Disconnect { cluster: uid.to_owned(), keep_serial: None, reason });
        Ok(())
    }

    /// Forgets the reports, statuses and exports of a cluster's agent. Call it before the new agent's key is stored.
    pub(in crate::apply) fn reset_site(&mut self, uid: &str) {
        if self.state.air_gaps.contains_key(uid) {
            self.edit_air_gap(uid, |site| {
                *site = AirGapRecord { is_active: site.is_active, deadline: site.deadline, ..AirGapRecord::default() };
            });
            let replaced = self.state.cluster(uid).and_then(|record| record.key);
            self.edit_delivery(uid, |record| *record = record.restarted(replaced));
        }
        let is_site = self.state.air_gap(uid).is_some() && self.state.has(Feature::SiteDeliveries);
        let is_replaced = self.state.cluster(uid).is_some_and(|record| record.key.is_some());
        let forgets_values = is_replaced && self.state.has(Feature::ClusterValues);
        if !is_site && !forgets_values {
            return;
        }
        if let Some(cluster) = self.state.cluster(uid).filter(|_| is_site || self.state.publishes_values(uid)).cloned()
        {
            self.edit_status(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()), |status| {
                json::remove(status, &["facts", KIT_KEYS_FACT]);
                // The new agent may run on another machine.
                json::remove(status, &[VALUES_FIELD]);
            });
        }
        let mut names: Vec<NamespacedName> = self.state.assignments_of(uid).map(|(name, _)| name.clone()).collect();
        names.retain(|name| {
            is_site || self.state.object(&ObjectKey::application(name)).is_some_and(|it| it.uses_cluster_values())
        });
        for name in names {
            if let Some(record) = self.state.assignment(&name).filter(|record| record.cluster == uid).cloned() {
                let mut record = with_unknown_status(&record);
                // The details stay, because they tell the new agent which resources the Application had.
                if let Some(receipt) = &mut record.receipt {
                    receipt.applied = None;
                }
                self.keep_assignment(&name, record);
            } else if let Some(parent) = self.state.parent(&name).cloned() {
                let part = parent.part.as_ref().map(with_unknown_status);
                self.put_parent(&name, app_of_apps::ParentRecord { part, ..(*parent).clone() });
            }
        }
    }

    /// Returns how many parts of a report are stored, or an error if the report cannot be imported.
    fn stored_parts(&self, report: &ReportHeader) -> Result<u32, Rejection> {
        if let Some(refusal) = self.state.report_refusal(report) {
            return Err(refused(refusal));
        }
        let unfinished = self.state.air_gap(&report.cluster).map(|site| site.unfinished);
        Ok(unfinished.filter(|(number, _)| *number == report.number).map_or(0, |(_, parts)| parts))
    }

    fn check_last_part(&self, report: &ReportHeader, parts: u32, inventory: &SiteInventory) -> Result<(), Rejection> {
        if !inventory.is_within_limits() {
            return Err(Rejection::Invalid("the report lists too many manifests or image layers".to_owned()));
        }
        if self.stored_parts(report)? == parts { Ok(()) } else { Err(incomplete()) }
    }

    fn store_site_statuses(
        &mut self,
        report: &ReportHeader,
        part: u32,
        statuses: &[SiteStatus],
    ) -> Result<(), Rejection> {
        within_limit(statuses.len())?;
        let stored = self.stored_parts(report)?;
        if part != stored {
            // An import that was interrupted is repeated from its first part.
            return if part < stored { Ok(()) } else { Err(incomplete()) };
        }
        let uid = report.cluster.as_str();
        let known = self.state.air_gaps.get(uid).cloned().unwrap_or_default();
        let (mut measured, mut running) = (Vec::new(), Vec::new());
        let mut ignored = if part == 0 { 0 } else { known.ignored };
        for status in statuses {
            ignored = ignored.saturating_add(u32::from(is_unknown(&self.state, uid, &status.current)));
            let own = status.current.assignment().and_then(|it| known.applications.get(&it.application));
            let passed = own.map_or(known.report, |own| own.report);
            for sync in status.history.iter().take(PAST_SYNCS_MAX).filter(|sync| sync.report > passed) {
                self.apply_receipt(uid, &sync.status);
                let updates = sync.status.assignment().and_then(|it| self.reported.get_mut(&it.application));
                let operation = sync.status.assignment().and_then(|it| it.operation.as_ref());
                let update = updates.and_then(|it| it.last_mut()).filter(|it| Some(&it.report) == operation);
                if let Some(update) = update.filter(|it| it.revision.is_none() && !sync.revision.is_empty()) {
                    update.revision = Some(sync.revision.clone());
                }
            }
            self.apply_receipt(uid, &status.current);
            let Some(current) = status.current.assignment() else { continue };
            if self.state.assignment(&current.application).is_some_and(|record| record.cluster == uid) {
                let evidence = status.evidence.clone().unwrap_or_default();
                let record = SiteApplication { uid: current.uid.clone(), report: report.number, evidence };
                measured.push((current.application.clone(), record));
                running.extend(applied_bundle(status).map(|bundle| (current.application.to_string(), bundle)));
            }
        }
        self.edit_delivery(uid, |record| record.running.extend(running));
        self.edit_air_gap(uid, |site| {
            site.unfinished = (report.number, part.saturating_add(1));
            site.ignored = ignored;
            site.applications.extend(measured);
        });
        Ok(())
    }

    fn edit_air_gap(&mut self, uid: &str, edit: impl FnOnce(&mut AirGapRecord)) {
        let mut site = self.state.air_gaps.get(uid).map(|known| (**known).clone()).unwrap_or_default();
        edit(&mut site);
        self.state.air_gaps.insert_mut(uid.to_owned(), Arc::new(site));
        self.dirty_clusters.insert(uid.to_owned());
    }
}

/// Returns the bundle that a site runs, if its history names the revision.
fn applied_bundle(status: &SiteStatus) -> Option<BundleRef> {
    let digest = status.current.assignment()?.applied?;
    let sync = status.history.iter().rev().find(|sync| {
        let operation = sync.status.assignment().and_then(|it| it.operation.as_ref());
        !sync.revision.is_empty() && operation.is_some_and(|it| it.bundle == digest)
    })?;
    Some(BundleRef::new(digest, sync.revision.clone()))
}

/// Returns whether a status describes an Application or a release that the hub neither assigns to the cluster nor is
/// deleting there.
fn is_unknown(state: &State, cluster: &str, status: &Receipt) -> bool {
    let Some(receipt) = status.assignment() else { return false };
    let is_assigned = state.assignment(&receipt.application).is_some_and(|it| {
        it.cluster == app_of_apps::CLUSTER
            || (it.cluster == cluster
                && it.uid == receipt.uid
                && (receipt.ordinal <= it.ordinal || state.is_withheld(&receipt.application)))
    });
    let mut tombstones = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    !is_assigned && !tombstones.any(|it| it.application == receipt.application && it.uid == receipt.uid)
}

fn refused(refusal: ReportRefusal) -> Rejection {
    Rejection::Precondition(refusal.to_string())
}

fn incomplete() -> Rejection {
    Rejection::Precondition("an earlier part of the report is not stored; import the report again".to_owned())
}
