//! The agent's identity: its private key, certificate, trusted roots and hub addresses. It is stored in a file or a
//! Secret, and always written before it is used.
//!
//! The record contains a private key, so it is never logged, and only the agent's user can read the file.

mod age_key;
mod kit;

use std::{
    fmt,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, Incarnation};
use windlass_protocol::message::AgentEnrolment;
use windlass_transport::identity::{Identity, IdentityError, KeyMaterial, TrustBundle};

pub(crate) use self::kit::InstalledKit;
use crate::{
    clock,
    cluster::{ClusterError, SecretStore},
    config::Token,
};

/// The maximum number of attempts to write the identity Secret when other replicas modify it concurrently.
const WRITE_ATTEMPTS_MAX: usize = 5;

/// The name of the identity record's file in the data directory.
const FILE: &str = "identity.json";

/// The storage for the agent's identity record.
#[derive(Debug)]
pub(crate) enum IdentityStorage {
    /// The file `identity.json` in this directory.
    Folder(PathBuf),
    Secret(SecretStore),
}

/// The agent's stored credentials and enrolment state. The format is JSON, so that an older agent can read a newer
/// record.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct IdentityRecord {
    /// The private key, as PKCS#8 PEM.
    key: String,
    /// The certificate, trusted roots and hub addresses that the hub returned at enrolment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) enrolled: Option<AgentEnrolment>,
    /// The digest of the last join token that was used. A different token starts a new enrolment.
    #[serde(skip_serializing_if = "Option::is_none")]
    redeemed: Option<Digest>,
    /// The private key for a re-enrolment in progress. The existing identity stays in use until it completes.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_key: Option<String>,
    /// A number that increases at each start, so that the hub can identify the newest process with this identity.
    incarnation: u64,
    /// Set when a hub has rejected the key. The agent then stops writing to the cluster until it enrols again or a hub
    /// accepts the key again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revocation: Option<Revocation>,
    /// The name of the Cluster that the first report of an air-gapped site asks to join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) requested_cluster: Option<String>,
    /// The pin of the root certificate that must sign the first export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) root_pin: Option<String>,
    /// The hub's time in the last imported export, in Unix seconds. It replaces the site's clock in its first connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exported_at: Option<u64>,
}

/// The reason why the hubs no longer accept an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Revocation {
    #[error(
        "the identity of this agent was revoked, so the agent no longer writes to the cluster; \
         to enrol it again, restart it with a token from `windlass cluster token NAME`"
    )]
    Revoked,
    #[error(
        "the hub does not know this agent's Cluster, so its identity is revoked and the agent no longer writes to the \
         cluster. Either the Cluster was deleted, or the hub was restored from a backup that is older than the \
         Cluster. To enrol the agent again, restart it with a token from `windlass cluster add NAME`"
    )]
    Removed,
}

impl fmt::Debug for IdentityRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentityRecord").field("enrolled", &self.enrolled.is_some()).finish_non_exhaustive()
    }
}

/// An error in loading or storing the agent's identity.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    /// The file cannot be read or written.
    #[error("cannot read or write the agent's identity file {path}")]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The Secret cannot be read or written.
    #[error("cannot read or write the agent's identity Secret windlass-agent-identity")]
    Secret(#[source] ClusterError),
    /// Another replica has stored another key, or has finished the enrolment.
    #[error("another agent replica has replaced the identity in the Secret windlass-agent-identity")]
    Replaced,
    /// The record cannot be parsed or serialized.
    #[error("the agent's stored identity is invalid: {0}")]
    Unreadable(String),
    /// The key or a certificate is invalid.
    #[error("the agent's key or certificate is invalid")]
    Unusable(#[from] IdentityError),
}

impl IdentityStorage {
    /// Loads the identity record, or creates one with a new key, and stores it with a higher incarnation number. A
    /// damaged record is replaced if the agent has a join token to enrol with.
    pub(crate) async fn begin(&self, has_token: bool) -> Result<IdentityRecord, RecordError> {
        let new = || KeyMaterial::generate().map(|key| IdentityRecord { key: key.expose_pem(), ..Default::default() });
        let mut record = match self.read().await? {
            Some(bytes) => match serde_json::from_slice::<IdentityRecord>(&bytes) {
                Ok(record) => record,
                Err(error) if has_token => {
                    tracing::warn!(%error, "the agent's stored identity is damaged; enrolling again with the join token");
                    new()?
                }
                Err(error) => {
                    let advice = "start the agent with a new token (`windlass cluster token NAME`)";
                    return Err(RecordError::Unreadable(format!("{error}; {advice}")));
                }
            },
            None => new()?,
        };
        record.raise_incarnation(Incarnation::ZERO);
        self.write(&record).await?;
        Ok(record)
    }

    /// Returns the stored identity record, or stores one with a new key.
    pub(crate) async fn load_or_create(&self) -> Result<IdentityRecord, RecordError> {
        match self.read().await? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(|error| RecordError::Unreadable(error.to_string())),
            None => self.begin(false).await,
        }
    }

    /// Durably stores the identity record.
    pub(crate) async fn write(&self, record: &IdentityRecord) -> Result<(), RecordError> {
        let bytes = serde_json::to_vec(record).map_err(|error| RecordError::Unreadable(error.to_string()))?;
        match self {
            Self::Folder(folder) => {
                write_file(folder, FILE, &bytes).map_err(|source| RecordError::File { path: path(folder), source })
            }
            Self::Secret(secret) => write_secret(secret, record, &bytes).await,
        }
    }

    /// Reads the record again from the Secret, which other replicas may have changed. Returns `None` if the identity is
    /// stored in a file, or is not enrolled.
    pub(crate) async fn reload(&self) -> Result<Option<IdentityRecord>, RecordError> {
        if matches!(self, Self::Folder(_)) {
            return Ok(None);
        }
        let stored = self.read().await?.and_then(|bytes| serde_json::from_slice::<IdentityRecord>(&bytes).ok());
        Ok(stored.filter(|stored| stored.enrolled.is_some()))
    }

    async fn read(&self) -> Result<Option<Vec<u8>>, RecordError> {
        match self {
            Self::Folder(folder) => match windlass_transport::secret_files::read(&path(folder)) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
                Err(source) => Err(RecordError::File { path: path(folder), source }),
            },
            Self::Secret(secret) => Ok(secret.read().await.map_err(RecordError::Secret)?.0),
        }
    }
}

impl IdentityRecord {
    /// Returns the incarnation number, which distinguishes this process from earlier ones with the same identity.
    pub(crate) const fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation)
    }

    /// Increases the incarnation number, to at least `minimum`.
    pub(crate) fn raise_incarnation(&mut self, minimum: Incarnation) {
        // The system time orders copies of one identity. The increment keeps the number rising if the clock was set
        // back.
        self.incarnation = self.incarnation.saturating_add(1).max(clock::wall().0).max(minimum.0);
    }

    /// Returns the private key, with which the agent authenticates and signs its reports.
    pub(crate) fn key(&self) -> Result<KeyMaterial, RecordError> {
        Ok(KeyMaterial::from_pem(&self.key)?)
    }

    pub(crate) fn has_key_of(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// Replaces this record with one that another replica stored, keeping the higher incarnation number.
    pub(crate) fn replace_with(&mut self, stored: Self) {
        *self = Self { incarnation: self.incarnation.max(stored.incarnation), ..stored };
    }

    /// Returns whether storing this record would lose a key or an enrolment of another replica.
    fn would_clobber(&self, stored: &Self) -> bool {
        if stored.has_key_of(self) {
            let has_other_next_key =
                self.next_key.is_some() && stored.next_key.is_some() && self.next_key != stored.next_key;
            has_other_next_key || (stored.enrolled.is_some() && self.enrolled.is_none())
        } else {
            stored.next_key.as_ref() != Some(&self.key)
        }
    }

    /// Returns whether the agent must enrol: it has no certificate yet, or `token` differs from the last token used.
    ///
    /// A fleet token never replaces a valid identity, so that a new token in a site's image registers no second Cluster.
    pub(crate) fn must_enrol(&self, token: Option<&Token>) -> bool {
        match (&self.enrolled, token) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(_), Some(token)) if token.is_fleet_token() && self.revocation.is_none() => false,
            (Some(_), Some(token)) => self.redeemed != Some(digest(token)),
        }
    }

    /// Returns the key to enrol with. It stays the same until the enrolment ends, because a join token is valid for
    /// only one key. Store the record before using the key.
    pub(crate) fn enrolment_key(&mut self) -> Result<KeyMaterial, RecordError> {
        if self.enrolled.is_none() {
            return Ok(KeyMaterial::from_pem(&self.key)?);
        }
        if let Some(key) = &self.next_key {
            return Ok(KeyMaterial::from_pem(key)?);
        }
        let key = KeyMaterial::generate()?;
        self.next_key = Some(key.expose_pem());
        Ok(key)
    }

    /// Completes an enrolment with the hub's response. Fails if the certificate does not match the key or the roots are
    /// invalid.
    pub(crate) fn enrol(&mut self, enrolled: AgentEnrolment, token: &Token) -> Result<(), RecordError> {
        let key = self.next_key.clone().unwrap_or_else(|| self.key.clone());
        Identity::new(&enrolled.chain, KeyMaterial::from_pem(&key)?)?;
        TrustBundle::from_pem(&enrolled.roots)?;
        self.key = key;
        self.revocation = None;
        self.next_key = None;
        self.redeemed = Some(digest(token));
        self.enrolled = Some(enrolled);
        Ok(())
    }

    /// Abandons a re-enrolment whose token was permanently rejected. The existing identity stays in use, and the token
    /// is not tried again.
    pub(crate) fn give_up(&mut self, token: &Token) {
        if self.enrolled.is_some() {
            self.next_key = None;
            self.redeemed = Some(digest(token));
        }
    }

    /// Returns the TLS identity and trusted roots for connecting to a hub, or `None` if the agent has no certificate:
    /// it has not enrolled, or has enrolled through an export.
    pub(crate) fn identity(&self) -> Result<Option<(Identity, TrustBundle)>, RecordError> {
        let Some(enrolled) = self.enrolled.as_ref().filter(|it| !it.chain.is_empty()) else { return Ok(None) };
        let identity = Identity::new(&enrolled.chain, KeyMaterial::from_pem(&self.key)?)?;
        Ok(Some((identity, TrustBundle::from_pem(&enrolled.roots)?)))
    }

    /// Replaces the certificate chain with a renewed one. Fails if it does not match the key.
    pub(crate) fn renew(&mut self, chain: String) -> Result<(), RecordError> {
        Identity::new(&chain, KeyMaterial::from_pem(&self.key)?)?;
        if let Some(enrolled) = &mut self.enrolled {
            enrolled.chain = chain;
        }
        Ok(())
    }

    /// Replaces the certificate, roots and hub addresses with those from a renewal. Fails if the certificate does not
    /// match the key or the roots are invalid.
    pub(crate) fn renewed(&mut self, enrolled: AgentEnrolment) -> Result<(), RecordError> {
        Identity::new(&enrolled.chain, KeyMaterial::from_pem(&self.key)?)?;
        TrustBundle::from_pem(&enrolled.roots)?;
        self.enrolled = Some(enrolled);
        Ok(())
    }

    /// Replaces the trusted roots, and the hub addresses unless `hubs` is empty. Fails if the roots are invalid.
    pub(crate) fn trust(&mut self, roots: String, hubs: Vec<String>) -> Result<(), RecordError> {
        TrustBundle::from_pem(&roots)?;
        if let Some(enrolled) = &mut self.enrolled {
            enrolled.roots = roots;
            if !hubs.is_empty() {
                enrolled.hubs = hubs;
            }
        }
        Ok(())
    }
}

/// Writes the identity Secret, unless that would overwrite another replica's key or enrolment.
async fn write_secret(secret: &SecretStore, record: &IdentityRecord, bytes: &[u8]) -> Result<(), RecordError> {
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let (stored, version) = secret.read().await.map_err(RecordError::Secret)?;
        let stored = stored.and_then(|bytes| serde_json::from_slice::<IdentityRecord>(&bytes).ok());
        if stored.is_some_and(|stored| record.would_clobber(&stored)) {
            break;
        }
        match secret.write(bytes, version).await {
            Err(error) if error.code() == 409 => {}
            result => return result.map_err(RecordError::Secret),
        }
    }
    Err(RecordError::Replaced)
}

fn digest(token: &Token) -> Digest {
    Digest::of(token.reveal().as_bytes())
}

fn path(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

/// Writes a private file atomically, by syncing and renaming a temporary file.
pub(crate) fn write_file(folder: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    fs::create_dir_all(folder)?;
    let temporary = folder.join(name).with_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, folder.join(name))?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn the_key_survives_and_incarnations_rise() {
        let folder = tempfile::tempdir().unwrap();
        let place = IdentityStorage::Folder(folder.path().to_owned());
        let first = place.begin(false).await.unwrap();
        let second = place.begin(false).await.unwrap();
        assert_eq!(first.key, second.key);
        assert!(second.incarnation() > first.incarnation());
        let mode = fs::metadata(path(folder.path())).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!format!("{second:?}").contains("PRIVATE"));
    }

    #[tokio::test]
    async fn a_token_replaces_a_damaged_record() {
        let folder = tempfile::tempdir().unwrap();
        let place = IdentityStorage::Folder(folder.path().to_owned());
        let first = place.begin(false).await.unwrap();
        let whole = fs::read(path(folder.path())).unwrap();
        fs::write(path(folder.path()), &whole[..whole.len() / 2]).unwrap();
        let error = place.begin(false).await.unwrap_err();
        assert!(error.to_string().contains("with a new token"), "{error}");
        assert_ne!(place.begin(true).await.unwrap().key, first.key);
    }

    #[test]
    fn a_replica_never_overwrites_the_key_of_another() {
        let record = |key: &str, next_key: Option<&str>| IdentityRecord {
            key: key.to_owned(),
            next_key: next_key.map(str::to_owned),
            ..IdentityRecord::default()
        };
        assert!(record("old", None).would_clobber(&record("new", None)));
        assert!(record("old", Some("mine")).would_clobber(&record("old", Some("theirs"))));
        assert!(!record("old", Some("new")).would_clobber(&record("old", None)));
        assert!(!record("new", None).would_clobber(&record("old", Some("new"))));
    }

    #[test]
    fn a_new_token_starts_a_new_enrolment() {
        let token = Token::new("one");
        let mut record = IdentityRecord::default();
        assert!(record.must_enrol(Some(&token)));
        record.enrolled = Some(AgentEnrolment {
            cluster: "c".into(),
            cluster_uid: "u".into(),
            chain: String::new(),
            roots: String::new(),
            hubs: Vec::new(),
        });
        record.redeemed = Some(digest(&token));
        assert!(!record.must_enrol(Some(&token)));
        assert!(!record.must_enrol(None));
        assert!(record.must_enrol(Some(&Token::new("two"))));
        record.give_up(&Token::new("two"));
        assert!(!record.must_enrol(Some(&Token::new("two"))));
        assert!(!record.must_enrol(Some(&Token::new("wlf_fleet"))));
        record.revocation = Some(Revocation::Removed);
        assert!(record.must_enrol(Some(&Token::new("wlf_fleet"))));
    }
}
