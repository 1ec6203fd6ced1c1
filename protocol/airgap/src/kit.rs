//! The kit: an ordinary export with the files that start a site which has no agent yet.
//!
//! ```text
//! windlass-agent           the agent's binary
//! windlass-agent.service   its systemd unit
//! kit.age                  the KitSecrets, encrypted with a passphrase
//! SHA256SUMS               the checksums of all files; written last
//! ```
//!
//! Until the site's first report, the hub has the kit's ID in place of an agent key. Invariant: that ID is the fingerprint
//! of no key, so a kit can neither sign a report nor open a session. Its key only vouches for an agent's own key.

use std::{
    fmt,
    fs::{self, File},
    io::{self, ErrorKind, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use windlass_encryption::{AgeKey, EncryptionError, Passphrase};
use windlass_formats::hex;
use windlass_model::ids::Digest;
use windlass_transport::identity::{IdentityError, KeyMaterial, SubjectKey};

use crate::export::locate;

pub const BINARY_FILE: &str = "windlass-agent";
pub const UNIT_FILE: &str = "windlass-agent.service";
pub const CHECKSUMS_FILE: &str = "SHA256SUMS";
const SECRETS_FILE: &str = "kit.age";
/// The files and directories that [`CHECKSUMS_FILE`] covers. The drive may contain others.
const COVERED: [&str; 7] = [BINARY_FILE, UNIT_FILE, SECRETS_FILE, "contents.txt", "sites", "parts", "images"];
/// The maximum size of [`SECRETS_FILE`] in bytes.
const SECRETS_BYTES_MAX: u64 = 64 << 10;
/// The maximum size of [`BINARY_FILE`], which is verified in memory.
const BINARY_BYTES_MAX: u64 = 1 << 30;
/// The default address of the built-in registry, which other machines cannot reach.
pub const REGISTRY_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7445);
const READ_BYTES: usize = 256 << 10;
const PURPOSE: &str = "kit installation";
/// The name of a variable that only agents with `install` read. It lacks its first letter, so that other binaries lack the name.
const AGENT_MARKER: &[u8] = b"INDLASS_AGENT_LISTEN_REGISTRY";

/// The reason why a kit cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum KitError {
    #[error("cannot access {}: {cause}", path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error(
        "{} is not a complete kit, because it has no {SECRETS_FILE}: pass the directory that `windlass airgap kit` \
         wrote, or run `windlass-agent import` for an export",
        directory.display()
    )]
    NotAKit { directory: PathBuf },
    #[error("the passphrase is not the one that `windlass airgap kit` printed for this kit")]
    WrongPassphrase,
    #[error("{0} is damaged or was changed: copy the drive again, and verify its checksum")]
    Damaged(&'static str),
    #[error(transparent)]
    Key(#[from] IdentityError),
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
}

/// The private keys of a kit. `Debug` hides them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KitKeys {
    /// The key that signs a [`KitClaim`], as PKCS#8 PEM.
    signing_key: String,
    /// The key to which the Secrets and group keys in the kit's export are encrypted.
    age_key: String,
}

/// The content of a kit that its passphrase encrypts and authenticates.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KitSecrets {
    pub cluster: String,
    pub cluster_uid: String,
    pub root_pin: String,
    pub keys: KitKeys,
    /// The digests of the kit's binary and unit.
    pub binary: Digest,
    pub unit: Digest,
    /// The address in the nodes' settings that were printed with the kit. Older kits came without settings.
    #[serde(default)]
    pub registry: Option<SocketAddr>,
}

/// The evidence in a report that its agent was installed from a kit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KitClaim {
    /// A certificate signing request in Base64, which contains the kit's public key.
    signing_request: String,
    /// The kit's signature of the fingerprint of the agent's key, in Base64.
    signature: String,
}

/// Returns whether a binary is an agent that knows kits. It may be for another architecture, so it cannot be asked.
#[must_use]
pub fn knows_kits(binary: &[u8]) -> bool {
    binary.split(|byte| *byte == b'W').skip(1).any(|rest| rest.starts_with(AGENT_MARKER))
}

fn kit_id(key: &SubjectKey) -> Digest {
    Digest::of(&[b"windlass kit\0".as_slice(), key.digest().as_slice()].concat())
}

impl KitKeys {
    pub fn generate() -> Result<Self, KitError> {
        Ok(Self { signing_key: KeyMaterial::generate()?.expose_pem(), age_key: AgeKey::generate().expose() })
    }

    /// Returns the ID by which the hub and the index of an export name the kit.
    pub fn id(&self) -> Result<Digest, KitError> {
        Ok(kit_id(&KeyMaterial::from_pem(&self.signing_key)?.public()))
    }

    pub fn age_key(&self) -> Result<AgeKey, KitError> {
        Ok(self.age_key.parse()?)
    }

    /// Returns the password of a new site's built-in registry. It reveals nothing about the keys.
    #[must_use]
    pub fn registry_password(&self) -> String {
        Digest::of(format!("windlass registry\0{}", self.signing_key).as_bytes()).to_string()
    }

    /// Returns the claim for the agent whose key has this fingerprint.
    pub fn claim(&self, agent_key: &Digest) -> Result<KitClaim, KitError> {
        let key = KeyMaterial::from_pem(&self.signing_key)?;
        Ok(KitClaim {
            signing_request: STANDARD.encode(key.signing_request()?),
            signature: STANDARD.encode(key.sign(PURPOSE, &agent_key.0)?),
        })
    }
}

impl fmt::Debug for KitKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KitKeys(hidden)")
    }
}

impl KitClaim {
    /// Returns the ID of the kit, or `None` if the claim was not made for the agent key with this fingerprint.
    #[must_use]
    pub fn verify(&self, agent_key: &Digest) -> Option<Digest> {
        let key = SubjectKey::from_signing_request(&STANDARD.decode(&self.signing_request).ok()?).ok()?;
        key.verify(PURPOSE, &agent_key.0, &STANDARD.decode(&self.signature).ok()?).then(|| kit_id(&key))
    }
}

/// The files of a kit in addition to its export.
#[derive(Debug)]
pub struct Kit {
    pub secrets: KitSecrets,
    pub binary: Vec<u8>,
    pub unit: String,
}

impl Kit {
    /// Adds the files to the finished export in `directory`, and returns the SHA-256 checksum of [`CHECKSUMS_FILE`].
    pub fn write(&self, directory: &Path, passphrase: &Passphrase) -> Result<String, KitError> {
        // Serializing a struct of strings cannot fail.
        let secrets = passphrase.encrypt(&serde_json::to_vec(&self.secrets).unwrap_or_default())?;
        write_binary(directory, &self.binary)?;
        write_file(&directory.join(UNIT_FILE), self.unit.as_bytes())?;
        write_file(&directory.join(SECRETS_FILE), secrets.as_bytes())?;
        let checksums = checksums(directory)?;
        write_file(&directory.join(CHECKSUMS_FILE), checksums.as_bytes())?;
        // Some file systems cannot flush a directory.
        let _ = File::open(directory).and_then(|opened| opened.sync_all());
        Ok(hex::encode(&Sha256::digest(checksums.as_bytes())))
    }

    /// Checks that `directory` has a kit, so that no user types a passphrase in vain.
    pub fn check_present(directory: &Path) -> Result<(), KitError> {
        let is_present = locate(directory, SECRETS_FILE).is_file();
        is_present.then_some(()).ok_or_else(|| KitError::NotAKit { directory: directory.to_owned() })
    }

    /// Reads the files, and checks that they are the ones that the kit was made with.
    pub fn open(directory: &Path, passphrase: &Passphrase) -> Result<Self, KitError> {
        Self::check_present(directory)?;
        let encrypted = read_text(directory, SECRETS_FILE)?;
        let json = passphrase.decrypt(encrypted.as_bytes()).map_err(|error| match error {
            EncryptionError::OtherKey => KitError::WrongPassphrase,
            _ => KitError::Damaged(SECRETS_FILE),
        })?;
        let secrets: KitSecrets = serde_json::from_slice(&json).map_err(|_| KitError::Damaged(SECRETS_FILE))?;
        let (binary, unit) = (read_binary(directory, secrets.binary)?, read_text(directory, UNIT_FILE)?);
        if Digest::of(unit.as_bytes()) != secrets.unit {
            return Err(KitError::Damaged(UNIT_FILE));
        }
        Ok(Self { secrets, binary, unit })
    }
}

/// Adds an agent's binary to a kit or an export, and returns its SHA-256 checksum.
pub fn write_binary(directory: &Path, binary: &[u8]) -> Result<String, KitError> {
    write_file(&directory.join(BINARY_FILE), binary)?;
    // FAT has no permissions. The manual describes how to run the binary from such a drive.
    let _ = fs::set_permissions(directory.join(BINARY_FILE), fs::Permissions::from_mode(0o755));
    Ok(hex::encode(&Sha256::digest(binary)))
}

/// Returns the agent's binary in a kit or an export, if it has this digest.
pub fn read_binary(directory: &Path, digest: Digest) -> Result<Vec<u8>, KitError> {
    let (path, mut binary) = (locate(directory, BINARY_FILE), Vec::new());
    File::open(&path).and_then(|file| file.take(BINARY_BYTES_MAX).read_to_end(&mut binary)).map_err(failed(&path))?;
    if Digest::of(&binary) == digest { Ok(binary) } else { Err(KitError::Damaged(BINARY_FILE)) }
}

/// Returns a text file without the carriage returns that a transfer in text mode adds.
fn read_text(directory: &Path, name: &str) -> Result<String, KitError> {
    let (path, mut bytes) = (locate(directory, name), Vec::new());
    File::open(&path).and_then(|file| file.take(SECRETS_BYTES_MAX).read_to_end(&mut bytes)).map_err(failed(&path))?;
    Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n"))
}

/// Returns the checksums of the kit's files in the format of `sha256sum`.
fn checksums(directory: &Path) -> Result<String, KitError> {
    let (mut pending, mut lines) = (Vec::from(COVERED.map(PathBuf::from)), Vec::new());
    while let Some(name) = pending.pop() {
        let path = directory.join(&name);
        match fs::symlink_metadata(&path) {
            // A site whose workloads need no images has no directory for them.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(cause) => return Err(KitError::Io { path, cause }),
            Ok(found) if found.is_dir() => {
                for entry in fs::read_dir(&path).map_err(failed(&path))? {
                    pending.push(name.join(entry.map_err(failed(&path))?.file_name()));
                }
            }
            Ok(_) => lines.push((name, checksum(&path).map_err(failed(&path))?)),
        }
    }
    lines.sort();
    Ok(lines.iter().map(|(name, sum)| format!("{sum}  {}\n", name.display())).collect())
}

fn checksum(path: &Path) -> io::Result<String> {
    let (mut file, mut hasher, mut buffer) = (File::open(path)?, Sha256::new(), vec![0; READ_BYTES]);
    loop {
        let count = file.read(&mut buffer)?;
        match buffer.get(..count).filter(|chunk| !chunk.is_empty()) {
            Some(chunk) => hasher.update(chunk),
            None => return Ok(hex::encode(&hasher.finalize())),
        }
    }
}

fn write_file(path: &Path, content: &[u8]) -> Result<(), KitError> {
    let mut file = File::create(path).map_err(failed(path))?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(failed(path))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> KitError {
    move |cause| KitError::Io { path: path.to_owned(), cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_names_its_kit_only_for_its_agent() {
        let (keys, agent) = (KitKeys::generate().unwrap(), Digest::of(b"agent"));
        let claim = keys.claim(&agent).unwrap();
        assert_eq!(claim.verify(&agent), Some(keys.id().unwrap()));
        assert_eq!(claim.verify(&Digest::of(b"another agent")), None);
        let fingerprint = Digest(KeyMaterial::from_pem(&keys.signing_key).unwrap().public().digest());
        assert_ne!(keys.id().unwrap(), fingerprint, "the kit's key could sign reports");
    }

    #[test]
    fn a_kit_opens_only_unchanged_and_with_its_passphrase() {
        let directory = tempfile::tempdir().unwrap();
        let (path, passphrase) = (directory.path(), Passphrase::from_random([1; 25]));
        assert!(matches!(Kit::open(path, &passphrase), Err(KitError::NotAKit { .. })));
        let secrets = KitSecrets {
            cluster: "plant".to_owned(),
            cluster_uid: "uid".to_owned(),
            root_pin: "pin".to_owned(),
            keys: KitKeys::generate().unwrap(),
            binary: Digest::of(b"binary"),
            unit: Digest::of(b"unit\n"),
            registry: None,
        };
        Kit { secrets, binary: b"binary".to_vec(), unit: "unit\n".to_owned() }.write(path, &passphrase).unwrap();
        assert!(matches!(Kit::open(path, &Passphrase::from_random([2; 25])), Err(KitError::WrongPassphrase)));

        fs::remove_file(path.join(UNIT_FILE)).unwrap();
        fs::write(path.join(UNIT_FILE.to_uppercase()), "unit\r\n").unwrap();
        let typed = Passphrase::typed(&passphrase.expose().replace('1', "l").replace('-', " "));
        assert_eq!(Kit::open(path, &typed).unwrap().unit, "unit\n");
        fs::write(path.join(BINARY_FILE), "another").unwrap();
        assert!(matches!(Kit::open(path, &passphrase), Err(KitError::Damaged(BINARY_FILE))));
    }
}
