//! The sign-in settings, read from `argocd-cm`, `argocd-secret`, `argocd-rbac-cm` and `windlass-accounts`.
//!
//! An invalid setting is reported and never grants access.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
pub(super) use windlass_decide::projects::{SUSPENDED, SUSPENSIONS_CONFIG_MAP};
use windlass_decide::settings::ANONYMOUS_SETTING;
use windlass_formats::{command, time::Millis, yaml};
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_model::{ids::StateRevision, resource::Kind};
use windlass_source::Addresses;

use super::{
    ACCOUNTS_SECRET, ADMIN_ACCOUNT,
    fingerprints::{self, Fingerprint, Fingerprints},
    oidc::{OidcConfig, OidcError, Provider},
    password::PasswordHash,
    vault::texts,
};

/// The name of Argo CD's Secret, which contains the password hashes.
pub(crate) const SETTINGS_SECRET: &str = "argocd-secret";
/// The ConfigMap whose list [`ENDED_PASSWORDS`] has the passwords of removed accounts.
pub(super) const PASSWORDS_CONFIG_MAP: &str = "windlass-account-passwords";
pub(super) const ENDED_PASSWORDS: &str = "ended";
/// The default session lifetime, as in Argo CD.
const SESSION_SECONDS: u64 = 24 * 3_600;
const SESSION_SECONDS_MAX: u64 = 366 * SESSION_SECONDS;

/// A snapshot of the sign-in settings.
pub(crate) struct Settings {
    pub(crate) accounts: BTreeMap<String, Account>,
    /// All passwords in `argocd-secret` by the name of their account, which may not exist.
    pub(super) passwords: BTreeMap<String, Fingerprint>,
    /// The credentials from a backup that await confirmation.
    pub(crate) suspended: Fingerprints,
    /// The session lifetime, from `users.session.duration`.
    pub(crate) session_seconds: u64,
    /// The regular expression that new passwords must match, from `passwordPattern`.
    pub(crate) password_pattern: Option<String>,
    /// The hub's external URLs: `url`, followed by `additionalUrls`.
    pub(crate) urls: Vec<String>,
    pub(crate) provider: Result<Arc<Provider>, OidcError>,
    /// Whether `argocd-cm` enables anonymous reading.
    pub(crate) enables_anonymous: bool,
    /// One message for each invalid setting.
    pub(crate) problems: Vec<String>,
    read: Vec<(ObjectKey, Option<StateRevision>)>,
}

/// A local account.
#[derive(Default)]
pub(crate) struct Account {
    pub(crate) is_disabled: bool,
    /// Whether the account has the `login` capability, which allows sign-in with a password.
    pub(crate) has_login: bool,
    /// Whether the account has the `apiKey` capability, which allows API tokens.
    pub(crate) has_api_key: bool,
    pub(crate) password: Option<PasswordHash>,
    /// The hash of the account's token in the Secret `windlass-accounts`.
    pub(crate) primary_token: Option<blake3::Hash>,
}

impl Settings {
    pub(crate) fn read(
        state: &State,
        sealer: &Sealer,
        addresses: &Addresses,
        dex_server: Option<&str>,
    ) -> Result<Self, SealError> {
        let mut reader = SettingsReader { state, sealer, read: Vec::new(), problems: Vec::new() };
        let config = reader.config_map("argocd-cm");
        let mut accounts = reader.accounts(&config)?;
        let passwords = reader.passwords(&mut accounts);
        let suspended = reader.fingerprints(SUSPENSIONS_CONFIG_MAP, SUSPENDED);
        let duration = config.get("users.session.duration").map(|text| Millis::parse_duration(text));
        let session_seconds = match duration.map(|duration| duration.map(Millis::as_secs)) {
            None => SESSION_SECONDS,
            Some(Some(seconds @ 1..=SESSION_SECONDS_MAX)) => seconds,
            Some(_) => {
                reader.problems.push(
                    "argocd-cm: users.session.duration must be a duration from 1s to one year, such as 8h; using \
                     24h"
                    .to_owned(),
                );
                SESSION_SECONDS
            }
        };
        let more = config.get("additionalUrls").and_then(|text| list(text)).unwrap_or_default();
        let urls = config.get("url").into_iter().chain(&more).map(|url| url.trim().trim_end_matches('/').to_owned());
        let provider = reader.provider(&config, addresses, dex_server);
        if let Err(error @ OidcError::Settings(_)) = &provider {
            reader.problems.push(error.to_string());
        }
        Ok(Self {
            accounts,
            passwords,
            suspended,
            session_seconds,
            password_pattern: config.get("passwordPattern").cloned(),
            urls: urls.filter(|url| !url.is_empty()).collect(),
            provider,
            enables_anonymous: config.get(ANONYMOUS_SETTING).is_some_and(|value| value.trim() == "true"),
            problems: reader.problems,
            read: reader.read,
        })
    }

    /// Returns whether these settings are still current in `state`, that is, none of their source objects has changed.
    pub(crate) fn is_current(&self, state: &State) -> bool {
        self.read.iter().all(|(key, revision)| state.object(key).map(|record| record.revision) == *revision)
    }

    /// Returns an account's password hash, or `None` if it has none, is disabled or lacks the `login` capability.
    pub(crate) fn password(&self, account: &str) -> Option<&PasswordHash> {
        self.accounts.get(account).filter(|account| account.has_login && !account.is_disabled)?.password.as_ref()
    }

    /// Returns the account whose primary token has this hash. The token of `admin` works even if `argocd-cm` disables
    /// that account, so that a lockout can be repaired.
    pub(crate) fn account_of(&self, hash: &blake3::Hash) -> Option<&str> {
        if self.suspended.contains(&Fingerprint::of_token(&hash.to_hex())) {
            return None;
        }
        let mut found = None;
        // Compare every account, so that the timing reveals nothing. `blake3::Hash` compares in constant time.
        for (name, account) in &self.accounts {
            if account.primary_token.as_ref() == Some(hash) && (!account.is_disabled || name == ADMIN_ACCOUNT) {
                found = Some(name.as_str());
            }
        }
        found
    }
}

/// Returns the key under which `argocd-cm` or `argocd-secret` stores an account's `field`.
pub(crate) fn account_key(account: &str, field: &str) -> String {
    if account == ADMIN_ACCOUNT { format!("admin.{field}") } else { format!("accounts.{account}.{field}") }
}

/// A reader of settings objects that records their revisions, so that later changes can be detected.
struct SettingsReader<'a> {
    state: &'a State,
    sealer: &'a Sealer,
    read: Vec<(ObjectKey, Option<StateRevision>)>,
    problems: Vec<String>,
}

impl<'a> SettingsReader<'a> {
    fn object(&mut self, kind: Kind, name: &str) -> Option<&'a Arc<ObjectRecord>> {
        let key = ObjectKey::new(kind, self.state.control_namespace(), name);
        let record = self.state.object(&key);
        self.read.push((key, record.map(|record| record.revision)));
        record
    }

    fn config_map(&mut self, name: &str) -> BTreeMap<String, String> {
        let object = self.object(Kind::ConfigMap, name).map(|record| record.value()).unwrap_or_default();
        let data = object.get("data").and_then(Value::as_object).into_iter().flatten();
        data.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
    }

    /// Returns the decrypted data of a settings Secret. Repository and cluster Secrets are ignored regardless of their
    /// name, because tenants can write them.
    fn secret(&mut self, name: &str) -> BTreeMap<String, String> {
        let record = self.object(Kind::Secret, name).filter(|record| {
            let is_part = record.labels.get("app.kubernetes.io/part-of").is_some_and(|whole| whole == "argocd");
            (is_part || name == SETTINGS_SECRET) && !record.labels.contains_key("argocd.argoproj.io/secret-type")
        });
        let data = record.map(|record| texts(self.sealer, record)).transpose();
        data.map_err(|error| self.problems.push(format!("{name}: {error}"))).ok().flatten().unwrap_or_default()
    }

    fn accounts(&mut self, config: &BTreeMap<String, String>) -> Result<BTreeMap<String, Account>, SealError> {
        let primary = self.object(Kind::Secret, ACCOUNTS_SECRET).map(|record| texts(self.sealer, record));
        let mut accounts = BTreeMap::new();
        for (name, hash) in primary.transpose()?.unwrap_or_default() {
            let primary_token = blake3::Hash::from_hex(hash.trim()).ok();
            accounts.insert(name, Account { has_login: true, has_api_key: true, primary_token, ..Account::default() });
        }
        for (key, capabilities) in config {
            let is_name = |name: &&str| !name.is_empty() && !name.contains(['.', ':']) && *name != ADMIN_ACCOUNT;
            let Some(name) = key.strip_prefix("accounts.").filter(is_name) else { continue };
            let words: Vec<&str> = capabilities.split(',').map(str::trim).collect();
            if let Some(word) = words.iter().find(|word| !["login", "apiKey", ""].contains(word)) {
                self.problems.push(format!("argocd-cm: {key}: unknown capability {word:?}; use login, apiKey or both"));
            }
            let account = accounts.entry(name.to_owned()).or_default();
            (account.has_login, account.has_api_key) = (words.contains(&"login"), words.contains(&"apiKey"));
        }
        for (name, account) in &mut accounts {
            let key = account_key(name, "enabled");
            account.is_disabled = match config.get(&key).map(|text| text.trim().to_ascii_lowercase()).as_deref() {
                None | Some("true" | "t" | "1") => false,
                Some("false" | "f" | "0") => true,
                Some(_) => {
                    self.problems.push(format!(
                        "argocd-cm: {key} must be true or false; the account is disabled until this is fixed"
                    ));
                    true
                }
            };
        }
        Ok(accounts)
    }

    /// Gives each account its password, unless a removed account had it. Returns all stored passwords.
    fn passwords(&mut self, accounts: &mut BTreeMap<String, Account>) -> BTreeMap<String, Fingerprint> {
        let ended = self.fingerprints(PASSWORDS_CONFIG_MAP, ENDED_PASSWORDS);
        let mut passwords = BTreeMap::new();
        for (key, text) in self.secret(SETTINGS_SECRET) {
            let Some(name) = key.strip_suffix(".password") else { continue };
            let name = name.strip_prefix("accounts.").unwrap_or(name);
            if text.is_empty() || key != account_key(name, "password") {
                continue;
            }
            let hash = match PasswordHash::parse(&text) {
                Ok(hash) => hash,
                Err(error) => {
                    self.problems.push(format!("{SETTINGS_SECRET}: {key}: {error}"));
                    continue;
                }
            };
            let fingerprint = Fingerprint::of_password(name, &hash);
            match (accounts.get_mut(name), ended.contains(&fingerprint)) {
                (Some(account), false) => account.password = Some(hash),
                (Some(_), true) => self.problems.push(format!(
                    "{SETTINGS_SECRET}: {key} is ignored, because it belonged to a removed account: set a new \
                     password with `{}`",
                    command!("windlass account update-password --account {}", name)
                )),
                (None, false) => self.problems.push(format!(
                    "{SETTINGS_SECRET}: {key} belongs to no account: add the account {name}, or remove the key"
                )),
                (None, true) => {}
            }
            passwords.insert(name.to_owned(), fingerprint);
        }
        passwords
    }

    fn fingerprints(&mut self, name: &str, list: &str) -> Fingerprints {
        fingerprints::parse(&self.config_map(name).remove(list).unwrap_or_default())
    }

    fn provider(
        &mut self,
        config: &BTreeMap<String, String>,
        addresses: &Addresses,
        dex_server: Option<&str>,
    ) -> Result<Arc<Provider>, OidcError> {
        let config = match (config.get("oidc.config").filter(|text| !text.trim().is_empty()), dex_server) {
            (Some(text), _) => OidcConfig::parse(text, |reference| {
                let (secret, key) = reference.split_once(':').unwrap_or((SETTINGS_SECRET, reference));
                self.secret(secret).remove(key)
            })?,
            (None, Some(server)) => OidcConfig::of_dex(server, config.get("url").map(String::as_str))?,
            (None, None) => return Err(OidcError::NotSetUp),
        };
        let wrong = || OidcError::Settings("argocd-rbac-cm: scopes must be a list, such as [groups, email]".to_owned());
        let group_claims = match self.config_map("argocd-rbac-cm").get("scopes").filter(|text| !text.trim().is_empty())
        {
            Some(text) => list(text).ok_or_else(wrong)?,
            None => vec!["groups".to_owned()],
        };
        Ok(Arc::new(Provider::new(config, group_claims, addresses.clone())))
    }
}

fn list(text: &str) -> Option<Vec<String>> {
    serde_json::from_value(yaml::value(text).ok()?).ok()
}
