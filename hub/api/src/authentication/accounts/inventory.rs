//! Lists the credentials by name, for a restore and for the review that follows it.

use std::fmt;

use serde_json::Value;
use windlass_decide::{access::trusted_projects, hubs::recovery::RestoredCredentials};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{ObjectKey, State, notifications::NOTIFICATIONS_CONFIG_MAP};
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_model::resource::Kind;
use windlass_source::Addresses;

use super::{
    ACCOUNTS_SECRET,
    fingerprints::{self, Fingerprint},
    settings::{ENDED_PASSWORDS, PASSWORDS_CONFIG_MAP, SUSPENDED, SUSPENSIONS_CONFIG_MAP, Settings},
    tokens::{self, Tokens},
    vault,
};

/// A Secret that stores credentials. Deleting it revokes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialSecret {
    /// The API tokens of one account or project role.
    Tokens,
    /// One login session.
    Session,
}

/// A password, a token or a key. It is displayed as the name with which an administrator confirms it.
pub(super) enum Credential {
    Password(String),
    PrimaryToken(String),
    ApiToken {
        holder: String,
        id: String,
    },
    FleetToken(String),
    JoinToken {
        cluster: String,
    },
    Agent {
        cluster: String,
    },
    /// The access to all notification services.
    Notifications,
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password(account) => write!(f, "password/{account}"),
            Self::PrimaryToken(account) => write!(f, "primary-token/{account}"),
            Self::ApiToken { holder, id } => write!(f, "token/{holder}/{id}"),
            Self::FleetToken(name) => write!(f, "fleet-token/{name}"),
            Self::JoinToken { cluster } => write!(f, "join-token/{cluster}"),
            Self::Agent { cluster } => write!(f, "agent/{cluster}"),
            Self::Notifications => f.write_str(windlass_decide::hubs::recovery::NOTIFICATIONS_CREDENTIAL),
        }
    }
}

/// Returns all Secrets that store API tokens or sessions.
#[must_use]
pub fn credential_secrets(state: &State) -> Vec<(ObjectKey, CredentialSecret)> {
    let mut found = Vec::new();
    for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
        let name = &key.name.name;
        if json::text(&record.value(), &["type"]) != vault::TYPE || name.starts_with(super::revocations::SECRET_PREFIX)
        {
            continue;
        }
        let has_tokens = name.starts_with(tokens::SECRET_PREFIX);
        found.push((key.clone(), if has_tokens { CredentialSecret::Tokens } else { CredentialSecret::Session }));
    }
    found
}

/// Returns the credentials that have not expired at `now`, whether or not they are suspended.
pub(super) fn credentials(
    state: &State,
    sealer: &Sealer,
    now: Millis,
) -> Result<Vec<(Credential, Fingerprint)>, SealError> {
    let settings = Settings::read(state, sealer, &Addresses::default(), None)?;
    let ended = fingerprints::read(state, PASSWORDS_CONFIG_MAP, ENDED_PASSWORDS);
    let mut all = Vec::new();
    for (account, password) in settings.passwords.iter().filter(|(_, password)| !ended.contains(*password)) {
        all.push((Credential::Password(account.clone()), password.clone()));
    }
    for (name, account) in &settings.accounts {
        if let Some(hash) = account.primary_token {
            all.push((Credential::PrimaryToken(name.clone()), Fingerprint::of_token(&hash.to_hex())));
        }
    }
    for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
        if !key.name.name.starts_with(tokens::SECRET_PREFIX) {
            continue;
        }
        // The MAC is not checked, because its key may be one that only a running hub derives.
        let content = vault::texts(sealer, record).unwrap_or_default().remove("content").unwrap_or_default();
        let Ok(Tokens { holder, tokens }) = serde_json::from_str(&content) else { continue };
        let holder = holder.identity().subject.escape_debug().to_string();
        for token in tokens.iter().filter(|token| token.is_valid(now.as_secs())) {
            let id = token.id.escape_debug().to_string();
            all.push((Credential::ApiToken { holder: holder.clone(), id }, token.fingerprint()));
        }
    }
    for (name, token) in state.fleet_tokens() {
        all.push((Credential::FleetToken(name.clone()), Fingerprint::of_token(&token.hash.to_string())));
    }
    for token in state.join_tokens().filter(|token| token.redeemed_by.is_none() && token.expires_at >= now) {
        if let Some(cluster) = state.cluster(&token.cluster) {
            all.push((Credential::JoinToken { cluster: cluster.name.clone() }, Fingerprint::of_join_token(token)));
        }
    }
    for (_, record) in state.clusters() {
        let agent = || Credential::Agent { cluster: record.name.clone() };
        all.extend(record.key.map(|key| (agent(), Fingerprint::of_agent(&key))));
    }
    let mut services =
        state.objects(Kind::ConfigMap, None).filter(|(key, _)| key.name.name == NOTIFICATIONS_CONFIG_MAP);
    if services.any(|(_, record)| record.value().get("data").is_some()) {
        all.push((Credential::Notifications, Fingerprint::of_notifications()));
    }
    Ok(all)
}

/// Lists the credentials that are valid or suspended at `now`.
///
/// # Errors
/// Returns an error if a Secret with credentials cannot be decrypted.
pub fn list_credentials(state: &State, sealer: &Sealer, now: Millis) -> Result<RestoredCredentials, SealError> {
    let mut all = RestoredCredentials {
        trusted_projects: trusted_projects(state),
        sessions: credential_secrets(state).iter().filter(|(_, secret)| *secret == CredentialSecret::Session).count(),
        ..RestoredCredentials::default()
    };
    let suspended = fingerprints::read(state, SUSPENSIONS_CONFIG_MAP, SUSPENDED);
    for (credential, fingerprint) in credentials(state, sealer, now)? {
        if suspended.contains(&fingerprint) {
            all.suspended.push(credential.to_string());
            continue;
        }
        match credential {
            Credential::Password(_) | Credential::Notifications => {}
            Credential::Agent { cluster } => all.clusters.push(cluster),
            Credential::PrimaryToken(account) => all.primary_tokens.push(account),
            Credential::ApiToken { holder, id } => all.api_tokens.push(format!("{id} ({holder})")),
            Credential::FleetToken(name) => all.fleet_tokens.push(name),
            Credential::JoinToken { cluster } => all.join_tokens.push(cluster),
        }
    }
    for names in [&mut all.api_tokens, &mut all.join_tokens, &mut all.clusters, &mut all.suspended] {
        names.sort();
        names.dedup();
    }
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
