//! Batches the session changes and status reports of all agents on this hub into [`Command::Batch`] log entries.
//!
//! - A batch is sent immediately if it is full or the interval of [`BatchPace`] has passed. A single connection is not
//!   delayed, and a burst creates few entries.
//! - Only one batch is in flight. This leaves room in the log for other commands and keeps each session's changes in
//!   order.
//! - Uncommitted items are retried until their session ends, so a later report never acknowledges an earlier one that
//!   was lost.
//! - Changes for the same cluster are merged, so the queue is bounded by the number of clusters.
//!
//! The state machine can reject part of a batch without saying which part. The outbox reads the state to find out.

mod outcome;
mod pending;

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use windlass_formats::{backoff::Backoff, json::Json};
use windlass_hub_core::{
    Command, State,
    command::{ReceiptBatch, SessionChange},
};
use windlass_hub_state::{
    batch_pace::BatchPace,
    replica::{CommandError, Replica},
};
use windlass_model::ids::{Epoch, Generation, Incarnation};

use self::pending::{Batch, PendingQueue};
pub(super) use self::{outcome::Admission, pending::RECEIPTS_BYTES_MAX};
use super::Registry;

/// The grace period before a disconnection is recorded. An agent that reconnects to any hub within it stays Connected.
const RECONNECT_GRACE: Duration = Duration::from_secs(2);
/// The maximum number of queued status reports across all sessions, above which sessions stop reading. At 512 bytes
/// each, they use 25 MiB.
const RECEIPTS_WAITING_MAX: usize = 50_000;
/// The delays before a batch is proposed again, for example while there is no leader.
const RETRY: Backoff<Duration> = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
/// How long to wait for a committed batch to appear in the local state. A follower applies it later than the leader.
const SETTLE: Duration = Duration::from_secs(3);
const SETTLE_STEP: Duration = Duration::from_millis(2);

/// The outcome of a session admission or of status reports submitted to the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CommitOutcome {
    /// The change is recorded in the replicated state.
    Committed,
    /// The change was rejected. The session ends with this message.
    Refused(String),
    /// The outcome is unknown or the failure is temporary. The agent must reconnect.
    Unknown(String),
}

/// The outbox's interface to the Raft log and the replicated state, which tests can replace.
pub(super) trait CommandLog: Send + Sync + 'static {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), CommandError>>;
    fn state(&self) -> Arc<State>;
}

/// The [`CommandLog`] implementation that uses this hub's Raft replica.
pub(super) struct RaftCommandLog {
    pub(super) replica: Replica,
    pub(super) subject: String,
}

impl CommandLog for RaftCommandLog {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), CommandError>> {
        Box::pin(async move { self.replica.propose(&self.subject, "gateway", Vec::new(), command).await.map(drop) })
    }

    fn state(&self) -> Arc<State> {
        self.replica.state()
    }
}

/// The queue that batches the changes of all agent sessions on this hub into the Raft log.
pub(crate) struct Outbox {
    node: u64,
    ledger: Box<dyn CommandLog>,
    registry: Arc<Registry>,
    pending: std::sync::Mutex<PendingQueue>,
    wake: Notify,
    room: Semaphore,
}

impl std::fmt::Debug for Outbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbox").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Outbox {
    pub(super) fn new(node: u64, ledger: Box<dyn CommandLog>, registry: Arc<Registry>) -> Self {
        Self {
            node,
            ledger,
            registry,
            pending: std::sync::Mutex::default(),
            wake: Notify::new(),
            room: Semaphore::new(RECEIPTS_WAITING_MAX),
        }
    }

    /// Records a new session. Returns once the state lists this hub and this agent process for the cluster, or rejects
    /// them.
    pub(super) async fn connected(&self, admission: Admission) -> CommitOutcome {
        let (reply, answer) = oneshot::channel();
        self.change(|pending| pending.connected(admission, reply));
        answer.await.unwrap_or_else(|_| {
            CommitOutcome::Unknown("a newer connection of the same agent replaced this one".to_owned())
        })
    }

    /// Schedules recording that a cluster has disconnected, after its last session on this hub has ended.
    pub(super) fn disconnected(&self, cluster: &str, incarnation: Incarnation) {
        let due = Instant::now() + RECONNECT_GRACE;
        self.change(|pending| pending.disconnected(cluster, incarnation, due));
    }

    /// Queues the generation of desired state that the agent has saved to its disk.
    pub(super) fn acknowledged(&self, cluster: &str, epoch: Epoch, generation: Generation) {
        self.change(|pending| pending.acknowledged(cluster, epoch, generation));
    }

    /// Queues the cluster facts that the agent reported, for the Cluster's `status.facts`.
    pub(super) fn facts(&self, cluster: &str, facts: Json) {
        self.change(|pending| pending.facts(cluster, facts));
    }

    /// Commits one upload of status reports. Waits first if too many reports are queued.
    pub(super) async fn receipts(&self, batch: ReceiptBatch) -> CommitOutcome {
        let count = u32::try_from(batch.receipts.len()).unwrap_or(u32::MAX);
        let Ok(_room) = self.room.acquire_many(count).await else {
            return CommitOutcome::Unknown("the hub is shutting down".to_owned());
        };
        let (reply, answer) = oneshot::channel();
        self.change(|pending| pending.receipts(batch, reply));
        answer.await.unwrap_or_else(|_| CommitOutcome::Unknown("the hub is shutting down".to_owned()))
    }

    /// Records the end of stale sessions that the state still lists for hub `node`.
    pub(super) async fn ended(&self, node: u64, sessions: Vec<SessionChange>) -> Result<(), CommandError> {
        for part in sessions.chunks(pending::ITEMS_MAX) {
            self.propose(node, part.to_vec(), Vec::new()).await?;
        }
        Ok(())
    }

    fn change<T>(&self, change: impl FnOnce(&mut PendingQueue) -> T) -> T {
        let changed = change(&mut self.pending.lock().unwrap_or_else(std::sync::PoisonError::into_inner));
        self.wake.notify_one();
        changed
    }

    /// Sends batches until `stop` is cancelled. Then sends a final batch, which includes disconnections still in their
    /// grace period.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (mut next, mut pace) = (Instant::now(), BatchPace::default());
        loop {
            let due = self.locked().due(next);
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.wake.notified(), if due.is_none_or(|due| due > Instant::now()) => continue,
                () = tokio::time::sleep_until(due.unwrap_or(next)), if due.is_some() => {}
            }
            let batch = self.take(false);
            if !batch.is_empty() {
                let reports: usize = batch.receipts.iter().map(|it| it.receipts.len()).sum();
                next = pace.record(batch.sessions.len().max(reports), Instant::now());
                tokio::select! {
                    () = stop.cancelled() => break,
                    () = self.deliver(batch) => {}
                }
            }
        }
        let last = self.take(true);
        let _ = self.propose(self.node, last.sessions, last.receipts).await;
    }

    fn locked(&self) -> std::sync::MutexGuard<'_, PendingQueue> {
        self.pending.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn take(&self, all: bool) -> Batch {
        let state = self.ledger.state();
        let absent = |cluster: &str, incarnation| {
            let recorded = state
                .cluster(cluster)
                .is_some_and(|record| record.session == Some(self.node) && record.incarnation == incarnation);
            recorded && !self.registry.is_connected(cluster)
        };
        let now = if all { Instant::now() + RECONNECT_GRACE } else { Instant::now() };
        self.locked().take(self.node, &state, now, absent)
    }

    /// Proposes `batch` until it is committed or all of its sessions have ended.
    async fn deliver(&self, mut batch: Batch) {
        let mut pause = RETRY.first;
        loop {
            match self.propose(self.node, batch.sessions.clone(), batch.receipts.clone()).await {
                Ok(()) => break,
                Err(error @ (CommandError::Rejected(_) | CommandError::Encoding(_))) => {
                    // Only a malformed batch is rejected as a whole. That is a bug, so a retry cannot help.
                    tracing::error!(%error, "internal error: the Raft state machine rejected a batch of agent connection updates \
                         and status reports");
                    batch.waiters.drain(..).for_each(|waiter| waiter.answer(CommitOutcome::Unknown(error.to_string())));
                    return;
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to commit a batch of agent connection updates and status reports; retrying");
                    tokio::time::sleep(pause).await;
                    pause = RETRY.delay_after(pause);
                    batch.drop_gone();
                    if batch.is_empty() {
                        return;
                    }
                }
            }
        }
        self.settle(batch).await;
    }

    /// Notifies each waiting session of its outcome, once the committed batch is visible in the local state.
    async fn settle(&self, mut batch: Batch) {
        let deadline = Instant::now() + SETTLE;
        while !batch.waiters.is_empty() {
            let state = self.ledger.state();
            let late = Instant::now() >= deadline;
            batch.waiters =
                batch.waiters.drain(..).filter_map(|waiter| waiter.resolve(&state, self.node, late)).collect();
            if !batch.waiters.is_empty() {
                tokio::time::sleep(SETTLE_STEP).await;
            }
        }
    }

    async fn propose(
        &self,
        hub: u64,
        sessions: Vec<SessionChange>,
        receipts: Vec<ReceiptBatch>,
    ) -> Result<(), CommandError> {
        if sessions.is_empty() && receipts.is_empty() {
            return Ok(());
        }
        self.ledger.propose(Command::Batch { hub, sessions, receipts }).await
    }
}

#[cfg(test)]
mod tests;
