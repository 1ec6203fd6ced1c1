//! The cache type for content that belongs to a blob.
//!
//! The size limits suit the largest fleet. Garbage collection drops the entries of deleted blobs, so that a small hub
//! does not grow to those limits.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// A map that evicts its oldest entries when their total size exceeds `BYTES_MAX`.
#[derive(Debug)]
pub(super) struct BlobCache<K, V, const BYTES_MAX: usize>(Mutex<Entries<K, V>>);

#[derive(Debug)]
struct Entries<K, V> {
    values: BTreeMap<K, V>,
    /// The key and size of each value.
    oldest_first: VecDeque<(K, usize)>,
    bytes: usize,
}

impl<K, V, const BYTES_MAX: usize> Default for BlobCache<K, V, BYTES_MAX> {
    fn default() -> Self {
        Self(Mutex::new(Entries { values: BTreeMap::new(), oldest_first: VecDeque::new(), bytes: 0 }))
    }
}

impl<K: Copy + Ord, V: Clone, const BYTES_MAX: usize> BlobCache<K, V, BYTES_MAX> {
    pub(super) fn get(&self, key: &K) -> Option<V> {
        self.entries().values.get(key).cloned()
    }

    /// Stores a value of `bytes` bytes. A key that is cached already keeps its age and size.
    pub(super) fn insert(&self, key: K, value: V, bytes: usize) {
        let mut entries = self.entries();
        if entries.values.insert(key, value).is_some() {
            return;
        }
        entries.oldest_first.push_back((key, bytes));
        entries.bytes += bytes;
        while entries.bytes > BYTES_MAX
            && let Some((oldest, bytes)) = entries.oldest_first.pop_front()
        {
            entries.values.remove(&oldest);
            entries.bytes -= bytes;
        }
    }

    pub(super) fn retain(&self, is_kept: impl Fn(&K) -> bool) {
        let Entries { values, oldest_first, bytes } = &mut *self.entries();
        values.retain(|key, _| is_kept(key));
        oldest_first.retain(|(key, _)| values.contains_key(key));
        *bytes = oldest_first.iter().map(|(_, bytes)| bytes).sum();
    }

    fn entries(&self) -> MutexGuard<'_, Entries<K, V>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_make_room_and_dropped_entries_free_theirs() {
        let cache = BlobCache::<usize, (), 30>::default();
        let keys = || (0..9).filter(|key| cache.get(key).is_some()).collect::<Vec<_>>();
        for key in [0, 1, 2, 0, 3] {
            cache.insert(key, (), 10);
        }
        assert_eq!(keys(), [1, 2, 3]);
        cache.retain(|key| *key != 2);
        cache.insert(4, (), 10);
        assert_eq!(keys(), [1, 3, 4]);
        cache.insert(5, (), 20);
        assert_eq!(keys(), [4, 5]);
    }
}
