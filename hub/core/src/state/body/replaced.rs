//! Keeps a replaced revision of an object as its difference from another one.
//!
//! Revisions that differ only in their status share the metadata and the spec, and the unchanged part of the history or
//! the facts. The current revision is always one string, so that readers can borrow it.

use std::{ops::Range, sync::Arc};

use windlass_model::ids::StateRevision;

use super::ObjectRecord;

/// The starts of the long fields of a status. A wrong match only reduces what is shared.
const LONG_FIELDS: [&str; 2] = ["\"facts\":", "\"history\":["];
/// The number of characters by which a long field is found in the other status. A full history loses its first entries.
const PROBE_CHARS: usize = 48;
/// The number of bytes that are compared at a time.
const BLOCK_BYTES: usize = 128;

/// One revision of an object, for a buffer of past changes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct KeptRevision {
    /// The revision itself, or another one with the same metadata and spec.
    base: Arc<ObjectRecord>,
    difference: Option<Arc<StatusDifference>>,
}

/// A status that consists of `before`, the range `shared` of the base's status, and `after`.
#[derive(Debug)]
struct StatusDifference {
    revision: StateRevision,
    before: Box<str>,
    shared: Range<usize>,
    after: Box<str>,
    /// The total size of `after` in the revisions since the base. It grows quickly once the base lacks the long field.
    drift: usize,
}

impl From<Arc<ObjectRecord>> for KeptRevision {
    fn from(base: Arc<ObjectRecord>) -> Self {
        Self { base, difference: None }
    }
}

impl KeptRevision {
    /// Returns this revision as its difference from `other`, if that saves at least a quarter of its size. Returns `None`
    /// too once the differences have cost as much as a whole revision, so that this one becomes a better base.
    #[must_use]
    pub fn sharing_with(&self, other: &Self) -> Option<Self> {
        let (record, base) = (&self.base, &other.base);
        if self.difference.is_some() || Arc::ptr_eq(record, base) || record.head_id() != base.head_id() {
            return None;
        }
        let status = record.status_text()?;
        let (start, shared) = base.status_text().and_then(|known| common_part(status, known)).unwrap_or_default();
        let (before, after) = (status.get(..start)?, status.get(start + shared.len()..)?);
        let (size, drift) = (record.body.size(), other.difference.as_ref().map_or(0, |it| it.drift) + after.len());
        ((before.len() + after.len()) * 4 <= size * 3 && drift <= size).then(|| {
            let (before, after) = (before.into(), after.into());
            let difference = StatusDifference { revision: record.revision, before, shared, after, drift };
            Self { base: Arc::clone(base), difference: Some(Arc::new(difference)) }
        })
    }

    /// Returns whether this is the very `record`, and not a difference.
    #[must_use]
    pub fn is(&self, record: &Arc<ObjectRecord>) -> bool {
        self.difference.is_none() && Arc::ptr_eq(&self.base, record)
    }

    /// Returns the object as it was stored. Returns `None` only if this module has a bug.
    #[must_use]
    pub fn restore(&self) -> Option<Arc<ObjectRecord>> {
        let Some(difference) = &self.difference else { return Some(Arc::clone(&self.base)) };
        let shared = self.base.status_text().unwrap_or_default().get(difference.shared.clone())?;
        let status = [&*difference.before, shared, &*difference.after].concat();
        self.base.with_status(&status, difference.revision).map(Arc::new)
    }

    /// Returns the number of bytes of JSON that this revision does not share with another one.
    #[must_use]
    pub fn own_bytes(&self) -> usize {
        self.difference.as_ref().map_or_else(|| self.base.body.size(), |it| it.before.len() + it.after.len())
    }
}

/// Returns the start of the long field in `status`, and the range of `known` that has the same text as what follows.
fn common_part(status: &str, known: &str) -> Option<(usize, Range<usize>)> {
    // Both fields are near the start, so one scan for either ends early.
    let start = status.match_indices('"').find_map(|(quote, _)| {
        let text = status.get(quote..)?;
        LONG_FIELDS.into_iter().find(|field| text.starts_with(*field)).map(|field| quote + field.len())
    })?;
    let rest = status.get(start..)?;
    let probe = rest.char_indices().nth(PROBE_CHARS).and_then(|(end, _)| rest.get(..end)).unwrap_or(rest);
    let from = known.find(probe)?;
    let equal = common_prefix_length(rest.as_bytes(), known.get(from..)?.as_bytes());
    let length = (0..=equal).rev().find(|length| rest.is_char_boundary(*length))?;
    Some((start, from..from + length))
}

fn common_prefix_length(ours: &[u8], theirs: &[u8]) -> usize {
    let blocks = ours.chunks(BLOCK_BYTES).zip(theirs.chunks(BLOCK_BYTES));
    let whole: usize = blocks.take_while(|(one, other)| one == other).map(|(one, _)| one.len()).sum();
    whole + ours.iter().zip(theirs).skip(whole).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_prefix_ends_at_the_first_difference() {
        let ours = vec![b'a'; 3 * BLOCK_BYTES + 5];
        for length in 0..ours.len() {
            let mut theirs = ours.clone();
            theirs[length] = b'b';
            assert_eq!(common_prefix_length(&ours, &theirs), length);
            assert_eq!(common_prefix_length(&ours, &theirs[..length]), length);
        }
        assert_eq!(common_prefix_length(&ours, &ours), ours.len());
    }
}
