//! Stores small, checksummed records in sled. No other module of the agent uses sled.
//!
//! A value is split into chunks of at most 4,000 bytes, because sled moves larger pages to files that it never syncs.
//! sled's `flush` alone is not durable on Linux either, so the database file is also synced. `flush_async` is never
//! called, because it deadlocks under load. Only the chunks that have changed are written.
//!
//! After one failed write, sled rejects all later ones, and its memory shows records that are not on the disk. The store
//! therefore closes the database until [`Store::reopen`]. Invariant: this process never reads a batch that has failed.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{CheckpointError, writers::Writers};

/// The maximum number of bytes of a record in one sled value.
const CHUNK: usize = 4_000;
/// The byte between a record's key and its chunk number. It sorts before every character of a key.
const SEPARATOR: u8 = 0;
/// The size of the checksum and length that precede a record.
const HEADER: usize = 16 + 8;
const WRITE_FAILED: &str = "cannot write the checkpoint";
/// The start of sled's message for a database that is in use. That error has no type of its own.
const LOCKED: &str = "could not acquire lock";

/// The new content of some chunks, by their keys. `None` removes a chunk.
type Batch = Vec<(sled::IVec, Option<sled::IVec>)>;

/// One result of a prefix scan. Each record has its own `Result`, so a damaged record does not hide the others.
#[derive(Debug)]
pub(super) struct ScannedRecord<T> {
    pub(super) key: String,
    pub(super) record: Result<T, CheckpointError>,
}

/// A durable key-value store with string keys.
#[derive(Debug)]
pub(super) struct Store {
    /// The locked directory. It keeps other processes out while the database is closed.
    _lock: File,
    state: Mutex<StoreState>,
    writers: Writers,
    path: PathBuf,
    cache_bytes: u64,
}

#[derive(Debug, Default)]
struct StoreState {
    /// The database, or `None` from a failed write until it is reopened.
    open: Option<Arc<Database>>,
    /// The error of the write that closed the database.
    cause: String,
    /// The batches that revert the failed ones, oldest first. A batch can reach the disk although its sync has failed.
    undo: Vec<Batch>,
    /// The size of the failed batches.
    rejected_bytes: usize,
}

#[derive(Debug)]
struct Database {
    tree: sled::Db,
    file: File,
}

impl Database {
    fn new(tree: sled::Db, path: &Path) -> sled::Result<Self> {
        let file = File::options().read(true).write(true).open(path.join("db"))?;
        Ok(Self { tree, file })
    }

    fn write(&self, batch: Batch) -> sled::Result<()> {
        apply(&self.tree, batch)?;
        self.tree.flush()?;
        Ok(self.file.sync_data()?)
    }

    /// Writes records durably, and adds their previous content to `undo`.
    fn commit(&self, records: &[(String, Option<Vec<u8>>)], undo: &mut Batch) -> sled::Result<()> {
        let (batch, previous) = self.changes(records)?;
        *undo = previous;
        self.write(batch)
    }

    /// Returns the batch that writes the changed chunks, and the batch that restores them.
    fn changes(&self, records: &[(String, Option<Vec<u8>>)]) -> sled::Result<(Batch, Batch)> {
        // If a key is repeated, its last record applies.
        let records: BTreeMap<&str, Option<&[u8]>> = records.iter().map(|(key, it)| (&**key, it.as_deref())).collect();
        let (mut batch, mut previous) = (Batch::default(), Batch::default());
        for (key, record) in records {
            let stored = self.tree.scan_prefix(chunk_prefix(key));
            let mut stored = stored.collect::<sled::Result<BTreeMap<sled::IVec, sled::IVec>>>()?;
            let whole = record.map(with_checksum).unwrap_or_default();
            for (number, chunk) in whole.chunks(CHUNK).enumerate() {
                let name = sled::IVec::from(chunk_key(key, number));
                let old = stored.remove(&name);
                if old.as_deref() == Some(chunk) {
                    continue;
                }
                batch.push((name.clone(), Some(chunk.into())));
                previous.push((name, old));
            }
            for (name, old) in stored {
                batch.push((name.clone(), None));
                previous.push((name, Some(old)));
            }
        }
        Ok((batch, previous))
    }
}

impl Store {
    pub(super) fn open(path: &Path, cache_bytes: u64) -> Result<Self, CheckpointError> {
        let failed = |what, source: Box<dyn std::error::Error + Send + Sync>| CheckpointError::Store {
            what,
            path: path.to_owned(),
            source,
        };
        make_private(path).map_err(|error| {
            failed(
                "cannot create the directory for the agent's checkpoint (the desired state on its disk)",
                error.into(),
            )
        })?;
        let open = || with_lock_retries(|| Ok((lock_directory(path)?, open_tree(path, cache_bytes)?)));
        let opened = match open() {
            Err(error) if is_damage(&error) => {
                // Starting empty is safe: the hub resends the desired state, and live objects are read from the
                // cluster.
                let aside = path.with_extension("damaged");
                tracing::error!(%error, aside = %aside.display(), "the agent's checkpoint database is damaged; renaming it and fetching the full \
                     desired state from the hub");
                let moved = remove(&aside).and_then(|()| fs::rename(path, &aside)).and_then(|()| make_private(path));
                moved.map_err(|error| failed("cannot rename the agent's damaged checkpoint database", error.into()))?;
                open()
            }
            opened => opened,
        };
        let (lock, tree) = opened.map_err(|error| {
            failed(
                "cannot open the agent's checkpoint database; check that no other agent uses the same \
                 data directory",
                source_of(error),
            )
        })?;
        let database = Database::new(tree, path)
            .map_err(|error| failed("cannot open the file of the agent's checkpoint database", source_of(error)))?;
        let state = Mutex::new(StoreState { open: Some(Arc::new(database)), ..StoreState::default() });
        Ok(Self { _lock: lock, state, writers: Writers::default(), path: path.to_owned(), cache_bytes })
    }

    /// Writes records in one atomic batch, which is durable on return. A value of `None` removes the record.
    pub(super) fn commit(&self, records: &[(String, Option<Vec<u8>>)]) -> Result<(), CheckpointError> {
        // The turn outlasts a failure's handling, so the next writer of these records finds the database closed.
        let _turn = self.writers.turn(records.iter().map(|(key, _)| key.clone()).collect());
        // This reference keeps sled's lock, so the database cannot be reopened before `undo` is registered.
        let (database, mut undo) = (self.database()?, Batch::default());
        database.commit(records, &mut undo).map_err(|error| {
            let mut state = self.state();
            (state.open, state.cause) = (None, error.to_string());
            state.undo.push(undo);
            state.rejected_bytes +=
                records.iter().filter_map(|(_, record)| record.as_ref()).map(Vec::len).sum::<usize>();
            self.failed(WRITE_FAILED, error)
        })
    }

    /// Returns the size of the batches that have failed since the database was last opened.
    pub(super) fn rejected_bytes(&self) -> usize {
        self.state().rejected_bytes
    }

    /// Opens the database again if a failed write has closed it, with the content from before that write.
    ///
    /// # Errors
    /// Returns [`CheckpointError::NeedsRestart`] if the database is damaged or still locked. Only a new process may
    /// replace it, because the running executor relies on its content.
    pub(super) fn reopen(&self) -> Result<(), CheckpointError> {
        if self.state().open.is_some() {
            return Ok(());
        }
        let reopen = || -> sled::Result<Database> {
            let database = Database::new(open_tree(&self.path, self.cache_bytes)?, &self.path)?;
            let undo = self.state().undo.clone();
            undo.into_iter().rev().try_for_each(|batch| database.write(batch))?;
            Ok(database)
        };
        match reopen() {
            Ok(database) => {
                *self.state() = StoreState { open: Some(Arc::new(database)), ..StoreState::default() };
                Ok(())
            }
            Err(error) if is_damage(&error) || is_locked(&error) => {
                Err(CheckpointError::NeedsRestart(error.to_string()))
            }
            Err(error) => Err(self.failed(WRITE_FAILED, error)),
        }
    }

    pub(super) fn read(&self, key: &str) -> Result<Option<Vec<u8>>, CheckpointError> {
        let mut whole = Vec::new();
        let database = self.database()?;
        for chunk in database.tree.scan_prefix(chunk_prefix(key)).values() {
            whole.extend_from_slice(&chunk.map_err(|error| self.failed("cannot read the checkpoint", error))?);
        }
        if whole.is_empty() { Ok(None) } else { verify_record(key, &whole).map(Some) }
    }

    /// Returns all records whose keys start with `prefix`, sorted by key. Each record is verified separately.
    pub(super) fn scan(&self, prefix: &str) -> Result<Vec<ScannedRecord<Vec<u8>>>, CheckpointError> {
        let mut records: Vec<(String, Vec<u8>)> = Vec::new();
        let database = self.database()?;
        for entry in database.tree.scan_prefix(prefix) {
            let (key, chunk) = entry.map_err(|error| self.failed("cannot read the checkpoint", error))?;
            let name = key.split(|byte| *byte == SEPARATOR).next().unwrap_or_default();
            let name = String::from_utf8_lossy(name).into_owned();
            match records.last_mut() {
                Some((last, whole)) if *last == name => whole.extend_from_slice(&chunk),
                _ => records.push((name, chunk.to_vec())),
            }
        }
        let checked = records.into_iter().map(|(key, whole)| {
            let record = verify_record(&key, &whole);
            ScannedRecord { key, record }
        });
        Ok(checked.collect())
    }

    fn database(&self) -> Result<Arc<Database>, CheckpointError> {
        let state = self.state();
        state.open.clone().ok_or_else(|| CheckpointError::Store {
            what: WRITE_FAILED,
            path: self.path.clone(),
            source: state.cause.clone().into(),
        })
    }

    fn state(&self) -> MutexGuard<'_, StoreState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self, what: &'static str, error: sled::Error) -> CheckpointError {
        CheckpointError::Store { what, path: self.path.clone(), source: source_of(error) }
    }
}

/// Changes chunks atomically.
fn apply(tree: &sled::Tree, batch: Batch) -> sled::Result<()> {
    // One insertion is atomic by itself. For a batch, sled writes a second buffer and wakes all its threads again.
    if let [(name, Some(chunk))] = batch.as_slice() {
        return tree.insert(name, chunk.clone()).map(drop);
    }
    let mut all = sled::Batch::default();
    for (name, chunk) in batch {
        match chunk {
            Some(chunk) => all.insert(name, chunk),
            None => all.remove(name),
        }
    }
    tree.apply_batch(all)
}

fn open_tree(path: &Path, cache_bytes: u64) -> sled::Result<sled::Db> {
    // Opening writes a snapshot. sled would take the remains of a failed attempt for its newest, damaged snapshot.
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(file)?;
        }
    }
    // Each commit syncs explicitly.
    sled::Config::new().path(path).cache_capacity(cache_bytes).mode(sled::Mode::LowSpace).flush_every_ms(None).open()
}

/// Returns the error as a source. sled's own type would hide the kind of an I/O error.
fn source_of(error: sled::Error) -> Box<dyn std::error::Error + Send + Sync> {
    match error {
        sled::Error::Io(error) => error.into(),
        error => error.into(),
    }
}

/// Locks a directory until the result is dropped. On a file system that cannot lock directories, only sled's lock applies.
fn lock_directory(path: &Path) -> std::io::Result<File> {
    let directory = File::open(path)?;
    match directory.try_lock() {
        Err(TryLockError::WouldBlock) => Err(std::io::Error::other(format!("{LOCKED} on {}", path.display()))),
        Ok(()) | Err(TryLockError::Error(_)) => Ok(directory),
    }
}

fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains(LOCKED))
}

/// Returns whether the error means that the database files are corrupt, so that retrying cannot help.
fn is_damage(error: &sled::Error) -> bool {
    match error {
        sled::Error::Corruption { .. } | sled::Error::ReportableBug(_) | sled::Error::Unsupported(_) => true,
        sled::Error::Io(error) => matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData),
        sled::Error::CollectionNotFound(_) => false,
    }
}

/// Creates a directory that only the agent's user can access, regardless of the modes of the files in it.
fn make_private(folder: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    windlass_transport::secret_files::protect(folder);
    Ok(())
}

fn remove(folder: &Path) -> std::io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Repeats `open` while the database is locked. The previous agent process may still be shutting down.
fn with_lock_retries<T>(open: impl Fn() -> sled::Result<T>) -> sled::Result<T> {
    for _ in 1..LOCK_ATTEMPTS {
        match open() {
            Err(error) if is_locked(&error) => std::thread::sleep(LOCK_WAIT),
            opened => return opened,
        }
    }
    open()
}

/// The number of attempts to lock the database. They span 10 s, so that the previous process has time to exit.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_WAIT: std::time::Duration = std::time::Duration::from_millis(250);

/// Returns a record preceded by its checksum and length.
fn with_checksum(record: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(HEADER.saturating_add(record.len()));
    let length = u64::try_from(record.len()).unwrap_or(u64::MAX).to_le_bytes();
    whole.extend(blake3::hash(record).as_bytes().iter().take(16));
    whole.extend_from_slice(&length);
    whole.extend_from_slice(record);
    whole
}

fn verify_record(key: &str, whole: &[u8]) -> Result<Vec<u8>, CheckpointError> {
    let damaged = |reason: &str| CheckpointError::Damaged { record: key.to_owned(), reason: reason.to_owned() };
    let (header, record) = whole
        .split_at_checked(HEADER)
        .ok_or_else(|| damaged("a record in the agent's checkpoint database is too short"))?;
    let (sum, length) = header.split_at(16);
    if length != u64::try_from(record.len()).unwrap_or(u64::MAX).to_le_bytes() {
        return Err(damaged(
            "a record in the agent's checkpoint database does not have the length that its header specifies",
        ));
    }
    if !blake3::hash(record).as_bytes().starts_with(sum) {
        return Err(damaged("a record in the agent's checkpoint database does not match its checksum"));
    }
    Ok(record.to_vec())
}

fn chunk_prefix(key: &str) -> Vec<u8> {
    let mut prefix = key.as_bytes().to_vec();
    prefix.push(SEPARATOR);
    prefix
}

fn chunk_key(key: &str, number: usize) -> Vec<u8> {
    let mut bytes = chunk_prefix(key);
    bytes.extend_from_slice(&u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use proptest::prelude::*;

    use super::*;

    impl Store {
        /// Makes the next write fail after its batch has reached the file. A device file cannot be synced.
        pub(in crate::checkpoint) fn fail_next_write(&self) {
            if let Some(database) = &mut self.state().open {
                Arc::get_mut(database).unwrap().file = File::open("/dev/null").unwrap();
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 10, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn exactly_the_successful_batches_are_stored(
            batches in prop::collection::vec(
                (prop::collection::btree_map("[abc]", prop::option::of(0..20_000_usize), 1..3), any::<bool>()),
                1..8,
            ),
        ) {
            let folder = tempfile::tempdir().unwrap();
            let (store, mut expected) = (Store::open(folder.path(), 1 << 20).unwrap(), BTreeMap::new());
            for (fill, (sizes, fails)) in (0_u8..).zip(batches) {
                // Records have whole chunks in common with their predecessors.
                let content = |size: usize| (0..size).map(|at| if at % 9_000 == 8_500 { fill } else { 0 }).collect::<Vec<u8>>();
                let batch: Vec<_> = sizes.into_iter().map(|(key, size)| (key, size.map(content))).collect();
                if fails {
                    store.fail_next_write();
                    prop_assert!(store.commit(&batch).is_err() && store.read("a").is_err());
                    prop_assert!(lock_directory(folder.path()).is_err(), "another process could take over");
                    retry_while_locked(|| store.reopen());
                } else {
                    store.commit(&batch).unwrap();
                    expected.extend(batch);
                }
                for key in ["a", "b", "c"] {
                    prop_assert_eq!(store.read(key).unwrap(), expected.get(key).cloned().flatten());
                }
            }
        }
    }

    /// Repeats `reopen` while sled's threads still use the closed database.
    fn retry_while_locked(reopen: impl Fn() -> Result<(), CheckpointError>) {
        let locked = |error: CheckpointError| sled::Error::Io(std::io::Error::other(error.to_string()));
        with_lock_retries(|| reopen().map_err(locked)).unwrap();
    }

    #[test]
    fn records_of_any_size_can_be_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let large: Vec<u8> = (0..20_000_u32).flat_map(u32::to_le_bytes).collect();
        {
            let store = Store::open(folder.path(), 1 << 20).unwrap();
            store.commit(&[("a/x".into(), Some(large.clone())), ("a/y".into(), Some(vec![]))]).unwrap();
            store.commit(&[("b".into(), Some(vec![7]))]).unwrap();
        }
        let store = Store::open(folder.path(), 1 << 20).unwrap();
        assert_eq!(store.read("a/x").unwrap(), Some(large));
        store.commit(&[("a/x".into(), Some(vec![1, 2]))]).unwrap();
        let all: Vec<_> =
            store.scan("a/").unwrap().into_iter().map(|found| (found.key, found.record.unwrap())).collect();
        assert_eq!(all, [("a/x".to_owned(), vec![1, 2]), ("a/y".to_owned(), vec![])]);
        store.commit(&[("a/x".into(), None)]).unwrap();
        assert_eq!(store.read("a/x").unwrap(), None);
        assert_eq!(store.read("b").unwrap(), Some(vec![7]));
    }

    #[test]
    fn only_the_changed_chunks_of_a_record_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), 1 << 20).unwrap();
        let record = |last: u8| [vec![0; 20 * CHUNK], vec![last]].concat();
        store.commit(&[("a".into(), Some(record(1)))]).unwrap();
        let database = store.database().unwrap();
        let (batch, _) = database.changes(&[("a".into(), Some(record(2)))]).unwrap();
        database.write(batch.clone()).unwrap();
        assert_eq!(store.read("a").unwrap(), Some(record(2)));
        let names: Vec<Vec<u8>> = batch.iter().map(|(name, _)| name.to_vec()).collect();
        assert_eq!(names, [chunk_key("a", 0), chunk_key("a", 20)]);
    }

    #[test]
    fn an_existing_directory_is_made_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        let _store = Store::open(&path, 1 << 20).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_database_that_cannot_be_opened_is_moved_aside() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        Store::open(&path, 1 << 20).unwrap().commit(&[("a".into(), Some(vec![1]))]).unwrap();
        fs::write(path.join("conf"), "no configuration of anybody's").unwrap();
        let store = Store::open(&path, 1 << 20).unwrap();
        assert_eq!(store.read("a").unwrap(), None);
        assert!(folder.path().join("state.damaged").join("conf").exists());
    }

    #[test]
    fn a_snapshot_that_did_not_fit_on_the_disk_loses_no_record() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        Store::open(&path, 1 << 20).unwrap().commit(&[("a".into(), Some(vec![1]))]).unwrap();
        fs::write(path.join("snap.0000000000FFFFFF.generating"), "").unwrap();
        assert_eq!(Store::open(&path, 1 << 20).unwrap().read("a").unwrap(), Some(vec![1]));
    }

    #[test]
    fn damage_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), 1 << 20).unwrap();
        store.commit(&[("a".into(), Some(vec![1, 2, 3]))]).unwrap();
        let mut chunk = store.database().unwrap().tree.get(chunk_key("a", 0)).unwrap().unwrap().to_vec();
        *chunk.last_mut().unwrap() ^= 1;
        store.database().unwrap().tree.insert(chunk_key("a", 0), chunk).unwrap();
        assert!(store.read("a").unwrap_err().to_string().contains("checksum"));
    }
}
