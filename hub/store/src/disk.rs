//! Files that survive a power cut: write aside, sync, rename, sync the folder.
//!
//! All functions block.

use std::{
    fs::{File, Permissions},
    io::Write,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use super::StoreError;

/// Makes a file that only its owner may read, or empties one and makes it so.
///
/// # Errors
/// Those of the system.
pub fn create_private(path: &Path) -> std::io::Result<File> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // The mode above is that of new files.
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Replaces `path` by `content` so that a crash leaves either the old or the new file, whole.
pub fn replace_file(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let aside = path.with_extension("new");
    let mut file = File::create(&aside).map_err(StoreError::io("create", &aside))?;
    file.write_all(content).map_err(StoreError::io("write", &aside))?;
    publish(&file, &aside, path)
}

/// Syncs `file`, which lies at `from`, and gives it its final name `to` in the same folder, durably.
pub fn publish(file: &File, from: &Path, to: &Path) -> Result<(), StoreError> {
    file.sync_all().map_err(StoreError::io("sync", from))?;
    std::fs::rename(from, to).map_err(StoreError::io("rename", from))?;
    match to.parent() {
        Some(folder) => sync_directory(folder),
        None => Ok(()),
    }
}

/// Makes `folder` and what is missing above it, so that their names survive a power cut: what is synced inside of a
/// folder is lost with the folder's own name.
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
    // A run that was cut off may have made it without syncing its name, so the last step is never left out.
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
    File::open(folder).and_then(|handle| handle.sync_all()).map_err(StoreError::io("sync the folder", folder))
}

/// Closes a directory that somebody else has made to everybody but its owner. That of a volume may not be this user's to change.
pub fn keep_private(folder: &Path) {
    let is_open = std::fs::metadata(folder).is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
    if is_open && let Err(error) = std::fs::set_permissions(folder, Permissions::from_mode(0o700)) {
        tracing::warn!(folder = %folder.display(), %error, "the data directory is open to other users: give it mode 0700");
    }
}

/// Refuses a disk with less than `needed` bytes free, before anything is written to it. `folder` need not exist yet.
pub fn check_free(folder: &Path, needed: u64) -> Result<(), StoreError> {
    let free = free(folder)?;
    if free < needed {
        return Err(StoreError::NoSpace { directory: folder.into(), free, needed });
    }
    Ok(())
}

/// How much mirrors, blobs and backups may take of the disk: its last part is the log's, which a hub cannot do without.
///
/// # Errors
/// Nothing is left for them.
pub fn room(folder: &Path) -> Result<u64, StoreError> {
    let free = free(folder)?;
    match free.checked_sub(LOG_BYTES) {
        None | Some(0) => Err(StoreError::LogOnly { directory: folder.into(), free, kept: LOG_BYTES }),
        Some(room) => Ok(room),
    }
}

fn free(folder: &Path) -> Result<u64, StoreError> {
    let existing = folder.ancestors().find(|ancestor| ancestor.exists()).unwrap_or_else(|| Path::new("."));
    let found = rustix::fs::statvfs(existing).map_err(|error| StoreError::io("look at", existing)(error.into()))?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Removes `path`; a file that is not there is fine.
pub fn remove_file(path: &Path) -> Result<(), StoreError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(StoreError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

/// What a hub needs to start, 64 MiB: some segments of the journal and a small snapshot. One that runs out of space later
/// stops and says so.
pub const START_BYTES: u64 = 64 << 20;
/// What only the log and its snapshots may use, 256 MiB: hours of a busy fleet, in which somebody frees space.
const LOG_BYTES: u64 = 256 << 20;
