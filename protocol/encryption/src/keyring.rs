//! The private keys with which SOPS files are decrypted: age identities and PGP keys.

use std::{fmt, io::Read as _};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pgp::{
    composed::{Deserializable as _, Message, SignedSecretKey},
    types::Password,
};
use serde_json::Value;
use windlass_sops::{DataKeys, KeyType, WrappedKey};

use crate::{AgeKey, EncryptionError};

/// The maximum size of a decrypted PGP message. It contains a data key of 32 bytes, but may be compressed.
const PGP_MESSAGE_BYTES_MAX: u64 = 64;
/// The maximum number of keys in one keyring.
const KEYS_MAX: usize = 256;

/// A problem with a set of private keys. It never contains a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    #[error("line {0} is not an age private key: expected AGE-SECRET-KEY-1... or AGE-SECRET-KEY-PQ-1...")]
    Age(usize),
    #[error("expected a PGP private key in ASCII armor")]
    Pgp,
    #[error("the PGP private key is protected by a passphrase: export it without one")]
    Passphrase,
    #[error("the entry {0} is invalid: {1}")]
    Entry(String, Box<Self>),
    #[error("it has no entry whose name ends in .agekey or .asc")]
    NoEntries,
    #[error("it has more than {KEYS_MAX} keys")]
    TooMany,
}

#[derive(Clone)]
enum AgeIdentity {
    Classic(age::x25519::Identity),
    Hybrid(AgeKey),
}

impl AgeIdentity {
    fn decrypt(&self, ciphertext: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Classic(key) => age::decrypt(key, ciphertext).ok(),
            Self::Hybrid(key) => key.decrypt(ciphertext).ok(),
        }
    }
}

/// A set of private keys. `Debug` hides them.
#[derive(Clone, Default)]
pub struct Keyring {
    /// The age identities with their recipients.
    age: Vec<(String, AgeIdentity)>,
    pgp: Vec<SignedSecretKey>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} age, {} PGP)", self.age.len(), self.pgp.len())
    }
}

impl From<AgeKey> for Keyring {
    fn from(key: AgeKey) -> Self {
        Self { age: vec![(key.recipient().to_string(), AgeIdentity::Hybrid(key))], pgp: Vec::new() }
    }
}

impl Keyring {
    /// Reads an age identity file: one key per line, with optional comments.
    ///
    /// # Errors
    /// Fails if a line is not a key.
    pub fn from_identity_file(text: &str) -> Result<Self, KeyringError> {
        let mut keyring = Self::default();
        keyring.add_identity_file(text).map(|()| keyring)
    }

    /// Adds the keys in a Secret in Flux's format, whose entries end in `.agekey` or `.asc`.
    ///
    /// # Errors
    /// Fails if the Secret has no such entry, or if one is invalid.
    pub fn add_secret(&mut self, secret: &Value) -> Result<(), KeyringError> {
        let entries = secret.get("data").and_then(Value::as_object).into_iter().flatten();
        let entries: Vec<_> = entries.filter(|(name, _)| name.ends_with(".agekey") || name.ends_with(".asc")).collect();
        if entries.is_empty() {
            return Err(KeyringError::NoEntries);
        }
        for (name, encoded) in entries {
            let content = STANDARD.decode(encoded.as_str().unwrap_or_default()).unwrap_or_default();
            let added = match name.ends_with(".asc") {
                true => self.add_pgp(&content),
                false => self.add_identity_file(&String::from_utf8_lossy(&content)),
            };
            added.map_err(|error| KeyringError::Entry(name.clone(), Box::new(error)))?;
        }
        Ok(())
    }

    fn add_identity_file(&mut self, text: &str) -> Result<(), KeyringError> {
        let lines = text.lines().map(str::trim).zip(1..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            self.check_room()?;
            self.age.push(match (line.parse::<age::x25519::Identity>(), line.parse::<AgeKey>()) {
                (Ok(key), _) => (key.to_public().to_string(), AgeIdentity::Classic(key)),
                (_, Ok(key)) => (key.recipient().to_string(), AgeIdentity::Hybrid(key)),
                (Err(_), Err(_)) => return Err(KeyringError::Age(number)),
            });
        }
        Ok(())
    }

    fn add_pgp(&mut self, content: &[u8]) -> Result<(), KeyringError> {
        let before = self.pgp.len();
        for key in SignedSecretKey::from_reader_many(content).map_err(|_| KeyringError::Pgp)?.0 {
            let key = key.map_err(|_| KeyringError::Pgp)?;
            let subkeys = key.secret_subkeys.iter().map(|subkey| subkey.key.secret_params());
            if subkeys.chain([key.primary_key.secret_params()]).all(|params| params.is_encrypted()) {
                return Err(KeyringError::Passphrase);
            }
            self.check_room()?;
            self.pgp.push(key);
        }
        if self.pgp.len() == before { Err(KeyringError::Pgp) } else { Ok(()) }
    }

    const fn check_room(&self) -> Result<(), KeyringError> {
        if self.age.len() + self.pgp.len() >= KEYS_MAX { Err(KeyringError::TooMany) } else { Ok(()) }
    }

    /// Returns the plaintext of an age file that is encrypted to any of the age identities.
    ///
    /// # Errors
    /// Fails if no identity decrypts the file.
    pub fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        self.age.iter().find_map(|(_, identity)| identity.decrypt(ciphertext)).ok_or(EncryptionError::OtherKey)
    }
}

impl DataKeys for Keyring {
    fn unwrap_key(&self, key: &WrappedKey) -> Option<Vec<u8>> {
        match key.key_type {
            KeyType::Age => {
                let (_, identity) = self.age.iter().find(|(recipient, _)| *recipient == key.recipient)?;
                identity.decrypt(key.armored.as_bytes())
            }
            KeyType::Pgp => self.pgp.iter().find_map(|secret| decrypt_pgp(secret, &key.armored)),
        }
    }
}

fn decrypt_pgp(key: &SignedSecretKey, armored: &str) -> Option<Vec<u8>> {
    let message = Message::from_string(armored).ok()?.0.decrypt(&Password::empty(), key).ok()?;
    let mut content = Vec::new();
    message.decompress().ok()?.take(PGP_MESSAGE_BYTES_MAX).read_to_end(&mut content).ok()?;
    Some(content)
}

/// Encrypts to an age recipient of either type, and returns the file in ASCII armor.
///
/// # Errors
/// Fails if the recipient is invalid.
#[expect(deprecated, reason = "the recovery keys that users already have are X25519 keys")]
pub fn encrypt_armored(recipient: &str, plaintext: &[u8]) -> Result<String, EncryptionError> {
    let armored = match recipient.parse::<age::x25519::Recipient>() {
        Ok(classic) => age::encrypt_and_armor(&classic, plaintext),
        Err(_) => age::encrypt_and_armor(&*recipient.parse::<crate::Recipient>()?.0, plaintext),
    };
    armored.map_err(|error| EncryptionError::Encrypt(error.to_string()))
}
