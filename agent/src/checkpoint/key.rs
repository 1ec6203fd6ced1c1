//! The key that encrypts the manifests in the checkpoint, and the places where it is stored.
//!
//! The key never comes from a hub, so an agent that restarts while no hub is reachable can still self-heal. If the key
//! is lost, the agent fetches the manifests again, and treats every object as one without a record of its last apply.

use std::{
    fmt,
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::Duration,
};

use anyhow::Context as _;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom as _, SystemRandom},
};
use windlass_engine::RecordKey;
use windlass_model::ids::Digest;
use windlass_transport::secret_files;

use super::CheckpointError;
use crate::cluster::SecretStore;

/// The minimum length of the key material in bytes, which is also the length that is generated.
const MATERIAL_BYTES: usize = 32;
/// The name of the key file in the data folder.
const FILE_NAME: &str = "checkpoint.key";
/// The delay between attempts to read the key from the identity Secret.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The keys that are derived from the agent's key material.
pub(crate) struct CheckpointKey {
    /// The ChaCha20-Poly1305 key for the stored manifests.
    cipher: Box<LessSafeKey>,
    pub(super) records: RecordKey,
}

impl fmt::Debug for CheckpointKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointKey").finish_non_exhaustive()
    }
}

/// Returns the key from the configured file, or else from the identity Secret; `None` if the agent has neither. Waits until the API
/// server answers.
///
/// # Errors
/// The configured file cannot be read or is too short.
pub(crate) async fn external_key(
    file: Option<&Path>,
    secret: Option<&SecretStore>,
) -> anyhow::Result<Option<CheckpointKey>> {
    if let Some(file) = file {
        let key = secret_files::read(file).and_then(|material| CheckpointKey::derive(&material));
        return key.map(Some).with_context(|| {
            format!("cannot use checkpoint_key_file {}; create it with `openssl rand -hex 32`", file.display())
        });
    }
    let Some(secret) = secret else { return Ok(None) };
    let candidate = random::<MATERIAL_BYTES>()?;
    loop {
        match secret.checkpoint_key(&candidate).await {
            Ok(material) => return Ok(Some(CheckpointKey::derive(&material)?)),
            Err(error) => {
                tracing::error!(%error, "cannot read the key that encrypts the agent's stored manifests from the Secret \
                 windlass-agent-identity; retrying")
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl CheckpointKey {
    /// Returns the key for this key material.
    pub(super) fn derive(material: &[u8]) -> io::Result<Self> {
        if material.len() < MATERIAL_BYTES {
            return Err(io::Error::other(format!(
                "the key that encrypts the agent's stored manifests has fewer than {MATERIAL_BYTES} bytes"
            )));
        }
        let bytes = blake3::derive_key("windlass agent checkpoint contents v1", material);
        let key = UnboundKey::new(&CHACHA20_POLY1305, &bytes)
            .map_err(|_| io::Error::other("cannot derive the key that encrypts the agent's stored manifests"))?;
        let records = RecordKey(blake3::derive_key("windlass agent applied records v1", material));
        Ok(Self { cipher: Box::new(LessSafeKey::new(key)), records })
    }

    /// Returns the key in the data folder. A missing or truncated key file is replaced.
    pub(super) fn in_folder(folder: &Path) -> Result<Self, CheckpointError> {
        let path = folder.join(FILE_NAME);
        let material = match secret_files::read(&path) {
            Ok(material) if material.len() >= MATERIAL_BYTES => Ok(material),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => create_key_file(folder, &path),
        };
        let key = material.and_then(|material| Self::derive(&material));
        key.map_err(|error| CheckpointError::Store {
            what: "cannot use the key that encrypts the agent's stored manifests",
            path,
            source: error.into(),
        })
    }

    /// Encrypts a blob and returns the ciphertext, its tag and a random nonce. The result can be decrypted only with
    /// the same `address`.
    pub(super) fn encrypt(&self, address: Digest, content: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = random::<NONCE_LEN>()?;
        let mut encrypted = Vec::with_capacity(content.len().saturating_add(CHACHA20_POLY1305.tag_len() + NONCE_LEN));
        encrypted.extend_from_slice(content);
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(address.0), &mut encrypted)
            .map_err(|_| io::Error::other("the manifest is too large to encrypt"))?;
        encrypted.extend_from_slice(&nonce);
        Ok(encrypted)
    }

    /// Returns the content, or `None` if it was encrypted with another key or for another address.
    pub(super) fn decrypt(&self, address: Digest, mut encrypted: Vec<u8>) -> Option<Vec<u8>> {
        let (ciphertext, nonce) = encrypted.split_last_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self.cipher.open_in_place(nonce, Aad::from(address.0), ciphertext).ok()?.len();
        encrypted.truncate(length);
        Some(encrypted)
    }
}

/// Creates the key file, and syncs it before any content is encrypted with the key.
fn create_key_file(folder: &Path, path: &Path) -> io::Result<Vec<u8>> {
    let material = random::<MATERIAL_BYTES>()?;
    let temporary = path.with_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(&material)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(folder)?.sync_all()?;
    Ok(material.to_vec())
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the operating system provides no random numbers"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_configured_key_file_must_exist_and_be_long_enough() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let load = async || external_key(Some(&path), None).await.map_err(|error| format!("{error:#}"));
        assert!(load().await.unwrap_err().contains("checkpoint_key_file"));
        fs::write(&path, "short").unwrap();
        assert!(load().await.unwrap_err().contains("fewer than 32 bytes"));
        fs::write(&path, [7; 64]).unwrap();
        let encrypted = load().await.unwrap().unwrap().encrypt(Digest::of(b"a"), b"content").unwrap();
        let key = load().await.unwrap().unwrap();
        assert_eq!(key.decrypt(Digest::of(b"b"), encrypted.clone()), None);
        assert_eq!(key.decrypt(Digest::of(b"a"), encrypted), Some(b"content".to_vec()));
    }
}
