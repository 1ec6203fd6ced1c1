//! Repository settings from an API request, used to test a repository before it is registered.

use std::{collections::BTreeMap, fmt};

/// Repository settings from an API request, keyed by the field names of a repository Secret. `Debug` omits them because
/// they can contain credentials.
#[derive(Clone, Default)]
pub struct RepositoryFields {
    pub fields: BTreeMap<String, String>,
    /// Whether `fields` includes credentials. If not, the registered credentials are used.
    pub has_credentials: bool,
    /// Whether the user may let a proxy resolve the host without verified TLS.
    pub is_host_trusted: bool,
}

impl RepositoryFields {
    /// Returns the value of `field`, or an empty string if it is not set.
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
