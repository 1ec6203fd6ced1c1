//! The difference between two texts. A manifest that only gains its namespace is stored as such an edit of the rendered one.

use std::ops::Range;

/// The replacement of one part of a text.
pub(super) struct TextEdit {
    removed: Range<usize>,
    inserted: Box<str>,
}

impl TextEdit {
    /// Returns the edit that turns `old` into `new`, or `None` if it would contain more than half of `new`.
    pub(super) fn between(old: &str, new: &str) -> Option<Self> {
        let start = common_bytes(old.chars(), new.chars());
        let (old_rest, new_rest) = (old.get(start..)?, new.get(start..)?);
        let end = common_bytes(old_rest.chars().rev(), new_rest.chars().rev());
        let inserted = new_rest.get(..new_rest.len() - end)?;
        (inserted.len() <= new.len() / 2).then(|| Self { removed: start..old.len() - end, inserted: inserted.into() })
    }

    /// Returns the new text. `old` must be the text that the edit was made from.
    pub(super) fn apply(&self, old: &str) -> String {
        let [before, after] =
            [old.get(..self.removed.start), old.get(self.removed.end..)].map(Option::unwrap_or_default);
        [before, &*self.inserted, after].concat()
    }

    /// Returns the length of the new text.
    pub(super) fn new_len(&self, old_len: usize) -> usize {
        old_len - self.removed.len() + self.inserted.len()
    }
}

/// Returns the size of the characters with which both sequences start.
fn common_bytes(left: impl Iterator<Item = char>, right: impl Iterator<Item = char>) -> usize {
    left.zip(right).take_while(|(left, right)| left == right).map(|(common, _)| common.len_utf8()).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use crate::{Metadata as _, Packed, packed::Content};

    proptest! {
        #[test]
        fn an_edited_object_equals_one_that_is_packed_anew(
            [old, new, name] in ["[aéè€]{0,6}", "[aéè€]{0,6}", "[ab]{0,2}"],
            padding in prop::sample::select(vec![100, 2_000]),
        ) {
            let object = |name: &str, namespace: &str| {
                json!({"data": "x".repeat(padding), "metadata": {"name": name, "namespace": namespace}})
            };
            let (source, edited) = (Packed::of(&object("a", &old)), object(&name, &new));
            let (repacked, expected) = (source.repack(&edited), Packed::of(&edited));
            prop_assert_eq!(repacked.text(), expected.text());
            prop_assert_eq!((repacked.text_len(), repacked.key()), (expected.text_len(), expected.key()));
            prop_assert!(repacked.address() == source.address() || matches!(repacked.0.content, Content::Edited(_)));
        }
    }
}
