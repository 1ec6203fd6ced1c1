//! Who this hub is: the root of the trust domain, this node's issuing key and certificate, and the operator key that protects
//! them on disk. Private keys are sealed with the operator key before they are written.
//!
//! What everybody trusts is decided in the state; the files here are what this node last saw of it, so that it can find the
//! group again. [`Trust::follow`] makes them equal.

mod keep;
mod root;
mod rotation;

pub use self::root::{change_key, root_material};
pub use self::{
    keep::{Listeners, keep},
    root::{SigningRoot, TrustMaterial},
    rotation::{RotationError, begin, finish, is_rotating, unready},
};

use std::{
    fs,
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use windlass_hub_core::state::{KeyId, TrustRecord};
use windlass_protocol::{hex, ids::Digest, resource::CONTROL_NAMESPACE, time::Millis};
use windlass_store::disk;
use windlass_transport::identity::{
    HubNames, Identity, IdentityError, IssuingAuthority, KeyMaterial, RootPin, SubjectKey, TrustBundle, TrustDomain,
    TrustDomainName, Validity,
};

use crate::{
    replica::millis,
    sealing::{OPERATOR_KEY_BYTES, SealError, Sealer, sealed_with},
};

/// Certificates begin to hold this long before they are made, but never longer than half of their life: clocks of agents
/// differ, and a short certificate must not be due for renewal from the start.
const BACKDATE_MAX: Millis = Millis::from_secs(24 * 3600);
/// Life of the root: replaced by rotation long before.
const ROOT_LIFE: Millis = Millis::from_secs(10 * 365 * 24 * 3600);
/// File of the root's key in the trust folder of the node that made it; also what it is sealed for.
const ROOT_KEY_FILE: &str = "root.key.sealed";
/// Life of a node's issuing key.
const ISSUER_LIFE: Millis = Millis::from_secs(5 * 365 * 24 * 3600);
/// A hub's own certificate holds for so long before and after it is made, which happens at each start: a hub whose clock is a year
/// ahead is still believed, and believes the others. Some clients take none that holds for more than 825 days.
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

/// Keys and certificates of this node; replaced while it runs.
#[derive(Debug)]
pub struct Trust {
    folder: PathBuf,
    agent_life: Millis,
    keys: RwLock<Arc<Keys>>,
}

/// File of the data directory that lets the administrator in.
pub const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";
/// File of this node's issuing key.
const ISSUER_KEY_FILE: &str = "issuer.key.sealed";

/// What belongs together: it is replaced as a whole when the group changes its roots.
#[derive(Debug)]
struct Keys {
    issuer: IssuingAuthority,
    bundle: TrustBundle,
    pin: RootPin,
    /// The first root signed by the one before it, for those who know only that one; empty before the first rotation.
    cross: String,
}

/// Keys or certificates cannot be made, read or written.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("{action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },
    #[error("operator key {}: {message}", path.display())]
    OperatorKey {
        path: PathBuf,
        /// What is wrong and what to do.
        message: String,
    },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A sealed key cannot be opened.
    #[error("{}: {source}", path.display())]
    Seal { path: PathBuf, source: SealError },
}

impl Trust {
    /// Makes root and issuing key for a new group; `random` supplies serial numbers.
    ///
    /// # Errors
    /// [`TrustError`] when something cannot be made or written.
    pub fn create(
        config: &TrustConfig,
        sealer: &Sealer,
        trust_domain: &str,
        node: u64,
        now: Millis,
        mut random: impl FnMut() -> u128,
    ) -> Result<Self, TrustError> {
        let name = TrustDomainName::new(trust_domain)?;
        let root = TrustDomain::create(&name, KeyMaterial::generate()?, random(), validity(now, ROOT_LIFE)?)?;
        let issuer_key = KeyMaterial::generate()?;
        let chain = root.sign_issuer(&issuer_key.public(), &node.to_string(), random(), validity(now, ISSUER_LIFE)?)?;
        let folder = folder(config);
        make_folder(&folder)?;
        write_sealed(sealer, &folder.join(ROOT_KEY_FILE), &root.key().expose_pem())?;
        Self::adopt(config, sealer, &issuer_key, &chain, root.certificate_pem())?;
        Self::load(config, sealer)
    }

    /// Writes what a group gave to this node: its issuing key with its certificates, and the roots (PEM).
    ///
    /// # Errors
    /// [`TrustError`] when something cannot be written.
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

    /// Goes on with the root of a restored group: a new issuing key for this node, signed by it.
    ///
    /// # Errors
    /// [`TrustError`] when the root cannot be opened, or something cannot be written.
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

    /// What goes into the state of a new group: the root, and its key as it lies sealed on the disk of the node that made it.
    ///
    /// # Errors
    /// [`TrustError::Io`] when this node did not make the root.
    pub fn founding_record(config: &TrustConfig) -> Result<TrustRecord, TrustError> {
        let folder = folder(config);
        let read = |name: &str| {
            let path = folder.join(name);
            fs::read(&path).map_err(io("read", &path))
        };
        let roots = String::from_utf8_lossy(&read("root.pem")?).into_owned();
        Ok(TrustRecord { version: 1, roots, sealed_root_key: read(ROOT_KEY_FILE)?, cross: String::new() })
    }

    /// Fingerprint of the issuing key.
    #[must_use]
    pub fn issuer_digest(&self) -> Digest {
        Digest(self.keys().issuer.key().public().digest())
    }

    /// Reads what [`Self::create`] wrote.
    ///
    /// # Errors
    /// [`TrustError`] when a file is missing, or sealed with another operator key.
    pub fn load(config: &TrustConfig, sealer: &Sealer) -> Result<Self, TrustError> {
        let folder = folder(config);
        let keys = Keys::load(&folder, sealer)?;
        let agent_life = millis(config.agent_certificate);
        Ok(Self { folder, agent_life, keys: RwLock::new(Arc::new(keys)) })
    }

    /// The operator key that this node's keys are sealed with on its disk.
    ///
    /// # Errors
    /// [`TrustError`] when the file cannot be read.
    pub fn sealed_with(&self) -> Result<KeyId, TrustError> {
        let path = self.folder.join(ISSUER_KEY_FILE);
        let sealed = fs::read(&path).map_err(io("read", &path))?;
        sealed_with(&sealed).ok_or(TrustError::Seal { path, source: SealError::Damaged })
    }

    /// Seals this node's keys with another operator key, the issuing key last: it tells with which all is sealed.
    ///
    /// # Errors
    /// [`TrustError`] when a file cannot be read or written.
    pub fn reseal(&self, sealer: &Sealer, key: KeyId) -> Result<(), TrustError> {
        // Only the node that made the root has its key in a file.
        for path in
            [ROOT_KEY_FILE, ISSUER_KEY_FILE].map(|name| self.folder.join(name)).into_iter().filter(|it| it.exists())
        {
            let sealed = fs::read(&path).map_err(io("read", &path))?;
            let seal = |source| TrustError::Seal { path: path.clone(), source };
            write_private(&path, &sealer.reseal(key, context(&path).as_bytes(), &sealed).map_err(seal)?)?;
        }
        Ok(())
    }

    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// This hub's own identity for all listeners.
    ///
    /// # Errors
    /// [`TrustError::Identity`] when a name cannot stand in a certificate.
    pub fn hub_identity(&self, node: u64, names: &[String], now: Millis, serial: u128) -> Result<Identity, TrustError> {
        let keys = self.keys();
        let key = KeyMaterial::generate()?;
        let names = HubNames::new(names)?;
        let validity = Validity::new(now.since(HUB_LIFE).as_secs(), now.plus(HUB_LIFE).as_secs())?;
        let chain = keys.issuer.issue_hub(&key.public(), &node.to_string(), &names, serial, validity)?;
        Ok(Identity::new(&keys.shown(&chain), key)?)
    }

    /// A certificate chain (PEM) for an agent's key.
    ///
    /// # Errors
    /// [`TrustError::Identity`] when the name cannot stand in a certificate.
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

    /// How long a new certificate of an agent lasts.
    #[must_use]
    pub fn agent_life(&self) -> Duration {
        Duration::from_millis(self.agent_life.0)
    }

    #[must_use]
    pub fn bundle(&self) -> TrustBundle {
        self.keys().bundle.clone()
    }

    /// What an agent checks before it has a bundle.
    #[must_use]
    pub fn pin(&self) -> RootPin {
        self.keys().pin
    }
}

/// Reads the operator keys; with `create`, makes one where the configured file is the default one and missing.
///
/// # Errors
/// [`TrustError::OperatorKey`] with what to do.
pub fn operator_key(config: &TrustConfig, create: Option<[u8; OPERATOR_KEY_BYTES]>) -> Result<Arc<Sealer>, TrustError> {
    let path = &config.operator_key_file;
    let bad = |message: String| TrustError::OperatorKey { path: path.clone(), message };
    if let (Some(key), false) = (create, path.exists()) {
        if let Some(parent) = path.parent() {
            make_folder(parent)?;
        }
        let text = hex::encode(&key);
        write_private(path, format!("{text}\n").as_bytes())?;
    }
    Sealer::parse(&read_key_file(path)?).map(Arc::new).map_err(|error| bad(error.to_string()))
}

/// The text of the file with the operator keys, if nobody else can read it.
fn read_key_file(path: &Path) -> Result<String, TrustError> {
    let bad = |message: String| TrustError::OperatorKey { path: path.to_owned(), message };
    let text = fs::read_to_string(path).map_err(|error| {
        bad(format!("{error}: name its file with --operator-key-file; without it nothing sealed can be read"))
    })?;
    let mode = fs::metadata(path).map_err(io("inspect", path))?.permissions().mode();
    if mode & 0o077 != 0 {
        return Err(bad("others can read the file: chmod 600".to_owned()));
    }
    Ok(text)
}

/// Writes a file that only the owner can read, in one step.
///
/// # Errors
/// [`TrustError::Io`].
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), TrustError> {
    let temporary = path.with_extension("tmp");
    let mut file = disk::create_private(&temporary).map_err(io("write", &temporary))?;
    file.write_all(content).map_err(io("write", &temporary))?;
    file.sync_all().map_err(io("sync", &temporary))?;
    fs::rename(&temporary, path).map_err(io("rename", path))?;
    // Without it the old name may be back after a power cut, or none.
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
        .map_err(|source| TrustError::Seal { path: path.to_owned(), source })?;
    write_private(path, &sealed)
}

fn read_sealed(sealer: &Sealer, path: &Path) -> Result<String, TrustError> {
    let sealed = fs::read(path).map_err(io("read", path))?;
    let seal = |source| TrustError::Seal { path: path.to_owned(), source };
    let content = sealer.open(context(path).as_bytes(), &sealed).map_err(seal)?;
    String::from_utf8(content).map_err(|_| seal(SealError::Damaged))
}

/// A sealed key opens only under its own name.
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

fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> TrustError {
    let path = path.to_owned();
    move |source| TrustError::Io { action, path, source }
}

/// A kubeconfig for one server and one token.
#[must_use]
pub fn kubeconfig(server: &str, roots: &str, token: &str) -> String {
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "windlass",
        "clusters": [{"name": "windlass", "cluster": {
            "server": server, "certificate-authority-data": STANDARD.encode(roots),
        }}],
        "users": [{"name": "windlass", "user": {"token": token}}],
        "contexts": [{"name": "windlass", "context": {
            "cluster": "windlass", "user": "windlass", "namespace": CONTROL_NAMESPACE,
        }}],
    });
    windlass_protocol::yaml::to_yaml(&config)
}
