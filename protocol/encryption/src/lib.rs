//! Encryption to the age key of an agent, and the private keys for SOPS files. No other crate uses `age`.
//!
//! Keys are age's hybrid post-quantum type (ML-KEM-768 and X25519), because an export can lie on a lost drive for years.
//! A ciphertext is a binary age file. age does not authenticate the sender, so callers sign the ciphertext or its digest.

mod keyring;
mod passphrase;

use std::{fmt, str::FromStr};

use age::secrecy::ExposeSecret as _;

pub use crate::{
    keyring::{Keyring, KeyringError, encrypt_armored},
    passphrase::{PASSPHRASE_CHARS, Passphrase},
};

/// An error in parsing a key, or in encrypting or decrypting. It never contains a key or plaintext.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    #[error("invalid age recipient ({0}): expected a string that starts with age1pq1")]
    Recipient(&'static str),
    #[error("invalid age private key ({0}): expected a string that starts with AGE-SECRET-KEY-PQ-1")]
    Key(&'static str),
    #[error("cannot encrypt the data: {0}")]
    Encrypt(String),
    #[error("the data is encrypted to another age key")]
    OtherKey,
    #[error("the encrypted data is damaged")]
    Damaged,
}

/// The private age key of an agent. `Debug` hides it.
#[derive(Clone)]
pub struct AgeKey(age::pq::Identity);

impl AgeKey {
    /// Generates a key from the operating system's random source.
    #[must_use]
    pub fn generate() -> Self {
        Self(age::pq::Identity::generate())
    }

    /// Returns the key as it appears in an age identity file. The caller must protect it when storing it.
    #[must_use]
    pub fn expose(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }

    /// Returns the public key.
    #[must_use]
    pub fn recipient(&self) -> Recipient {
        Recipient(Box::new(self.0.to_public()))
    }

    /// Returns the plaintext of an age file.
    ///
    /// # Errors
    /// Fails if the file is damaged or is not encrypted to this key.
    pub fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        age::decrypt(&self.0, ciphertext).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => EncryptionError::OtherKey,
            _ => EncryptionError::Damaged,
        })
    }
}

impl FromStr for AgeKey {
    type Err = EncryptionError;

    fn from_str(text: &str) -> Result<Self, EncryptionError> {
        text.trim().parse().map(Self).map_err(EncryptionError::Key)
    }
}

impl fmt::Debug for AgeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AgeKey(hidden)")
    }
}

/// The public age key of an agent, as in a Cluster's `status.recipient`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient(Box<age::pq::Recipient>);

impl Recipient {
    /// Returns an age file that only the matching [`AgeKey`] can decrypt.
    ///
    /// # Errors
    /// Fails if the key cannot be used for encryption.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        age::encrypt(&*self.0, plaintext).map_err(|error| EncryptionError::Encrypt(error.to_string()))
    }
}

impl FromStr for Recipient {
    type Err = EncryptionError;

    fn from_str(text: &str) -> Result<Self, EncryptionError> {
        text.parse().map(|recipient| Self(Box::new(recipient))).map_err(EncryptionError::Recipient)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_still_work_after_they_are_stored_as_text() {
        let key = AgeKey::generate();
        let recipient: Recipient = key.recipient().to_string().parse().unwrap();
        let stored: AgeKey = format!("{}\n", key.expose()).parse().unwrap();
        // age encrypts in chunks of 64 KiB.
        for length in [0, 1, 65_535, 65_536, 65_537] {
            let plaintext = vec![b's'; length];
            assert_eq!(stored.decrypt(&recipient.encrypt(&plaintext).unwrap()).unwrap(), plaintext);
        }
        assert!(!format!("{key:?}").contains("SECRET"));
    }

    #[test]
    fn another_key_cannot_decrypt() {
        let ciphertext = AgeKey::generate().recipient().encrypt(b"password").unwrap();
        assert_eq!(AgeKey::generate().decrypt(&ciphertext), Err(EncryptionError::OtherKey));
    }

    #[test]
    fn a_changed_or_truncated_file_is_refused() {
        let key = AgeKey::generate();
        let ciphertext = key.recipient().encrypt(b"password").unwrap();
        for position in (0..ciphertext.len()).rev().step_by(97) {
            let mut changed = ciphertext.clone();
            changed[position] ^= 1;
            assert!(key.decrypt(&changed).is_err(), "changed at {position}");
            assert!(key.decrypt(&ciphertext[..position]).is_err(), "truncated at {position}");
        }
    }

    #[test]
    fn a_private_key_in_place_of_a_recipient_is_not_quoted() {
        let secret = AgeKey::generate().expose();
        assert!(!secret.parse::<Recipient>().unwrap_err().to_string().contains(&secret));
    }
}
