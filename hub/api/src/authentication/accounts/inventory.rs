//! Lists the stored tokens and sessions without decrypting them, for a restore.

use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey, State,
    audit::{TOKEN_HOLDER_ANNOTATION, TOKEN_IDS_ANNOTATION},
};
use windlass_model::{manifest, resource::Kind};

use super::{tokens, vault};

/// A Secret that stores credentials. Deleting it revokes them.
#[derive(Debug)]
pub enum CredentialSecret {
    /// The API tokens of one account or project role, by ID.
    Tokens { holder: String, ids: Vec<String> },
    /// One login session.
    Session,
}

/// Returns all Secrets that store API tokens or sessions.
#[must_use]
pub fn credential_secrets(state: &State) -> Vec<(ObjectKey, CredentialSecret)> {
    let mut found = Vec::new();
    for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
        let secret = record.value();
        if json::text(&secret, &["type"]) != vault::TYPE || key.name.name.starts_with(super::revocations::SECRET_PREFIX)
        {
            continue;
        }
        let content = if key.name.name.starts_with(tokens::SECRET_PREFIX) {
            let holder = manifest::annotation(&secret, TOKEN_HOLDER_ANNOTATION).unwrap_or(&key.name.name).to_owned();
            let ids = manifest::annotation(&secret, TOKEN_IDS_ANNOTATION).unwrap_or_default().split_terminator(',');
            CredentialSecret::Tokens { holder, ids: ids.map(str::to_owned).collect() }
        } else {
            CredentialSecret::Session
        };
        found.push((key.clone(), content));
    }
    found
}
