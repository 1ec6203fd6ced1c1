//! Stores small, checksummed records in sled. No other module of the agent uses sled.
//!
//! A value is split into chunks of at most 4,000 bytes, because sled moves larger pages to files that it never syncs.
//! sled's `flush` alone is not durable on Linux either, so the database file is also synced. `flush_async` is never
//! called, because it deadlocks under load.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use super::CheckpointError;

/// The maximum number of bytes of a record in one sled value.
const CHUNK: usize = 4_000;
/// The byte between a record's key and its chunk number. It sorts before every character of a key.
const SEPARATOR: u8 = 0;
/// The size of the checksum and length that precede a record.
const HEADER: usize = 16 + 8;

/// One result of a prefix scan. Each record has its own `Result`, so a damaged record does not hide the others.
#[derive(Debug)]
pub(super) struct ScannedRecord<T> {
    pub(super) key: String,
    pub(super) record: Result<T, CheckpointError>,
}

/// A durable key-value store with string keys.
#[derive(Debug)]
pub(super) struct Store {
    database: sled::Db,
    file: File,
    path: PathBuf,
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
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .mode(sled::Mode::LowSpace)
            // Each commit syncs explicitly.
            .flush_every_ms(None);
        let database = match open_with_retries(&config) {
            Err(error) if is_damage(&error) => {
                // Starting empty is safe: the hub resends the desired state, and live objects are read from the
                // cluster.
                let aside = path.with_extension("damaged");
                tracing::error!(%error, aside = %aside.display(), "the agent's checkpoint database is damaged; renaming it and fetching the full \
                     desired state from the hub");
                let moved = remove(&aside).and_then(|()| fs::rename(path, &aside)).and_then(|()| make_private(path));
                moved.map_err(|error| failed("cannot rename the agent's damaged checkpoint database", error.into()))?;
                open_with_retries(&config)
            }
            opened => opened,
        };
        let database = database.map_err(|error| {
            failed(
                "cannot open the agent's checkpoint database; check that no other agent uses the same \
                 data directory",
                error.into(),
            )
        })?;
        let file = File::options()
            .read(true)
            .write(true)
            .open(path.join("db"))
            .map_err(|error| failed("cannot open the file of the agent's checkpoint database", error.into()))?;
        Ok(Self { database, file, path: path.to_owned() })
    }

    /// Writes records in one atomic batch, which is durable on return. A value of `None` removes the record.
    pub(super) fn commit(&self, records: &[(String, Option<Vec<u8>>)]) -> Result<(), CheckpointError> {
        let mut batch = sled::Batch::default();
        for (key, record) in records {
            let chunks: Vec<Vec<u8>> = record.as_deref().map(to_checksummed_chunks).unwrap_or_default();
            for (number, chunk) in chunks.iter().enumerate() {
                batch.insert(chunk_key(key, number), chunk.as_slice());
            }
            for old in self.database.scan_prefix(chunk_prefix(key)).keys() {
                let old = old.map_err(|error| self.failed("cannot read the checkpoint", error))?;
                let number = chunk_number(&old);
                if number.is_none_or(|number| number >= chunks.len()) {
                    batch.remove(old);
                }
            }
        }
        self.database.apply_batch(batch).map_err(|error| self.failed("cannot write the checkpoint", error))?;
        self.database.flush().map_err(|error| self.failed("cannot write the checkpoint", error))?;
        self.file.sync_data().map_err(|error| self.failed("cannot sync the checkpoint", error))
    }

    pub(super) fn read(&self, key: &str) -> Result<Option<Vec<u8>>, CheckpointError> {
        let mut whole = Vec::new();
        for chunk in self.database.scan_prefix(chunk_prefix(key)).values() {
            whole.extend_from_slice(&chunk.map_err(|error| self.failed("cannot read the checkpoint", error))?);
        }
        if whole.is_empty() { Ok(None) } else { verify_record(key, &whole).map(Some) }
    }

    /// Returns all records whose keys start with `prefix`, sorted by key. Each record is verified separately.
    pub(super) fn scan(&self, prefix: &str) -> Result<Vec<ScannedRecord<Vec<u8>>>, CheckpointError> {
        let mut records: Vec<(String, Vec<u8>)> = Vec::new();
        for entry in self.database.scan_prefix(prefix) {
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

    fn failed(
        &self,
        what: &'static str,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> CheckpointError {
        CheckpointError::Store { what, path: self.path.clone(), source: source.into() }
    }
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

/// Opens the database, retrying while it is locked. The previous agent process may still be shutting down.
fn open_with_retries(config: &sled::Config) -> sled::Result<sled::Db> {
    for _ in 1..LOCK_ATTEMPTS {
        match config.open() {
            Err(sled::Error::Io(error)) if error.to_string().contains("could not acquire lock") => {
                std::thread::sleep(LOCK_WAIT);
            }
            opened => return opened,
        }
    }
    config.open()
}

/// The number of attempts to lock the database. They span 10 s, so that the previous process has time to exit.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_WAIT: std::time::Duration = std::time::Duration::from_millis(250);

/// Prepends a checksum and length to a record, and splits the result into chunks.
fn to_checksummed_chunks(record: &[u8]) -> Vec<Vec<u8>> {
    let mut whole = Vec::with_capacity(HEADER.saturating_add(record.len()));
    let length = u64::try_from(record.len()).unwrap_or(u64::MAX).to_le_bytes();
    whole.extend(blake3::hash(record).as_bytes().iter().take(16));
    whole.extend_from_slice(&length);
    whole.extend_from_slice(record);
    whole.chunks(CHUNK).map(<[u8]>::to_vec).collect()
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

fn chunk_number(key: &[u8]) -> Option<usize> {
    let bytes: [u8; 4] = *key.last_chunk::<4>()?;
    usize::try_from(u32::from_be_bytes(bytes)).ok()
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use super::*;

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
    fn damage_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), 1 << 20).unwrap();
        store.commit(&[("a".into(), Some(vec![1, 2, 3]))]).unwrap();
        let mut chunk = store.database.get(chunk_key("a", 0)).unwrap().unwrap().to_vec();
        *chunk.last_mut().unwrap() ^= 1;
        store.database.insert(chunk_key("a", 0), chunk).unwrap();
        assert!(store.read("a").unwrap_err().to_string().contains("checksum"));
    }
}
