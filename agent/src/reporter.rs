//! Turns the state of assignments into numbered receipts, kept until the hub has committed them.
//!
//! Per assignment one receipt waits, and one for each end of an operation that somebody asked for: a newer one replaces it and carries on
//! the worst health that no acknowledged receipt has told. A receipt is made only when something changed. Details (JSON) are made at most once per interval and
//! assignment, at once when the first one is due, when an operation fails for the first time, and when it has ended. Never
//! talks to the hub: the uplink asks for [`Reporter::next_upload`].

use std::collections::{BTreeMap, BTreeSet};

use windlass_engine::{End, StatusView, sync::RETRYING};
use windlass_protocol::{
    checks::CHECKS_CAPABILITY,
    clock::ClockOffset,
    ids::{Digest, NamespacedName, ReceiptSeq},
    message::{
        AssignmentReceipt, CHUNK_BYTES, OperationReport, RECEIPT_MESSAGE_MAX, RELEASE_HEALTH_CAPABILITY, Receipt,
        ReceiptUpload,
    },
    status::SyncStatus,
    time::Millis,
};

use crate::limits::Limits;

/// Receipts in one upload; the hub takes 500.
const BATCH: usize = 256;
/// Bytes of details in one upload, from which on no further one is added: the memory of a batch stays small.
const BATCH_DETAILS: usize = 256 << 10;
/// Bytes that a receipt counts for against the queue's limit.
const RECEIPT_COST: u64 = 512;

/// The receipts of one agent process.
#[derive(Debug)]
pub(crate) struct Reporter {
    limits: Limits,
    next: u64,
    waiting: BTreeMap<ReceiptSeq, Waiting>,
    /// Sum of the details that wait.
    detail_bytes: u64,
    assignments: BTreeMap<NamespacedName, Entry>,
    /// By Application and check, the newest answer that waits.
    checks: BTreeMap<(NamespacedName, String), ReceiptSeq>,
    /// Receipts given up because the queue was full.
    dropped: u64,
    /// The offset from monotonic time to the time of day.
    clock_offset: ClockOffset,
}

#[derive(Debug)]
struct Waiting {
    receipt: Receipt,
    detail: Option<(Digest, Vec<u8>)>,
    /// The offset that was in force when the receipt was made.
    clock_offset: ClockOffset,
}

/// What is known to have been told about one assignment.
#[derive(Debug, Default)]
struct Entry {
    /// The newest receipt made.
    told: Option<Receipt>,
    /// Its number, while it waits.
    waiting: Option<ReceiptSeq>,
    detail: Option<Digest>,
    detail_at: Option<Millis>,
    end: Option<EndTold>,
}

impl Entry {
    fn told(&self) -> Option<&AssignmentReceipt> {
        self.told.as_ref()?.assignment()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum EndTold {
    Failing(String),
    Orphaned,
}

/// How far a connection has sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    sent: Option<ReceiptSeq>,
    /// The hub knows what a check is.
    takes_checks: bool,
    takes_release_health: bool,
}

impl Cursor {
    /// For a hub that knows these capabilities.
    pub(crate) fn new(knows: impl Fn(&str) -> bool) -> Self {
        Self {
            sent: None,
            takes_checks: knows(CHECKS_CAPABILITY),
            takes_release_health: knows(RELEASE_HEALTH_CAPABILITY),
        }
    }
}

impl Reporter {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            limits: limits.clone(),
            next: 1,
            waiting: BTreeMap::new(),
            detail_bytes: 0,
            assignments: BTreeMap::new(),
            checks: BTreeMap::new(),
            dropped: 0,
            clock_offset: ClockOffset::default(),
        }
    }

    /// Sets the offset from monotonic time to the time of day in which the assignments report from now on.
    pub(crate) const fn set_clock_offset(&mut self, offset: ClockOffset) {
        self.clock_offset = offset;
    }

    /// Returns [`Self::next_upload`] with the time of sending in each receipt, by the clock under which the receipt was made. A
    /// difference from the hub's time then means a wrong clock, and not that the receipt has waited.
    pub(crate) fn next_stamped_upload(&self, cursor: &mut Cursor, now: Millis) -> Option<Vec<ReceiptUpload>> {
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

    /// The hub may remember less than it was told, as after a restore: everything is told again.
    pub(crate) fn tell_again(&mut self) {
        for entry in self.assignments.values_mut() {
            *entry = Entry { waiting: entry.waiting, ..Entry::default() };
        }
    }

    /// Takes the state of an assignment. Gives when it wants to be offered again, for a detail that is not due yet.
    pub(crate) fn offer(&mut self, view: &StatusView, now: Millis) -> Option<Millis> {
        let entry = self.assignments.entry(view.application.clone()).or_default();
        if entry.told().is_some_and(|told| told.uid != view.uid) {
            *entry = Entry { waiting: entry.waiting, ..Entry::default() };
        }
        for ended in view.ended.iter().filter(|ended| view.operation.as_ref() != Some(ended)) {
            // Who asked for it waits for this, whatever has begun since.
            let told = StatusView { operation: Some(ended.clone()), ..view.clone() };
            self.push(told.receipt(now, None), None);
        }
        let (detail, due) = self.due_detail(view, now);
        let entry = self.assignments.entry(view.application.clone()).or_default();
        let digest = detail.as_ref().map_or(entry.detail, |(digest, _)| Some(*digest));
        let mut receipt = view.receipt(now, digest);
        let unheard = entry.waiting.and_then(|seq| self.waiting.get(&seq)).map(|waiting| &waiting.receipt);
        if let Some(unheard) = unheard.filter(|it| it.assignment().is_some_and(|it| it.uid == view.uid)) {
            receipt.inherit_worst(unheard);
        }
        if entry.told.as_ref().is_some_and(|told| !receipt.is_news_after(told)) {
            return due;
        }
        let previous = entry.waiting.take();
        entry.told = Some(receipt.clone());
        if let Some((digest, _)) = &detail {
            entry.detail = Some(*digest);
            entry.detail_at = Some(now);
        }
        // A detail that the replaced receipt was to bring along is not with the hub yet.
        let replaced = previous.filter(|seq| !self.tells_an_end(*seq, view));
        let inherited = replaced.and_then(|seq| self.remove(seq)).and_then(|waiting| waiting.detail);
        let detail = detail.or_else(|| inherited.filter(|(inherited, _)| Some(*inherited) == digest));
        let seq = self.push(receipt, detail);
        if let Some(entry) = self.assignments.get_mut(&view.application) {
            entry.waiting = Some(seq);
        }
        due
    }

    /// Whether a waiting receipt has the end of an operation that somebody asked for, and the newer one is about another.
    fn tells_an_end(&self, seq: ReceiptSeq, newer: &StatusView) -> bool {
        let Some(receipt) = self.waiting.get(&seq).and_then(|waiting| waiting.receipt.assignment()) else {
            return false;
        };
        let Some(told) = receipt.operation.as_ref().filter(|told| told.id.is_some() && told.phase.is_final()) else {
            return false;
        };
        newer.operation.as_ref().is_none_or(|newer| (newer.id, newer.started_at) != (told.id, told.started_at))
    }

    /// Says how the end of an assignment goes.
    pub(crate) fn ending(&mut self, application: &NamespacedName, uid: &str, end: &End) {
        let End::Failing(message) = end else { return };
        let message: String = message.chars().take(RECEIPT_MESSAGE_MAX).collect();
        let told = EndTold::Failing(message.clone());
        if self.assignments.entry(application.clone()).or_default().end.as_ref() != Some(&told) {
            self.push(Receipt::EndFailed { application: application.clone(), uid: uid.to_owned(), message }, None);
            self.assignments.entry(application.clone()).or_default().end = Some(told);
        }
    }

    /// Nothing of the assignment is left in the cluster.
    pub(crate) fn ended(&mut self, application: &NamespacedName, uid: &str) {
        if let Some(seq) = self.assignments.remove(application).and_then(|entry| entry.waiting) {
            self.remove(seq);
        }
        self.push(Receipt::Ended { application: application.clone(), uid: uid.to_owned() }, None);
    }

    /// The hub's epoch does not know the assignment.
    pub(crate) fn orphaned(&mut self, application: &NamespacedName, uid: &str) {
        let entry = self.assignments.entry(application.clone()).or_default();
        if entry.end != Some(EndTold::Orphaned) {
            entry.end = Some(EndTold::Orphaned);
            self.push(Receipt::Orphaned { application: application.clone(), uid: uid.to_owned() }, None);
        }
    }

    /// Checks were asked. An answer that still waits is replaced by a newer one.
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

    /// The hub has committed everything up to a number. Gives the tombstones that it now knows to be carried out.
    pub(crate) fn committed(&mut self, up_to: ReceiptSeq) -> Vec<(NamespacedName, String)> {
        let done: Vec<ReceiptSeq> = self.waiting.range(..=up_to).map(|(seq, _)| *seq).collect();
        let mut ended = Vec::new();
        for seq in done {
            let Some(waiting) = self.remove(seq) else { continue };
            match waiting.receipt {
                Receipt::Ended { application, uid } => ended.push((application, uid)),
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

    /// What to send next on a connection, if anything waits behind its cursor.
    pub(crate) fn next_upload(&self, cursor: &mut Cursor) -> Option<Vec<ReceiptUpload>> {
        let from = cursor.sent.map_or(ReceiptSeq::ZERO, ReceiptSeq::next);
        let mut uploads = Vec::new();
        let mut receipts = Vec::new();
        let (mut sent, mut bytes) = (BTreeSet::new(), 0_usize);
        let takes_checks = cursor.takes_checks;
        let is_known = |waiting: &Waiting| takes_checks || !matches!(waiting.receipt, Receipt::Checked { .. });
        for (seq, waiting) in self.waiting.range(from..).filter(|(_, waiting)| is_known(waiting)).take(BATCH) {
            if let Some((digest, content)) = &waiting.detail
                && sent.insert(*digest)
            {
                uploads.extend(chunks(*digest, content));
                bytes = bytes.saturating_add(content.len());
            }
            let receipt = waiting.receipt.clone();
            receipts.push((*seq, if cursor.takes_release_health { receipt } else { receipt.without_release_health() }));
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

    /// Receipts that wait for the hub.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The detail to send now, if it changed and is due; else when it will be.
    fn due_detail(&self, view: &StatusView, now: Millis) -> (Option<(Digest, Vec<u8>)>, Option<Millis>) {
        let entry = self.assignments.get(&view.application);
        let before = entry.and_then(|entry| entry.detail);
        let told = entry.and_then(Entry::told).and_then(|told| told.operation.as_ref());
        let ended = view.operation.as_ref().is_some_and(|operation| {
            operation.phase.is_final()
                && told.is_none_or(|told| !told.phase.is_final() || told.started_at != operation.started_at)
        });
        // The first failure too: its words must not wait while the attempt is repeated.
        let has_failed = |operation: &OperationReport| operation.retries > 0 || operation.message.contains(RETRYING);
        let retried = view.operation.as_ref().is_some_and(|operation| {
            has_failed(operation)
                && told.is_none_or(|told| !has_failed(told) || told.started_at != operation.started_at)
        });
        // What stands below a new verdict must not contradict it.
        let told = entry.and_then(Entry::told);
        let judged = told.is_some_and(|told| told.health != view.health || told.sync != view.sync);
        if before.is_none() && is_blank(view) {
            return (None, None);
        }
        let due = entry
            .and_then(|entry| entry.detail_at)
            .map_or(now, |at| at.plus(Millis::from_secs(self.limits.detail_interval_seconds)));
        if !ended && !retried && !judged && due > now {
            // Not written out either: with thousands of objects that is most of the work of a sync.
            return (None, Some(due));
        }
        let Ok(content) = serde_json::to_vec(&view.detail()) else { return (None, None) };
        let digest = Digest::of(&content);
        if before == Some(digest) {
            return (None, None);
        }
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        if self.bytes().saturating_add(bytes) > self.limits.receipt_queue_bytes {
            tracing::warn!(application = %view.application, bytes, limit = "receipt_queue_bytes", "detail held back");
            return (None, Some(now.plus(Millis::from_secs(self.limits.detail_interval_seconds))));
        }
        (Some((digest, content)), None)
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
                // It is told with the next comparison.
                *entry = Entry::default();
            }
            self.dropped = self.dropped.saturating_add(1);
            tracing::warn!(dropped = self.dropped, limit = "receipt_queue", "the oldest receipt is given up");
        }
        let seq = ReceiptSeq(self.next);
        self.next = self.next.saturating_add(1);
        let bytes = detail.as_ref().map_or(0, |(_, content)| content.len());
        self.detail_bytes = self.detail_bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        self.waiting.insert(seq, Waiting { receipt, detail, clock_offset: self.clock_offset });
        seq
    }

    fn remove(&mut self, seq: ReceiptSeq) -> Option<Waiting> {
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

/// Nothing is observed yet and nothing wrong: such a first detail would only hold back the one that says something.
fn is_blank(view: &StatusView) -> bool {
    view.sync == SyncStatus::Unknown
        && view.operation.is_none()
        && view.conditions.is_empty()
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
