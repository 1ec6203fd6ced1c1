//! Lists the valid credentials by name, for a restore and for the review that follows it.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_decide::{access::trusted_projects, hubs::recovery::RestoredCredentials};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    ObjectKey, State,
    audit::{TOKEN_HOLDER_ANNOTATION, TOKEN_IDS_ANNOTATION},
};
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_model::{manifest, resource::Kind};

use super::{ACCOUNTS_SECRET, tokens, vault};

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

/// Lists the credentials that are valid at `now`.
///
/// # Errors
/// Returns an error if the Secret with the primary tokens cannot be decrypted.
pub fn valid_credentials(state: &State, sealer: &Sealer, now: Millis) -> Result<RestoredCredentials, SealError> {
    let enrolled = state.clusters().filter(|(_, cluster)| cluster.key.is_some());
    let usable = state.join_tokens().filter(|token| token.redeemed_by.is_none() && token.expires_at >= now);
    let joinable: BTreeSet<&String> = usable.filter_map(|it| Some(&state.cluster(&it.cluster)?.name)).collect();
    let mut all = RestoredCredentials {
        primary_tokens: open_accounts(state, sealer)?.as_ref().map(account_names).unwrap_or_default(),
        join_tokens: joinable.into_iter().cloned().collect(),
        fleet_tokens: state.fleet_tokens().map(|(name, _)| name.clone()).collect(),
        clusters: enrolled.map(|(_, cluster)| cluster.name.clone()).collect(),
        trusted_projects: trusted_projects(state),
        ..RestoredCredentials::default()
    };
    for (_, secret) in credential_secrets(state) {
        match secret {
            CredentialSecret::Tokens { holder, ids } => {
                all.api_tokens.extend(ids.iter().map(|id| format!("{} ({holder})", id.escape_debug())));
            }
            CredentialSecret::Session => all.sessions += 1,
        }
    }
    all.api_tokens.sort();
    all.clusters.sort();
    Ok(all)
}

/// Returns the decrypted Secret with the primary tokens, if it exists.
///
/// # Errors
/// Returns an error if it cannot be decrypted.
pub fn open_accounts(state: &State, sealer: &Sealer) -> Result<Option<Value>, SealError> {
    let Some(record) = state.object(&accounts_key(state)) else { return Ok(None) };
    let mut secret = record.value();
    if let Some(sealed) = &record.sealed {
        sealer.join_secret(&mut secret, sealed)?;
    }
    Ok(Some(secret))
}

/// Returns the key of the Secret with the primary tokens.
#[must_use]
pub fn accounts_key(state: &State) -> ObjectKey {
    state.control_key(Kind::Secret, ACCOUNTS_SECRET)
}

/// Returns the accounts in a result of [`open_accounts`].
#[must_use]
pub fn account_names(secret: &Value) -> Vec<String> {
    secret.get("data").and_then(Value::as_object).map(|data| data.keys().cloned().collect()).unwrap_or_default()
}
