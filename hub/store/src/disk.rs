//! File operations that survive a power failure: write a temporary file, sync it, rename it and sync the directory.
//!
//! All functions block on disk IO.

use std::{
    fs::{File, Permissions},
    io::Write,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use rustix::fs::{StatVfs, StatVfsMountFlags};

use super::StoreError;

/// The maximum number of unsynced bytes of a large file; see [`PacedFile`].
pub const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// A large file that is synced while it is written.
///
/// A sync of the Raft log waits for the disk's other writes. One sync of a whole snapshot can take longer than the election
/// timeout.
#[derive(Debug)]
pub struct PacedFile<'a> {
    file: &'a File,
    unsynced: usize,
}

impl<'a> PacedFile<'a> {
    /// Wraps a file. The caller must still sync its end.
    #[must_use]
    pub const fn new(file: &'a File) -> Self {
        Self { file, unsynced: 0 }
    }
}

impl Write for PacedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.unsynced >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        let written = self.file.write(bytes.get(..UNSYNCED_BYTES_MAX - self.unsynced).unwrap_or(bytes))?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.file.flush()
    }
}

/// Creates or truncates a file and sets its mode to 0600.
///
/// # Errors
/// Returns the operating system's error.
pub fn create_private(path: &Path) -> std::io::Result<File> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // `mode` only applies to newly created files.
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Atomically and durably replaces the file at `path`. A crash leaves either the complete old file or the complete new
/// one.
pub fn replace_file(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let aside = path.with_extension("new");
    let mut file = File::create(&aside).map_err(StoreError::io("create", &aside))?;
    file.write_all(content).map_err(StoreError::io("write", &aside))?;
    publish(&file, &aside, path)
}

/// Syncs `file` and durably renames it from `from` to `to`. Both paths must be in the same directory.
pub fn publish(file: &File, from: &Path, to: &Path) -> Result<(), StoreError> {
    file.sync_all().map_err(StoreError::io("sync", from))?;
    std::fs::rename(from, to).map_err(StoreError::io("rename", from))?;
    match to.parent() {
        Some(folder) => sync_directory(folder),
        None => Ok(()),
    }
}

/// Creates `folder` and any missing parents, and syncs their directory entries. Otherwise a power failure could lose
/// the directory together with the synced files in it.
pub fn create_directory(folder: &Path) -> Result<(), StoreError> {
    let mut missing = Vec::new();
    let mut at = folder;
    while !at.as_os_str().is_empty() && !at.exists() {
        missing.push(at);
        match at.parent() {
            Some(parent) => at = parent,
            None => break,
        }
    }
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(StoreError::io("create", folder))?;
    // An interrupted run may have created the directory without syncing its parent, so always sync that.
    if missing.is_empty() {
        missing.push(folder);
    }
    for made in missing {
        match made.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent)?,
            _ => sync_directory(Path::new("."))?,
        }
    }
    Ok(())
}

/// Makes renames, creations and deletions in `folder` durable.
pub fn sync_directory(folder: &Path) -> Result<(), StoreError> {
    File::open(folder).and_then(|handle| handle.sync_all()).map_err(StoreError::io("sync the directory", folder))
}

/// Fails if the file system of `folder` has less than `needed` bytes free. The directory need not exist yet.
pub fn check_free(folder: &Path, needed: u64) -> Result<(), StoreError> {
    let free = free(folder)?;
    if free < needed {
        return Err(StoreError::NoSpace { directory: folder.into(), free, needed });
    }
    Ok(())
}

/// Returns the free bytes that Git mirrors, blobs and backups may use. This excludes a reserve for the Raft log,
/// without which the hub cannot run.
///
/// # Errors
/// Returns [`StoreError::LogOnly`] if only the reserve is left.
pub fn available_bytes(folder: &Path) -> Result<u64, StoreError> {
    let free = free(folder)?;
    match free.checked_sub(LOG_RESERVE_BYTES) {
        None | Some(0) => Err(StoreError::LogOnly { directory: folder.into(), free, kept: LOG_RESERVE_BYTES }),
        Some(room) => Ok(room),
    }
}

/// Returns whether the file system of `folder` is writable and has inodes for new files.
#[must_use]
pub fn accepts_files(folder: &Path) -> bool {
    // A file system without a fixed number of inodes reports none.
    file_system(folder).is_ok_and(|found| {
        !found.f_flag.contains(StatVfsMountFlags::RDONLY) && (found.f_files == 0 || found.f_favail >= INODES_MIN)
    })
}

fn free(folder: &Path) -> Result<u64, StoreError> {
    file_system(folder).map(|found| found.f_bavail.saturating_mul(found.f_frsize))
}

fn file_system(folder: &Path) -> Result<StatVfs, StoreError> {
    let existing = folder.ancestors().find(|ancestor| ancestor.exists()).unwrap_or_else(|| Path::new("."));
    rustix::fs::statvfs(existing).map_err(|error| StoreError::io("check the free space of", existing)(error.into()))
}

/// Removes the file at `path`. A missing file is not an error.
pub fn remove_file(path: &Path) -> Result<(), StoreError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(StoreError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Free disk space that a hub needs to start: enough for a few journal segments and a small snapshot. A hub that runs
/// out of space later stops with an error.
pub const START_BYTES: u64 = 64 << 20;
/// The free inodes that a hub needs: enough for a new Git mirror and the manifests of one commit.
const INODES_MIN: u64 = 256;
/// Disk space reserved for the Raft log and its snapshots. It lasts a busy fleet for hours, which gives an operator
/// time to free space.
const LOG_RESERVE_BYTES: u64 = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paced_file_gets_every_byte_and_limits_the_unsynced_ones() {
        let content: Vec<u8> = (0..=250).cycle().take(3 * UNSYNCED_BYTES_MAX + 7).collect();
        for size in [100_003, UNSYNCED_BYTES_MAX, content.len()] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut paced = PacedFile::new(file.as_file());
            content.chunks(size).for_each(|chunk| paced.write_all(chunk).unwrap());
            assert_eq!(paced.unsynced, 7);
            assert!(std::fs::read(file.path()).unwrap() == content);
        }
    }
}
