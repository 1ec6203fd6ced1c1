//! The agent's long-lived age key, to which Secrets are encrypted.
//!
//! It is stored next to the identity record and not in it, so that it survives a new enrolment, and a downgrade to a
//! version that would drop an unknown field. A stored key is never replaced, because encrypted data depends on it.

use std::io::ErrorKind;

use windlass_encryption::AgeKey;
use windlass_transport::secret_files;

use super::{IdentityStorage, RecordError, write_file};

/// The name of the key file in the data directory.
const FILE: &str = "age.key";

impl IdentityStorage {
    /// Returns the age key, and creates it if there is none.
    pub(crate) async fn age_key(&self) -> Result<AgeKey, RecordError> {
        let stored = match self {
            Self::Folder(folder) => {
                let path = folder.join(FILE);
                let stored = match secret_files::read(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        let key = AgeKey::generate().expose().into_bytes();
                        write_file(folder, FILE, &key).map(|()| key)
                    }
                    stored => stored,
                };
                stored.map_err(|source| RecordError::File { path, source })?
            }
            Self::Secret(secret) => {
                secret.age_key(AgeKey::generate().expose().as_bytes()).await.map_err(RecordError::Secret)?
            }
        };
        String::from_utf8_lossy(&stored).parse().map_err(|error| {
            RecordError::Unreadable(format!(
                "{error}; restore {FILE} (age-key in the identity Secret), or delete it to create a new key"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[tokio::test]
    async fn the_key_is_private_and_is_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (storage, path) = (IdentityStorage::Folder(folder.path().to_owned()), folder.path().join(FILE));
        let first = storage.age_key().await.unwrap().recipient();
        assert_eq!(storage.age_key().await.unwrap().recipient(), first);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, "damaged").unwrap();
        assert!(storage.age_key().await.unwrap_err().to_string().contains(FILE));
        assert_eq!(fs::read(&path).unwrap(), b"damaged");
    }
}
