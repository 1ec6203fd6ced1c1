//! An ordered persistent map for records that exist once per Application or cluster, and are read more often than written.
//!
//! It is a B-tree whose nodes contain the keys' bytes, so a search follows few pointers. A write copies more than in an
//! `rpds` map, and even one entry takes 1 KiB, so other maps use `rpds`. Both have the same method names and order.

mod sort_key;

use std::{borrow::Borrow, fmt, ops::RangeBounds, sync::Arc};

use imbl::{OrdMap, ordmap, shared_ptr::DefaultSharedPtr};

use self::sort_key::SortKey;
pub use self::sort_key::{FleetKey, KeyWriter};

/// An ordered map that is cheap to clone and to search.
#[derive(Clone)]
pub struct FleetMap<K, V>(OrdMap<SortKey, Arc<(K, V)>>);

impl<K: FleetKey, V> FleetMap<K, V> {
    pub fn size(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get_key_value<Q: FleetKey + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        self.0.get(&SortKey::of(key)).map(|entry| (&entry.0, &entry.1))
    }

    pub fn get<Q: FleetKey + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub fn contains_key<Q: FleetKey + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).is_some()
    }

    pub fn insert_mut(&mut self, key: K, value: V) {
        self.0.insert(SortKey::of(&key), Arc::new((key, value)));
    }

    /// Removes an entry, and returns whether it existed.
    pub fn remove_mut<Q: FleetKey + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        // Removing a missing key would copy the shared nodes on its path.
        self.contains_key(key) && self.0.remove(&SortKey::of(key)).is_some()
    }

    pub fn range<R: RangeBounds<K>>(&self, range: R) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        let bounds = (range.start_bound().map(SortKey::of), range.end_bound().map(SortKey::of));
        self.0.range::<_, SortKey>(bounds).map(|(_, entry)| (&entry.0, &entry.1))
    }

    pub fn iter(&self) -> Entries<'_, K, V> {
        Entries(self.0.iter())
    }

    /// Calls `visit` for each entry in order, and releases this map's reference to the entry afterwards.
    pub fn try_consume<E>(self, mut visit: impl FnMut(&K, &V) -> Result<(), E>) -> Result<(), E> {
        self.0.into_iter().try_for_each(|(_, entry)| visit(&entry.0, &entry.1))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

/// An iterator over a map's entries, sorted by key.
#[derive(Clone)]
pub struct Entries<'a, K, V>(ordmap::Iter<'a, SortKey, Arc<(K, V)>, DefaultSharedPtr>);

impl<'a, K, V> Iterator for Entries<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(_, entry)| (&entry.0, &entry.1))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K, V> fmt::Debug for Entries<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").finish_non_exhaustive()
    }
}

impl<'a, K: FleetKey, V> IntoIterator for &'a FleetMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Entries<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Default for FleetMap<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: FleetKey + fmt::Debug, V: fmt::Debug> fmt::Debug for FleetMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, ops::Bound};

    use windlass_model::ids::NamespacedName;
    use windlass_test_support::Random;

    use super::*;

    /// Returns a key whose fields can be prefixes of each other, and can end on either side of the inline part.
    fn key(random: &mut Random) -> (String, NamespacedName) {
        let mut text = || {
            let start = "a".repeat(*random.pick(&[0, 1, 18, 19, 39]));
            start + *random.pick(&["", "\0", "\u{10FFFF}"])
        };
        (text(), NamespacedName::new(text(), text()))
    }

    #[test]
    fn consuming_releases_each_entry_before_the_next() {
        let (mut map, value) = (FleetMap::default(), Arc::new(()));
        (0..1_000).for_each(|index| map.insert_mut(format!("{index:03}"), Arc::clone(&value)));
        let mut visited = Vec::new();
        let visit =
            |key: &String, value: &Arc<()>| key.parse().map(|key| visited.push((key, Arc::strong_count(value))));
        map.try_consume(visit).unwrap();
        assert_eq!(visited, (0..1_000).map(|index| (index, 1_001 - index)).collect::<Vec<(usize, _)>>());
    }

    #[test]
    fn the_map_and_its_clones_behave_like_ordinary_maps() {
        for seed in 0..4 {
            let (random, mut map, mut model) = (&mut Random::new(seed), FleetMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for step in 0..10_000 {
                let (written, read) = (key(random), key(random));
                if random.chance(if step < 5_000 { 90 } else { 10 }) {
                    map.insert_mut(written.clone(), step);
                    model.insert(written, step);
                } else {
                    let removed = model.range(&written..).next().map_or(&written, |(key, _)| key).clone();
                    assert_eq!(map.remove_mut(&removed), model.remove(&removed).is_some());
                }
                assert_eq!((map.get_key_value(&read), map.size()), (model.get_key_value(&read), model.len()));
                for bound in [Bound::Included(&read), Bound::Excluded(&read)] {
                    let (after, before) = ((bound, Bound::Unbounded), (Bound::Unbounded, bound));
                    assert!(map.range(after).take(20).eq(model.range(after).take(20)), "seed {seed}");
                    assert_eq!(map.range(before).next_back(), model.range(before).next_back(), "seed {seed}");
                }
                clones.extend((step % 250 == 0).then(|| (map.clone(), model.clone())));
            }
            assert!(clones.iter().all(|(map, model)| map.iter().eq(model)), "seed {seed}");
        }
    }
}
