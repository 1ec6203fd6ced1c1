//! The checkpoint: the agent's on-disk copy of the desired state, its manifests, and each assignment's progress. It
//! lets the agent keep working while no hub is reachable.
//!
//! Records are in a small embedded database, and manifests are in encrypted files next to it. A change of desired state
//! is written as one atomic batch, after its manifests. All reads are verified; damaged data is dropped and
//! fetched from the hub again. Methods block on disk I/O, so async callers use [`Checkpoint::run`].

mod blobs;
mod discard;
mod download;
mod history;
mod import;
mod journal;
mod key;
mod partial;
mod recovery;
mod stamp;
mod store;
mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use windlass_engine::{Packed, ResumePoint, writer::stamp::CheckpointStamp};
use windlass_model::ids::{Digest, Epoch, Generation, NamespacedName};
use windlass_protocol::{
    codec::{self, Layout},
    history::HistoryMark,
    message::{Assignment, BundleIndex, ResourceRef, Tombstone},
    rules::{ClusterRules, RulesDocument},
    session::{BLOB_BYTES_MAX, DesiredChange, DownloadingApplication},
};

use self::{
    blobs::BlobFiles,
    stamp::{StampChange, StampParts},
    store::{ScannedRecord, Store},
};
pub(crate) use self::{
    import::ImportRecord,
    journal::LastReport,
    key::{CheckpointKey, external_key},
    recovery::DISK_RETRY,
};

/// The directory of the database, inside the data directory.
pub(crate) const DATABASE: &str = "state";
/// The maximum size of a record. It allows an assignment with its policy, or the resume point for 10,000 objects.
const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// An agent's on-disk copy of its desired state and sync progress. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    record_key: windlass_engine::RecordKey,
    store: Store,
    blobs: BlobFiles,
    stamp: Mutex<StampParts>,
    /// The first disk failure since the checkpoint last worked.
    disk_error: tokio::sync::watch::Sender<Option<String>>,
    /// The bundles that are being downloaded but that no record names yet.
    pinned_bundles: Mutex<BTreeSet<Digest>>,
    /// Shared by all disk work in progress, so that [`Checkpoint::discard`] can wait for it.
    work: Arc<tokio::sync::RwLock<()>>,
}

/// The state that is loaded from the checkpoint when the agent starts or becomes active.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoredState {
    /// The settings and rules that the hub sent for the cluster and its Applications.
    pub rules: ClusterRules,
    /// The version of the newest stored desired state. It is zero if a record was damaged, so that the hub resends
    /// everything.
    pub position: Position,
    /// The version of which only some assignments are stored, or zero if no download is unfinished.
    pub partial_position: Position,
    pub stamp: CheckpointStamp,
    /// The Applications whose assignments of `partial_position` are not stored yet.
    pub downloading: BTreeMap<NamespacedName, DownloadingApplication>,
    pub assignments: Vec<AssignmentRecord>,
    /// The Application deletions that are still in progress, or whose completion the hub has not acknowledged.
    pub tombstones: Vec<Tombstone>,
    /// The saved sync progress of each assignment, keyed by Application name and uid.
    pub resume: BTreeMap<(NamespacedName, String), ResumePoint>,
}

impl RestoredState {
    /// Returns whether the checkpoint has no desired state.
    pub(crate) fn is_empty(&self) -> bool {
        self.newest_position() == Position::default() && self.assignments.is_empty() && self.tombstones.is_empty()
    }
}

/// The version of a cluster's desired state, ordered by epoch and then by generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    /// A counter that increases when the hub is restored from a backup.
    pub epoch: Epoch,
    /// A counter of the desired state's changes within the epoch.
    pub generation: Generation,
}

/// An assignment as stored in the checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AssignmentRecord {
    /// The assignment as the hub sent it.
    pub assignment: Assignment,
    /// Whether the hub no longer lists this assignment but sent no tombstone, as can happen after a restore. The agent
    /// keeps its resources and reports it as orphaned.
    pub orphaned: bool,
}

/// The versioned on-disk format of [`AssignmentRecord`]. New variants must be added at the end.
#[derive(Debug, Serialize, Deserialize)]
enum StoredAssignment {
    V1 { assignment: Assignment, orphaned: bool },
}

#[derive(Debug, Serialize, Deserialize)]
enum StoredPosition {
    V1(Position),
}

#[derive(Debug, Serialize, Deserialize)]
enum StoredTombstone {
    V1(Tombstone),
}

/// An error in reading or writing the checkpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    /// A disk or database operation failed.
    #[error("{what} in {path}")]
    Store {
        /// A description of the failed operation, such as "cannot write the checkpoint".
        what: &'static str,
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A record has a wrong checksum or cannot be decoded.
    #[error("{record} is damaged: {reason}")]
    Damaged {
        record: String,
        /// The check that failed.
        reason: String,
    },
    /// The database was closed after a failed write, and this process cannot open it again.
    #[error("cannot reopen the agent's checkpoint database after a failed write: {0}; restart the agent")]
    NeedsRestart(String),
    #[error("the operating system provides no random numbers")]
    NoRandomness,
    /// The blocking task was cancelled because the process is shutting down.
    #[error("the agent is shutting down")]
    Stopping,
}

impl Checkpoint {
    /// Opens or creates the checkpoint in a directory, which only one process may use at a time. If `key` is `None`,
    /// the key file in that directory is used. Manifests that an earlier version stored unencrypted are encrypted
    /// before this returns.
    ///
    /// # Errors
    /// Fails if the directory is not writable or another process is using it.
    pub(crate) fn open_with_key(
        folder: &Path,
        cache_bytes: u64,
        key: Option<CheckpointKey>,
    ) -> Result<Self, CheckpointError> {
        let store = Store::open(&folder.join(DATABASE), cache_bytes)?;
        // The store's lock keeps a second process from creating another key.
        let key = key.map_or_else(|| CheckpointKey::in_folder(folder), Ok)?;
        let record_key = key.records;
        let blobs = BlobFiles::open(&folder.join("blobs"), key)?;
        let inner = Inner {
            record_key,
            store,
            blobs,
            stamp: Mutex::default(),
            disk_error: Default::default(),
            pinned_bundles: Mutex::default(),
            work: Arc::default(),
        };
        let checkpoint = Self { inner: Arc::new(inner) };
        checkpoint.load_stamp()?;
        Ok(checkpoint)
    }

    /// Returns the key for the records on the applied objects. It lasts as long as the key for the stored manifests.
    pub(crate) fn record_key(&self) -> windlass_engine::RecordKey {
        self.inner.record_key
    }

    /// Runs `work` on a blocking thread, so that disk I/O does not stall async tasks.
    ///
    /// # Errors
    /// Returns the error of `work`, or [`CheckpointError::Stopping`] if the task did not complete.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, CheckpointError> + Send + 'static,
    ) -> Result<T, CheckpointError> {
        let checkpoint = self.clone();
        let in_progress = Arc::clone(&self.inner.work).read_owned().await;
        let work = move || {
            let _in_progress = in_progress;
            work(&checkpoint).inspect_err(|error| checkpoint.note_error(error))
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| CheckpointError::Stopping)?
    }

    /// Loads the stored state. If a record is damaged, removes it and sets [`RestoredState::position`] to zero.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub(crate) fn restore(&self) -> Result<RestoredState, CheckpointError> {
        let mut restored = RestoredState { stamp: self.stamp(), ..RestoredState::default() };
        let mut damaged = 0_usize;
        let mut forget = |key: &str, error: &CheckpointError| -> Result<(), CheckpointError> {
            tracing::warn!(record = key, %error, "a record of the agent's checkpoint (the desired state on its disk) is damaged; \
                 fetching the full desired state from the hub");
            damaged += 1;
            self.inner.store.commit(&[(key.to_owned(), None)])
        };
        if let Some(ScannedRecord { key, record: Err(error) }) =
            self.scan::<StoredPosition>(POSITION)?.into_iter().next()
        {
            forget(&key, &error)?;
        } else if let Some(StoredPosition::V1(position)) = self.read_record(POSITION)? {
            restored.position = position;
        }
        self.restore_download(&mut restored, &mut forget)?;
        match self.rules().and_then(|document| read_rules(&document)) {
            Ok(rules) => restored.rules = rules,
            Err(error) => forget(RULES, &error)?,
        }
        for ScannedRecord { key, record } in self.scan::<StoredAssignment>("assignment/")? {
            match record {
                Ok(StoredAssignment::V1 { assignment, orphaned }) => {
                    restored.assignments.push(AssignmentRecord { assignment, orphaned });
                }
                Err(error) => forget(&key, &error)?,
            }
        }
        for ScannedRecord { key, record } in self.scan::<StoredTombstone>("tombstone/")? {
            match record {
                Ok(StoredTombstone::V1(tombstone)) => restored.tombstones.push(tombstone),
                Err(error) => forget(&key, &error)?,
            }
        }
        for ScannedRecord { key, record: bytes } in self.inner.store.scan("resume/")? {
            let point = bytes.and_then(|bytes| {
                serde_json::from_slice::<StoredResume>(&bytes)
                    .map_err(|error| CheckpointError::Damaged { record: key.clone(), reason: error.to_string() })
            });
            match point {
                Ok(stored) => {
                    restored.resume.insert((stored.application, stored.point.uid.clone()), stored.point);
                }
                Err(error) => forget(&key, &error)?,
            }
        }
        if damaged > 0 {
            (restored.position, restored.partial_position) = Default::default();
            self.reset_position()?;
        }
        Ok(restored)
    }

    /// Durably stores a change of desired state in one batch, after syncing its manifests. Returns the orphaned
    /// Applications: those that the hub no longer lists but sent no tombstone for.
    ///
    /// # Errors
    /// Fails if a write fails or a manifest of the change is missing. No part of the change is then stored.
    pub(crate) fn accept(&self, change: &DesiredChange) -> Result<BTreeSet<NamespacedName>, CheckpointError> {
        self.accept_with(change, Vec::new(), None)
    }

    /// Like [`Self::accept`], but also stores the hub's mark of the change.
    pub(crate) fn accept_marked(
        &self,
        change: &DesiredChange,
        mark: Option<HistoryMark>,
    ) -> Result<BTreeSet<NamespacedName>, CheckpointError> {
        match mark {
            Some(mark) => self.accept_with(change, vec![Self::mark_record(mark)?], None),
            None => self.accept(change),
        }
    }

    /// Like [`Self::accept`], but writes `batch` together with the change. `rules` are those in `batch`, if any.
    fn accept_with(
        &self,
        change: &DesiredChange,
        mut batch: Vec<(String, Option<Vec<u8>>)>,
        rules: Option<&ClusterRules>,
    ) -> Result<BTreeSet<NamespacedName>, CheckpointError> {
        self.inner.blobs.sync()?;
        if let Some(missing) = change.content.iter().find(|digest| !self.inner.blobs.contains(**digest)) {
            let reason = format!("the content with digest {missing} is missing from the agent's manifest cache");
            return Err(CheckpointError::Damaged {
                record: "the desired state received from the hub".to_owned(),
                reason,
            });
        }
        batch.extend(download::position_records(change)?);
        for (application, assignment) in &change.assignments {
            let record = StoredAssignment::V1 { assignment: assignment.clone(), orphaned: false };
            batch.push((assignment_key(application), Some(encode(&record)?)));
        }
        for tombstone in &change.tombstones {
            batch.push((
                tombstone_key(&tombstone.application, &tombstone.uid),
                Some(encode(&StoredTombstone::V1(tombstone.clone()))?),
            ));
        }
        let orphans = self.orphans(change)?;
        for assignment in &orphans {
            let record = StoredAssignment::V1 { assignment: assignment.clone(), orphaned: true };
            batch.push((assignment_key(&assignment.application), Some(encode(&record)?)));
        }
        let is_downloading = Some(!change.downloading.is_empty());
        self.commit_desired(batch, StampChange { rules, is_downloading, is_discard: false })?;
        self.pinned_bundles().clear();
        Ok(orphans.into_iter().map(|assignment| assignment.application).collect())
    }

    fn orphans(&self, change: &DesiredChange) -> Result<Vec<Assignment>, CheckpointError> {
        let Some(known) = &change.known else { return Ok(Vec::new()) };
        let mut ending: BTreeSet<(NamespacedName, String)> =
            change.tombstones.iter().map(|tombstone| (tombstone.application.clone(), tombstone.uid.clone())).collect();
        for ScannedRecord { record, .. } in self.scan::<StoredTombstone>("tombstone/")? {
            let StoredTombstone::V1(tombstone) = record?;
            ending.insert((tombstone.application, tombstone.uid));
        }
        let mut orphans = Vec::new();
        for ScannedRecord { record, .. } in self.scan::<StoredAssignment>("assignment/")? {
            let StoredAssignment::V1 { assignment, .. } = record?;
            let key = (assignment.application.clone(), assignment.uid.clone());
            let named = known.contains(&key.0) || change.assignments.contains_key(&key.0);
            if !named && !ending.contains(&key) {
                orphans.push(assignment);
            }
        }
        Ok(orphans)
    }

    /// Clears the stored version of the desired state, so that the hub resends everything.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn reset_position(&self) -> Result<(), CheckpointError> {
        self.commit(&[(POSITION.to_owned(), None), (download::NEWEST_POSITION.to_owned(), None)])
    }

    /// Returns the stored cluster rules, or empty rules if none have been received yet.
    ///
    /// # Errors
    /// Fails if the read fails or the record is damaged.
    pub(crate) fn rules(&self) -> Result<RulesDocument, CheckpointError> {
        Ok(self.inner.store.read(RULES)?.map(RulesDocument::new).unwrap_or_default())
    }

    /// Parses the cluster rules, stores them durably, and returns them.
    ///
    /// # Errors
    /// Fails if parsing or writing fails. The previous rules then remain stored.
    pub(crate) fn save_rules(&self, document: &RulesDocument) -> Result<ClusterRules, CheckpointError> {
        let (rules, document) = self.rules_to_store(document)?;
        let batch = vec![(RULES.to_owned(), Some(document.content.to_vec()))];
        self.commit_desired(batch, StampChange { rules: Some(&rules), ..StampChange::default() })?;
        Ok(rules)
    }

    /// Durably stores the sync progress of some assignments, in one write.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn save_resume(&self, points: &[(NamespacedName, ResumePoint)]) -> Result<(), CheckpointError> {
        let mut batch = Vec::new();
        for (application, point) in points {
            let bytes = serde_json::to_vec(&ResumeToStore { application, point }).map_err(|error| {
                CheckpointError::Damaged { record: format!("resume point of {application}"), reason: error.to_string() }
            })?;
            batch.push((resume_key(application, &point.uid), Some(bytes)));
        }
        self.commit(&batch)
    }

    /// Removes an assignment and its sync progress after its deletion has finished. Its tombstone remains until the hub
    /// acknowledges the deletion.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn forget_assignment(&self, application: &NamespacedName, uid: &str) -> Result<(), CheckpointError> {
        let mut batch = vec![(resume_key(application, uid), None)];
        let key = assignment_key(application);
        if let Some(StoredAssignment::V1 { assignment, .. }) = self.read_record(&key)?
            && assignment.uid == uid
        {
            batch.push((key, None));
        }
        self.commit(&batch)
    }

    /// Removes tombstones in one write, after the hub has acknowledged that the deletions finished.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn forget_tombstones(&self, ended: &[(NamespacedName, String)]) -> Result<(), CheckpointError> {
        let batch: Vec<_> = ended.iter().map(|(application, uid)| (tombstone_key(application, uid), None)).collect();
        if batch.is_empty() { Ok(()) } else { self.commit(&batch) }
    }

    /// Stores a blob under its digest. It becomes durable with the next [`Self::accept`].
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn put_blob(&self, digest: Digest, content: &[u8]) -> Result<(), CheckpointError> {
        self.inner.blobs.put(digest, content).inspect_err(|error| self.note_error(error))
    }

    /// Returns the blob with this digest, or `None` if it is missing or damaged. A damaged blob is removed.
    ///
    /// # Errors
    /// Fails if the read fails.
    pub(crate) fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, CheckpointError> {
        self.inner.blobs.read(digest)
    }

    /// Returns the digests in `digests` for which no blob is stored.
    #[must_use]
    pub(crate) fn missing(&self, digests: &[Digest]) -> Vec<Digest> {
        digests.iter().copied().filter(|digest| !self.inner.blobs.contains(*digest)).collect()
    }

    /// Like [`Self::missing`], but for async tasks. It needs a blocking thread only while the manifest cache is in use.
    pub(crate) async fn find_missing(&self, digests: Vec<Digest>) -> Result<Vec<Digest>, CheckpointError> {
        match self.inner.blobs.try_missing(&digests) {
            Some(missing) => Ok(missing),
            None => self.run(move |disk| Ok(disk.missing(&digests))).await,
        }
    }

    /// Returns the list of a bundle's manifests.
    ///
    /// # Errors
    /// Fails if the read fails, the index is missing or damaged, or the bundle exceeds a limit.
    pub(crate) fn bundle_index(
        &self,
        digest: Digest,
        limits: &crate::limits::Limits,
    ) -> Result<Vec<ResourceRef>, BundleError> {
        let index = self.blob(digest)?.ok_or(BundleError::Missing(digest))?;
        let index = codec::from_bytes::<BundleIndex>(&index, BLOB_BYTES_MAX)
            .map_err(|error| BundleError::Unreadable { digest, reason: error.to_string() })?;
        let BundleIndex::V1 { resources } = index;
        check_bundle_limits(&resources, limits)?;
        Ok(resources)
    }

    /// Returns the manifests of a bundle that `is_wanted` accepts, in packed form.
    ///
    /// # Errors
    /// Fails if a read fails, or a manifest is missing or damaged.
    pub(crate) fn manifests(
        &self,
        resources: &[ResourceRef],
        is_wanted: impl Fn(&Packed) -> bool,
    ) -> Result<Vec<Packed>, BundleError> {
        let mut manifests = resources.iter().map(|resource| {
            let content = self.blob(resource.digest)?.ok_or(BundleError::Missing(resource.digest))?;
            serde_json::from_slice(&content)
                .map(|json| Packed::from_json(&json))
                .map_err(|error| BundleError::Unreadable { digest: resource.digest, reason: error.to_string() })
        });
        let whole = manifests.by_ref().filter(|read| read.as_ref().ok().is_none_or(&is_wanted)).collect();
        // Read the rest even after an error. Reading detects damaged blobs, so one resend by the hub can replace all of
        // them.
        manifests.for_each(drop);
        whole
    }

    /// Removes the blobs that no assignment references and no report has confirmed, and returns their number.
    ///
    /// # Errors
    /// Fails if a disk operation fails or an assignment record is damaged.
    pub(crate) fn collect_garbage(&self) -> Result<usize, CheckpointError> {
        // Pins are read first, because a change that is stored meanwhile replaces them with its records.
        let mut kept = self.referenced_blobs(self.downloading_bundles()?)?;
        kept.extend(self.confirmations()?.into_iter().map(|(_, digest)| digest));
        self.inner.blobs.retain(&kept)
    }

    /// Returns the digests of the given bundles, of those that the records name, and of all their manifests.
    fn referenced_blobs(&self, mut referenced: BTreeSet<Digest>) -> Result<BTreeSet<Digest>, CheckpointError> {
        for ScannedRecord { record, .. } in self.scan::<StoredAssignment>("assignment/")? {
            // A damaged record hides which blobs are in use, so stop. The next start fetches the full state from the
            // hub.
            let StoredAssignment::V1 { assignment, .. } = record?;
            let asked = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
            let named = [&assignment.target, &assignment.released, &assignment.last_good];
            referenced.extend(named.into_iter().flatten().chain(asked).map(|bundle| bundle.digest));
        }
        for ScannedRecord { record: bytes, .. } in self.inner.store.scan("resume/")? {
            if let Ok(stored) = serde_json::from_slice::<StoredResume>(&bytes?) {
                let ResumePoint { running, applied, delete_hook_bundle, site, .. } = stored.point;
                referenced.extend(site.iter().flat_map(|site| site.bundles()));
                let running = running.map(|running| running.bundle);
                referenced
                    .extend([running, applied, delete_hook_bundle].into_iter().flatten().map(|bundle| bundle.digest));
            }
        }
        let indexes: Vec<Digest> = referenced.iter().copied().collect();
        for digest in indexes {
            let Some(content) = self.blob(digest)? else { continue };
            if let Ok(BundleIndex::V1 { resources }) = codec::from_bytes::<BundleIndex>(&content, BLOB_BYTES_MAX) {
                referenced.extend(resources.iter().map(|resource| resource.digest));
            }
        }
        Ok(referenced)
    }

    fn commit(&self, batch: &[(String, Option<Vec<u8>>)]) -> Result<(), CheckpointError> {
        self.inner.store.commit(batch)
    }

    fn read_record<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, CheckpointError> {
        self.inner.store.read(key)?.map(|bytes| decode(key, &bytes)).transpose()
    }

    fn scan<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<ScannedRecord<T>>, CheckpointError> {
        let records = self.inner.store.scan(prefix)?.into_iter();
        Ok(records
            .map(|ScannedRecord { key, record }| {
                let record = record.and_then(|bytes| decode(&key, &bytes));
                ScannedRecord { key, record }
            })
            .collect())
    }
}

/// A resume point with the name of its Application. It is stored as JSON, as the engine requires.
#[derive(Debug, Serialize, Deserialize)]
struct StoredResume {
    application: NamespacedName,
    point: ResumePoint,
}

/// A borrowed [`StoredResume`], used for writing.
#[derive(Debug, Serialize)]
struct ResumeToStore<'a> {
    application: &'a NamespacedName,
    point: &'a ResumePoint,
}

/// An error in loading a bundle of manifests from the checkpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    /// A manifest or the bundle's index is not stored.
    #[error("the content with digest {0} is missing from the agent's manifest cache")]
    Missing(Digest),
    /// A manifest or the bundle's index cannot be decoded.
    #[error("cannot decode the content with digest {digest} in the agent's manifest cache: {reason}")]
    Unreadable { digest: Digest, reason: String },
    /// The bundle exceeds one of the agent's limits.
    #[error(
        "the Application's manifests exceed the agent's limit {name} ({value} > {limit}); split the Application, \
         or raise the limit with --limit {name}=NUMBER"
    )]
    Limit {
        /// The name of the limit in the agent's configuration.
        name: &'static str,
        /// The bundle's actual size or count.
        value: u64,
        limit: u64,
    },
    /// The checkpoint cannot be read.
    #[error(transparent)]
    Disk(#[from] CheckpointError),
}

/// Checks the list of a bundle's manifests against the agent's limits.
pub(crate) fn check_bundle_limits(
    resources: &[ResourceRef],
    limits: &crate::limits::Limits,
) -> Result<(), BundleError> {
    let count = u64::try_from(resources.len()).unwrap_or(u64::MAX);
    let bytes: u64 = resources.iter().map(|resource| u64::from(resource.size)).sum();
    for (name, value, limit) in [
        ("bundle_resources", count, limits.bundle_resources),
        ("bundle_bytes", bytes, limits.bundle_bytes),
        (
            "manifest_bytes",
            resources.iter().map(|resource| u64::from(resource.size)).max().unwrap_or(0),
            limits.manifest_bytes,
        ),
    ] {
        if value > limit {
            return Err(BundleError::Limit { name, value, limit });
        }
    }
    Ok(())
}

const POSITION: &str = "position";
/// The key of the record with the cluster rules, which are stored as the JSON that the hub sent.
const RULES: &str = "rules";

fn read_rules(document: &RulesDocument) -> Result<ClusterRules, CheckpointError> {
    document.rules().map_err(|error| CheckpointError::Damaged { record: RULES.to_owned(), reason: error.to_string() })
}

fn assignment_key(application: &NamespacedName) -> String {
    format!("assignment/{}/{}", application.namespace, application.name)
}

fn tombstone_key(application: &NamespacedName, uid: &str) -> String {
    format!("tombstone/{}/{}/{uid}", application.namespace, application.name)
}

fn resume_key(application: &NamespacedName, uid: &str) -> String {
    format!("resume/{}/{}/{uid}", application.namespace, application.name)
}

/// Encodes a record. An upgrade that fails restarts the earlier binary, so that must be able to read it if possible.
fn encode<T: Serialize + DeserializeOwned>(record: &T) -> Result<Vec<u8>, CheckpointError> {
    Layout::oldest_for(record)
        .and_then(|layout| layout.encode(record, RECORD_BYTES_MAX))
        .map_err(|error| unencodable(&error))
}

fn unencodable(error: &codec::CodecError) -> CheckpointError {
    CheckpointError::Damaged { record: "a new checkpoint record".to_owned(), reason: error.to_string() }
}

fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, CheckpointError> {
    codec::decode_payload(bytes)
        .map_err(|error| CheckpointError::Damaged { record: key.to_owned(), reason: error.to_string() })
}

#[cfg(test)]
mod tests;
