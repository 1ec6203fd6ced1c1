//! Lists and revokes the credentials that a restore brings back.
//!
//! A backup cannot show what was revoked after it, so every credential in it is valid again.

use std::{collections::BTreeSet, fmt};

use serde_json::{Value, json};
use windlass_decide::access::matches_setting;
use windlass_formats::{json, time::Millis};
use windlass_hub_api::accounts::{
    ACCOUNTS_SECRET, ADMIN_ACCOUNT, AdminToken, CredentialSecret, credential_secrets, token_hash,
};
use windlass_hub_core::{
    Command, ObjectKey, State,
    app_of_apps::{HUB_OBJECTS, KEPT_SETTINGS, annotation_patterns},
    command::{ENVELOPE_OBJECTS_MAX, Part, Write},
    fleet_tokens::FleetCommand,
};
use windlass_hub_state::sealing::Sealer;
use windlass_model::resource::Kind;

use super::BackupError;

/// The maximum number of names of one kind that a restore prints.
const NAMED_MAX: usize = 100;

/// Whether a restore keeps the tokens and sessions in the backup. The admin token is a separate choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupTokens {
    Keep,
    Revoke,
}

/// The credentials that are valid after a restore. It contains only names, and is displayed as one line for each kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredCredentials {
    /// The accounts with a primary token from the backup.
    pub primary_tokens: Vec<String>,
    /// The API tokens, each as its ID and its account or project role.
    pub api_tokens: Vec<String>,
    pub sessions: usize,
    pub fleet_tokens: Vec<String>,
    /// The clusters for which an unused join token has not expired.
    pub join_tokens: Vec<String>,
    /// The clusters whose agents can connect.
    pub clusters: Vec<String>,
    /// The projects whose parents may change the hub's settings.
    pub trusted_projects: Vec<String>,
}

impl RestoredCredentials {
    /// Lists the credentials in `state`, without the primary tokens of the accounts for which `is_replaced` is true.
    pub(super) fn of(
        state: &State,
        sealer: &Sealer,
        now: Millis,
        is_replaced: impl Fn(&str) -> bool,
    ) -> Result<Self, BackupError> {
        let mut primary_tokens = open_accounts(state, sealer)?.as_ref().map(account_names).unwrap_or_default();
        primary_tokens.retain(|account| !is_replaced(account));
        let enrolled = state.clusters().filter(|(_, cluster)| cluster.key.is_some());
        let usable = state.join_tokens().filter(|token| token.redeemed_by.is_none() && token.expires_at >= now);
        let joinable: BTreeSet<&String> = usable.filter_map(|it| Some(&state.cluster(&it.cluster)?.name)).collect();
        let mut all = Self {
            join_tokens: joinable.into_iter().cloned().collect(),
            primary_tokens,
            fleet_tokens: state.fleet_tokens().map(|(name, _)| name.clone()).collect(),
            clusters: enrolled.map(|(_, cluster)| cluster.name.clone()).collect(),
            trusted_projects: trusted_projects(state),
            ..Self::default()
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
}

/// Returns the projects with access that `windlass proj untrust` removes.
fn trusted_projects(state: &State) -> Vec<String> {
    let has_access = |project: &&str| {
        let granted = [HUB_OBJECTS, KEPT_SETTINGS].map(|annotation| annotation_patterns(state, project, annotation));
        granted.iter().flatten().any(|pattern| matches_setting(pattern))
    };
    let projects = state.objects(Kind::AppProject, Some(state.control_namespace()));
    projects.map(|(key, _)| key.name.name.as_str()).filter(has_access).map(|name| format!("project {name}")).collect()
}

impl fmt::Display for RestoredCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, names) in [
            ("primary tokens", &self.primary_tokens),
            ("API tokens", &self.api_tokens),
            ("fleet tokens", &self.fleet_tokens),
            ("join tokens", &self.join_tokens),
            ("clusters", &self.clusters),
            ("hub access", &self.trusted_projects),
        ] {
            let named: Vec<&str> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
            write!(f, "  {kind:<16}{}", if named.is_empty() { "none".to_owned() } else { named.join(", ") })?;
            match names.len() - named.len() {
                0 => writeln!(f)?,
                more => writeln!(f, " and {more} more")?,
            }
        }
        write!(f, "  {:<16}{}", "login sessions", self.sessions)
    }
}

/// Returns the commands that revoke all API tokens, sessions and fleet tokens, and all primary tokens but the admin's.
pub(super) fn revocations(state: &State, sealer: &Sealer) -> Result<Vec<Command>, BackupError> {
    let mut writes: Vec<Write> = credential_secrets(state).into_iter().map(|(key, _)| Write::Delete { key }).collect();
    if let Some(mut secret) = open_accounts(state, sealer)? {
        for account in account_names(&secret).iter().filter(|account| *account != ADMIN_ACCOUNT) {
            // The entry also defines the account, so it gets a token that is discarded.
            let token = AdminToken::new(sealer.random()?);
            json::set(&mut secret, &["data", account], json!(token_hash(token.expose())));
        }
        writes.push(replace_accounts(state, sealer, secret)?);
    }
    let writes = writes.chunks(ENVELOPE_OBJECTS_MAX).map(|writes| Command::Write { writes: writes.to_vec() });
    let revoke = |name: &String| Command::Fleet { command: Box::new(FleetCommand::Revoke { name: name.clone() }) };
    Ok(writes.chain(state.fleet_tokens().map(|(name, _)| revoke(name))).collect())
}

/// Returns the decrypted Secret with the primary tokens, if it exists.
pub(super) fn open_accounts(state: &State, sealer: &Sealer) -> Result<Option<Value>, BackupError> {
    let Some(record) = state.object(&accounts_key(state)) else { return Ok(None) };
    let mut secret = record.value();
    if let Some(sealed) = &record.sealed {
        sealer.join_secret(&mut secret, sealed)?;
    }
    Ok(Some(secret))
}

/// Returns the write that stores an edited result of [`open_accounts`].
pub(super) fn replace_accounts(state: &State, sealer: &Sealer, mut secret: Value) -> Result<Write, BackupError> {
    let sealed = Some(sealer.split_secret(&mut secret)?);
    Ok(Write::Replace { key: accounts_key(state), part: Part::Main, body: secret.to_string(), sealed })
}

fn accounts_key(state: &State) -> ObjectKey {
    ObjectKey::new(Kind::Secret, state.control_namespace(), ACCOUNTS_SECRET)
}

fn account_names(secret: &Value) -> Vec<String> {
    secret.get("data").and_then(Value::as_object).map(|data| data.keys().cloned().collect()).unwrap_or_default()
}
