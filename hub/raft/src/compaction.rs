//! Log compaction: triggers snapshots by log size, objects changed and new rules, and purges old entries.
//!
//! openraft triggers snapshots by number of entries; this task adds the other causes. It purges the log only up to
//! the older of the two retained snapshots, so a node can recover from a damaged newest snapshot by replaying the log.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{log::LogStore, replicated::Replicated, snapshot::SnapshotFolder, types::Raft};

/// The size of the log, as a multiple of the last snapshot's size, at which the next snapshot is due. The log of a small
/// state then stays small, and snapshots add only a fraction to the writes.
const SNAPSHOT_SIZES: u64 = 4;
/// The size of the log below which that rule does not apply.
const LOG_BYTES_MIN: u64 = 4 << 20;

pub(super) struct Compaction {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) folder: Arc<SnapshotFolder>,
    pub(super) replicated: Arc<dyn Replicated>,
    pub(super) bytes_max: u64,
    pub(super) changes_max: u64,
}

impl Compaction {
    /// Returns whether a log of this size since the last snapshot needs another snapshot.
    fn is_large(&self, bytes: u64) -> bool {
        let snapshot_bytes = || self.folder.newest().map_or(0, |(_, file)| file.length);
        bytes >= self.bytes_max || (bytes >= LOG_BYTES_MIN && bytes / SNAPSHOT_SIZES >= snapshot_bytes())
    }

    /// Triggers snapshots and purges the log until `stop` is cancelled or the node stops. Both conditions are checked
    /// whenever the Raft metrics change.
    pub(super) async fn run(self, stop: CancellationToken) {
        let mut metrics = self.raft.metrics();
        // Remember the last requests to avoid repeating them while they are still in progress.
        let mut asked_after = None;
        let mut asked_purge = None;
        loop {
            let (applied, snapshot, purged) = {
                let metrics = metrics.borrow_and_update();
                let index = |id: &Option<super::types::LogId>| id.map(|id| id.index);
                (index(&metrics.last_applied), index(&metrics.snapshot), index(&metrics.purged))
            };
            let is_due = applied > snapshot
                && (self.is_large(self.log.bytes_after(snapshot))
                    || self.replicated.changes_since_snapshot() >= self.changes_max
                    || self.replicated.has_new_rules());
            if is_due && asked_after != Some(snapshot) {
                asked_after = Some(snapshot);
                tracing::debug!(applied, "requesting a Raft snapshot");
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some(upto) = self.folder.purgeable().map(|id| id.index)
                && Some(upto) > purged
                && Some(upto) > asked_purge
            {
                asked_purge = Some(upto);
                if self.raft.trigger().purge_log(upto).await.is_err() {
                    return;
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = metrics.changed() => if changed.is_err() { return },
            }
        }
    }
}
