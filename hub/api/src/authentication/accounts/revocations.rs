//! The imported tokens that were revoked. Argo CD's export may still list them, and no import may restore them.
//!
//! The list belongs to the name of an account or project, so it outlives a role or project that an import creates again.

use std::collections::BTreeSet;

use serde_json::json;
use windlass_hub_core::State;

use super::{
    tokens::{Holder, Token},
    vault::{Author, Vault, VaultError, short_digest},
};

/// The name prefix of the Secrets that store the lists.
pub(super) const SECRET_PREFIX: &str = "windlass-tokens-revoked-";
/// The maximum length of one list, which keeps its Secret below 250 KiB. A full list matches every token.
const REVOKED_MAX: usize = 5_000;

/// The revoked imported tokens of one account, or of all roles of one project.
pub(crate) struct Revocations {
    secret: String,
    subject: String,
    digests: BTreeSet<String>,
}

impl Revocations {
    pub(crate) fn of(vault: &Vault, state: &State, holder: &Holder) -> Self {
        let owner = match holder {
            Holder::Account(name) => format!("account/{name}"),
            Holder::Role { project, .. } => format!("project/{project}"),
        };
        let secret = format!("{SECRET_PREFIX}{}", short_digest(owner.as_bytes()));
        Self { digests: vault.get(state, &secret).unwrap_or_default(), subject: holder.identity().subject, secret }
    }

    fn digest(&self, id: &str, signing_key: &str) -> String {
        short_digest(format!("{}\n{id}\n{signing_key}", self.subject).as_bytes())
    }

    pub(crate) fn contains(&self, id: &str, signing_key: &str) -> bool {
        self.digests.len() >= REVOKED_MAX || self.digests.contains(&self.digest(id, signing_key))
    }

    /// Adds those of `tokens` that were imported. Call this before they are deleted, so that a failure in between
    /// cannot lose a revocation.
    pub(crate) async fn add(
        mut self,
        vault: &Vault,
        author: Author<'_>,
        state: &State,
        tokens: &[Token],
    ) -> Result<(), VaultError> {
        let before = self.digests.len();
        for token in tokens {
            if let Some(key) = token.signing_key.as_deref().filter(|key| !self.contains(&token.id, key)) {
                self.digests.insert(self.digest(&token.id, key));
            }
        }
        if self.digests.len() == before {
            return Ok(());
        }
        vault.put(author, state, &self.secret, json!({}), &self.digests).await
    }
}
