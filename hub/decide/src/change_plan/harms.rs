//! The harmful effects of a forecast, in a form that a client can send back as its confirmation.
//!
//! A confirmation is a list of groups, separated by commas. Each has the hashes of some objects, a colon, and the hashes of
//! the effects on each of them. The hashes are keyed, because a confirmation also covers objects that its user may not read.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use windlass_model::ids::Digest;

/// The number of hexadecimal digits of one hash.
const HASH_DIGITS: usize = 16;

/// The deletions, bypasses and revocations of a forecast.
#[derive(Debug)]
pub struct Harms {
    key: [u8; 32],
    by_object: BTreeMap<u64, BTreeSet<u64>>,
}

/// The error for a confirmation that no forecast has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "spec.confirmation is not the confirmation of a forecast: request a forecast, and send its confirmation unchanged"
)]
pub struct MalformedConfirmation;

impl Harms {
    /// Returns an empty list. `key` must be the same on all hubs.
    #[must_use]
    pub const fn new(key: [u8; 32]) -> Self {
        Self { key, by_object: BTreeMap::new() }
    }

    pub(super) fn hash(&self, text: &str) -> u64 {
        Digest::keyed(&self.key, text.as_bytes()).0.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    /// Records effects on an object, each as its [`Self::hash`].
    pub(super) fn add(&mut self, object: &str, effects: impl IntoIterator<Item = u64>) {
        let (object, mut effects) = (self.hash(object), effects.into_iter().peekable());
        if effects.peek().is_some() {
            self.by_object.entry(object).or_default().extend(effects);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_object.is_empty()
    }

    pub(super) fn confirmation(&self) -> String {
        let mut groups: BTreeMap<&BTreeSet<u64>, Vec<u64>> = BTreeMap::new();
        for (object, effects) in &self.by_object {
            groups.entry(effects).or_default().push(*object);
        }
        let groups = groups.iter().map(|(effects, objects)| format!("{}:{}", encode(objects), encode(*effects)));
        groups.collect::<Vec<_>>().join(",")
    }

    /// Returns whether a confirmation has each of these effects.
    ///
    /// # Errors
    /// Fails if the confirmation is malformed.
    pub fn are_confirmed_by(&self, confirmation: &str) -> Result<bool, MalformedConfirmation> {
        let mut unconfirmed: BTreeSet<u64> = self.by_object.keys().copied().collect();
        for group in confirmation.split(',').filter(|group| !group.is_empty()) {
            let (objects, effects) = group.split_once(':').ok_or(MalformedConfirmation)?;
            let confirmed = decode(effects)?;
            for object in decode(objects)? {
                if self.by_object.get(&object).is_some_and(|effects| effects.is_subset(&confirmed)) {
                    unconfirmed.remove(&object);
                }
            }
        }
        Ok(unconfirmed.is_empty())
    }
}

fn encode<'a>(hashes: impl IntoIterator<Item = &'a u64>) -> String {
    let mut text = String::new();
    for hash in hashes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{hash:0HASH_DIGITS$x}");
    }
    text
}

fn decode(text: &str) -> Result<BTreeSet<u64>, MalformedConfirmation> {
    let parse = |start: usize| u64::from_str_radix(text.get(start..start + HASH_DIGITS)?, 16).ok();
    (0..text.len()).step_by(HASH_DIGITS).map(|start| parse(start).ok_or(MalformedConfirmation)).collect()
}

#[cfg(test)]
mod tests {
    use windlass_test_support::Random;

    use super::*;

    fn harms(effects: &BTreeSet<(usize, usize)>) -> Harms {
        let mut harms = Harms::new([7; 32]);
        for (object, effect) in effects {
            let effect = harms.hash(&format!("effect {effect}"));
            harms.add(&format!("object {object}"), [effect]);
        }
        harms
    }

    #[test]
    fn a_confirmation_covers_exactly_the_subsets_of_its_effects() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..300 {
            let mut random = Random::new(seed);
            let mut draw = |most| (0..random.below(most)).map(|_| (random.below(3), random.below(3))).collect();
            let (confirmed, now): (BTreeSet<_>, BTreeSet<_>) = (draw(12), draw(4));
            let is_covered = harms(&now).are_confirmed_by(&harms(&confirmed).confirmation());
            assert_eq!(is_covered, Ok(now.is_subset(&confirmed)), "seed {seed}");
            outcomes.insert(now.is_subset(&confirmed));
        }
        assert_eq!(outcomes.len(), 2);
    }

    #[test]
    fn a_damaged_confirmation_is_an_error() {
        let harms = harms(&BTreeSet::from([(1, 1)]));
        let whole = harms.confirmation();
        for damaged in [&whole[1..], &whole[..16], "yes", "ääääääää:äää", "000000000000000ä:"] {
            assert_eq!(harms.are_confirmed_by(damaged), Err(MalformedConfirmation), "{damaged}");
        }
    }
}
