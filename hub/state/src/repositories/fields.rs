//! A repository that is tried before it is registered.

use std::{collections::BTreeMap, fmt};

/// What somebody says of a repository, in the fields of its Secret. `Debug` shows none of it.
#[derive(Clone, Default)]
pub struct RepositoryFields {
    pub fields: BTreeMap<String, String>,
    /// Credentials are among them; otherwise those that the hub knows are used.
    pub has_credentials: bool,
}

impl RepositoryFields {
    /// A field; empty where it is absent.
    #[must_use]
    pub fn text(&self, field: &str) -> String {
        self.fields.get(field).cloned().unwrap_or_default()
    }
}

impl fmt::Debug for RepositoryFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RepositoryFields").finish_non_exhaustive()
    }
}
