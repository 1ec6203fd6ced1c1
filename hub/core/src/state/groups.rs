//! An index from a UID to an ordered set. Each UID is stored once, however many members it has.

use std::ops::RangeFrom;

use rpds::RedBlackTreeSetSync;
use windlass_ledger::fleet_map::FleetMap;

/// The members of each UID. Cheap to clone. Invariant: no set is empty.
#[derive(Clone, Debug)]
pub(super) struct GroupIndex<T: Ord>(FleetMap<String, RedBlackTreeSetSync<T>>);

impl<T: Ord> Default for GroupIndex<T> {
    fn default() -> Self {
        Self(FleetMap::default())
    }
}

impl<T: Ord> GroupIndex<T> {
    pub(super) fn count(&self, uid: &str) -> usize {
        self.0.get(uid).map_or(0, RedBlackTreeSetSync::size)
    }

    pub(super) fn members<'a>(&'a self, uid: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.0.get(uid).into_iter().flatten()
    }

    pub(super) fn range<'a>(&'a self, uid: &str, range: RangeFrom<T>) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.0.get(uid).map(|members| members.range(range)).into_iter().flatten()
    }

    pub(super) fn insert(&mut self, uid: &str, member: T) {
        let mut members = self.0.get(uid).cloned().unwrap_or_default();
        members.insert_mut(member);
        self.0.insert_mut(uid.to_owned(), members);
    }

    pub(super) fn remove(&mut self, uid: &str, member: &T) {
        let Some(members) = self.0.get(uid).map(|members| members.remove(member)) else { return };
        if members.is_empty() {
            self.0.remove_mut(uid);
        } else {
            self.0.insert_mut(uid.to_owned(), members);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_behaves_like_a_set_of_pairs(
            writes in proptest::collection::vec((any::<bool>(), "a?b?", 0..4_u8), 1..60),
        ) {
            let (mut index, mut pairs) = (GroupIndex::default(), BTreeSet::new());
            for (is_insertion, uid, member) in writes {
                if is_insertion {
                    index.insert(&uid, member);
                    pairs.insert((uid, member));
                } else {
                    index.remove(&uid, &member);
                    pairs.remove(&(uid, member));
                }
                for uid in ["", "a", "ab", "b"] {
                    let own = || pairs.iter().filter(|(of, _)| of == uid).map(|(_, member)| member);
                    prop_assert!(index.members(uid).eq(own()));
                    prop_assert!(index.range(uid, member..).eq(own().filter(|it| **it >= member)));
                    prop_assert_eq!(index.count(uid), own().count());
                    prop_assert_eq!(index.0.contains_key(uid), own().next().is_some());
                }
            }
        }
    }
}
