//! Seals what must not be readable at rest: Secret data and rendered Secrets, before they are proposed or stored.
//!
//! ChaCha20-Poly1305 (RFC 8439) under a key derived from an operator key, a random nonce per value, the key's id in front. A hub
//! may hold several operator keys: the state says which one seals, the others only open. Names of sealed blobs are BLAKE3 keyed by
//! what derives from the group's first key, so that nobody can guess a content from its name, and no name changes with the key.

mod file;
mod keys;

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
use windlass_hub_core::state::{GroupKey, KeyId};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    json,
};

use self::keys::{Derived, Keys, OperatorKey};
use crate::live::LiveState;

pub use self::file::KeyFileProblem;
pub use self::keys::{names, outdated, sealed_with};

/// Bytes of an operator key.
pub const OPERATOR_KEY_BYTES: usize = 32;
const FORMAT: u8 = 1;
const KEY_ID_BYTES: usize = 8;
/// What [`GroupKey::derived`] is sealed for.
const DERIVED: &[u8] = b"derived keys";

/// Seals with the operator key of the group, and opens with all that this hub holds.
pub struct Sealer {
    keys: RwLock<Arc<Keys>>,
    /// Says which key is the group's. Without it (a group that is being made, a backup) the newest one counts.
    group: OnceLock<Arc<LiveState>>,
    random: SystemRandom,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("keys", &names(&self.held())).finish_non_exhaustive()
    }
}

/// A value cannot be sealed or opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// Sealed with another operator key.
    #[error("sealed with operator key {found}, this hub holds {ours}: add that key to its file (operator_key_file)")]
    WrongKey { found: String, ours: String },
    /// Changed, or cut off.
    #[error("the sealed value is damaged")]
    Damaged,
    #[error("the sealed value has format {0}, this build knows {FORMAT}: upgrade this node")]
    Format(u8),
    /// The operating system gives no random numbers, or the key is unusable.
    #[error("the value could not be sealed")]
    Crypto,
    /// A Secret's data is not base64, or not a map of texts.
    #[error("{0}")]
    Content(String),
    /// The file of the operator keys.
    #[error("{0}")]
    File(String),
    /// The file no longer contains a key that the running hub needs.
    #[error("{0}")]
    KeyFile(KeyFileProblem),
}

/// What becomes of names of sealed blobs, and of random values of templates, when the operator key is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    Stay,
    /// They come from the new key: who has the old one learns nothing from them, and whatever has one is released anew.
    Renewed,
}

/// The key that seals, and what names derive from.
struct Present {
    key: Arc<OperatorKey>,
    derived: Derived,
}

impl Sealer {
    /// From one operator key.
    ///
    /// # Errors
    /// [`SealError::Crypto`] if the cipher refuses the key.
    pub fn new(operator_key: &[u8; OPERATOR_KEY_BYTES]) -> Result<Self, SealError> {
        Ok(Self::of(Keys::one(OperatorKey::new(operator_key)?)))
    }

    /// From the text of a file: one key a line, the newest last.
    ///
    /// # Errors
    /// [`SealError::File`] naming the line.
    pub fn parse(text: &str) -> Result<Self, SealError> {
        Ok(Self::of(Keys::parse(text)?))
    }

    fn of(keys: Keys) -> Self {
        Self { keys: RwLock::new(Arc::new(keys)), group: OnceLock::new(), random: SystemRandom::new() }
    }

    /// Takes the keys of the file as it is now. Those that it no longer holds stay good until the next start.
    ///
    /// # Errors
    /// As for [`Self::parse`]; nothing changes then.
    pub fn reload(&self, text: &str) -> Result<(), SealError> {
        let keys = Keys::parse(text)?;
        let mut present = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        *present = Arc::new(keys.after(&present));
        Ok(())
    }

    /// From now on the state says which key is the group's.
    pub fn follow(&self, group: Arc<LiveState>) {
        if self.group.set(group).is_err() {
            tracing::error!("the group of the operator keys was set before");
        }
    }

    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn present(&self) -> Result<Present, SealError> {
        let (keys, state) = (self.keys(), self.group.get().map(|group| group.state()));
        if let Some(group) = state.as_ref().and_then(|state| state.group_key()) {
            let key = keys.get(group.id)?;
            let derived = Derived::of(&open(key, DERIVED, &group.derived)?)?;
            return Ok(Present { key: Arc::clone(key), derived });
        }
        // The first key of a group also sealed its root.
        let first = state.and_then(|state| sealed_with(&state.trust().sealed_root_key));
        let key = first.map_or_else(|| keys.newest(), |id| keys.get(id))?;
        Ok(Present { key: Arc::clone(key), derived: key.derived })
    }

    /// The key that seals.
    ///
    /// # Errors
    /// [`SealError::WrongKey`] when the group has one that this hub does not hold.
    pub fn key_id(&self) -> Result<KeyId, SealError> {
        Ok(self.present()?.key.id)
    }

    /// The keys in this hub's file, the newest last.
    #[must_use]
    pub fn held(&self) -> Vec<KeyId> {
        self.keys().in_file()
    }

    /// The address of a content that must not be guessed.
    ///
    /// # Errors
    /// [`SealError::WrongKey`] as for [`Self::key_id`].
    pub fn name(&self, content: &[u8]) -> Result<Digest, SealError> {
        Ok(Digest::keyed(&self.present()?.derived.naming, content))
    }

    /// Where random values of templates come from: the same on every node.
    ///
    /// # Errors
    /// [`SealError::WrongKey`] as for [`Self::key_id`].
    pub fn templates(&self) -> Result<[u8; 32], SealError> {
        Ok(self.present()?.derived.templates)
    }

    /// What tokens and sessions are proven with: the same on every node, and another one after a theft.
    pub fn credentials(&self) -> Result<[u8; 32], SealError> {
        Ok(blake3::derive_key("windlass 2026 proofs of credentials", &self.present()?.derived.naming))
    }

    /// The group's key once `id` is in the place of the present one; `None` when it is there already.
    pub(crate) fn succeed(&self, id: KeyId, names: Names) -> Result<Option<GroupKey>, SealError> {
        let (present, keys) = (self.present()?, self.keys());
        let key = keys.get(id)?;
        let derived = match names {
            Names::Stay => present.derived,
            Names::Renewed => key.derived,
        };
        if present.key.id == id && present.derived == derived {
            return Ok(None);
        }
        Ok(Some(GroupKey { id, derived: self.seal_with(key, DERIVED, &derived.to_bytes())? }))
    }

    /// The same content, sealed with the key `id`.
    pub fn reseal(&self, id: KeyId, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        self.seal_with(self.keys().get(id)?, context, &self.open(context, sealed)?)
    }

    /// The same data of a Secret, sealed with the key `id`.
    pub fn reseal_secret(&self, id: KeyId, name: &NamespacedName, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        self.reseal(id, &context_of(&name.namespace, &name.name), sealed)
    }

    /// Whether something is sealed with a key that this hub holds and that is not `key`.
    pub fn is_outdated(&self, key: KeyId, sealed: &[u8]) -> bool {
        sealed_with(sealed).is_some_and(|id| id != key && self.keys().get(id).is_ok())
    }

    /// The key of one backup: no two files share one, so that each may number its chunks from zero.
    pub fn backup_key(&self, id: &str, salt: &Digest) -> Result<LessSafeKey, SealError> {
        let key = Digest::keyed(&self.keys().named(id)?.backups, &salt.0);
        UnboundKey::new(&CHACHA20_POLY1305, &key.0).map(LessSafeKey::new).map_err(|_| SealError::Crypto)
    }

    /// Fresh random bytes to name or key something with.
    pub fn random(&self) -> Result<[u8; 32], SealError> {
        let mut bytes = [0; 32];
        self.random.fill(&mut bytes).map_err(|_| SealError::Crypto)?;
        Ok(bytes)
    }

    /// Seals a content; `context` must be the same when it is opened.
    ///
    /// # Errors
    /// [`SealError::Crypto`] without random numbers, [`SealError::WrongKey`] as for [`Self::key_id`].
    pub fn seal(&self, context: &[u8], content: &[u8]) -> Result<Vec<u8>, SealError> {
        self.seal_with(&self.present()?.key, context, content)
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

    /// Opens what [`Self::seal`] made.
    ///
    /// # Errors
    /// [`SealError`] when the key is another or the value was changed.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        match (sealed.first(), sealed_with(sealed)) {
            (_, Some(id)) => open(self.keys().get(id)?, context, sealed),
            (None | Some(&FORMAT), None) => Err(SealError::Damaged),
            (Some(format), None) => Err(SealError::Format(*format)),
        }
    }

    /// Takes the data out of a Secret: what stays can be stored in clear, the rest is sealed for this name.
    /// `stringData` is folded into `data`, as the API server does.
    ///
    /// # Errors
    /// [`SealError::Content`] naming the key whose value is not base64 or not a text.
    pub fn split_secret(&self, secret: &mut Value) -> Result<Vec<u8>, SealError> {
        let mut data = match json::remove(secret, &["data"]) {
            Some(Value::Object(data)) => data,
            None | Some(Value::Null) => Map::new(),
            Some(_) => return Err(SealError::Content("data: must be a map of base64 texts".to_owned())),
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
                        .ok_or_else(|| SealError::Content(format!("stringData.{key}: must be a text")))?;
                    data.insert(key, json!(STANDARD.encode(text)));
                }
            }
            None | Some(Value::Null) => {}
            Some(_) => return Err(SealError::Content("stringData: must be a map of texts".to_owned())),
        }
        // kubectl's note of what it applied holds the whole Secret.
        if let Some(applied) = json::remove(secret, LAST_APPLIED) {
            data.insert(SEALED_LAST_APPLIED.to_owned(), applied);
        }
        let content = Value::Object(data).to_string();
        self.seal(&secret_context(secret), content.as_bytes())
    }

    /// Puts the sealed data back into a Secret.
    ///
    /// # Errors
    /// [`SealError`] when it cannot be opened.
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

/// Opens with the key that is named in front.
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
/// Where it is sealed; no key of a Secret has a slash.
const SEALED_LAST_APPLIED: &str = "metadata/last-applied-configuration";

/// Data sealed for one Secret cannot be moved to another.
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
