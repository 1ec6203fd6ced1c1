//! The record of what charts have read from `.Capabilities.APIVersions`. With it, a result stays valid when a cluster
//! gains or loses other APIs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_model::ids::Digest;

/// The maximum number of recorded names. Public charts query a few dozen at most.
const NAMES_MAX: usize = 256;
/// The maximum length of a recorded name, which fits a group, a version and a kind.
const NAME_BYTES_MAX: usize = 512;

/// The APIs that a rendering depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiQueries {
    /// Templates have passed these names to `Has`, and have not read the list in any other way.
    Names(BTreeSet<String>),
    /// A template has read the whole list, for example to print it or to iterate over it.
    All,
}

impl Default for ApiQueries {
    fn default() -> Self {
        Self::Names(BTreeSet::new())
    }
}

impl ApiQueries {
    pub(crate) fn record(&mut self, name: &str) {
        let Self::Names(names) = self else { return };
        if names.contains(name) {
            return;
        }
        if names.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX {
            names.insert(name.to_owned());
        } else {
            *self = Self::All;
        }
    }

    /// Adds the queries of another rendering.
    pub fn merge(&mut self, other: &Self) {
        match other {
            Self::Names(names) => names.iter().for_each(|name| self.record(name)),
            Self::All => *self = Self::All,
        }
    }

    /// Returns a digest that is equal for two lists of served APIs only if these queries cannot distinguish them.
    #[must_use]
    pub fn digest_of_answers(&self, served: &[String]) -> Digest {
        let is_relevant = |name: &&String| match self {
            // Kustomize splits an entry at commas, so such an entry can answer any query.
            Self::Names(names) => names.contains(*name) || name.contains(','),
            Self::All => true,
        };
        let relevant: Vec<&String> = served.iter().filter(is_relevant).collect();
        Digest::of(format!("{relevant:?}").as_bytes())
    }

    /// Returns the approximate memory use of the names.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Names(names) => names.iter().map(|name| name.len() + size_of::<String>()).sum(),
            Self::All => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queried_names_and_entries_with_commas_distinguish_two_lists() {
        let mut queries = ApiQueries::default();
        queries.record("a.io/v1");
        let digest = |served: &str| queries.digest_of_answers(&Vec::from_iter(served.split(' ').map(str::to_owned)));
        assert_eq!(digest("v1"), digest("v1 b.io/v1"));
        assert_ne!(digest("v1"), digest("v1 a.io/v1"));
        assert_ne!(digest("v1"), digest("v1 b.io/v1,a.io/v1"));
    }

    #[test]
    fn too_many_or_too_long_names_count_as_the_whole_list() {
        let mut many = ApiQueries::default();
        (0..NAMES_MAX).chain([0]).for_each(|number| many.record(&number.to_string()));
        assert_ne!(many, ApiQueries::All);
        many.record("one more");
        assert_eq!(many, ApiQueries::All);

        let mut long = ApiQueries::default();
        long.record(&"a".repeat(NAME_BYTES_MAX + 1));
        assert_eq!(long, ApiQueries::All);
    }
}
