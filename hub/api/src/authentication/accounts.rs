//! Accounts and credentials as the group keeps them. Here: the Secret with the hash of each account's primary token, which is all that
//! a new group has.

pub(crate) mod oidc;
pub(crate) mod password;
pub(crate) mod sessions;
pub(crate) mod settings;
mod sweep;
pub(crate) mod tokens;
pub(crate) mod vault;

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde_json::{Map, json};
pub use windlass_hub_core::access::ADMIN_ACCOUNT;
use windlass_hub_core::{ObjectKey, command::Write};
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_protocol::{
    ids::Digest,
    resource::{CONTROL_NAMESPACE, Kind},
};

pub use self::sweep::sweep;

/// Name of the Secret: `data.<account>` is [`token_hash`] of the account's token.
pub const ACCOUNTS_SECRET: &str = "windlass-accounts";

/// A bearer token; never printed by accident.
#[derive(Clone)]
pub struct AdminToken(String);

impl AdminToken {
    /// The random bytes are the whole secret: they must be fresh.
    pub fn new(random: [u8; 32]) -> Self {
        Self(format!("wla_{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// The token in clear, for who is to use it.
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

/// How the Secret keeps a token: BLAKE3 in 64 hexadecimal digits, in base64 as all data of a Secret.
#[must_use]
pub fn token_hash(token: &str) -> String {
    STANDARD.encode(Digest::of(token.as_bytes()).to_string())
}

/// The Secret of a group that has none: accounts with their tokens.
///
/// # Errors
/// [`SealError`] when it cannot be sealed.
pub fn new_accounts(sealer: &Sealer, uid: String, accounts: &[(&str, &str)]) -> Result<Write, SealError> {
    let data: Map<_, _> =
        accounts.iter().map(|(account, token)| ((*account).to_owned(), json!(token_hash(token)))).collect();
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
        "metadata": {"name": ACCOUNTS_SECRET, "namespace": CONTROL_NAMESPACE},
        "data": data,
    });
    let sealed = Some(sealer.split_secret(&mut secret)?);
    let key = ObjectKey::new(Kind::Secret, CONTROL_NAMESPACE, ACCOUNTS_SECRET);
    Ok(Write::Create { key, uid, body: secret.to_string(), sealed })
}
