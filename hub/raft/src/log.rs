//! Stores the Raft log, the vote and the committed index as records in the [`Store`].
//!
//! The write order makes crashes safe. Entries are appended in ascending order and truncated in descending order, and
//! the purge point is written before the purged entries are removed. Every prefix of those writes is therefore a valid
//! log. Writes reach the committer thread in the order in which openraft issues them, and an append completes after its
//! fsync.
//!
//! The committed index is written without waiting and is durable by the next append. It is only used at startup, to
//! decide how far the log can be replayed immediately and to detect a log that has lost committed entries.

mod index;
mod stored;
#[cfg(test)]
mod tests;

use std::{
    fmt::Debug,
    ops::{Bound, RangeBounds},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use openraft::{
    AnyError, LogState, RaftLogId, RaftLogReader,
    storage::{LogFlushed, RaftLogStorage},
};
use windlass_store::{Batch, Durability, RECOVERY_ADVICE, Store, StoreError};

use self::index::LogIndex;
use super::{
    codec,
    types::{Config, Entry, LogId, StorageError, StorageIoError, Vote},
};

pub use self::stored::StoredLog;

/// An error that makes the Raft log unusable.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The underlying store failed or detected corruption.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record has a valid checksum but cannot be decoded.
    #[error(
        "cannot decode {what} of the Raft log: it is damaged or was written by a newer Windlass version. If this \
         hub was downgraded, start the newer version. {RECOVERY_ADVICE}"
    )]
    Malformed { what: String },
    /// Entries are missing from the start or the middle of the log.
    #[error(
        "the Raft log is incomplete: entry {expected} is missing before entry {found}, so this hub may not vote. \
         {RECOVERY_ADVICE}"
    )]
    Hole { expected: u64, found: u64 },
    /// The log ends before the committed index.
    #[error(
        "the Raft log ends at entry {last}, but entry {committed} was committed: this hub has lost acknowledged \
         entries and may not vote. {RECOVERY_ADVICE}"
    )]
    Short { last: u64, committed: u64 },
    /// An entry has a lower term than the entry before it.
    #[error("the Raft log is damaged: entry {at} has a lower term than the entry before it. {RECOVERY_ADVICE}")]
    Unordered { at: u64 },
}

/// The Raft log storage of one node. Clones refer to the same log.
#[derive(Debug, Clone)]
pub(super) struct LogStore {
    shared: Arc<SharedLog>,
}

#[derive(Debug)]
struct SharedLog {
    store: Store,
    index: Mutex<LogIndex>,
}

impl LogStore {
    /// Reads and verifies the whole log, blocking on disk IO. The compaction limits bound its size.
    pub(super) fn load(store: Store) -> Result<Self, LogError> {
        let purged = read_log_id(&store, PURGED)?;
        let committed = read_log_id(&store, COMMITTED)?;
        let mut index = LogIndex::new(purged, committed);
        let mut stale = Batch::new();
        let mut broken = None;
        store.scan(LOG, key(0)..=key(u64::MAX), &mut |at, bytes| {
            let entry = codec::decode_entry(&bytes).ok().filter(|entry| key(entry.log_id.index) == at);
            match entry {
                None => broken = broken.take().or_else(|| Some(malformed("an entry"))),
                // A crash interrupted the purge of this entry.
                Some(entry) if index.is_purged(entry.log_id.index) => stale.remove(LOG, at),
                Some(entry) => {
                    if broken.is_none() {
                        broken = index.load(entry.log_id, bytes.len()).err();
                    }
                }
            }
            Ok(())
        })?;
        if let Some(error) = broken {
            return Err(error);
        }
        store.commit(stale)?;
        Ok(Self { shared: Arc::new(SharedLog { store, index: Mutex::new(index) }) })
    }

    /// Discards the log if it does not contain `snapshot`, the last entry of the newest valid snapshot. Blocks on disk
    /// IO.
    ///
    /// This happens when a node crashes after receiving a snapshot from a new leader but before removing the entries
    /// that the snapshot replaces.
    pub(super) fn reconcile(&self, snapshot: Option<&LogId>) -> Result<(), LogError> {
        let mut index = self.index();
        let Some(snapshot) = snapshot.filter(|snapshot| index.is_replaced_by(snapshot)) else {
            return Ok(());
        };
        let mut batch = Batch::new();
        batch.put(META, PURGED, codec::encode_log_id(Some(snapshot)));
        for at in index.truncate(0) {
            batch.remove(LOG, &key(at));
        }
        index.purge(*snapshot);
        tracing::warn!(index = snapshot.index, "discarded the Raft log because a newer snapshot replaces it");
        Ok(self.shared.store.commit(batch)?)
    }

    /// Checks that there is no gap between `snapshot` (the last entry of the newest valid snapshot) and the log, and
    /// that together they reach the committed index.
    pub(super) fn check_against(&self, snapshot: Option<&LogId>) -> Result<(), LogError> {
        self.index().check_against(snapshot)
    }

    /// Returns the total size of the entries after `index`, or of all entries if `index` is `None`.
    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.index().bytes_after(index)
    }

    fn index(&self) -> MutexGuard<'_, LogIndex> {
        self.shared.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the entries in `[start, end)` up to a total of `bytes_max`, but always at least one entry.
    ///
    /// Runs on the caller's thread. Entries almost always come from the cache, and otherwise from disk.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, LogError> {
        // Release the lock before reading from disk: the committer thread needs it to complete appends.
        let found = self.index().lookup(start, end, bytes_max);
        let mut entries = Vec::with_capacity(found.len());
        for (at, cached) in found {
            if let Some(entry) = cached {
                entries.push(entry);
            } else if let Some(bytes) = self.shared.store.get(LOG, &key(at))? {
                // An entry that is no longer in the store was purged after the lookup and is skipped.
                entries.push(codec::decode_entry(&bytes).map_err(|_| malformed("an entry"))?);
            }
        }
        Ok(entries)
    }

    async fn write(&self, batch: Batch) -> Result<(), StoreError> {
        self.shared.store.write(batch, Durability::Synced).await
    }

    async fn remove_entries(&self, indexes: Vec<u64>) -> Result<(), StoreError> {
        for some in indexes.chunks(REMOVE_BATCH) {
            let mut batch = Batch::new();
            some.iter().for_each(|at| batch.remove(LOG, &key(*at)));
            self.write(batch).await?;
        }
        Ok(())
    }
}

impl RaftLogReader<Config> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).map_err(read_failed)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.read(start, end, MESSAGE_BYTES).map_err(read_failed)
    }
}

impl RaftLogStorage<Config> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Config>, StorageError> {
        let index = self.index();
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: index.last_id() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let mut batch = Batch::new();
        batch.put(META, VOTE, codec::encode_vote(vote));
        self.write(batch).await.map_err(|error| StorageIoError::write_vote(AnyError::new(&error)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let read = || -> Result<Option<Vote>, LogError> {
            let Some(bytes) = self.shared.store.get(META, VOTE)? else {
                return Ok(None);
            };
            let vote = codec::decode_vote(&bytes).map_err(|_| malformed("the vote"))?;
            // openraft lets a restarted leader resume without an election. It would then serve linearizable reads from
            // its stored committed index, which can be behind writes that it has acknowledged. Returning the vote as
            // uncommitted forces it to win a new election first.
            let own = vote.committed && vote.leader_id.node_id == self.shared.store.identity().node;
            Ok(Some(if own { Vote::new(vote.leader_id.term, vote.leader_id.node_id) } else { vote }))
        };
        read().map_err(|error| StorageIoError::read_vote(AnyError::new(&error)).into())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.index().committed = committed;
        let mut batch = Batch::new();
        batch.put(META, COMMITTED, codec::encode_log_id(committed.as_ref()));
        // The result can be ignored: a failure stops the store, so the next append reports it.
        self.shared.store.submit(batch, Durability::Ordered, Box::new(|_| ())).await.map_err(write_failed)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.index().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Config>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut batch = Batch::new();
        let mut last = None;
        {
            let mut index = self.index();
            for entry in entries {
                // An installed snapshot covers this entry, so it is already committed and applied.
                if index.is_purged(entry.log_id.index) {
                    continue;
                }
                let bytes = codec::encode_entry(&entry);
                let at = *entry.get_log_id();
                index
                    .append(entry, bytes.len())
                    .map_err(|error| StorageIoError::write_log_entry(at, AnyError::new(&error)))?;
                batch.put(LOG, &key(at.index), bytes);
                last = Some(at.index);
            }
        }
        let Some(last) = last else {
            callback.log_io_completed(Ok(()));
            return Ok(());
        };
        let log = self.clone();
        let done = Box::new(move |outcome: Result<(), StoreError>| {
            if outcome.is_ok() {
                log.index().flushed(last);
            }
            callback.log_io_completed(outcome.map_err(std::io::Error::other));
        });
        self.shared.store.submit(batch, Durability::Synced, done).await.map_err(write_failed)
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut indexes = self.index().truncate(log_id.index);
        indexes.reverse();
        self.remove_entries(indexes).await.map_err(write_failed)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let indexes = self.index().purge(log_id);
        let mut batch = Batch::new();
        batch.put(META, PURGED, codec::encode_log_id(Some(&log_id)));
        self.write(batch).await.map_err(write_failed)?;
        self.remove_entries(indexes).await.map_err(write_failed)
    }
}

fn read_log_id(store: &Store, name: &'static [u8]) -> Result<Option<LogId>, LogError> {
    decode_position(store.get(META, name)?)
}

fn decode_position(bytes: Option<Vec<u8>>) -> Result<Option<LogId>, LogError> {
    let Some(bytes) = bytes else {
        return Ok(None);
    };
    codec::decode_log_id(&bytes).map_err(|_| malformed("a log position"))
}

fn malformed(what: &str) -> LogError {
    LogError::Malformed { what: what.into() }
}

fn read_failed(error: LogError) -> StorageError {
    StorageIoError::read_logs(AnyError::new(&error)).into()
}

fn write_failed(error: StoreError) -> StorageError {
    StorageIoError::write_logs(AnyError::new(&error)).into()
}

fn key(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

/// Name of the store tree (key space) for log entries, keyed by index.
const LOG: &str = "raft-log";
/// Name of the store tree (key space) for the vote, the committed index and the purge point.
const META: &str = "raft-meta";
const VOTE: &[u8] = b"vote";
const COMMITTED: &[u8] = b"committed";
const PURGED: &[u8] = b"purged";
/// Maximum number of entries removed in one commit. It limits how long a purge can delay an append.
const REMOVE_BATCH: usize = 512;
/// Maximum total size of the entries in one replication message. Even with one oversized entry, a message stays well
/// below the transport's frame limit.
const MESSAGE_BYTES: usize = 1 << 20;
