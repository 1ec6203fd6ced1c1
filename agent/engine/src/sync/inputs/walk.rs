//! Looks up sorted keys in a sorted map in a single pass. This takes one or two key comparisons per key, instead of
//! twenty or more for separate lookups.

use std::{borrow::Borrow, cmp::Ordering, collections::BTreeMap};

use windlass_model::manifest::ResourceKey;

/// Returns the map's value for each key. The keys must be sorted.
pub(crate) fn lookup_sorted<'a, 'k, K: Borrow<ResourceKey>, V>(
    map: &'a BTreeMap<K, V>,
    keys: impl Iterator<Item = &'k ResourceKey>,
) -> impl Iterator<Item = Option<&'a V>> {
    keys.map(seeker(map))
}

/// Returns a function that looks up one key. Each key must be greater than the one in the previous call.
pub(crate) fn seeker<'a, K: Borrow<ResourceKey>, V>(
    map: &'a BTreeMap<K, V>,
) -> impl FnMut(&ResourceKey) -> Option<&'a V> {
    let mut entries = map.iter().peekable();
    move |key| {
        loop {
            match entries.peek().map(|(known, _)| ResourceKey::cmp(<K as Borrow<ResourceKey>>::borrow(known), key)) {
                Some(Ordering::Less) => drop(entries.next()),
                Some(Ordering::Equal) => return entries.next().map(|(_, value)| value),
                Some(Ordering::Greater) | None => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_finds_what_lookups_find() {
        let key = |number: u32| ResourceKey { name: format!("{number:02}"), ..ResourceKey::default() };
        let map: BTreeMap<ResourceKey, u32> = (0..30).step_by(3).map(|number| (key(number), number)).collect();
        for step in [1, 2, 3, 5, 40] {
            let keys: Vec<ResourceKey> = (0..40).step_by(step).map(key).collect();
            let found: Vec<Option<&u32>> = lookup_sorted(&map, keys.iter()).collect();
            assert_eq!(found, keys.iter().map(|key| map.get(key)).collect::<Vec<_>>());
        }
        assert_eq!(lookup_sorted(&map, std::iter::empty()).count(), 0);
    }
}
