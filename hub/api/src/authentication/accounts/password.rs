//! Password hashing with bcrypt, compatible with Argo CD. Hashing is CPU-intensive, so callers must use a blocking
//! thread.

use std::{hint::black_box, ops::RangeInclusive};

/// The bcrypt cost of new hashes, as in Argo CD.
const COST: u32 = 10;
/// The accepted bcrypt costs. Each step doubles the CPU time, so above 15 one unauthenticated guess would occupy a core
/// for many seconds.
const COSTS: RangeInclusive<u32> = 4..=15;
/// The allowed password lengths in bytes. bcrypt ignores everything after 72 bytes.
const BYTES: RangeInclusive<usize> = 8..=72;

#[derive(Clone)]
pub(crate) struct PasswordHash {
    text: String,
    cost: u32,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("not a bcrypt hash with a cost of {} to {}: create one with `windlass account bcrypt`", COSTS.start(), COSTS.end())]
    Hash,
    #[error("the password must be {} to {} bytes long", BYTES.start(), BYTES.end())]
    Length,
    #[error("the password does not match passwordPattern of argocd-cm: {0}")]
    Pattern(String),
    #[error("passwordPattern in argocd-cm is not a valid regular expression")]
    BadPattern,
}

impl PasswordHash {
    pub(crate) fn parse(text: &str) -> Result<Self, PasswordError> {
        let text = text.trim();
        let cost = text.parse::<bcrypt::HashParts>().ok().map(|parts| parts.get_cost());
        Ok(Self { text: text.to_owned(), cost: cost.filter(|cost| COSTS.contains(cost)).ok_or(PasswordError::Hash)? })
    }

    /// Hashes a new password after checking its length and that it matches `pattern`.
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

    /// Returns a digest of the hash, which changes with the password but does not help to guess it.
    pub(crate) fn fingerprint(&self) -> String {
        blake3::hash(self.text.as_bytes()).to_string()
    }
}

/// Returns whether a password matches `hash`. To avoid revealing which accounts exist, it always takes as long as the
/// most expensive hash in `all`, even if `hash` is `None`.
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

/// Returns the costs of the dummy hashes that make a check at the cost `own` take as long as one at the cost `dearest`.
fn padding(own: Option<u32>, dearest: u32) -> std::ops::Range<u32> {
    own.map_or(dearest..dearest + 1, |own| own..dearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_costs_the_same_for_every_account() {
        for own in [None, Some(4), Some(10), Some(12)] {
            assert_eq!(padding(own, 12).chain(own).map(|cost| 1_u32 << cost).sum::<u32>(), 1 << 12, "{own:?}");
        }
    }

    #[test]
    fn invalid_and_too_expensive_hashes_are_rejected() {
        for text in ["hunter2".to_owned(), format!("$2a$31${}", "a".repeat(53))] {
            assert_eq!(PasswordHash::parse(&text).err(), Some(PasswordError::Hash));
        }
    }
}
