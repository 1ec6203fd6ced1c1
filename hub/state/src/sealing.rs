//! Encryption at rest for Secret data and rendered Secrets, applied before they are proposed to Raft or stored. In
//! identifiers, *seal* means encrypt and *open* means decrypt.
//!
//! Values are encrypted with ChaCha20-Poly1305 (RFC 8439), a key derived from an operator key, and a random nonce. Each
//! value is prefixed with the key's ID. A hub can have several operator keys: the replicated state selects the one that
//! encrypts, and the others only decrypt.
//!
//! The digest of an encrypted blob is a BLAKE3 hash keyed with a secret derived from the hub cluster's first operator
//! key. The content therefore cannot be guessed from the digest, and digests survive a key rotation.

mod file;
mod keys;
mod previous;

use std::{
    fmt,
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom, SystemRandom},
};
use serde_json::{Map, Value, json};
use windlass_formats::json;
use windlass_hub_core::state::{GroupKey, KeyId};
use windlass_model::ids::{Digest, NamespacedName};

pub use self::file::KeyFileProblem;
use self::keys::{DerivedKeys, Keys, OperatorKey};
pub use self::keys::{names, outdated, sealed_with};
use crate::live::LiveState;

/// Length of an operator key in bytes.
pub const OPERATOR_KEY_BYTES: usize = 32;
const FORMAT: u8 = 1;
const KEY_ID_BYTES: usize = 8;
/// The associated data with which [`GroupKey::derived`] is encrypted.
const DERIVED: &[u8] = b"derived keys";

/// Encrypts data at rest with the hub cluster's current operator key, and decrypts it with any operator key that this
/// hub has.
pub struct Sealer {
    keys: RwLock<Arc<Keys>>,
    /// The replicated state, which selects the current key. If it is not set, as during `init` or when reading a
    /// backup, the newest key is used.
    group: OnceLock<Arc<LiveState>>,
    random: SystemRandom,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("keys", &names(&self.keys_in_file())).finish_non_exhaustive()
    }
}

/// An error from encrypting or decrypting data, or from loading the operator keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The operation needs an operator key that this hub does not have.
    #[error(
        "the data is encrypted with operator key {found}, which this hub does not have (it has: {ours}); add that \
         key to its file (operator_key_file)"
    )]
    WrongKey { found: String, ours: String },
    /// The encrypted value is corrupt or truncated.
    #[error("cannot decrypt a stored value: it is damaged")]
    Damaged,
    #[error(
        "cannot decrypt a stored value: it has format {0}, but this Windlass version supports {FORMAT}; upgrade \
         this hub"
    )]
    Format(u8),
    /// The random number generator failed, or the key is unusable.
    #[error("encryption failed: the key is unusable or the random number generator failed")]
    Crypto,
    /// A Secret's `data` or `stringData` is invalid.
    #[error("{0}")]
    Content(String),
    /// The content of the operator key file is invalid.
    #[error("{0}")]
    File(String),
    /// The file no longer contains a key that the running hub needs.
    #[error("{0}")]
    KeyFile(KeyFileProblem),
}

/// Whether an operator key rotation also replaces the derived keys, which determine the digests of encrypted blobs and
/// the random values in templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DerivedKeyPolicy {
    Stay,
    /// Derive them from the new key, so that the old key reveals nothing about them. Applications whose manifests
    /// depend on them are rolled out again.
    Renewed,
}

/// The operator key that currently encrypts, and the hub cluster's derived keys.
struct CurrentKeys {
    key: Arc<OperatorKey>,
    derived: DerivedKeys,
}

impl Sealer {
    /// Creates a sealer with a single operator key.
    ///
    /// # Errors
    /// Returns [`SealError::Crypto`] if the cipher rejects the key.
    pub fn new(operator_key: &[u8; OPERATOR_KEY_BYTES]) -> Result<Self, SealError> {
        Ok(Self::of(Keys::one(OperatorKey::new(operator_key)?)))
    }

    /// Creates a sealer from the content of an operator key file: one key per line, with the newest last.
    ///
    /// # Errors
    /// Returns [`SealError::File`] with the number of the invalid line.
    pub fn parse(text: &str) -> Result<Self, SealError> {
        Ok(Self::of(Keys::parse(text)?))
    }

    fn of(keys: Keys) -> Self {
        Self { keys: RwLock::new(Arc::new(keys)), group: OnceLock::new(), random: SystemRandom::new() }
    }

    /// Loads the current content of the operator key file. Keys that were removed from the file stay usable until the
    /// hub restarts.
    ///
    /// # Errors
    /// Same as [`Self::parse`]. The keys are unchanged on error.
    pub fn reload(&self, text: &str) -> Result<(), SealError> {
        let keys = Keys::parse(text)?;
        let mut present = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        *present = Arc::new(keys.after(&present));
        Ok(())
    }

    /// Makes the replicated state select the operator key that encrypts from now on. Call it only once.
    pub fn follow(&self, group: Arc<LiveState>) {
        if self.group.set(group).is_err() {
            tracing::error!("internal error: the hub's encryption keys were initialized twice");
        }
    }

    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn current_keys(&self) -> Result<CurrentKeys, SealError> {
        let (keys, state) = (self.keys(), self.group.get().map(|group| group.state()));
        if let Some(group) = state.as_ref().and_then(|state| state.group_key()) {
            let key = keys.get(group.id)?;
            let derived = DerivedKeys::of(&open(key, DERIVED, &group.derived)?)?;
            return Ok(CurrentKeys { key: Arc::clone(key), derived });
        }
        // Before the first rotation, the current key is the one that encrypted the root key.
        let first = state.and_then(|state| sealed_with(&state.trust().sealed_root_key));
        let key = first.map_or_else(|| keys.newest(), |id| keys.get(id))?;
        Ok(CurrentKeys { key: Arc::clone(key), derived: key.derived })
    }

    /// Returns the ID of the operator key that currently encrypts.
    ///
    /// # Errors
    /// Returns [`SealError::WrongKey`] if this hub does not have the hub cluster's current key.
    pub fn key_id(&self) -> Result<KeyId, SealError> {
        Ok(self.current_keys()?.key.id)
    }

    /// Returns the IDs of the keys in this hub's operator key file, with the newest last.
    #[must_use]
    pub fn keys_in_file(&self) -> Vec<KeyId> {
        self.keys().in_file()
    }

    /// Returns a keyed digest of `content`, from which the content cannot be guessed without the key.
    ///
    /// # Errors
    /// Same as [`Self::key_id`].
    pub fn name(&self, content: &[u8]) -> Result<Digest, SealError> {
        Ok(Digest::keyed(&self.current_keys()?.derived.naming, content))
    }

    /// Returns the seed for random values in templates. It is the same on every hub.
    ///
    /// # Errors
    /// Same as [`Self::key_id`].
    pub fn templates(&self) -> Result<[u8; 32], SealError> {
        Ok(self.current_keys()?.derived.templates)
    }

    /// Returns the key that authenticates API tokens and login sessions. It is the same on every hub and changes when a
    /// compromised operator key is rotated.
    pub fn credentials(&self) -> Result<[u8; 32], SealError> {
        Ok(blake3::derive_key("windlass 2026 proofs of credentials", &self.current_keys()?.derived.naming))
    }

    /// Returns the key record that makes `id` the hub cluster's current operator key, or `None` if nothing would
    /// change.
    pub(crate) fn next_group_key(&self, id: KeyId, names: DerivedKeyPolicy) -> Result<Option<GroupKey>, SealError> {
        let (present, keys) = (self.current_keys()?, self.keys());
        let key = keys.get(id)?;
        let derived = match names {
            DerivedKeyPolicy::Stay => present.derived,
            DerivedKeyPolicy::Renewed => key.derived,
        };
        if present.key.id == id && present.derived == derived {
            return Ok(None);
        }
        Ok(Some(GroupKey { id, derived: self.seal_with(key, DERIVED, &derived.to_bytes())?, renewals: 0 }))
    }

    /// Decrypts `sealed` and encrypts it again with the operator key `id`.
    pub fn reseal(&self, id: KeyId, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        self.seal_with(self.keys().get(id)?, context, &self.open(context, sealed)?)
    }

    /// Re-encrypts the data of the Secret `name` with the operator key `id`.
    pub fn reseal_secret(&self, id: KeyId, name: &NamespacedName, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        self.reseal(id, &context_of(&name.namespace, &name.name), sealed)
    }

    /// Returns whether `sealed` is encrypted with one of this hub's operator keys other than `key`.
    pub fn is_outdated(&self, key: KeyId, sealed: &[u8]) -> bool {
        sealed_with(sealed).is_some_and(|id| id != key && self.keys().get(id).is_ok())
    }

    /// Derives the encryption key for one backup from the operator key `id` and `salt`. Each backup has its own key, so
    /// it can use chunk numbers from zero as nonces.
    pub fn backup_key(&self, id: &str, salt: &Digest) -> Result<LessSafeKey, SealError> {
        let key = Digest::keyed(&self.keys().named(id)?.backups, &salt.0);
        UnboundKey::new(&CHACHA20_POLY1305, &key.0).map(LessSafeKey::new).map_err(|_| SealError::Crypto)
    }

    /// Returns 32 cryptographically secure random bytes.
    pub fn random(&self) -> Result<[u8; 32], SealError> {
        let mut bytes = [0; 32];
        self.random.fill(&mut bytes).map_err(|_| SealError::Crypto)?;
        Ok(bytes)
    }

    /// Encrypts `content` with the current operator key. `context` is associated data and must be the same for
    /// decryption.
    ///
    /// # Errors
    /// Returns [`SealError::Crypto`] if the random number generator fails, or [`SealError::WrongKey`] if this hub lacks
    /// the current key.
    pub fn seal(&self, context: &[u8], content: &[u8]) -> Result<Vec<u8>, SealError> {
        self.seal_with(&self.current_keys()?.key, context, content)
    }

    fn seal_with(&self, key: &OperatorKey, context: &[u8], content: &[u8]) -> Result<Vec<u8>, SealError> {
        let mut nonce = [0; NONCE_LEN];
        self.random.fill(&mut nonce).map_err(|_| SealError::Crypto)?;
        let mut body = content.to_vec();
        key.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut body)
            .map_err(|_| SealError::Crypto)?;
        let mut sealed = Vec::with_capacity(1 + KEY_ID_BYTES + NONCE_LEN + body.len());
        sealed.push(FORMAT);
        sealed.extend_from_slice(&key.id.0);
        sealed.extend_from_slice(&nonce);
        sealed.append(&mut body);
        Ok(sealed)
    }

    /// Decrypts a value that [`Self::seal`] encrypted with the same `context`.
    ///
    /// # Errors
    /// Returns [`SealError`] if this hub lacks the key or the value is damaged.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        match (sealed.first(), sealed_with(sealed)) {
            (_, Some(id)) => open(self.keys().get(id)?, context, sealed),
            (None | Some(&FORMAT), None) => Err(SealError::Damaged),
            (Some(format), None) => Err(SealError::Format(*format)),
        }
    }

    /// Removes the sensitive data from `secret` and returns it encrypted and bound to the Secret's namespace and name.
    /// The rest can be stored unencrypted. As in Kubernetes, `stringData` is merged into `data`.
    ///
    /// # Errors
    /// Returns [`SealError::Content`] with the key whose value is not valid base64 or not a string.
    pub fn split_secret(&self, secret: &mut Value) -> Result<Vec<u8>, SealError> {
        let mut data = match json::remove(secret, &["data"]) {
            Some(Value::Object(data)) => data,
            None | Some(Value::Null) => Map::new(),
            Some(_) => return Err(SealError::Content("data: must be a map of base64 strings".to_owned())),
        };
        for (key, value) in &data {
            let valid = value.as_str().is_some_and(|text| STANDARD.decode(text).is_ok());
            if !valid {
                return Err(SealError::Content(format!("data.{key}: must be base64")));
            }
        }
        match json::remove(secret, &["stringData"]) {
            Some(Value::Object(texts)) => {
                for (key, value) in texts {
                    let text = value
                        .as_str()
                        .ok_or_else(|| SealError::Content(format!("stringData.{key}: must be a string")))?;
                    data.insert(key, json!(STANDARD.encode(text)));
                }
            }
            None | Some(Value::Null) => {}
            Some(_) => return Err(SealError::Content("stringData: must be a map of strings".to_owned())),
        }
        // kubectl's last-applied annotation contains the whole Secret, so it must be encrypted too.
        if let Some(applied) = json::remove(secret, LAST_APPLIED) {
            data.insert(SEALED_LAST_APPLIED.to_owned(), applied);
        }
        let content = Value::Object(data).to_string();
        self.seal(&secret_context(secret), content.as_bytes())
    }

    /// Decrypts the data that [`Self::split_secret`] removed and puts it back into `secret`.
    ///
    /// # Errors
    /// Returns [`SealError`] if the data cannot be decrypted.
    pub fn join_secret(&self, secret: &mut Value, sealed: &[u8]) -> Result<(), SealError> {
        let content = self.open(&secret_context(secret), sealed)?;
        let mut data: Value = serde_json::from_slice(&content).map_err(|_| SealError::Damaged)?;
        if let Some(applied) = json::remove(&mut data, &[SEALED_LAST_APPLIED]) {
            json::set(secret, LAST_APPLIED, applied);
        }
        json::set(secret, &["data"], data);
        Ok(())
    }
}

/// Decrypts `sealed` with `key`. The caller must pass the key whose ID is in the value's prefix.
fn open(key: &OperatorKey, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
    let (_, rest) = sealed.split_at_checked(1 + KEY_ID_BYTES).ok_or(SealError::Damaged)?;
    let (nonce, body) = rest.split_first_chunk::<NONCE_LEN>().ok_or(SealError::Damaged)?;
    let mut body = body.to_vec();
    let opened = key
        .cipher
        .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), &mut body)
        .map_err(|_| SealError::Damaged)?;
    Ok(opened.to_vec())
}

const LAST_APPLIED: &[&str] = &["metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"];
/// The entry of the encrypted data that stores kubectl's last-applied annotation. It cannot collide with a Secret's
/// keys, which never contain a slash.
const SEALED_LAST_APPLIED: &str = "metadata/last-applied-configuration";

/// Returns the associated data that binds encrypted data to one Secret, so that it cannot be copied to another.
fn secret_context(secret: &Value) -> Vec<u8> {
    let name = json::text(secret, &["metadata", "name"]);
    let namespace = json::text(secret, &["metadata", "namespace"]);
    context_of(namespace, name)
}

fn context_of(namespace: &str, name: &str) -> Vec<u8> {
    format!("secret/{namespace}/{name}").into_bytes()
}

#[cfg(test)]
mod tests;
