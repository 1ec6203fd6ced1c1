//! A cache of render results, limited by the number of entries and by their total size.

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::ids::Digest;

/// The maximum number of cached render results: one for each Application of the largest supported fleet.
const ENTRIES_MAX: usize = 100_000;
/// The maximum total size of the render cache, which fits [`ENTRIES_MAX`] entries of about 5 KiB. One entry can be far
/// larger, since it lists every path that its render read.
const BYTES_MAX: usize = 512 << 20;

/// A size-limited cache keyed by digest. It evicts in key order, which is effectively random.
#[derive(Debug)]
pub(super) struct Memo<T> {
    entries: BTreeMap<Digest, (Arc<T>, usize)>,
    bytes: usize,
}

impl<T> Memo<T> {
    pub(super) const fn new() -> Self {
        Self { entries: BTreeMap::new(), bytes: 0 }
    }

    pub(super) fn get(&self, key: &Digest) -> Option<Arc<T>> {
        self.entries.get(key).map(|(value, _)| Arc::clone(value))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (Digest, Arc<T>)> {
        self.entries.iter().map(|(key, (value, _))| (*key, Arc::clone(value)))
    }

    /// Stores a value that takes `bytes` of memory.
    pub(super) fn insert(&mut self, key: Digest, value: impl Into<Arc<T>>, bytes: usize) {
        let replaced = self.entries.insert(key, (value.into(), bytes)).map_or(0, |(_, bytes)| bytes);
        self.bytes = self.bytes.saturating_sub(replaced).saturating_add(bytes);
        while (self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX)
            && let Some((_, (_, evicted))) = self.entries.pop_first()
        {
            self.bytes = self.bytes.saturating_sub(evicted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_size_stays_within_its_limit() {
        let mut memo: Memo<usize> = Memo::new();
        for number in 0..200_usize {
            memo.insert(Digest::of(&(number % 50).to_le_bytes()), number, BYTES_MAX / (number % 17 + 2));
            assert_eq!(memo.bytes, memo.entries.values().map(|(_, bytes)| bytes).sum::<usize>());
            assert!(memo.bytes <= BYTES_MAX && !memo.entries.is_empty());
        }
    }
}
