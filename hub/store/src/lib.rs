//! The hub's durable storage: a journaled key-value store, a blob store and crash-safe file operations.
//!
//! Small, critical data (the Raft log, vote, committed index and identity) is stored as checksummed records in named
//! key spaces called trees. A synced write is acknowledged only after the journal's fsync. Large data is stored in
//! plain files: see [`blobs`], and the snapshots in `windlass-raft`.
//!
//! The agent's embedded database (sled) is not safe enough for this. In about one of 100 power failures it lost records
//! or could not be reopened, because it relies on `sync_file_range` and reuses space that it considers free.
//!
//! This crate never interprets the data that it stores and never uses the network. Only the committer thread writes to
//! the journal. After one failed write or fsync, the store never writes again, because a later fsync could report
//! success for lost data.

#[cfg(test)]
extern crate self as windlass_store;

pub mod blobs;
mod committer;
pub mod disk;
mod error;
mod fsyncs;
mod identity;
mod journal;
mod marker;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod view;

use std::{
    fs::{File, TryLockError},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use self::{
    committer::{Committer, Request},
    journal::{Journal, Records, RecoveredJournal},
    marker::Marker,
};

pub use self::committer::{Batch, Durability};
pub use self::error::{RECOVERY_ADVICE, StoreError};
pub use self::fsyncs::journal_fsyncs;
pub use self::identity::{Identity, StoreId};
pub use self::view::StoreView;

/// Tuning options and identity checks for opening a [`Store`].
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Size at which the journal starts a new segment file. Disk space is reclaimed one segment at a time. The default
    /// is 16 MiB.
    pub segment_bytes: u64,
    /// Capacity of the commit queue. Callers wait while it is full.
    pub queue_commits: usize,
    /// If set, opening fails unless the store belongs to this hub cluster.
    pub expect_cluster: Option<StoreId>,
    /// If set, opening fails unless the store belongs to this node.
    pub expect_node: Option<u64>,
    /// A hook that runs on the committer thread before each fsync of the journal. Tests use it to simulate a slow or
    /// failing disk.
    pub before_sync: Option<SyncHook>,
}

/// A test hook that runs before each fsync of the journal. An error is treated as a failed fsync.
#[derive(Clone)]
pub struct SyncHook(pub Arc<dyn Fn() -> std::io::Result<()> + Send + Sync>);

impl std::fmt::Debug for SyncHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SyncHook(…)")
    }
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 16 << 20,
            queue_commits: 1_024,
            expect_cluster: None,
            expect_node: None,
            before_sync: None,
        }
    }
}

/// A durable key-value store. Cheap to clone. Its directory stays locked until [`Store::close`] is called or the last
/// clone is dropped.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    directory: PathBuf,
    identity: Identity,
    opened: RwLock<Option<OpenHandles>>,
    committer: Committer,
}

/// The file handles and directory lock that are released when the store is closed.
struct OpenHandles {
    records: Records,
    _lock: File,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.committer.stop();
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("directory", &self.inner.directory)
            .field("identity", &self.inner.identity)
            .finish_non_exhaustive()
    }
}

impl Store {
    /// Creates a store for `identity` in `directory` and opens it. Creates the directory if necessary. Blocks on disk
    /// IO.
    ///
    /// # Errors
    /// Returns [`StoreError::Exists`] if the directory already contains a complete or partial store, or any error of
    /// [`Store::open`].
    pub fn create(directory: &Path, identity: Identity, options: &StoreOptions) -> Result<Self, StoreError> {
        disk::create_directory(directory)?;
        let lock = lock(directory)?;
        if Identity::load(directory)?.is_some() || has_journal(directory) {
            return Err(StoreError::Exists { directory: directory.into() });
        }
        let journal = create_journal(directory, identity, Batch::new(), options)?;
        let store = Self::start(directory, identity, journal, lock, options)?;
        disk::sync_directory(directory)?;
        // Write the identity file last: without it the directory is not a store, so a partly created store is never
        // opened.
        identity.save(directory)?;
        Ok(store)
    }

    /// Opens the store in `directory`. Blocks while the journal is read.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the store is missing, locked, damaged or not the expected one. The stored data is
    /// not changed in that case.
    pub fn open(directory: &Path, options: &StoreOptions) -> Result<Self, StoreError> {
        let identity =
            Identity::load(directory)?.ok_or_else(|| StoreError::NotAStore { directory: directory.into() })?;
        identity.expect(directory, options)?;
        let lock = lock(directory)?;
        let wiped = || StoreError::Wiped { directory: directory.into(), store: identity.store };
        let recovered = RecoveredJournal::read(&directory.join(JOURNAL), identity.store)?.ok_or_else(wiped)?;
        let (found, acknowledged) = (recovered.sequence(), Marker::peek(&marker_path(directory))?);
        if found < acknowledged {
            // A node that has lost acknowledged writes must not vote.
            return Err(StoreError::LostCommits { directory: directory.into(), found, acknowledged });
        }
        match recovered.get(META, IDENTITY)? {
            Some(bytes) if bytes == identity.to_bytes() => {}
            Some(_) => return Err(StoreError::Swapped { directory: directory.into() }),
            None => return Err(wiped()),
        }
        Self::start(directory, identity, recovered.start(options.segment_bytes)?, lock, options)
    }

    /// Returns the identity of the store in `directory`, if there is one, without opening or changing it.
    pub fn peek(directory: &Path) -> Result<Option<Identity>, StoreError> {
        Identity::load(directory)
    }

    /// Returns the cluster, node and store IDs of this store.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.inner.identity
    }

    /// Reads one record and verifies its checksum.
    pub fn get(&self, tree: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.records()?.get(tree, key)
    }

    /// Calls `visit` in key order for every record of `tree` whose key is in `keys`, after verifying its checksum.
    ///
    /// # Errors
    /// Stops at the first damaged record or the first error from `visit`.
    pub fn scan(&self, tree: &'static str, keys: RangeInclusive<Vec<u8>>, visit: Visit<'_>) -> Result<(), StoreError> {
        self.records()?.scan(tree, keys, visit)
    }

    /// Writes `batch` and blocks until it is synced to disk. Async callers should use [`Store::write`].
    pub fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        batch.check()?;
        let (done, result) = std::sync::mpsc::sync_channel(1);
        let request = Request::new(batch, Durability::Synced, Box::new(move |outcome| drop(done.send(outcome))));
        self.inner.committer.submit_blocking(request)?;
        result.recv().map_err(|_| StoreError::Closed)?
    }

    /// Writes `batch` and waits until it has reached the requested durability.
    pub async fn write(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.submit(batch, durability, Box::new(move |outcome| drop(done.send(outcome)))).await?;
        result.await.map_err(|_| StoreError::Closed)?
    }

    /// Queues `batch`, waiting if the queue is full. Batches are applied in submission order, and `done` is called with
    /// the result on the committer thread.
    pub async fn submit(&self, batch: Batch, durability: Durability, done: Completion) -> Result<(), StoreError> {
        batch.check()?;
        self.inner.committer.submit(Request::new(batch, durability, done)).await
    }

    /// Blocks until the queued commits have finished, then closes the journal and releases the directory lock. Other
    /// clones return [`StoreError::Closed`] afterwards.
    pub fn close(&self) {
        self.inner.committer.stop();
        drop(self.inner.opened.write().unwrap_or_else(PoisonError::into_inner).take());
    }

    fn start(
        directory: &Path,
        identity: Identity,
        journal: Journal,
        lock: File,
        options: &StoreOptions,
    ) -> Result<Self, StoreError> {
        let opened = RwLock::new(Some(OpenHandles { records: journal.records(), _lock: lock }));
        let marker = Marker::open(&marker_path(directory))?;
        let committer =
            Committer::start(directory, journal, marker, options.before_sync.clone(), options.queue_commits)?;
        Ok(Self { inner: Arc::new(Inner { directory: directory.into(), identity, opened, committer }) })
    }

    fn records(&self) -> Result<Records, StoreError> {
        let opened = self.inner.opened.read().unwrap_or_else(PoisonError::into_inner);
        opened.as_ref().map(|opened| opened.records.clone()).ok_or(StoreError::Closed)
    }
}

/// A callback that receives the result of a commit. It runs on the committer thread and must not block.
pub type Completion = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A callback that receives the key and content of each record in a scan. An error stops the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], Vec<u8>) -> Result<(), StoreError>;

/// Number of attempts to lock the store directory. Retrying gives a previous process time to exit.
const LOCK_ATTEMPTS: usize = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

fn lock(directory: &Path) -> Result<File, StoreError> {
    let path = directory.join("LOCK");
    let file =
        File::options().create(true).truncate(false).write(true).open(&path).map_err(StoreError::io("open", &path))?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(source)) => return Err(StoreError::io("lock", &path)(source)),
        }
    }
    Err(StoreError::Locked { directory: directory.into() })
}

/// Creates a journal whose first commit contains the records of `first` and the store's identity.
fn create_journal(
    directory: &Path,
    identity: Identity,
    mut first: Batch,
    options: &StoreOptions,
) -> Result<Journal, StoreError> {
    first.put(META, IDENTITY, identity.to_bytes());
    Journal::create(&directory.join(JOURNAL), identity.store, first.into_operations(), options.segment_bytes)
}

/// Returns whether `directory` contains a journal, possibly from an interrupted creation.
fn has_journal(directory: &Path) -> bool {
    directory.join(JOURNAL).exists()
}

fn marker_path(directory: &Path) -> PathBuf {
    directory.join(JOURNAL).join("ACKNOWLEDGED")
}

/// Name of the journal's subdirectory in the store directory.
const JOURNAL: &str = "journal";
/// Name of the tree (key space) for the store's own metadata.
const META: &str = "store";
const IDENTITY: &[u8] = b"identity";
