//! A cache of downloaded chart archives: the original archives on disk, and the recently used ones unpacked in memory.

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
use crate::{SourceConfig, credentials::repository::Remote};

/// The size limit of all archives on disk. It is enough for a thousand large charts.
const DISK_BYTES_MAX: u64 = 1 << 30;
/// The size limit of all unpacked charts in memory. It is enough for the charts that most fleets deploy at one time.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// The cache key of an archive: its digest, the repository that served it, and the credentials and connection settings
/// of that download. A digest can be public, so it must not give other credentials access to a private archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArchiveKey {
    name: blake3::Hash,
    archive: Archive,
}

impl ArchiveKey {
    pub(super) fn new(remote: &Remote, archive: Archive) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(archive.digest().bytes()).update(remote.fingerprint().as_ref()).update(remote.label.as_bytes());
        Self { name: hasher.finalize(), archive }
    }
}

#[derive(Debug)]
pub(super) struct ArchiveCache {
    directory: PathBuf,
    /// The unpacked charts, least recently used first.
    unpacked: Mutex<VecDeque<(ArchiveKey, Arc<ChartTree>)>>,
}

impl ArchiveCache {
    pub(super) fn new(config: &SourceConfig) -> Self {
        Self { directory: config.data_dir.join("charts"), unpacked: Mutex::default() }
    }

    /// Returns the files of a cached chart. Blocks on disk I/O if the chart is not in memory.
    pub(super) fn open(&self, key: ArchiveKey, config: &SourceConfig) -> Option<Arc<ChartTree>> {
        if let Some(tree) = self.unpacked(key) {
            return Some(tree);
        }
        let path = self.path(key);
        let archive = fs::read(&path).ok()?;
        let whole = Some(archive).filter(|archive| ArchiveDigest::of(archive) == key.archive.digest());
        let Some(tree) = whole.and_then(|archive| ChartTree::unpack(archive.into(), key.archive, config).ok()) else {
            // The file was truncated by a crash, or was corrupted later.
            let _ = fs::remove_file(&path);
            return None;
        };
        // Eviction goes by modification time. A failure to update it costs at most another download.
        let _ = File::options().append(true).open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        Some(self.cache_unpacked(key, tree))
    }

    /// Returns the files of a chart if they are in memory, and marks the chart as recently used.
    pub(super) fn unpacked(&self, key: ArchiveKey) -> Option<Arc<ChartTree>> {
        let mut unpacked = self.lock();
        let at = unpacked.iter().rposition(|(held, _)| *held == key)?;
        let found = unpacked.remove(at)?;
        let tree = Arc::clone(&found.1);
        unpacked.push_back(found);
        Some(tree)
    }

    /// Unpacks a downloaded archive and adds it to the cache. Blocks on disk I/O.
    ///
    /// # Errors
    /// Returns a message if the archive is invalid or exceeds a limit.
    pub(super) fn add(
        &self,
        key: ArchiveKey,
        archive: Vec<u8>,
        config: &SourceConfig,
    ) -> Result<Arc<ChartTree>, String> {
        let tree = ChartTree::unpack(archive.into(), key.archive, config)?;
        if let Err(error) = self.write(key, &tree.archive) {
            tracing::warn!(%error, "failed to cache a chart archive on disk; it will be downloaded again when needed");
        }
        Ok(self.cache_unpacked(key, tree))
    }

    fn cache_unpacked(&self, key: ArchiveKey, tree: ChartTree) -> Arc<ChartTree> {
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

    fn write(&self, key: ArchiveKey, archive: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let size = u64::try_from(archive.len()).unwrap_or(u64::MAX);
        if disk::available_bytes(&self.directory).map_err(io::Error::other)? < size {
            return Err(io::Error::other("the disk is full"));
        }
        make_room(&self.directory, DISK_BYTES_MAX.saturating_sub(size))?;
        // The write need not be atomic: concurrent writers write the same bytes, and a partial file fails the digest
        // check.
        fs::write(self.path(key), archive)
    }

    fn path(&self, key: ArchiveKey) -> PathBuf {
        self.directory.join(format!("{}.tgz", key.name.to_hex()))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(ArchiveKey, Arc<ChartTree>)>> {
        self.unpacked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Deletes the least recently used files in `directory` until their total size is at most `bytes`.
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
    fn the_least_recently_used_archive_is_evicted_first() {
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
