//! Applies the status reports of agents, which update assignments, complete deletions and advance Rollouts.

use windlass_model::{
    ids::{Incarnation, NamespacedName, ReceiptSeq},
    status::conditions,
};
use windlass_protocol::message::{AssignmentReceipt, Cascade, OperationReport, Receipt, ReleaseHealth, Tombstone};

use crate::{
    app_of_apps,
    apply::Transaction,
    audit::{AuditEvent, AuditOutcome},
    command::{ENVELOPE_OBJECTS_MAX, Rejection},
    feature::Feature,
    state::{AssignmentRecord, ObjectKey, is_proven},
    status::operation::OperationUpdate,
};

/// The maximum number of orphaned assignments that are recorded for one cluster.
const ORPHANED_MAX: usize = 1_000;

impl Transaction {
    pub(in crate::apply) fn receipts(
        &mut self,
        cluster: &str,
        incarnation: Incarnation,
        up_to: ReceiptSeq,
        receipts: &[Receipt],
    ) -> Result<(), Rejection> {
        let gone = || Rejection::Precondition(format!("cluster {cluster} is not registered"));
        let mut record = (**self.state.cluster(cluster).ok_or_else(gone)?).clone();
        if incarnation < record.incarnation {
            let newest = record.incarnation;
            return Err(Rejection::Precondition(format!(
                "receipts of incarnation {incarnation}, the newest is {newest}"
            )));
        }
        let (count, limit) = (receipts.len(), ENVELOPE_OBJECTS_MAX);
        if count > limit {
            return Err(Rejection::Invalid(format!("{count} receipts in one command; the limit is {limit}")));
        }
        if incarnation > record.incarnation {
            // A new agent process numbers its reports from zero, and they can arrive before its session is recorded.
            // Reset the counter, or they would be dropped as duplicates.
            record.incarnation = incarnation;
            record.receipts = ReceiptSeq::ZERO;
            self.reset_reported_status(cluster);
        }
        if up_to <= record.receipts {
            // The agent has sent these reports again because the acknowledgement was lost.
            return Ok(());
        }
        record.receipts = up_to;
        self.state.insert_cluster(cluster.to_owned(), record);
        for receipt in receipts {
            self.apply_receipt(cluster, receipt);
        }
        Ok(())
    }

    pub(in crate::apply) fn apply_receipt(&mut self, cluster: &str, receipt: &Receipt) {
        match receipt {
            Receipt::V1(receipt) => self.receipt(cluster, receipt, None),
            Receipt::V2(receipt, release) => self.receipt(cluster, receipt, Some(release)),
            Receipt::Ended { application, uid, kept } => self.ended(cluster, application, uid, kept),
            Receipt::Orphaned { application, uid } => self.orphaned(cluster, application, uid),
            Receipt::EndFailed { application, uid, message } => {
                self.end_failed(cluster, application, uid, message);
            }
            Receipt::Checked { .. } if self.state.has_legacy_rollouts() => self.legacy_check(cluster, receipt),
            Receipt::Checked { .. } => self.observe_check(cluster, receipt),
        }
    }

    fn receipt(&mut self, cluster: &str, receipt: &AssignmentReceipt, release: Option<&ReleaseHealth>) {
        let Some(record) = self.state.assignment(&receipt.application).cloned() else { return };
        if record.cluster == app_of_apps::CLUSTER && cluster != app_of_apps::CLUSTER {
            self.part_receipt(cluster, receipt);
            return;
        }
        // Ignore a report from another cluster, about an earlier Application of the same name, or about an unknown
        // ordinal. The agent of a withheld Application may be ahead of the hub.
        let is_unknown = receipt.ordinal > record.ordinal && !self.state.is_withheld(&receipt.application);
        if record.cluster != cluster || record.uid != receipt.uid || is_unknown {
            return;
        }
        self.forget_orphan(cluster, &receipt.application);
        let mut record = (*record).clone();
        if receipt.ordinal > record.ordinal {
            self.follow_ordinal(&receipt.application, &mut record, receipt.ordinal);
        }
        let detail = record.receipt.as_ref().and_then(|receipt| receipt.detail);
        if detail != receipt.detail {
            // The resource details have changed, so watchers need an event even if the stored JSON is the same.
            self.touched.insert(ObjectKey::application(&receipt.application));
        }
        self.note_report(&record, receipt);
        let before = record.receipt.as_ref().and_then(|before| before.operation.clone());
        record.receipt = Some(receipt.clone());
        // A termination request is complete once the operation has finished or another one has started.
        let is_over = receipt.operation.as_ref().is_some_and(|report| {
            let is_same = before.as_ref().is_some_and(|before| before.started_at == report.started_at);
            before.as_ref() != Some(report) && (report.phase.is_final() || !is_same)
        });
        let is_terminated = is_over && record.operation.as_ref().is_some_and(|asked| asked.terminate);
        if self.state.has(Feature::EndedOperations) && (record.has_ended() || is_terminated) {
            // Clear the request, or an agent that lost its local state would run it again.
            record.operation = None;
        }
        if self.state.is_tracked(&receipt.application) {
            self.observe_report(receipt, release);
            // A Rollout from before the policy was attached still follows its members.
            self.progress_rollout(&receipt.application, &record);
        } else if !self.legacy_report(&mut record, receipt, release) {
            self.advance_last_good(&mut record, receipt);
            self.progress_rollout(&receipt.application, &record);
        }
        self.keep_assignment(&receipt.application, record);
    }

    /// Makes the deployed bundle the rollback target if a status report verifies it.
    pub(crate) fn advance_last_good(&mut self, record: &mut AssignmentRecord, receipt: &AssignmentReceipt) {
        if is_proven(self.state.meta.version, record, receipt) {
            record.last_good.clone_from(&record.released);
            self.state.replaced.remove_mut(&receipt.application);
        }
    }

    /// Counts a changed operation report, and queues it until the Application's status is written.
    fn note_report(&mut self, known: &AssignmentRecord, receipt: &AssignmentReceipt) {
        let Some(report) = &receipt.operation else { return };
        let applied = known.receipt.as_ref().and_then(|before| before.applied);
        let before = known.receipt.as_ref().and_then(|before| before.operation.as_ref());
        if before != Some(report) {
            self.state.count_sync(&receipt.application, known, report);
            let of = |report: &OperationReport| (report.id, report.started_at, report.bundle);
            let is_known = before.is_some_and(|before| of(before) == of(report));
            let asked = known.operation.as_ref().filter(|asked| Some(asked.id) == report.id);
            let asked = asked.filter(|_| self.state.has(Feature::ShownOperations));
            let revision = asked.and_then(|asked| asked.bundle.as_ref()).map(|bundle| bundle.revision.clone());
            let site_user = self.state.site_initiator(&known.cluster, &receipt.application, report);
            let sent_at = receipt.observed_at;
            let reported = OperationUpdate { report: report.clone(), applied, revision, is_known, sent_at, site_user };
            self.reported.entry(receipt.application.clone()).or_default().push(reported);
        }
    }

    fn ended(&mut self, cluster: &str, application: &NamespacedName, uid: &str, kept: &str) {
        let Some(record) = self.state.cluster(cluster).cloned() else { return };
        let mut record = (*record).clone();
        let is_of = |tombstone: &Tombstone| tombstone.application == *application && tombstone.uid == uid;
        // An Application can return to a cluster before this report arrives, and leave it again. The report names no
        // generation, so it ends only the oldest tombstone.
        let may_return = self.state.has(Feature::ReturnedApplications) && cluster != app_of_apps::CLUSTER;
        let most = if may_return { 1 } else { usize::MAX };
        let cascade = record.tombstones.extract_if(.., |_, it| is_of(it)).take(most).last().map(|(_, it)| it.cascade);
        let has_ended = cascade.is_some();
        let is_ending = record.tombstones.values().any(is_of);
        let is_assigned = self.state.on_agent(application).is_some_and(|it| it.cluster == cluster && it.uid == uid);
        record.orphaned.remove(application);
        if cascade == Some(Cascade::Orphan) {
            let moved =
                self.state.assignment(application).filter(|it| it.uid == uid && !is_assigned && !kept.is_empty());
            if let Some(mut moved) = moved.map(|it| AssignmentRecord::clone(it)) {
                moved.left_behind.insert(cluster.to_owned(), (self.wall, kept.to_owned()));
                self.keep_assignment(application, moved);
            }
        } else if has_ended && !kept.is_empty() {
            // The Application is about to disappear, so only the audit log can say what has outlasted it.
            let event = AuditEvent {
                subject: format!("agent:{}", record.name),
                address: String::new(),
                verb: "keep".to_owned(),
                object: ObjectKey::application(application).to_string(),
                verdict: AuditOutcome::Allowed,
                detail: format!("kept with other data: {kept}"),
            };
            self.append(event.into_record(self.wall));
        }
        self.put_cluster(cluster, record);
        if !is_ending {
            self.forget_ending(cluster, application, uid);
        }
        if may_return && has_ended && (is_ending || is_assigned) {
            // The agent takes whatever it receives during a deletion for a part of that deletion.
            self.send_full_state(cluster);
        }
        if cluster == app_of_apps::CLUSTER && self.state.parent(application).is_some_and(|record| record.uid == uid) {
            self.state.parents.remove_mut(application);
        }
        self.dirty_applications.insert(application.clone());
    }

    pub(in crate::apply) fn orphaned(&mut self, cluster: &str, application: &NamespacedName, uid: &str) {
        let Some(record) = self.state.cluster(cluster).cloned() else { return };
        if record.orphaned.len() < ORPHANED_MAX {
            let mut record = (*record).clone();
            record.orphaned.insert(application.clone(), uid.to_owned());
            self.put_cluster(cluster, record);
        }
    }

    /// Stops showing an Application as orphaned, because its agent has reported on the hub's assignment of that name.
    fn forget_orphan(&mut self, cluster: &str, application: &NamespacedName) {
        let record = self.state.cluster(cluster).filter(|record| record.orphaned.contains_key(application));
        let Some(record) = record.filter(|_| self.state.has(Feature::Holds)) else { return };
        let mut record = (**record).clone();
        record.orphaned.remove(application);
        self.put_cluster(cluster, record);
    }

    fn end_failed(&mut self, cluster: &str, application: &NamespacedName, uid: &str, message: &str) {
        // Only the cluster that is deleting the Application may report a failure.
        let is_of = |tombstone: &Tombstone| tombstone.application == *application && tombstone.uid == uid;
        let is_its = self.state.cluster(cluster).is_some_and(|record| record.tombstones.values().any(is_of));
        if self.state.has(Feature::OwnEnds) && !is_its {
            return;
        }
        let key = ObjectKey::application(application);
        if self.state.object(&key).is_some_and(|record| record.uid == uid && record.deleting) {
            let now = self.wall.rfc3339();
            let condition = windlass_model::status::Condition::new(conditions::DELETION_ERROR, message);
            self.edit_status(&key, |status| crate::status::set_conditions(status, &[condition], &now));
        }
    }
}
