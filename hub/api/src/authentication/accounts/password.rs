//! Passwords, kept as bcrypt hashes as Argo CD keeps them. Hashing takes a processor for a while: callers give it a thread.

use std::{hint::black_box, ops::RangeInclusive};

/// As in Argo CD.
const COST: u32 = 10;
/// Each step doubles the time; beyond 15 a stranger's guess would take a processor for many seconds.
const COSTS: RangeInclusive<u32> = 4..=15;
/// bcrypt looks at no more than 72 bytes.
const BYTES: RangeInclusive<usize> = 8..=72;

#[derive(Clone)]
pub(crate) struct PasswordHash {
    text: String,
    cost: u32,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PasswordError {
    #[error("not a bcrypt hash with a cost of {} to {}: make one with `windlass account bcrypt`", COSTS.start(), COSTS.end())]
    Hash,
    #[error("a password has {} to {} bytes", BYTES.start(), BYTES.end())]
    Length,
    #[error("the password does not match passwordPattern of argocd-cm: {0}")]
    Pattern(String),
    #[error("passwordPattern of argocd-cm is no regular expression")]
    BadPattern,
}

impl PasswordHash {
    pub(crate) fn parse(text: &str) -> Result<Self, PasswordError> {
        let text = text.trim();
        let cost = text.parse::<bcrypt::HashParts>().ok().map(|parts| parts.get_cost());
        Ok(Self { text: text.to_owned(), cost: cost.filter(|cost| COSTS.contains(cost)).ok_or(PasswordError::Hash)? })
    }

    /// Of a new password.
    pub(crate) fn new(password: &str, pattern: Option<&str>, salt: [u8; 16]) -> Result<Self, PasswordError> {
        if !BYTES.contains(&password.len()) {
            return Err(PasswordError::Length);
        }
        if let Some(pattern) = pattern
            && !regex::Regex::new(pattern).map_err(|_| PasswordError::BadPattern)?.is_match(password)
        {
            return Err(PasswordError::Pattern(pattern.to_owned()));
        }
        let parts = bcrypt::hash_with_salt(password, COST, salt).map_err(|_| PasswordError::Hash)?;
        Ok(Self { text: parts.format_for_version(bcrypt::Version::TwoA), cost: COST })
    }

    pub(crate) fn expose(&self) -> &str {
        &self.text
    }

    /// Changes with the password, and helps nobody to guess it.
    pub(crate) fn fingerprint(&self) -> String {
        blake3::hash(self.text.as_bytes()).to_string()
    }
}

/// Whether a password is right. It takes as long as the dearest of `all`, whatever `hash` is and also without one.
pub(crate) fn verify<'a>(
    password: &str,
    hash: Option<&PasswordHash>,
    all: impl Iterator<Item = &'a PasswordHash>,
) -> bool {
    let dearest = all.map(|hash| hash.cost).max().unwrap_or(COST);
    for cost in padding(hash.map(|hash| hash.cost), dearest) {
        drop(black_box(bcrypt::hash_with_salt(password, cost, [0; 16])));
    }
    hash.is_some_and(|hash| bcrypt::verify(password, &hash.text).unwrap_or(false))
}

/// Costs of the hashes that are computed only to pass the time.
fn padding(own: Option<u32>, dearest: u32) -> std::ops::Range<u32> {
    own.map_or(dearest..dearest + 1, |own| own..dearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_costs_the_same_rounds() {
        for own in [None, Some(4), Some(10), Some(12)] {
            assert_eq!(padding(own, 12).chain(own).map(|cost| 1_u32 << cost).sum::<u32>(), 1 << 12, "{own:?}");
        }
    }

    #[test]
    fn what_is_no_hash_or_takes_days_is_refused() {
        for text in ["hunter2".to_owned(), format!("$2a$31${}", "a".repeat(53))] {
            assert_eq!(PasswordHash::parse(&text).err(), Some(PasswordError::Hash));
        }
    }
}
