//! Generated passphrases, and age files that they encrypt.
//!
//! A user never chooses a passphrase. Its strength comes from its 125 random bits, so key stretching can be cheap.

use std::fmt;

use age::{scrypt, secrecy::SecretString};

use crate::EncryptionError;

/// The number of characters in a passphrase.
pub const PASSPHRASE_CHARS: usize = 25;
/// Crockford's Base32, which omits the letters that are mistaken for digits.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const GROUP_CHARS: usize = 5;
/// The binary logarithm of scrypt's cost. It is fixed, so that a slow machine accepts the file of a fast one.
const WORK_FACTOR: u8 = 10;

/// A passphrase. `Debug` hides it.
#[derive(Clone)]
pub struct Passphrase(String);

impl Passphrase {
    /// Creates a passphrase from bytes of a secure random source.
    #[must_use]
    pub fn from_random(bytes: [u8; PASSPHRASE_CHARS]) -> Self {
        let letters = bytes.iter().filter_map(|byte| ALPHABET.get(usize::from(byte % 32)));
        Self(letters.copied().map(char::from).collect())
    }

    /// Reads a passphrase as a user has typed it: in either case, and with any separators.
    #[must_use]
    pub fn typed(text: &str) -> Self {
        let letters = text.chars().filter(char::is_ascii_alphanumeric).map(|c| match c.to_ascii_uppercase() {
            'O' => '0',
            'I' | 'L' => '1',
            other => other,
        });
        Self(letters.collect())
    }

    /// Returns the passphrase in groups, for a user to read.
    #[must_use]
    pub fn expose(&self) -> String {
        let groups: Vec<_> = self.0.as_bytes().chunks(GROUP_CHARS).map(String::from_utf8_lossy).collect();
        groups.join("-")
    }

    /// Returns an age file in ASCII armor.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<String, EncryptionError> {
        let mut recipient = scrypt::Recipient::new(SecretString::from(self.expose()));
        recipient.set_work_factor(WORK_FACTOR);
        age::encrypt_and_armor(&recipient, plaintext).map_err(|error| EncryptionError::Encrypt(error.to_string()))
    }

    /// Returns the plaintext of an age file.
    ///
    /// # Errors
    /// Fails if the file is damaged or has another passphrase.
    pub fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let mut identity = scrypt::Identity::new(SecretString::from(self.expose()));
        identity.set_max_work_factor(WORK_FACTOR);
        age::decrypt(&identity, ciphertext).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys | age::DecryptError::DecryptionFailed => EncryptionError::OtherKey,
            _ => EncryptionError::Damaged,
        })
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(hidden)")
    }
}
