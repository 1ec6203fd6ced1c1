//! The storage of accounts and credentials. This file defines the Secret with the hash of each account's primary token,
//! which is the only credential in a new hub cluster.

pub(crate) mod fingerprints;
mod inventory;
pub(crate) mod jwt;
pub(crate) mod logouts;
pub(crate) mod oidc;
pub(crate) mod password;
pub(crate) mod password_owners;
pub(crate) mod revocations;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod suspensions;
mod sweep;
pub(crate) mod tokens;
pub(crate) mod vault;

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde_json::{Map, Value, json};
pub use windlass_decide::access::ADMIN_ACCOUNT;
use windlass_hub_core::{ObjectKey, command::Write};
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_model::{ids::Digest, resource::Kind};

pub use self::{
    inventory::{CredentialSecret, account_names, accounts_key, credential_secrets, list_credentials, open_accounts},
    password::PasswordError,
    suspensions::{
        SUSPENSION_MESSAGE, confirm_admin_password, has_suspensions, is_enrolment_suspended, review_notifications,
        suspend_credentials,
    },
    sweep::sweep,
    vault::VaultError,
};
use self::{
    password::PasswordHash,
    settings::{SETTINGS_SECRET, account_key},
};

/// The name of the Secret that stores primary tokens. Its key `data.<account>` is the [`token_hash`] of that account's
/// token.
pub const ACCOUNTS_SECRET: &str = "windlass-accounts";

/// An administrator's bearer token. Its `Debug` output hides the value.
#[derive(Clone)]
pub struct AdminToken(String);

impl AdminToken {
    /// Creates a token from `random`, which must be freshly generated because it is the token's only secret part.
    pub fn new(random: [u8; 32]) -> Self {
        Self(format!("wla_{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// Returns the token in plain text, to hand it to its user.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AdminToken(…)")
    }
}

/// The hash of the administrator's initial password. Its `Debug` output hides the value.
pub struct AdminPassword(PasswordHash);

impl AdminPassword {
    /// Hashes a password with a random `salt`, which is CPU-intensive. A bcrypt hash is used unchanged.
    ///
    /// # Errors
    /// Returns [`PasswordError`] if the password's length or the hash's cost is out of range.
    pub fn new(text: &str, salt: [u8; 16]) -> Result<Self, PasswordError> {
        let is_hash = ["$2a$", "$2b$", "$2y$"].iter().any(|prefix| text.starts_with(prefix));
        if is_hash { PasswordHash::parse(text) } else { PasswordHash::new(text, None, salt) }.map(Self)
    }

    /// Returns the write that creates `argocd-secret` with this password in a new hub cluster.
    ///
    /// # Errors
    /// Returns [`SealError`] if the Secret cannot be encrypted.
    pub fn to_write(&self, sealer: &Sealer, namespace: &str, uid: String) -> Result<Write, SealError> {
        let entry = (account_key(ADMIN_ACCOUNT, "password"), json!(STANDARD.encode(self.0.expose())));
        create_secret(sealer, namespace, uid, SETTINGS_SECRET, &Map::from_iter([entry]))
    }
}

impl std::fmt::Debug for AdminPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AdminPassword(…)")
    }
}

/// Returns the value that the accounts Secret stores for a token: its BLAKE3 hash as 64 hexadecimal digits, encoded as
/// base64 like all Secret data.
#[must_use]
pub fn token_hash(token: &str) -> String {
    STANDARD.encode(Digest::of(token.as_bytes()).to_string())
}

/// Returns the write that creates the accounts Secret of a new hub cluster, from pairs of account name and token.
///
/// # Errors
/// Returns [`SealError`] if the Secret cannot be encrypted.
pub fn new_accounts(
    sealer: &Sealer,
    namespace: &str,
    uid: String,
    accounts: &[(&str, &str)],
) -> Result<Write, SealError> {
    let data: Map<_, _> =
        accounts.iter().map(|(account, token)| ((*account).to_owned(), json!(token_hash(token)))).collect();
    create_secret(sealer, namespace, uid, ACCOUNTS_SECRET, &data)
}

fn create_secret(
    sealer: &Sealer,
    namespace: &str,
    uid: String,
    name: &str,
    data: &Map<String, Value>,
) -> Result<Write, SealError> {
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
        "metadata": {"name": name, "namespace": namespace},
        "data": data,
    });
    let sealed = Some(sealer.split_secret(&mut secret)?);
    let key = ObjectKey::new(Kind::Secret, namespace, name);
    Ok(Write::Create { key, uid, body: secret.to_string(), sealed })
}
