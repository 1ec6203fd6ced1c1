//! This hub's certificates and keys: the root certificate authority, the hub's issuing key (an intermediate CA), and
//! the operator key that encrypts private keys on disk.
//!
//! The replicated state defines which roots are trusted. The local files are a copy that lets the hub reconnect to the
//! other hubs after a restart. [`Trust::follow`] keeps them up to date.

mod listeners;
mod rekeying;
mod root;
mod rotation;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use windlass_formats::{hex, time::Millis};
use windlass_hub_core::state::{KeyId, TrustRecord};
use windlass_model::ids::Digest;
use windlass_store::disk;
use windlass_transport::{
    identity::{
        HubNames, Identity, IdentityError, IssuingAuthority, KeyMaterial, RootPin, SubjectKey, TrustBundle,
        TrustDomain, TrustDomainName, Validity,
    },
    secret_files,
    subjects::first_validity,
};

pub use self::root::{change_key, root_material};
pub use self::{
    listeners::{Listeners, follow_trust_bundle},
    rekeying::StoredKeys,
    root::{SigningRoot, TrustMaterial},
    rotation::{RotationError, begin, finish, is_rotating, unready_clusters, with_earlier_roots},
};
use crate::{
    replica::millis,
    sealing::{OPERATOR_KEY_BYTES, SealError, Sealer, sealed_with},
};

/// Maximum time by which an agent certificate's validity is backdated, to tolerate clock skew on agents. Backdating is also
/// limited to half the lifetime, so that a short-lived certificate is not due for renewal immediately.
const BACKDATE_MAX: Millis = Millis::from_secs(24 * 3600);
/// Lifetime of a root certificate. It should be rotated long before it expires.
const ROOT_LIFE: Millis = Millis::from_secs(10 * 365 * 24 * 3600);
/// Name of the file with the encrypted root key, on the hub that created the root. It is also the associated data for
/// that encryption.
const ROOT_KEY_FILE: &str = "root.key.sealed";
/// Lifetime of the certificate for a hub's issuing key (its intermediate CA).
const ISSUER_LIFE: Millis = Millis::from_secs(5 * 365 * 24 * 3600);
/// How long a hub's own certificate is valid both before and after it is issued. This tolerates a clock that is a
/// year off. The total stays below 825 days, the most that some clients accept.
const HUB_LIFE: Millis = Millis::from_secs(400 * 24 * 3600);

/// The part of the hub's configuration that concerns keys and certificates.
#[derive(Clone, Debug)]
pub struct TrustConfig {
    /// The hub's data directory.
    pub data: PathBuf,
    /// The file with the operator keys.
    pub operator_key_file: PathBuf,
    /// The lifetime of the certificates that this hub issues to agents.
    pub agent_certificate: Duration,
}

/// This hub's issuing key and trusted root certificates. They can be replaced while the hub runs.
#[derive(Debug)]
pub struct Trust {
    folder: PathBuf,
    agent_life: Millis,
    keys: RwLock<Arc<Keys>>,
    /// The expiry of the newest TLS certificate that was issued for this hub, in Unix seconds.
    hub_expiry: AtomicU64,
    /// The start of that certificate's validity, in Unix seconds.
    hub_start: AtomicU64,
}

/// Name of the administrator's kubeconfig file in the data directory.
pub const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";
/// Name of the file with this hub's encrypted issuing key.
const ISSUER_KEY_FILE: &str = "issuer.key.sealed";

/// The issuing key and root certificates, which are replaced together when the root is rotated.
#[derive(Debug)]
struct Keys {
    issuer: IssuingAuthority,
    bundle: TrustBundle,
    pin: RootPin,
    /// The current root cross-signed by the previous root, for clients that trust only the previous one, followed by
    /// the certificates of [`with_earlier_roots`]. Empty before the first rotation.
    cross: String,
    /// The earliest expiry of a root certificate, in Unix seconds. The hub checks it every second.
    root_expiry: Option<u64>,
    /// The same for the chain of the issuing key.
    issuer_expiry: Option<u64>,
}

/// The key with which this hub signs files for sites that never connect, and the certificates that verify it.
#[derive(Debug)]
pub struct FileSigner {
    pub key: KeyMaterial,
    /// The certificate of `key`, followed by its root and the earlier roots, in PEM.
    pub chain: String,
    /// The roots that are trusted now, in PEM.
    pub roots: String,
}

/// An error from creating, reading or writing keys or certificates.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("cannot {action} {}: {cause}", path.display())]
    Io { action: &'static str, path: PathBuf, cause: std::io::Error },
    #[error("operator key {}: {message}", path.display())]
    OperatorKey {
        path: PathBuf,
        /// A description of the problem and how to fix it.
        message: String,
    },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A private key cannot be encrypted or decrypted.
    #[error("{}: {cause}", path.display())]
    Seal { path: PathBuf, cause: SealError },
}

impl Trust {
    /// Creates the root certificate and this hub's issuing key for a new hub cluster. `random` supplies serial numbers.
    ///
    /// # Errors
    /// Returns [`TrustError`] if a key or certificate cannot be created or written.
    pub fn create(
        config: &TrustConfig,
        sealer: &Sealer,
        trust_domain: &str,
        node: u64,
        now: Millis,
        mut random: impl FnMut() -> u128,
    ) -> Result<Self, TrustError> {
        let name = TrustDomainName::new(trust_domain)?;
        let root = TrustDomain::create(&name, KeyMaterial::generate()?, random(), authority_validity(now, ROOT_LIFE)?)?;
        let issuer_key = KeyMaterial::generate()?;
        let chain =
            root.sign_issuer(&issuer_key.public(), &node.to_string(), random(), authority_validity(now, ISSUER_LIFE)?)?;
        let folder = folder(config);
        make_folder(&folder)?;
        write_sealed(sealer, &folder.join(ROOT_KEY_FILE), &root.key().expose_pem())?;
        Self::adopt(config, sealer, &issuer_key, &chain, root.certificate_pem())?;
        Self::load(config, sealer)
    }

    /// Writes this hub's issuing key, its certificate chain and the trusted roots (both PEM) to the data directory.
    ///
    /// # Errors
    /// Returns [`TrustError`] if a file cannot be written.
    pub fn adopt(
        config: &TrustConfig,
        sealer: &Sealer,
        issuer_key: &KeyMaterial,
        chain: &str,
        roots: &str,
    ) -> Result<(), TrustError> {
        let folder = folder(config);
        make_folder(&folder)?;
        write_sealed(sealer, &folder.join(ISSUER_KEY_FILE), &issuer_key.expose_pem())?;
        write_private(&folder.join("root.pem"), roots.as_bytes())?;
        write_private(&folder.join("issuer.pem"), chain.as_bytes())
    }

    /// Creates a new issuing key for this hub, signed by the root from a restored backup.
    ///
    /// # Errors
    /// Returns [`TrustError`] if the root key cannot be decrypted or a file cannot be written.
    pub fn restore(
        config: &TrustConfig,
        sealer: &Sealer,
        root: &TrustRecord,
        node: u64,
        now: Millis,
        serial: u128,
    ) -> Result<Self, TrustError> {
        let key = KeyMaterial::generate()?;
        let chain = SigningRoot::open(root, sealer)?.sign_issuer(&key.public(), node, serial, now)?;
        Self::adopt(config, sealer, &key, &chain, &root.roots)?;
        Self::load(config, sealer)
    }

    /// Reads the root certificate and the encrypted root key from disk, for storing in the state of a new hub cluster.
    ///
    /// # Errors
    /// Returns [`TrustError::Io`] if the files are missing, which is the case unless this hub created the root.
    pub fn founding_record(config: &TrustConfig) -> Result<TrustRecord, TrustError> {
        let folder = folder(config);
        let read = |name: &str| {
            let path = folder.join(name);
            fs::read(&path).map_err(io("read", &path))
        };
        let roots = String::from_utf8_lossy(&read("root.pem")?).into_owned();
        Ok(TrustRecord { version: 1, roots, sealed_root_key: read(ROOT_KEY_FILE)?, cross: String::new() })
    }

    /// Returns the fingerprint of this hub's issuing key.
    #[must_use]
    pub fn issuer_digest(&self) -> Digest {
        Digest(self.keys().issuer.key().public().digest())
    }

    /// Loads this hub's issuing key and trusted roots from the data directory.
    ///
    /// # Errors
    /// Returns [`TrustError`] if a file is missing or encrypted with an operator key that this hub does not have.
    pub fn load(config: &TrustConfig, sealer: &Sealer) -> Result<Self, TrustError> {
        let folder = folder(config);
        let keys = Keys::load(&folder, sealer)?;
        let agent_life = millis(config.agent_certificate);
        Ok(Self {
            folder,
            agent_life,
            keys: RwLock::new(Arc::new(keys)),
            hub_expiry: AtomicU64::new(0),
            hub_start: AtomicU64::new(0),
        })
    }

    /// Returns the ID of the operator key that encrypts this hub's private keys on disk.
    ///
    /// # Errors
    /// Returns [`TrustError`] if the issuing key file cannot be read.
    pub fn sealed_with(&self) -> Result<KeyId, TrustError> {
        let path = self.folder.join(ISSUER_KEY_FILE);
        let sealed = fs::read(&path).map_err(io("read", &path))?;
        sealed_with(&sealed).ok_or(TrustError::Seal { path, cause: SealError::Damaged })
    }

    /// Re-encrypts this hub's private key files with the operator key `key`. The issuing key is written last, because
    /// [`Self::sealed_with`] uses it to report which key encrypts the disk.
    ///
    /// # Errors
    /// Returns [`TrustError`] if a file cannot be read or written.
    fn reseal(&self, sealer: &Sealer, key: KeyId) -> Result<(), TrustError> {
        // Only the hub that created the root has a root key file.
        for path in
            [ROOT_KEY_FILE, ISSUER_KEY_FILE].map(|name| self.folder.join(name)).into_iter().filter(|it| it.exists())
        {
            let sealed = fs::read(&path).map_err(io("read", &path))?;
            let seal = |cause| TrustError::Seal { path: path.clone(), cause };
            write_private(&path, &sealer.reseal(key, context(&path).as_bytes(), &sealed).map_err(seal)?)?;
        }
        Ok(())
    }

    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Issues a new TLS certificate and key for this hub's listeners, valid for the host names in `names`.
    ///
    /// # Errors
    /// Returns [`TrustError::Identity`] if a name is not valid in a certificate.
    pub fn hub_identity(&self, node: u64, names: &[String], now: Millis, serial: u128) -> Result<Identity, TrustError> {
        let keys = self.keys();
        let key = KeyMaterial::generate()?;
        let names = HubNames::new(names)?;
        let validity = Validity::new(now.since(HUB_LIFE).as_secs(), now.plus(HUB_LIFE).as_secs())?;
        let chain = keys.issuer.issue_hub(&key.public(), &node.to_string(), &names, serial, validity)?;
        let identity = Identity::new(&keys.presented_chain(&chain), key)?;
        self.hub_expiry.store(identity.describe().not_after_unix, Ordering::Relaxed);
        self.hub_start.store(identity.describe().not_before_unix, Ordering::Relaxed);
        Ok(identity)
    }

    /// Returns whether the hub's own certificate expires within half of [`HUB_LIFE`].
    pub(crate) fn is_renewal_due(&self, now: Millis) -> bool {
        self.hub_expiry.load(Ordering::Relaxed) <= now.as_secs().saturating_add(HUB_LIFE.as_secs() / 2)
    }

    /// Returns whether the hub's own certificate is not valid yet, although one that is issued at `now` would be.
    pub(crate) fn is_premature(&self, now: Millis) -> bool {
        now.as_secs() < self.hub_start.load(Ordering::Relaxed) && is_valid_at(self.keys().bundle.pem(), now)
    }

    /// Returns the name and the expiry in Unix seconds of each certificate that this hub depends on.
    #[must_use]
    pub fn expiries(&self) -> [(&'static str, Option<u64>); 3] {
        let keys = self.keys();
        [
            ("root", keys.root_expiry),
            ("issuer", keys.issuer_expiry),
            ("hub", Some(self.hub_expiry.load(Ordering::Relaxed)).filter(|expiry| *expiry > 0)),
        ]
    }

    /// Issues a certificate for an agent's public key and returns the chain (PEM).
    ///
    /// # Errors
    /// Returns [`TrustError::Identity`] if the cluster name is not valid in a certificate.
    pub fn agent_certificate(
        &self,
        key: &SubjectKey,
        cluster: &str,
        uid: &str,
        serial: [u8; 16],
        now: Millis,
    ) -> Result<String, TrustError> {
        let validity = validity(now, self.agent_life)?;
        Ok(self.keys().issuer.issue_agent(key, cluster, uid, u128::from_be_bytes(serial), validity)?)
    }

    /// Returns this hub's issuing key and certificates, for signing a file.
    #[must_use]
    pub fn file_signer(&self) -> FileSigner {
        let keys = self.keys();
        let roots = keys.bundle.pem().to_owned();
        let chain = format!("{}{}{roots}", keys.issuer.chain_pem(), keys.cross);
        FileSigner { key: keys.issuer.key().clone(), chain, roots }
    }

    /// Returns the lifetime of newly issued agent certificates.
    #[must_use]
    pub fn agent_life(&self) -> Duration {
        Duration::from_millis(self.agent_life.0)
    }

    #[must_use]
    pub fn bundle(&self) -> TrustBundle {
        self.keys().bundle.clone()
    }

    /// Returns the fingerprint of the current root, with which a new agent verifies the hub before it has the trust
    /// bundle.
    #[must_use]
    pub fn pin(&self) -> RootPin {
        self.keys().pin
    }
}

/// Loads the operator key file. If the file does not exist and `create` contains a key, writes that key to it first.
///
/// # Errors
/// Returns [`TrustError::OperatorKey`] if the file is missing or invalid.
pub fn operator_key(config: &TrustConfig, create: Option<[u8; OPERATOR_KEY_BYTES]>) -> Result<Arc<Sealer>, TrustError> {
    let path = &config.operator_key_file;
    if let (Some(key), false) = (create, path.exists()) {
        if let Some(parent) = path.parent() {
            make_folder(parent)?;
        }
        let text = hex::encode(&key);
        write_private(path, format!("{text}\n").as_bytes())?;
    }
    let sealer = keys_in_file(path)?;
    rekeying::load_previous_keys(config, &sealer)?;
    Ok(Arc::new(sealer))
}

/// Loads only the keys in an operator key file, without the older keys that a hub keeps during a rotation.
///
/// # Errors
/// Returns [`TrustError::OperatorKey`] if the file is missing or invalid.
pub fn keys_in_file(path: &Path) -> Result<Sealer, TrustError> {
    let bad = |message: String| TrustError::OperatorKey { path: path.to_owned(), message };
    Sealer::parse(&read_key_file(path)?).map_err(|error| bad(error.to_string()))
}

/// Reads the operator key file.
fn read_key_file(path: &Path) -> Result<String, TrustError> {
    let bad = |message: String| TrustError::OperatorKey { path: path.to_owned(), message };
    secret_files::read_to_string(path).map_err(|error| {
        bad(format!(
            "cannot read the file: {error}; the hub needs this key to decrypt its data, so pass the correct path \
             with --operator-key-file"
        ))
    })
}

/// Atomically and durably writes a file with mode 0600.
///
/// # Errors
/// Returns [`TrustError::Io`] if a file operation fails.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), TrustError> {
    let temporary = path.with_extension("tmp");
    let mut file = disk::create_private(&temporary).map_err(io("write", &temporary))?;
    file.write_all(content).map_err(io("write", &temporary))?;
    file.sync_all().map_err(io("sync", &temporary))?;
    fs::rename(&temporary, path).map_err(io("rename", path))?;
    // Sync the directory, or a power failure could undo the rename.
    match path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => disk::sync_directory(parent).map_err(|error| io("sync", parent)(std::io::Error::other(error))),
        None => Ok(()),
    }
}

fn make_folder(folder: &Path) -> Result<(), TrustError> {
    disk::create_directory(folder).map_err(|error| io("create", folder)(std::io::Error::other(error)))
}

fn write_sealed(sealer: &Sealer, path: &Path, content: &str) -> Result<(), TrustError> {
    let sealed = sealer
        .seal(context(path).as_bytes(), content.as_bytes())
        .map_err(|cause| TrustError::Seal { path: path.to_owned(), cause })?;
    write_private(path, &sealed)
}

fn read_sealed(sealer: &Sealer, path: &Path) -> Result<String, TrustError> {
    let sealed = fs::read(path).map_err(io("read", path))?;
    let seal = |cause| TrustError::Seal { path: path.to_owned(), cause };
    let content = sealer.open(context(path).as_bytes(), &sealed).map_err(seal)?;
    String::from_utf8(content).map_err(|_| seal(SealError::Damaged))
}

/// Returns the associated data for an encrypted key file. Using the file name prevents one key file from being
/// substituted for another.
fn context(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn folder(config: &TrustConfig) -> PathBuf {
    config.data.join("trust")
}

fn validity(now: Millis, life: Millis) -> Result<Validity, IdentityError> {
    let backdate = BACKDATE_MAX.min(Millis(life.0 / 2));
    Validity::new(now.since(backdate).as_secs(), now.plus(life).as_secs())
}

/// Returns the validity of a root or an issuer, which starts as long before `now` as it ends after it. A root cannot be
/// replaced without its clients, so it must be valid even if the clock that created it was ahead.
fn authority_validity(now: Millis, life: Millis) -> Result<Validity, IdentityError> {
    Validity::new(now.since(life).as_secs(), now.plus(life).as_secs())
}

/// Returns whether the first certificate in `pem` is valid at `now`.
fn is_valid_at(pem: &str, now: Millis) -> bool {
    first_validity(pem).is_some_and(|period| period.contains(&now.as_secs()))
}

fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> TrustError {
    let path = path.to_owned();
    move |cause| TrustError::Io { action, path, cause }
}

/// Returns a kubeconfig (YAML) that connects to `server` with a bearer token and trusts `roots`.
#[must_use]
pub fn kubeconfig(server: &str, roots: &str, token: &str, namespace: &str) -> String {
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "windlass",
        "clusters": [{"name": "windlass", "cluster": {
            "server": server, "certificate-authority-data": STANDARD.encode(roots),
        }}],
        "users": [{"name": "windlass", "user": {"token": token}}],
        "contexts": [{"name": "windlass", "context": {
            "cluster": "windlass", "user": "windlass", "namespace": namespace,
        }}],
    });
    windlass_formats::yaml::to_yaml(&config)
}
