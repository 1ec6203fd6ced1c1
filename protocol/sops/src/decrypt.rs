//! Decrypts a file and verifies its MAC. No value is returned unless the whole file is authentic.

use std::fmt;

use aes_gcm::{
    AesGcm, KeyInit as _,
    aead::{Aead as _, Payload, consts::U32},
    aes::Aes256,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256, Sha512};
use windlass_formats::hex;

use crate::{
    emit,
    error::SopsError,
    file::{CIPHERTEXT_START, SopsFile},
    metadata::WrappedKey,
    parse::enclosed,
    shamir,
    tree::{Leaf, Scalar, ValueType},
};

/// The key of the encrypted value in which a file lists the namespaces that may receive its values.
///
/// `metadata.namespace` cannot serve this purpose. The MAC covers the concatenated values but neither the keys of unencrypted
/// values nor their boundaries, so that field can be renamed or shortened without a key.
pub const NAMESPACES_KEY: &str = "windlass_namespaces";

/// SOPS uses nonces of 32 bytes.
type Cipher = AesGcm<Aes256, U32>;

/// A set of private keys.
pub trait DataKeys: fmt::Debug + Send + Sync {
    /// Returns the content of a wrapped key, or `None` if none of the private keys decrypts it.
    fn unwrap_key(&self, key: &WrappedKey) -> Option<Vec<u8>>;
}

/// A file whose MAC has been verified. `Debug` hides the values.
pub struct DecryptedFile {
    pub(crate) file: SopsFile,
    pub(crate) values: Vec<Scalar>,
    /// The values of [`NAMESPACES_KEY`].
    namespaces: Vec<String>,
}

impl fmt::Debug for DecryptedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DecryptedFile").field("file", &self.file).finish_non_exhaustive()
    }
}

impl SopsFile {
    /// Decrypts every value with any of `keys`, and verifies the MAC.
    ///
    /// # Errors
    /// Fails if no key fits, or if the file was changed after encryption.
    pub fn decrypt(&self, keys: &[&dyn DataKeys]) -> Result<DecryptedFile, SopsError> {
        self.decrypt_if(keys, |_| Ok(()))
    }

    /// Decrypts the values of [`NAMESPACES_KEY`], and the rest of the file only if `check` accepts them.
    pub(crate) fn decrypt_if(
        &self,
        keys: &[&dyn DataKeys],
        check: impl Fn(&[String]) -> Result<(), SopsError>,
    ) -> Result<DecryptedFile, SopsError> {
        let metadata = &self.metadata;
        let cipher = Cipher::new_from_slice(&self.data_key(keys)?).map_err(|_| invalid_data_key())?;
        let decrypt = |leaf: &Leaf| match leaf.is_encrypted() {
            true => open(&cipher, &leaf.stored.text(), &leaf.path).ok_or_else(|| SopsError::Value(leaf.field())),
            false => Ok(leaf.stored.clone()),
        };
        let is_binding = |leaf: &&Leaf| leaf.is_encrypted() && leaf.path.rsplit(':').nth(1) == Some(NAMESPACES_KEY);
        let lists = self.leaves.iter().filter(is_binding).map(|leaf| Ok(decrypt(leaf)?.text().into_owned()));
        let namespaces = lists.collect::<Result<Vec<_>, SopsError>>()?;
        check(&namespaces)?;
        let mut hash = Sha512::new();
        if metadata.is_mac_only_encrypted {
            hash.update(Sha256::digest(b"sops"));
        }
        let mut values = Vec::with_capacity(self.leaves.len());
        for leaf in &self.leaves {
            let value = decrypt(leaf)?;
            if leaf.is_encrypted() || !metadata.is_mac_only_encrypted {
                hash.update(&value.bytes);
            }
            values.push(value);
        }
        let stored = open(&cipher, &metadata.mac, &metadata.last_modified).ok_or(SopsError::Mac)?;
        // Comparing digests keeps the time independent of the length of the common prefix.
        if Sha256::digest(&stored.bytes) != Sha256::digest(hex::encode(&hash.finalize()).to_ascii_uppercase()) {
            return Err(SopsError::Mac);
        }
        Ok(DecryptedFile { file: self.clone(), values, namespaces })
    }

    fn data_key(&self, keys: &[&dyn DataKeys]) -> Result<Vec<u8>, SopsError> {
        let unwrap = |wrapped: &WrappedKey| keys.iter().find_map(|keys| keys.unwrap_key(wrapped));
        let needed = self.metadata.threshold.unwrap_or(1);
        let groups = self.metadata.groups.iter();
        let mut shares: Vec<Vec<u8>> = groups.filter_map(|group| group.iter().find_map(unwrap)).take(needed).collect();
        if shares.len() < needed {
            let mut recipients = self.metadata.describe_recipients();
            if self.metadata.threshold.is_some() {
                recipients.push_str(&format!("; it needs keys of {needed} key groups, and has {}", shares.len()));
            }
            return Err(SopsError::NoKey(recipients));
        }
        if self.metadata.threshold.is_some() { shamir::combine(&shares) } else { shares.pop() }
            .ok_or_else(invalid_data_key)
    }
}

fn invalid_data_key() -> SopsError {
    SopsError::Malformed("its data key is invalid".to_owned())
}

/// Decrypts `ENC[AES256_GCM,data:...,iv:...,tag:...,type:...]`.
fn open(cipher: &Cipher, stored: &str, path: &str) -> Option<Scalar> {
    let (data, rest) = enclosed(stored, CIPHERTEXT_START, "]")?.split_once(",iv:")?;
    let (nonce, rest) = rest.split_once(",tag:")?;
    let (tag, type_name) = rest.split_once(",type:")?;
    let value_type = match type_name {
        "str" | "bytes" => ValueType::Text,
        "int" => ValueType::Integer,
        "float" => ValueType::Float,
        "bool" => ValueType::Boolean,
        "time" => ValueType::Time,
        _ => return None,
    };
    let nonce: [u8; 32] = STANDARD.decode(nonce).ok()?.try_into().ok()?;
    let sealed = [STANDARD.decode(data).ok()?, STANDARD.decode(tag).ok()?].concat();
    let bytes = cipher.decrypt(&nonce.into(), Payload { msg: &sealed, aad: path.as_bytes() }).ok()?;
    let value = Scalar { value_type, bytes };
    // The type is not authenticated, so it must at least fit the value.
    let fits = match value_type {
        ValueType::Text | ValueType::Time => true,
        ValueType::Integer => value.text().parse::<i128>().is_ok(),
        ValueType::Float => value.text().parse::<f64>().is_ok(),
        ValueType::Boolean => ["true", "false"].iter().any(|word| value.text().eq_ignore_ascii_case(word)),
    };
    fits.then_some(value)
}

impl DecryptedFile {
    /// Returns the decrypted file in its own format, without comments.
    #[must_use]
    pub fn content(&self) -> Vec<u8> {
        emit::file(&self.file, &self.values)
    }

    /// Returns the values that were encrypted, for removing them from messages.
    pub fn secret_values(&self) -> impl Iterator<Item = String> {
        let pairs = self.file.leaves.iter().zip(&self.values);
        pairs.filter(|(leaf, _)| leaf.is_encrypted()).map(|(_, value)| value.text().into_owned())
    }

    /// Checks that the file's [`NAMESPACES_KEY`] permits a namespace. A file without it passes unless `is_required`.
    ///
    /// # Errors
    /// Fails if the namespace is not permitted.
    pub fn check_namespace(&self, namespace: &str, is_required: bool) -> Result<(), SopsError> {
        check_namespace(&self.namespaces, namespace, is_required)
    }
}

pub(crate) fn check_namespace(lists: &[String], namespace: &str, is_required: bool) -> Result<(), SopsError> {
    if lists.is_empty() {
        return if is_required { Err(SopsError::Unbound) } else { Ok(()) };
    }
    let matches = |entry: &str| match entry.strip_suffix('*') {
        Some(start) => namespace.starts_with(start),
        None => !entry.is_empty() && entry == namespace,
    };
    let is_permitted = lists.iter().flat_map(|list| list.split(',')).map(str::trim).any(matches);
    if is_permitted { Ok(()) } else { Err(SopsError::Namespace(namespace.to_owned())) }
}
