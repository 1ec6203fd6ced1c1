//! Converts the status of assignments to numbered status reports (receipts), and queues them until the hub has
//! committed them.
//!
//! A report is created only when the status changes. Each assignment has one queued report, plus one for each finished
//! operation that a user requested. A newer report replaces the queued one and inherits its worst health, so the hub
//! does not miss a brief failure.
//!
//! A detailed status (JSON) is created at most once per interval for each assignment. It is created immediately if it
//! is the first, if the target or the sync or health status changes, or if an operation first fails or finishes. Outside an
//! operation, a change in the health of a single resource waits for only a part of the interval.
//!
//! This module does no I/O; the hub connection calls [`Reporter::next_stamped_upload`]. It is public so that load
//! tests send the same reports as an agent.

mod deltas;
mod frames;

use std::collections::BTreeMap;

use windlass_engine::{DeletionProgress, StatusView};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName, ReceiptSeq},
    status::blocker::{Blocker, Reason},
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::{
    clock::ClockOffset,
    message::{AssignmentReceipt, CHUNK_BYTES, LongMessage, RECEIPT_MESSAGE_MAX, Receipt, ReceiptUpload},
};

use self::deltas::SentDetails;
pub use self::frames::encode_frames;
use crate::limits::Limits;

/// The maximum number of status reports per upload. The hub accepts up to 500.
const BATCH: usize = 256;
/// The total size of detailed statuses in bytes at which an upload is closed. It keeps the memory for one batch small.
const BATCH_DETAILS: usize = 256 << 10;
/// The estimated size of one status report in bytes, for the `receipt_queue_bytes` limit.
const RECEIPT_COST: u64 = 512;
/// The factor by which a change in a resource's health shortens the interval between detailed statuses. A user may wait
/// for that resource, but a large Application can have such changes all the time.
const HEALTH_SPEEDUP: u64 = 10;

/// The queue of status reports that the hub has not committed yet.
#[derive(Debug)]
pub struct Reporter {
    limits: Limits,
    next: u64,
    waiting: BTreeMap<ReceiptSeq, QueuedReport>,
    /// The total size in bytes of the queued detailed statuses.
    detail_bytes: u64,
    assignments: BTreeMap<NamespacedName, Entry>,
    sent_details: SentDetails,
    /// The newest status of each Application. Unlike `assignments`, it is kept when reports must be repeated.
    statuses: BTreeMap<NamespacedName, (SyncStatus, HealthStatus)>,
    /// The sequence number of the newest queued result for each Application and check.
    checks: BTreeMap<(NamespacedName, String), ReceiptSeq>,
    /// The number of reports that were dropped because the queue was full.
    dropped: u64,
    /// The offset from monotonic time to the time of day.
    clock_offset: ClockOffset,
}

/// The figures of a [`Reporter`] for metrics.
#[derive(Debug)]
pub(crate) struct ReportSummary {
    /// The number of Applications with each status.
    pub(crate) statuses: BTreeMap<(SyncStatus, HealthStatus), u64>,
    pub(crate) queued: usize,
    pub(crate) queued_bytes: u64,
}

#[derive(Debug)]
struct QueuedReport {
    receipt: Receipt,
    detail: Option<(Digest, Vec<u8>)>,
    /// The clock offset that applied when the report was created.
    clock_offset: ClockOffset,
}

/// The status that was last reported for one assignment, used to detect changes.
#[derive(Debug, Default)]
struct Entry {
    /// The start time of the operation that was being retried in the last offered status.
    retrying: Option<Millis>,
    /// The most recently created report.
    told: Option<Receipt>,
    /// The sequence number of that report, while it is still queued.
    waiting: Option<ReceiptSeq>,
    detail: Option<Digest>,
    detail_at: Option<Millis>,
    /// The digest of the resources' health in that detailed status.
    resource_health: Option<Digest>,
    /// The health of the existing resources in that detailed status, if some are missing.
    health_of_existing: Option<HealthStatus>,
    /// The shortened operation message that this detailed status completes.
    short_message: Option<String>,
    /// Whether the last offered status had the condition `SyncPending`.
    is_pending: bool,
    /// The message of the condition `RolledBackAtSite` in the last offered status.
    site_rollback: Option<String>,
    end: Option<ReportedDeletion>,
}

impl Entry {
    fn told(&self) -> Option<&AssignmentReceipt> {
        self.told.as_ref()?.assignment()
    }
}

/// Returns whether a due sync waits.
fn is_pending(view: &StatusView) -> bool {
    view.blockers.iter().any(Blocker::delays_sync)
}

/// Returns the message of a rollback at the site.
fn site_rollback(view: &StatusView) -> Option<&str> {
    view.blockers.iter().find(|it| it.reason == Reason::RolledBackAtSite).map(|it| it.message.as_str())
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ReportedDeletion {
    Failing(String),
    Orphaned,
}

/// One connection's position in the report queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    sent: Option<ReceiptSeq>,
    has_started: bool,
}

impl Reporter {
    pub fn new(limits: &Limits) -> Self {
        Self {
            limits: limits.clone(),
            next: 1,
            waiting: BTreeMap::new(),
            detail_bytes: 0,
            assignments: BTreeMap::new(),
            sent_details: SentDetails::default(),
            statuses: BTreeMap::new(),
            checks: BTreeMap::new(),
            dropped: 0,
            clock_offset: ClockOffset::default(),
        }
    }

    /// Sets the offset from monotonic time to the time of day in which the assignments report from now on.
    pub(crate) const fn set_clock_offset(&mut self, offset: ClockOffset) {
        self.clock_offset = offset;
    }

    /// Returns the next batch of reports, stamped with the time of sending by the clock offset from when each was
    /// created. A difference from the hub's time then indicates clock skew, not queueing delay.
    pub fn next_stamped_upload(&mut self, cursor: &mut Cursor, now: Millis) -> Option<Vec<ReceiptUpload>> {
        let mut uploads = self.next_upload(cursor)?;
        for upload in &mut uploads {
            let ReceiptUpload::Receipts { receipts } = upload else { continue };
            for (seq, receipt) in receipts {
                if let (Receipt::V1(receipt) | Receipt::V2(receipt, _), Some(waiting)) =
                    (receipt, self.waiting.get(seq))
                {
                    receipt.observed_at = waiting.clock_offset.apply(now);
                }
            }
        }
        Some(uploads)
    }

    /// Forgets which statuses were reported, so that all are reported again. The hub may have lost them, for example in
    /// a restore.
    pub(crate) fn report_all_again(&mut self) {
        self.sent_details = SentDetails::default();
        for entry in self.assignments.values_mut() {
            *entry = Entry { waiting: entry.waiting, ..Entry::default() };
        }
    }

    /// Queues a report if the assignment's status has changed. If a detailed status had to be postponed, returns the
    /// time at which to call this again.
    pub fn offer(&mut self, view: &StatusView, now: Millis) -> Option<Millis> {
        self.statuses.insert(view.application.clone(), (view.sync, view.health));
        let entry = self.assignments.entry(view.application.clone()).or_default();
        if entry.told().is_some_and(|told| told.uid != view.uid) {
            self.sent_details.forget(&view.application);
            *entry = Entry { waiting: entry.waiting, ..Entry::default() };
        }
        let reported = entry.told().filter(|_| !view.ended.is_empty()).cloned();
        let known_health = entry.health_of_existing;
        for ended in view.ended.iter().filter(|ended| view.operation.as_ref() != Some(ended)) {
            // The user who requested this operation is waiting for its result, even if another operation has started
            // since.
            let mut told = view.clone();
            told.show_ended(ended.clone(), reported.as_ref());
            self.push(told.receipt(now, None).with_health_of_existing(known_health), None);
            // The current status must follow, even if it has not changed.
            self.assignments.entry(view.application.clone()).or_default().told = None;
        }
        let (detail, due) = self.due_detail(view, now);
        let entry = self.assignments.entry(view.application.clone()).or_default();
        entry.retrying = retrying(view);
        entry.is_pending = is_pending(view);
        entry.site_rollback = site_rollback(view).map(str::to_owned);
        let digest = detail.as_ref().map_or(entry.detail, |(digest, _)| Some(*digest));
        if detail.is_some() {
            entry.health_of_existing = view.resources.health_of_existing();
            entry.short_message = view.long_message().map(|long| long.short);
        }
        let mut receipt = view.receipt(now, digest).with_health_of_existing(entry.health_of_existing);
        let unheard = entry.waiting.and_then(|seq| self.waiting.get(&seq)).map(|waiting| &waiting.receipt);
        if let Some(unheard) = unheard.filter(|it| it.assignment().is_some_and(|it| it.uid == view.uid)) {
            receipt.inherit_worst(unheard);
        }
        if entry.told.as_ref().is_some_and(|told| !receipt.needs_sending_after(told)) {
            return due;
        }
        let previous = entry.waiting.take();
        entry.told = Some(receipt.clone());
        if let Some((digest, _)) = &detail {
            entry.detail = Some(*digest);
            entry.detail_at = Some(now);
            entry.resource_health = Some(view.resources.health_digest());
        }
        // The replaced report's detailed status may not have reached the hub, so carry it over.
        let replaced = previous.filter(|seq| !self.has_requested_result(*seq, view));
        let inherited = replaced.and_then(|seq| self.remove(seq)).and_then(|waiting| waiting.detail);
        let detail = detail.or_else(|| inherited.filter(|(inherited, _)| Some(*inherited) == digest));
        let seq = self.push(receipt, detail);
        if let Some(entry) = self.assignments.get_mut(&view.application) {
            entry.waiting = Some(seq);
        }
        due
    }

    /// Returns whether the queued report `seq` has the result of a user-requested operation that `newer` no longer
    /// includes. Such a report must not be replaced.
    fn has_requested_result(&self, seq: ReceiptSeq, newer: &StatusView) -> bool {
        let Some(receipt) = self.waiting.get(&seq).and_then(|waiting| waiting.receipt.assignment()) else {
            return false;
        };
        let Some(told) = receipt.operation.as_ref().filter(|told| told.id.is_some() && told.phase.is_final()) else {
            return false;
        };
        newer.operation.as_ref().is_none_or(|newer| (newer.id, newer.started_at) != (told.id, told.started_at))
    }

    /// Reports that the deletion of an Application is failing, unless the same error was already reported. Ignores
    /// other states.
    pub(crate) fn ending(&mut self, application: &NamespacedName, uid: &str, end: &DeletionProgress) {
        let DeletionProgress::Failing(message) = end else { return };
        let message: String = message.chars().take(RECEIPT_MESSAGE_MAX).collect();
        let told = ReportedDeletion::Failing(message.clone());
        if self.assignments.entry(application.clone()).or_default().end.as_ref() != Some(&told) {
            self.push(Receipt::EndFailed { application: application.clone(), uid: uid.to_owned(), message }, None);
            self.assignments.entry(application.clone()).or_default().end = Some(told);
        }
    }

    /// Forgets the reported error of a deletion. The hub loses it with every write to the Application.
    pub(crate) fn report_deletion_again(&mut self, application: &NamespacedName) {
        if let Some(entry) = self.assignments.get_mut(application) {
            entry.end = None;
        }
    }

    /// Reports that the deletion of an Application has finished, and drops its queued status report.
    pub(crate) fn ended(&mut self, application: &NamespacedName, uid: &str, kept: &str) {
        self.statuses.remove(application);
        self.sent_details.forget(application);
        if let Some(seq) = self.assignments.remove(application).and_then(|entry| entry.waiting) {
            self.remove(seq);
        }
        let kept = kept.chars().take(RECEIPT_MESSAGE_MAX).collect();
        self.push(Receipt::Ended { application: application.clone(), uid: uid.to_owned(), kept }, None);
    }

    /// Reports, once, that the agent has an assignment that the hub no longer lists.
    pub(crate) fn orphaned(&mut self, application: &NamespacedName, uid: &str) {
        let entry = self.assignments.entry(application.clone()).or_default();
        if entry.end != Some(ReportedDeletion::Orphaned) {
            entry.end = Some(ReportedDeletion::Orphaned);
            self.push(Receipt::Orphaned { application: application.clone(), uid: uid.to_owned() }, None);
        }
    }

    /// Queues the results of rollout checks. Each replaces any queued result of the same check.
    pub(crate) fn checked(&mut self, answers: Vec<Receipt>) {
        for answer in answers {
            let Receipt::Checked { application, check, .. } = &answer else { continue };
            let key = (application.clone(), check.clone());
            if let Some(older) = self.checks.remove(&key) {
                self.remove(older);
            }
            let seq = self.push(answer, None);
            self.checks.insert(key, seq);
        }
    }

    /// Removes the reports up to `up_to`, which the hub has committed. Returns the name and uid of each Application
    /// whose finished deletion was among them.
    pub fn committed(&mut self, up_to: ReceiptSeq) -> Vec<(NamespacedName, String)> {
        self.sent_details.record_commit(up_to);
        let done: Vec<ReceiptSeq> = self.waiting.range(..=up_to).map(|(seq, _)| *seq).collect();
        let mut ended = Vec::new();
        for seq in done {
            let Some(waiting) = self.remove(seq) else { continue };
            match waiting.receipt {
                Receipt::Ended { application, uid, .. } => ended.push((application, uid)),
                Receipt::V1(receipt) | Receipt::V2(receipt, _) => {
                    if let Some(entry) = self.assignments.get_mut(&receipt.application)
                        && entry.waiting == Some(seq)
                    {
                        entry.waiting = None;
                    }
                }
                Receipt::Checked { application, check, .. } => {
                    self.checks.retain(|key, newest| (&key.0, &key.1) != (&application, &check) || *newest != seq);
                }
                Receipt::Orphaned { .. } | Receipt::EndFailed { .. } => {}
            }
        }
        ended
    }

    /// Returns the next batch of reports after `cursor` and advances the cursor. Returns `None` if there are none.
    pub(crate) fn next_upload(&mut self, cursor: &mut Cursor) -> Option<Vec<ReceiptUpload>> {
        if !std::mem::replace(&mut cursor.has_started, true) {
            self.sent_details.restart();
        }
        let from = cursor.sent.map_or(ReceiptSeq::ZERO, ReceiptSeq::next);
        let mut uploads = Vec::new();
        let mut receipts = Vec::new();
        let mut bytes = 0_usize;
        for (seq, waiting) in self.waiting.range(from..).take(BATCH) {
            if let (Some((digest, content)), Some(report)) = (&waiting.detail, waiting.receipt.assignment()) {
                let detail = (*digest, content.as_slice());
                uploads.extend(self.sent_details.encode(&report.application, *seq, detail, is_transient(report)));
                bytes = bytes.saturating_add(content.len());
            }
            receipts.push((*seq, waiting.receipt.clone()));
            cursor.sent = Some(*seq);
            if bytes >= BATCH_DETAILS {
                break;
            }
        }
        if receipts.is_empty() {
            return None;
        }
        uploads.push(ReceiptUpload::Receipts { receipts });
        Some(uploads)
    }

    /// Removes and returns all queued reports with their detailed statuses, for an agent without a hub.
    pub(crate) fn take_all(&mut self) -> Vec<(Receipt, Option<Vec<u8>>)> {
        let copy = |queued: &QueuedReport| (queued.receipt.clone(), queued.detail.clone().map(|(_, content)| content));
        let reports = self.waiting.values().map(copy).collect();
        self.committed(ReceiptSeq(self.next.saturating_sub(1)));
        reports
    }

    pub(crate) fn summary(&self) -> ReportSummary {
        let mut statuses = BTreeMap::new();
        self.statuses.values().for_each(|status| *statuses.entry(*status).or_default() += 1);
        ReportSummary { statuses, queued: self.waiting.len(), queued_bytes: self.bytes() }
    }

    /// Returns the number of queued reports.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the detailed status to send if it has changed and is due, or else the time at which it will be due.
    fn due_detail(&self, view: &StatusView, now: Millis) -> (Option<(Digest, Vec<u8>)>, Option<Millis>) {
        let entry = self.assignments.get(&view.application);
        let before = entry.and_then(|entry| entry.detail);
        let told = entry.and_then(Entry::told).and_then(|told| told.operation.as_ref());
        let ended = view.operation.as_ref().is_some_and(|operation| {
            operation.phase.is_final()
                && told.is_none_or(|told| !told.phase.is_final() || told.started_at != operation.started_at)
        });
        // Send the first failure immediately too, so that its message is visible during the retries. Each further attempt
        // changes the message, and the hub can complete only the one that the detailed status names.
        let is_cut = |long: LongMessage| entry.and_then(|entry| entry.short_message.as_ref()) != Some(&long.short);
        let retried = view.is_retrying
            && (entry.and_then(|entry| entry.retrying) != retrying(view) || view.long_message().is_some_and(is_cut));
        // The per-resource details must not contradict a new sync or health status.
        let told = entry.and_then(Entry::told);
        let judged = told.is_some_and(|told| told.health != view.health || told.sync != view.sync);
        // A client selects resources as soon as the hub shows that the new target is compared.
        let has_new_target = view.target.is_some() && told.is_some_and(|told| told.target != view.target);
        // Only the detail explains why a sync does not start, and a user may be waiting for that sync.
        // The same applies to a rollback at the site, after which a user writes a report at once.
        let waits = entry
            .is_some_and(|it| it.is_pending != is_pending(view) || it.site_rollback.as_deref() != site_rollback(view));
        if before.is_none() && is_blank(view) {
            return (None, None);
        }
        let due = entry.and_then(|entry| self.next_detail_at(entry, view)).unwrap_or(now);
        if !ended && !retried && !judged && !has_new_target && !waits && due > now {
            // Skip serializing too. With thousands of objects, that would be most of the work of a sync.
            return (None, Some(due));
        }
        let Ok(content) = view.detail_json() else { return (None, None) };
        let digest = Digest::of(&content);
        if before == Some(digest) {
            return (None, None);
        }
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        if self.bytes().saturating_add(bytes) > self.limits.receipt_queue_bytes {
            tracing::warn!(application = %view.application, bytes, limit = "the queue of status reports for the hub is full; the Application's per-resource \
                 status will be sent later", "detail held back");
            return (None, Some(now.plus(Millis::from_secs(self.limits.detail_interval_seconds))));
        }
        (Some((digest, content)), None)
    }

    /// Returns the earliest time for the next detailed status without urgent news, or `None` before the first one.
    fn next_detail_at(&self, entry: &Entry, view: &StatusView) -> Option<Millis> {
        let (last, interval) = (entry.detail_at?, Millis::from_secs(self.limits.detail_interval_seconds));
        let is_operating = view.operation.as_ref().is_some_and(|operation| !operation.phase.is_final());
        if is_operating || entry.resource_health == Some(view.resources.health_digest()) {
            Some(last.plus(interval))
        } else {
            Some(last.plus(Millis(interval.0 / HEALTH_SPEEDUP)))
        }
    }

    fn push(&mut self, receipt: Receipt, detail: Option<(Digest, Vec<u8>)>) -> ReceiptSeq {
        if self.waiting.len() >= Limits::count(self.limits.receipt_queue)
            && let Some(oldest) = self.waiting.keys().next().copied()
        {
            if let Some(Receipt::V1(receipt) | Receipt::V2(receipt, _)) =
                self.remove(oldest).map(|waiting| waiting.receipt)
                && let Some(entry) = self.assignments.get_mut(&receipt.application)
                && entry.waiting == Some(oldest)
            {
                // Reset the entry so that the status is reported again after the next comparison.
                *entry = Entry::default();
            }
            self.dropped = self.dropped.saturating_add(1);
            tracing::warn!(
                dropped = self.dropped,
                limit = "receipt_queue",
                "the status report queue is full; dropping the oldest report"
            );
        }
        let seq = ReceiptSeq(self.next);
        self.next = self.next.saturating_add(1);
        let bytes = detail.as_ref().map_or(0, |(_, content)| content.len());
        self.detail_bytes = self.detail_bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        self.waiting.insert(seq, QueuedReport { receipt, detail, clock_offset: self.clock_offset });
        seq
    }

    fn remove(&mut self, seq: ReceiptSeq) -> Option<QueuedReport> {
        let waiting = self.waiting.remove(&seq)?;
        let bytes = waiting.detail.as_ref().map_or(0, |(_, content)| content.len());
        self.detail_bytes = self.detail_bytes.saturating_sub(u64::try_from(bytes).unwrap_or(u64::MAX));
        Some(waiting)
    }

    fn bytes(&self) -> u64 {
        let receipts = u64::try_from(self.waiting.len()).unwrap_or(u64::MAX).saturating_mul(RECEIPT_COST);
        receipts.saturating_add(self.detail_bytes)
    }
}

/// Returns the start time of the running operation if it is being retried.
fn retrying(view: &StatusView) -> Option<Millis> {
    view.operation.as_ref().filter(|_| view.is_retrying).map(|operation| operation.started_at)
}

/// Returns whether a report is from the middle of a comparison or sync.
fn is_transient(report: &AssignmentReceipt) -> bool {
    report.sync != SyncStatus::Synced || report.operation.as_ref().is_some_and(|operation| !operation.phase.is_final())
}

/// Returns whether a status has no information yet. Sending it as the first detailed status would delay the first
/// useful one.
fn is_blank(view: &StatusView) -> bool {
    view.sync == SyncStatus::Unknown
        && view.operation.is_none()
        && view.warnings.is_empty()
        && view.blockers.is_empty()
        && view.sync_result.is_empty()
}

fn chunks(digest: Digest, content: &[u8]) -> impl Iterator<Item = ReceiptUpload> {
    let total = u64::try_from(content.len()).unwrap_or(u64::MAX);
    let mut offset = 0_u64;
    content.chunks(CHUNK_BYTES).map(move |chunk| {
        let at = offset;
        offset = offset.saturating_add(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        ReceiptUpload::Detail { digest, offset: at, total, content: chunk.to_vec() }
    })
}

#[cfg(test)]
mod tests;
