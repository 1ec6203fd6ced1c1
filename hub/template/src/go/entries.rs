//! The storage of a template map, sorted by key.

use std::{
    collections::{BTreeMap, btree_map},
    slice,
};

use super::{text::Text, value::Value};

/// The maximum number of entries stored in a sorted vector. Almost all maps in charts are this small, and a vector is
/// faster to create, copy, search and drop. Larger maps use a B-tree to keep updates fast.
const FEW: usize = 64;

/// The key-value pairs of a template map, sorted by key.
#[derive(Clone, Debug)]
pub struct Entries(EntryStorage);

#[derive(Clone, Debug)]
enum EntryStorage {
    Few(Vec<(Text, Value)>),
    Many(BTreeMap<Text, Value>),
}

impl Default for Entries {
    fn default() -> Self {
        Self(EntryStorage::Few(Vec::new()))
    }
}

impl Entries {
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.0 {
            EntryStorage::Few(list) => list.len(),
            EntryStorage::Many(tree) => tree.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Value> {
        match &self.0 {
            EntryStorage::Few(list) => list.iter().find(|(known, _)| known.bytes() == key).map(|(_, value)| value),
            EntryStorage::Many(tree) => tree.get(key),
        }
    }

    /// Sets `key` and returns its previous value.
    pub fn insert(&mut self, key: Text, value: Value) -> Option<Value> {
        match &mut self.0 {
            EntryStorage::Few(list) => match list.binary_search_by(|(known, _)| known.cmp(&key)) {
                Ok(place) => list.get_mut(place).map(|(_, known)| std::mem::replace(known, value)),
                Err(place) => {
                    list.insert(place, (key, value));
                    if list.len() > FEW {
                        self.0 = EntryStorage::Many(std::mem::take(list).into_iter().collect());
                    }
                    None
                }
            },
            EntryStorage::Many(tree) => tree.insert(key, value),
        }
    }

    /// Removes `key` and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        match &mut self.0 {
            EntryStorage::Few(list) => {
                let place = list.iter().position(|(known, _)| known.bytes() == key)?;
                Some(list.remove(place).1)
            }
            EntryStorage::Many(tree) => tree.remove(key),
        }
    }

    #[must_use]
    pub fn iter(&self) -> Iter<'_> {
        Iter(match &self.0 {
            EntryStorage::Few(list) => Inner::Few(list.iter()),
            EntryStorage::Many(tree) => Inner::Many(tree.iter()),
        })
    }

    pub fn keys(&self) -> impl Iterator<Item = &Text> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &Value> {
        self.iter().map(|(_, value)| value)
    }
}

/// For duplicate keys, the last value wins.
impl FromIterator<(Text, Value)> for Entries {
    fn from_iter<I: IntoIterator<Item = (Text, Value)>>(entries: I) -> Self {
        let list: Vec<(Text, Value)> = entries.into_iter().collect();
        let is_sorted = list.is_sorted_by(|(first, _), (second, _)| first < second);
        if is_sorted && list.len() <= FEW {
            return Self(EntryStorage::Few(list));
        }
        let tree: BTreeMap<Text, Value> = list.into_iter().collect();
        Self(if tree.len() > FEW { EntryStorage::Many(tree) } else { EntryStorage::Few(tree.into_iter().collect()) })
    }
}

impl<const COUNT: usize> From<[(Text, Value); COUNT]> for Entries {
    fn from(entries: [(Text, Value); COUNT]) -> Self {
        entries.into_iter().collect()
    }
}

impl<'e> IntoIterator for &'e Entries {
    type Item = (&'e Text, &'e Value);
    type IntoIter = Iter<'e>;

    fn into_iter(self) -> Iter<'e> {
        self.iter()
    }
}

/// An iterator over the entries of a template map, in key order.
#[derive(Clone, Debug)]
pub struct Iter<'e>(Inner<'e>);

#[derive(Clone, Debug)]
enum Inner<'e> {
    Few(slice::Iter<'e, (Text, Value)>),
    Many(btree_map::Iter<'e, Text, Value>),
}

impl<'e> Iterator for Iter<'e> {
    type Item = (&'e Text, &'e Value);

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Inner::Few(list) => list.next().map(|(key, value)| (key, value)),
            Inner::Many(tree) => tree.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            Inner::Few(list) => list.size_hint(),
            Inner::Many(tree) => tree.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_and_many_entries_behave_alike() {
        let (mut entries, mut tree) = (Entries::default(), BTreeMap::new());
        for number in 0..3 * FEW {
            let key = Text::from((number * 7 % (2 * FEW)).to_string());
            let known = entries.insert(key.clone(), Value::int(number)).is_some();
            assert_eq!(known, tree.insert(key, number).is_some());
            assert_eq!(entries.len(), tree.len());
            assert!(entries.keys().eq(tree.keys()));
        }
        let again: Entries = entries.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        assert!(again.keys().eq(tree.keys()));
        for key in tree.keys() {
            assert!(entries.get(key.bytes()).is_some() && entries.remove(key.bytes()).is_some());
            assert!(entries.get(key.bytes()).is_none() && entries.remove(key.bytes()).is_none());
        }
        assert!(entries.is_empty());
    }

    #[test]
    fn last_duplicate_key_wins() {
        let entries = Entries::from([("b", 1), ("a", 2), ("b", 3)].map(|(key, value)| (key.into(), Value::int(value))));
        let shown: Vec<String> = entries.iter().map(|(key, value)| format!("{key:?} {value:?}")).collect();
        assert_eq!(shown, ["\"a\" Int(2, Int)", "\"b\" Int(3, Int)"]);
    }
}
