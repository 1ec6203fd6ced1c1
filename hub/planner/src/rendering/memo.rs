//! A cache of render results, limited by the number of entries and by their total size.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use windlass_model::ids::Digest;

/// The maximum number of cached render results: one for each Application of the largest supported fleet.
const ENTRIES_MAX: usize = 100_000;
/// The maximum total size of the render cache, which fits [`ENTRIES_MAX`] entries of about 5 KiB. One entry can be far
/// larger, since it lists every path that its render read.
const BYTES_MAX: usize = 512 << 20;
/// The number of entries that [`Memo::fit`] allows in a hub of any size.
const ENTRIES_MIN: usize = 1_000;
/// The number of further entries that it allows for each Application, such as those of earlier specs.
const ENTRIES_PER_APPLICATION: usize = 4;

/// A size-limited cache keyed by digest. It evicts in key order, which is effectively random.
#[derive(Debug)]
pub(super) struct Memo<T> {
    entries: BTreeMap<Digest, MemoEntry<T>>,
    bytes: usize,
    /// The number of the latest insertion. The first one has the number 1.
    latest: u64,
}

#[derive(Debug)]
struct MemoEntry<T> {
    value: Arc<T>,
    bytes: usize,
    /// The number of the insertion that stored the value.
    number: u64,
    /// The number of the latest insertion when the value was last read or stored.
    used: Cell<u64>,
}

impl<T> Memo<T> {
    pub(super) const fn new() -> Self {
        Self { entries: BTreeMap::new(), bytes: 0, latest: 0 }
    }

    pub(super) fn get(&self, key: &Digest) -> Option<Arc<T>> {
        let entry = self.entries.get(key)?;
        entry.used.set(self.latest);
        Some(Arc::clone(&entry.value))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (Digest, Arc<T>)> {
        self.entries.iter().map(|(key, entry)| (*key, Arc::clone(&entry.value)))
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the first `count` entries that were stored after the insertion `after`, in order and with their numbers.
    pub(super) fn inserted_after(&self, after: u64, count: usize) -> Vec<(u64, Digest, Arc<T>)> {
        if after >= self.latest {
            return Vec::new();
        }
        let mut newer: Vec<_> = self.entries.iter().filter(|(_, entry)| entry.number > after).collect();
        if newer.len() > count {
            newer.select_nth_unstable_by_key(count, |(_, entry)| entry.number);
            newer.truncate(count);
        }
        newer.sort_unstable_by_key(|(_, entry)| entry.number);
        newer.into_iter().map(|(key, entry)| (entry.number, *key, Arc::clone(&entry.value))).collect()
    }

    /// Stores a value that takes `bytes` of memory.
    pub(super) fn insert(&mut self, key: Digest, value: impl Into<Arc<T>>, bytes: usize) {
        self.latest = self.latest.saturating_add(1);
        let entry = MemoEntry { value: value.into(), bytes, number: self.latest, used: Cell::new(self.latest) };
        let replaced = self.entries.insert(key, entry).map_or(0, |entry| entry.bytes);
        self.bytes = self.bytes.saturating_sub(replaced).saturating_add(bytes);
        while (self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX)
            && let Some((_, evicted)) = self.entries.pop_first()
        {
            self.bytes = self.bytes.saturating_sub(evicted.bytes);
        }
    }

    /// Evicts the least recently used half of the entries if there are more than `applications` can use. Nothing else removes
    /// the entries of deleted Applications from a small hub.
    pub(super) fn fit(&mut self, applications: usize) {
        if self.entries.len() <= ENTRIES_MIN + applications.saturating_mul(ENTRIES_PER_APPLICATION) {
            return;
        }
        let mut uses = Vec::from_iter(self.entries.iter().map(|(key, entry)| (entry.used.get(), *key)));
        uses.sort_unstable();
        for (_, key) in uses.iter().take(uses.len() / 2) {
            self.bytes = self.bytes.saturating_sub(self.entries.remove(key).map_or(0, |entry| entry.bytes));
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
            assert_eq!(memo.bytes, memo.entries.values().map(|entry| entry.bytes).sum::<usize>());
            assert!(memo.bytes <= BYTES_MAX && !memo.entries.is_empty());
        }
    }

    #[test]
    fn the_entries_of_deleted_applications_go_and_those_in_use_stay() {
        let (mut memo, key) = (Memo::<usize>::new(), |number: usize| Digest::of(&number.to_le_bytes()));
        for number in 0..10 * ENTRIES_MIN {
            memo.insert(key(number), number, 1);
            assert!(memo.get(&key(0)).is_some(), "evicted after {number} insertions");
            memo.fit(2);
            assert!(memo.count() <= ENTRIES_MIN + 2 * ENTRIES_PER_APPLICATION && memo.bytes == memo.count());
        }
    }

    #[test]
    fn entries_are_listed_in_the_order_of_their_last_insertion() {
        let mut memo: Memo<u8> = Memo::new();
        for value in [1_u8, 2, 3, 4, 2] {
            memo.insert(Digest::of(&[value]), value, 1);
        }
        let listed = |after, count| memo.inserted_after(after, count).iter().map(|it| *it.2).collect::<Vec<u8>>();
        assert_eq!([listed(0, 3), listed(4, 3), listed(5, 3)], [vec![1, 3, 4], vec![2], vec![]]);
    }
}
