//! An in-memory index of the Raft log, with a cache of the newest entries.
//!
//! The index has each entry's ID and size, so log state queries, size-based compaction and gap checks need no disk
//! reads. Entries stay cached at least until they are on disk. A few more megabytes are cached because apply and
//! replication almost always read recently appended entries.

use std::collections::BTreeMap;

use super::{
    super::types::{Entry, LogId},
    LogError,
};

#[derive(Debug)]
pub(super) struct LogIndex {
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    entries: BTreeMap<u64, Position>,
    cache: BTreeMap<u64, Entry>,
    cache_bytes: usize,
    /// Index of the newest entry that has been synced to disk.
    flushed: u64,
    /// Running total of entry sizes in bytes, up to and including the newest entry.
    end: u64,
}

#[derive(Debug, Clone, Copy)]
struct Position {
    id: LogId,
    bytes: usize,
    /// Running total of entry sizes up to and including this entry. Subtracting two totals gives the size of a range.
    end: u64,
}

impl LogIndex {
    pub(super) fn new(purged: Option<LogId>, committed: Option<LogId>) -> Self {
        Self { purged, committed, entries: BTreeMap::new(), cache: BTreeMap::new(), cache_bytes: 0, flushed: 0, end: 0 }
    }

    pub(super) fn is_purged(&self, index: u64) -> bool {
        self.purged.is_some_and(|purged| index <= purged.index)
    }

    /// Returns the ID of the newest entry, or of the last purged entry if the log is empty.
    pub(super) fn last_id(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, position)| position.id).or(self.purged)
    }

    /// Returns whether the log contains the entry `id`, which means that the later entries are a valid continuation of
    /// it.
    pub(super) fn contains(&self, id: &LogId) -> bool {
        self.entries.get(&id.index).is_some_and(|position| position.id == *id)
    }

    /// Returns whether the log does not continue the snapshot whose last entry is `snapshot`.
    pub(super) fn is_replaced_by(&self, snapshot: &LogId) -> bool {
        self.purged.as_ref() < Some(snapshot) && !self.contains(snapshot)
    }

    /// Checks that no entry is missing between `snapshot` and the committed index.
    pub(super) fn check_against(&self, snapshot: Option<&LogId>) -> Result<(), LogError> {
        let next = |id: Option<&LogId>| id.map_or(0, |id| id.index + 1);
        if next(self.purged.as_ref()) > next(snapshot) {
            return Err(LogError::Hole { expected: next(snapshot), found: next(self.purged.as_ref()) });
        }
        let last = self.last_id();
        let end = last.as_ref().max(snapshot).map(|id| id.index);
        match self.committed {
            Some(committed) if end.is_none_or(|end| end < committed.index) => {
                Err(LogError::Short { last: end.unwrap_or(0), committed: committed.index })
            }
            _ => Ok(()),
        }
    }

    /// Adds an entry that was read from disk. Fails if it does not directly follow the previous entry.
    pub(super) fn load(&mut self, id: LogId, bytes: usize) -> Result<(), LogError> {
        let expected = self.last_id().map_or(0, |last| last.index + 1);
        if id.index != expected {
            return Err(LogError::Hole { expected, found: id.index });
        }
        self.add(id, bytes)?;
        self.flushed = id.index;
        Ok(())
    }

    /// Adds and caches a new entry that is not on disk yet.
    pub(super) fn append(&mut self, entry: Entry, bytes: usize) -> Result<(), LogError> {
        let id = entry.log_id;
        // An empty log accepts any first index, because its purge point may not be known yet.
        if let Some((last, _)) = self.entries.last_key_value()
            && id.index != last + 1
        {
            return Err(LogError::Hole { expected: last + 1, found: id.index });
        }
        self.add(id, bytes)?;
        self.cache_bytes += bytes;
        self.cache.insert(id.index, entry);
        Ok(())
    }

    fn add(&mut self, id: LogId, bytes: usize) -> Result<(), LogError> {
        if self.last_id().is_some_and(|last| id.leader_id < last.leader_id) {
            return Err(LogError::Unordered { at: id.index });
        }
        self.end += u64::try_from(bytes).unwrap_or(u64::MAX);
        self.entries.insert(id.index, Position { id, bytes, end: self.end });
        Ok(())
    }

    /// Records that all entries up to `index` are on disk, and evicts old entries if the cache is too large.
    pub(super) fn flushed(&mut self, index: u64) {
        self.flushed = self.flushed.max(index);
        while self.cache_bytes > CACHE_BYTES {
            let Some(oldest) = self.cache.first_entry().filter(|oldest| *oldest.key() <= self.flushed) else {
                break;
            };
            let at = *oldest.key();
            oldest.remove();
            self.cache_bytes -= self.entries.get(&at).map_or(0, |position| position.bytes);
        }
    }

    /// Returns the indexes in `[start, end)`, each with its entry if that is cached. Stops before the total size
    /// exceeds `bytes_max`, but always includes the first entry.
    pub(super) fn lookup(&self, start: u64, end: u64, bytes_max: usize) -> Vec<(u64, Option<Entry>)> {
        let mut found = Vec::new();
        let mut bytes = 0_usize;
        if start >= end {
            return found;
        }
        for (at, position) in self.entries.range(start..end) {
            bytes = bytes.saturating_add(position.bytes);
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push((*at, self.cache.get(at).cloned()));
        }
        found
    }

    /// Removes the entries from `index` onwards and returns their indexes in ascending order.
    pub(super) fn truncate(&mut self, index: u64) -> Vec<u64> {
        let removed = self.entries.split_off(&index);
        self.cache.split_off(&index);
        self.flushed = self.flushed.min(index.saturating_sub(1));
        self.end = self.entries.last_key_value().map_or(self.end, |(_, position)| position.end);
        self.recount_cache();
        removed.into_keys().collect()
    }

    /// Removes the entries up to and including `id` and returns their indexes in ascending order.
    pub(super) fn purge(&mut self, id: LogId) -> Vec<u64> {
        let next = id.index.saturating_add(1);
        let kept = self.entries.split_off(&next);
        let removed = std::mem::replace(&mut self.entries, kept);
        self.cache = self.cache.split_off(&next);
        self.purged = self.purged.max(Some(id));
        self.recount_cache();
        removed.into_keys().collect()
    }

    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        let before = match index {
            Some(index) => self.entries.range(..=index).next_back().map(|(_, position)| position.end),
            None => None,
        };
        // If no entry at or below `index` remains, count from the first remaining entry.
        let before = before.or_else(|| {
            let (_, first) = self.entries.first_key_value()?;
            Some(first.end.saturating_sub(u64::try_from(first.bytes).unwrap_or(u64::MAX)))
        });
        self.end.saturating_sub(before.unwrap_or(self.end))
    }

    fn recount_cache(&mut self) {
        self.cache_bytes = self.cache.keys().filter_map(|at| self.entries.get(at)).map(|position| position.bytes).sum();
    }
}

/// Target size of the entry cache in bytes. Entries that are not yet on disk stay cached even above this size.
const CACHE_BYTES: usize = 4 << 20;
