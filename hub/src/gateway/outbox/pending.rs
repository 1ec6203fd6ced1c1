//! The queue for the next batch of session changes. It keeps only the newest change of each type per cluster, and does
//! no I/O.

use std::collections::{BTreeMap, VecDeque};

use tokio::{sync::oneshot, time::Instant};
use windlass_formats::json::{self, Json};
use windlass_hub_core::{
    State,
    command::{ENVELOPE_OBJECTS_MAX, ReceiptBatch, SessionChange},
};
use windlass_model::{
    ids::{Epoch, Generation, Incarnation},
    status::RECIPIENT,
};
use windlass_protocol::message::Receipt;

use super::{
    CommitOutcome,
    outcome::{Admission, Waiter},
};

/// The maximum number of session changes and status reports in one batch.
pub(super) const ITEMS_MAX: usize = ENVELOPE_OBJECTS_MAX;
/// The number of items at which a batch is full. Consistent API reads wait while a batch is applied, so only a single
/// large upload may exceed it.
pub(super) const ITEMS_FULL: usize = 96;
/// The size limit for cluster facts in one batch. Together with the status reports, they must fit in one log entry.
const FACTS_BYTES_MAX: usize = 256 * 1024;
/// The size limit for the status reports in one batch, without their field names. With those, it must fit into one command.
pub(in crate::gateway) const RECEIPTS_BYTES_MAX: usize = 256 * 1024;

/// The queued session changes of one cluster.
#[derive(Debug, Default)]
struct Changes {
    connected: Option<(Admission, oneshot::Sender<CommitOutcome>)>,
    acknowledged: Option<(Epoch, Generation)>,
    facts: Option<Json>,
}

/// One queued upload of status reports from a session.
#[derive(Debug)]
struct QueuedUpload {
    batch: ReceiptBatch,
    bytes: usize,
    reply: oneshot::Sender<CommitOutcome>,
}

/// All session changes and status reports that are waiting for a batch.
#[derive(Debug, Default)]
pub(super) struct PendingQueue {
    changes: BTreeMap<String, Changes>,
    /// The clusters in `changes`, in order of arrival.
    order: VecDeque<String>,
    receipts: VecDeque<QueuedUpload>,
    receipts_count: usize,
    /// The disconnected agents by cluster UID, each with the end of its grace period for reconnecting.
    leaving: BTreeMap<String, (Incarnation, Instant)>,
}

/// The contents of one log entry, and the sessions that wait for it to be committed.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) sessions: Vec<SessionChange>,
    pub(super) receipts: Vec<ReceiptBatch>,
    pub(super) waiters: Vec<Waiter>,
}

impl Batch {
    pub(super) const fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.receipts.is_empty()
    }

    /// Removes the items of sessions that have ended, before a retry. Otherwise an agent that has moved to another hub
    /// could be recorded as connected to this one.
    pub(super) fn drop_gone(&mut self) {
        let Self { sessions, receipts, waiters } = self;
        waiters.retain(|waiter| {
            if waiter.is_gone() {
                sessions.retain(|change| !waiter.is_about_session(change));
                receipts.retain(|batch| !waiter.is_about_receipts(batch));
            }
            !waiter.is_gone()
        });
    }
}

impl PendingQueue {
    pub(super) fn connected(&mut self, admission: Admission, reply: oneshot::Sender<CommitOutcome>) {
        if self.leaving.get(&admission.cluster).is_some_and(|(incarnation, _)| *incarnation <= admission.incarnation) {
            self.leaving.remove(&admission.cluster);
        }
        // This drops any earlier admission request for the cluster, because the agent has reconnected.
        let cluster = admission.cluster.clone();
        self.of(&cluster).connected = Some((admission, reply));
    }

    pub(super) fn disconnected(&mut self, cluster: &str, incarnation: Incarnation, due: Instant) {
        self.leaving.insert(cluster.to_owned(), (incarnation, due));
    }

    pub(super) fn acknowledged(&mut self, cluster: &str, epoch: Epoch, generation: Generation) {
        self.of(cluster).acknowledged = Some((epoch, generation));
    }

    pub(super) fn facts(&mut self, cluster: &str, facts: Json) {
        self.of(cluster).facts = Some(facts);
    }

    pub(super) fn receipts(&mut self, batch: ReceiptBatch, reply: oneshot::Sender<CommitOutcome>) {
        self.receipts_count += batch.receipts.len();
        let bytes = batch.receipts.iter().map(Receipt::encoded_len).fold(0, usize::saturating_add);
        self.receipts.push_back(QueuedUpload { batch, bytes, reply });
    }

    fn of(&mut self, cluster: &str) -> &mut Changes {
        if !self.changes.contains_key(cluster) {
            self.order.push_back(cluster.to_owned());
        }
        self.changes.entry(cluster.to_owned()).or_default()
    }

    /// Returns when to send the next batch: now if it is full, otherwise not before `earliest`. Returns `None` if
    /// nothing is queued.
    pub(super) fn due(&self, earliest: Instant) -> Option<Instant> {
        let waiting = self.order.len() + self.receipts_count;
        if waiting >= ITEMS_FULL {
            return Some(Instant::now());
        }
        if waiting > 0 {
            return Some(earliest);
        }
        self.leaving.values().map(|(_, due)| (*due).max(earliest)).min()
    }

    /// Removes the next batch from the queue, skipping changes that the state already contains.
    ///
    /// `absent` returns whether a disconnected agent is still recorded for this hub and has not reconnected.
    pub(super) fn take(
        &mut self,
        node: u64,
        state: &State,
        now: Instant,
        absent: impl Fn(&str, Incarnation) -> bool,
    ) -> Batch {
        let mut batch = Batch::default();
        self.take_leaving(now, absent, &mut batch);
        self.take_changes(node, state, &mut batch);
        self.take_receipts(&mut batch);
        batch
    }

    fn take_leaving(&mut self, now: Instant, absent: impl Fn(&str, Incarnation) -> bool, batch: &mut Batch) {
        let due = self.leaving.iter().filter(|(_, (_, due))| *due <= now);
        let due: Vec<(String, Incarnation)> =
            due.take(ITEMS_FULL).map(|(cluster, (incarnation, _))| (cluster.clone(), *incarnation)).collect();
        for (cluster, incarnation) in due {
            self.leaving.remove(&cluster);
            if absent(&cluster, incarnation) {
                batch.sessions.push(SessionChange::Disconnected { cluster, incarnation });
            }
        }
    }

    fn take_changes(&mut self, node: u64, state: &State, batch: &mut Batch) {
        let mut facts_bytes = 0;
        // A cluster has at most three changes.
        while batch.sessions.len() + 3 <= ITEMS_FULL && facts_bytes < FACTS_BYTES_MAX {
            let Some(cluster) = self.order.pop_front() else { return };
            let Some(Changes { connected, acknowledged, facts }) = self.changes.remove(&cluster) else { continue };
            if let Some((admission, reply)) = connected {
                if admission.is_recorded(state, node) {
                    Waiter::admission(admission, reply).answer(CommitOutcome::Committed);
                } else if !reply.is_closed() {
                    let Admission { cluster, incarnation, serial, .. } = admission.clone();
                    batch.sessions.push(SessionChange::Connected { cluster, incarnation, serial });
                    batch.waiters.push(Waiter::admission(admission, reply));
                }
            }
            if let Some((epoch, generation)) = acknowledged.filter(|(epoch, generation)| {
                let known = state.cluster(&cluster).map(|record| record.acknowledged);
                *epoch == state.meta().epoch && known.is_some_and(|known| *generation > known)
            }) {
                batch.sessions.push(SessionChange::Acknowledged { cluster: cluster.clone(), epoch, generation });
            }
            if let Some(facts) = facts.filter(|facts| !is_known(state, &cluster, facts)) {
                facts_bytes += facts.to_string().len();
                batch.sessions.push(SessionChange::Facts { cluster, facts });
            }
        }
    }

    fn take_receipts(&mut self, batch: &mut Batch) {
        let mut room = ITEMS_MAX.saturating_sub(batch.sessions.len());
        let mut bytes_left = RECEIPTS_BYTES_MAX;
        while let Some(next) = self.receipts.front() {
            let count = next.batch.receipts.len();
            // An oversized upload is sent alone, so that its rejection affects no other session.
            let is_full = next.bytes > bytes_left || ITEMS_MAX - room + count > ITEMS_FULL;
            if count > room || (is_full && !batch.receipts.is_empty()) {
                return;
            }
            let Some(QueuedUpload { batch: receipts, bytes, reply }) = self.receipts.pop_front() else { return };
            bytes_left = bytes_left.saturating_sub(bytes);
            self.receipts_count = self.receipts_count.saturating_sub(count);
            if reply.is_closed() {
                // The session has ended. The agent resends the reports when it reconnects.
                continue;
            }
            room -= count;
            let cluster = receipts.cluster.clone();
            batch.waiters.push(Waiter::receipts(cluster, receipts.incarnation, receipts.up_to, reply));
            batch.receipts.push(receipts);
        }
    }
}

/// Returns whether `facts` need no update: the Cluster's status already contains them, or the Cluster no longer exists.
fn is_known(state: &State, cluster: &str, facts: &Json) -> bool {
    let Some(record) = state.cluster(cluster) else { return true };
    let key = windlass_hub_core::ObjectKey::new(windlass_model::resource::Kind::Cluster, "", record.name.as_str());
    let Some(object) = state.object(&key) else { return true };
    let (facts, values) = state.split_values(&key, facts);
    let (object, (facts, recipient)) = (object.value(), state.split_recipient(&facts));
    json::at(&object, &["status", "facts"]) == Some(&facts)
        && json::at(&object, &["status", windlass_model::cluster_values::VALUES_FIELD]) == values.as_ref()
        && recipient.is_none_or(|recipient| json::at(&object, &["status", RECIPIENT]) == Some(&recipient))
}
