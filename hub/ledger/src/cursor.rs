//! Joins collections that are sorted by Application name.

use std::{cmp::Ordering, iter::Peekable};

use windlass_model::ids::NamespacedName;

/// A position in a sorted collection. Looking up all its names in order costs one comparison each, whereas a search
/// costs about 14 in a large scope.
#[derive(Debug)]
pub struct Cursor<'a, V, I: Iterator<Item = (&'a NamespacedName, V)>>(Peekable<I>);

impl<'a, V, I: Iterator<Item = (&'a NamespacedName, V)>> Cursor<'a, V, I> {
    pub fn new(sorted: impl IntoIterator<IntoIter = I>) -> Self {
        Self(sorted.into_iter().peekable())
    }

    /// Returns the value for `name`, which must be greater than the name in the previous call.
    pub fn seek(&mut self, name: &NamespacedName) -> Option<V> {
        loop {
            match self.0.peek()?.0.cmp(name) {
                Ordering::Less => self.0.next(),
                Ordering::Equal => return self.0.next().map(|(_, value)| value),
                Ordering::Greater => return None,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn seeking_in_order_equals_searching() {
        let names = |mask: u32| {
            let bits = (0..6).filter(move |bit| mask >> bit & 1 == 1);
            bits.map(|bit| (NamespacedName::new(format!("n{}", bit / 3), format!("a{}", bit % 3)), bit))
        };
        for (stored, wanted) in (0..64).flat_map(|stored| (0..64).map(move |wanted| (stored, wanted))) {
            let map: BTreeMap<_, _> = names(stored).collect();
            let mut cursor = Cursor::new(&map);
            names(wanted).for_each(|(name, _)| assert_eq!(cursor.seek(&name), map.get(&name)));
        }
    }
}
