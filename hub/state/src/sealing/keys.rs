//! Parses the operator key file and derives the working keys from each operator key.

use std::sync::Arc;

use ring::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, apply::LOADED_KEYS_MAX, state::KeyId};
use windlass_model::{ids::Digest, resource::Kind};

use super::{FORMAT, OPERATOR_KEY_BYTES, SealError};

/// The ID of an operator key and the working keys derived from it.
pub(super) struct OperatorKey {
    pub(super) id: KeyId,
    /// The key as it appears in the key file.
    pub(super) secret: [u8; OPERATOR_KEY_BYTES],
    pub(super) cipher: LessSafeKey,
    /// The secret from which the encryption key of each backup is derived.
    pub(super) backups: [u8; 32],
    /// The derived keys that a hub cluster uses if this is its first operator key.
    pub(super) derived: DerivedKeys,
}

/// Keys that are derived from the first operator key and normally stay the same when that key is rotated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct DerivedKeys {
    /// The key for computing the digests of encrypted blobs.
    pub(super) naming: [u8; 32],
    /// The seed for random values in templates.
    pub(super) templates: [u8; 32],
}

impl OperatorKey {
    pub(super) fn new(key: &[u8; OPERATOR_KEY_BYTES]) -> Result<Self, SealError> {
        let id = blake3::derive_key("windlass.io 2026 id of an operator key", key);
        let (id, _) = id.split_first_chunk().ok_or(SealError::Crypto)?;
        let sealing = blake3::derive_key("windlass.io 2026 sealing of secrets at rest", key);
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, &sealing).map_err(|_| SealError::Crypto)?;
        let derived = DerivedKeys {
            naming: blake3::derive_key("windlass.io 2026 names of sealed blobs", key),
            templates: blake3::derive_key("windlass.io 2026 random values of templates", key),
        };
        let backups = blake3::derive_key("windlass.io 2026 encryption of backups", key);
        Ok(Self { id: KeyId(*id), secret: *key, cipher: LessSafeKey::new(cipher), backups, derived })
    }
}

impl DerivedKeys {
    pub(super) fn to_bytes(self) -> [u8; 64] {
        let mut bytes = [0; 64];
        bytes.iter_mut().zip(self.naming.iter().chain(&self.templates)).for_each(|(to, from)| *to = *from);
        bytes
    }

    pub(super) fn of(bytes: &[u8]) -> Result<Self, SealError> {
        let (naming, templates) = bytes.split_first_chunk().ok_or(SealError::Damaged)?;
        Ok(Self { naming: *naming, templates: templates.try_into().map_err(|_| SealError::Damaged)? })
    }
}

/// The operator keys that a hub can decrypt with: first those that were removed from its key file since startup, then
/// those in the file, with the newest last.
#[derive(Clone)]
pub(super) struct Keys {
    keys: Vec<Arc<OperatorKey>>,
    in_file: usize,
    /// Why the file could not be used when it was last read.
    file_error: Option<String>,
}

impl Keys {
    /// Parses the content of an operator key file, which has one key per line.
    pub(super) fn parse(text: &str) -> Result<Self, SealError> {
        let mut keys: Vec<Arc<OperatorKey>> = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            if line.trim().is_empty() {
                continue;
            }
            let Ok(Digest(key)) = line.trim().parse() else {
                return Err(SealError::File(format!("line {number}: expected 64 hexadecimal digits")));
            };
            let key = OperatorKey::new(&key)?;
            if keys.iter().any(|known| known.id == key.id) {
                return Err(SealError::File(format!("line {number}: the key {} is listed twice", key.id)));
            }
            keys.push(Arc::new(key));
        }
        if keys.is_empty() || keys.len() > LOADED_KEYS_MAX {
            let count = keys.len();
            return Err(SealError::File(format!("the file contains {count} keys; expected 1 to {LOADED_KEYS_MAX}")));
        }
        Ok(Self { in_file: keys.len(), keys, file_error: None })
    }

    pub(super) fn one(key: OperatorKey) -> Self {
        Self { keys: vec![Arc::new(key)], in_file: 1, file_error: None }
    }

    /// Returns the same keys for a file that cannot be used: they are now only in memory.
    pub(super) fn without_file(&self, cause: String) -> Self {
        Self { keys: self.keys.clone(), in_file: 0, file_error: Some(cause) }
    }

    pub(super) fn file_error(&self) -> Option<&str> {
        self.file_error.as_deref()
    }

    /// Adds the keys of `before` that are no longer in the file, because the running hub may still need them.
    pub(super) fn after(self, before: &Self) -> Self {
        self.with_older(&before.keys)
    }

    /// Adds the keys of `older` that are not in the file, as keys that are only in memory.
    pub(super) fn with_older(mut self, older: &[Arc<OperatorKey>]) -> Self {
        let gone = older.iter().filter(|key| !self.keys.iter().any(|known| known.id == key.id));
        self.keys = gone.chain(&self.keys).cloned().collect();
        self
    }

    pub(super) fn all(&self) -> &[Arc<OperatorKey>] {
        &self.keys
    }

    pub(super) fn newest(&self) -> Result<&Arc<OperatorKey>, SealError> {
        self.keys.last().ok_or(SealError::Crypto)
    }

    pub(super) fn get(&self, id: KeyId) -> Result<&Arc<OperatorKey>, SealError> {
        self.keys.iter().find(|key| key.id == id).ok_or_else(|| self.lacks(id.to_string()))
    }

    pub(super) fn named(&self, id: &str) -> Result<&Arc<OperatorKey>, SealError> {
        self.keys.iter().find(|key| key.id.to_string() == id).ok_or_else(|| self.lacks(id.to_owned()))
    }

    fn lacks(&self, found: String) -> SealError {
        SealError::WrongKey { found, ours: if self.in_file == 0 { "none".to_owned() } else { names(&self.in_file()) } }
    }

    /// Returns the IDs of the keys that are in the file, with the newest last.
    pub(super) fn in_file(&self) -> Vec<KeyId> {
        self.keys.iter().skip(self.keys.len().saturating_sub(self.in_file)).map(|key| key.id).collect()
    }
}

/// Formats key IDs as a comma-separated list for messages.
pub fn names(keys: &[KeyId]) -> String {
    keys.iter().map(KeyId::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns the ID of the operator key that encrypted `sealed`, or `None` if the value does not have the encrypted
/// format.
pub fn sealed_with(sealed: &[u8]) -> Option<KeyId> {
    let rest = sealed.strip_prefix(&[FORMAT])?;
    rest.first_chunk().copied().map(KeyId)
}

/// Returns the Secrets in `state` that are encrypted with an operator key other than `key`.
pub fn outdated(state: &State, key: KeyId) -> impl Iterator<Item = (&ObjectKey, &ObjectRecord, &[u8])> {
    state.objects(Kind::Secret, None).filter_map(move |(name, record)| {
        let sealed = record.sealed.as_deref().filter(|sealed| sealed_with(sealed) != Some(key))?;
        Some((name, &**record, sealed))
    })
}
