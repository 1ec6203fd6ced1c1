//! Archives of charts that were fetched: on the disk as they came, and unpacked in memory while they are in use. Both are only caches.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use windlass_store::disk;

use super::archive::{Archive, ArchiveDigest, ChartTree};
use crate::SourceConfig;

/// Of all archives on the disk: a thousand large ones.
const DISK_BYTES_MAX: u64 = 1 << 30;
/// Of all charts that are unpacked: what most fleets deploy at a time.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Whose archive, and which. What one repository has given is never read for another one, which may only know its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    name: blake3::Hash,
    archive: Archive,
}

impl Key {
    pub(super) fn new(repository: &str, archive: Archive) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(archive.digest().bytes()).update(repository.as_bytes());
        Self { name: hasher.finalize(), archive }
    }
}

#[derive(Debug)]
pub(super) struct Store {
    directory: PathBuf,
    /// The one that was used last comes last.
    unpacked: Mutex<VecDeque<(Key, Arc<ChartTree>)>>,
}

impl Store {
    pub(super) fn new(config: &SourceConfig) -> Self {
        Self { directory: config.data_dir.join("charts"), unpacked: Mutex::default() }
    }

    /// The files of a chart, if its archive is here. Works on the disk unless it is in memory.
    pub(super) fn open(&self, key: Key, config: &SourceConfig) -> Option<Arc<ChartTree>> {
        if let Some(tree) = self.unpacked(key) {
            return Some(tree);
        }
        let path = self.path(key);
        let archive = fs::read(&path).ok()?;
        let whole = Some(archive).filter(|archive| ArchiveDigest::of(archive) == key.archive.digest());
        let Some(tree) = whole.and_then(|archive| ChartTree::unpack(archive.into(), key.archive, config).ok()) else {
            // Cut off by the end of a process, or damaged since.
            let _ = fs::remove_file(&path);
            return None;
        };
        // What was used last goes last; a cache that forgets too early costs a download.
        let _ = File::options().append(true).open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        Some(self.hold(key, tree))
    }

    /// The files of a chart, if they are in memory.
    pub(super) fn unpacked(&self, key: Key) -> Option<Arc<ChartTree>> {
        let mut unpacked = self.lock();
        let at = unpacked.iter().rposition(|(held, _)| *held == key)?;
        let found = unpacked.remove(at)?;
        let tree = Arc::clone(&found.1);
        unpacked.push_back(found);
        Some(tree)
    }

    /// Unpacks a new archive and keeps it. Works on the disk.
    ///
    /// # Errors
    /// What is wrong with the archive.
    pub(super) fn add(&self, key: Key, archive: Vec<u8>, config: &SourceConfig) -> Result<Arc<ChartTree>, String> {
        let tree = ChartTree::unpack(archive.into(), key.archive, config)?;
        if let Err(error) = self.write(key, &tree.archive) {
            tracing::warn!(%error, "an archive of a chart cannot be kept: it is fetched again when it is needed");
        }
        Ok(self.hold(key, tree))
    }

    fn hold(&self, key: Key, tree: ChartTree) -> Arc<ChartTree> {
        let tree = Arc::new(tree);
        let mut unpacked = self.lock();
        unpacked.push_back((key, Arc::clone(&tree)));
        let mut bytes: u64 = unpacked.iter().map(|(_, tree)| tree.bytes).sum();
        while bytes > MEMORY_BYTES_MAX {
            let Some((_, oldest)) = unpacked.pop_front() else { break };
            bytes -= oldest.bytes;
        }
        tree
    }

    fn write(&self, key: Key, archive: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let size = u64::try_from(archive.len()).unwrap_or(u64::MAX);
        if disk::room(&self.directory).map_err(io::Error::other)? < size {
            return Err(io::Error::other("the disk is full"));
        }
        make_room(&self.directory, DISK_BYTES_MAX.saturating_sub(size))?;
        // Two writers write the same; what a crash leaves does not fit its digest.
        fs::write(self.path(key), archive)
    }

    fn path(&self, key: Key) -> PathBuf {
        self.directory.join(format!("{}.tgz", key.name.to_hex()))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Key, Arc<ChartTree>)>> {
        self.unpacked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes what was not used for longest until the rest has no more than `bytes`.
fn make_room(directory: &Path, bytes: u64) -> io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        files.push((metadata.modified()?, metadata.len(), entry.path()));
    }
    let mut used: u64 = files.iter().map(|(_, size, _)| size).sum();
    files.sort();
    for (_, size, path) in files {
        if used <= bytes {
            break;
        }
        fs::remove_file(path)?;
        used -= size;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_was_not_used_for_longest_goes_first() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for (age, name) in [(30, "b"), (20, "a"), (10, "c")] {
            fs::write(path(name), [0; 10]).unwrap();
            let then = SystemTime::now() - Duration::from_secs(age);
            File::options().append(true).open(path(name)).unwrap().set_modified(then).unwrap();
        }
        make_room(directory.path(), 30).unwrap();
        assert!(path("b").exists());
        make_room(directory.path(), 19).unwrap();
        assert!(!path("b").exists() && !path("a").exists() && path("c").exists());
    }
}
