//! Replaces the Raft store and the snapshots of a data directory in a way that survives a crash.
//!
//! The new files are built in `.recovering`. Renaming that directory to `.recovered` commits the recovery. Before the
//! rename, the old files are untouched. After it, every start of the hub first finishes moving the new files.

use std::{
    fs::{self, File, TryLockError},
    io::ErrorKind,
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use windlass_hub_state::trust::ADMIN_KUBECONFIG;
use windlass_store::{Store, disk};

pub(super) const STAGING: &str = ".recovering";
pub(super) const COMMITTED: &str = ".recovered";
const LOCK_FILE: &str = ".recovery-lock";

/// The exclusive right to replace the Raft files of one data directory.
#[derive(Debug)]
pub(super) struct Swap {
    data: PathBuf,
    _lock: File,
}

impl Swap {
    pub(super) fn lock(data: &Path) -> anyhow::Result<Self> {
        let path = data.join(LOCK_FILE);
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        // A lock file that root leaves behind must not lock out the hub's own user.
        let _ = fchown(&file, owner(&data.join("trust")), None);
        match file.try_lock() {
            Ok(()) => Ok(Self { data: data.to_owned(), _lock: file }),
            Err(TryLockError::WouldBlock) => {
                bail!("another process is recovering {}: wait until it has finished", data.display())
            }
            Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
        }
    }

    /// Returns an empty directory for the new files.
    pub(super) fn stage(&self) -> anyhow::Result<PathBuf> {
        let staging = self.data.join(STAGING);
        remove_directory(&staging)?;
        disk::check_free(&self.data, disk::START_BYTES)?;
        disk::create_directory(&staging)?;
        if let (Some(0), Some(user @ 1..)) = (owner(&staging), owner(&self.data.join("store"))) {
            remove_directory(&staging)?;
            bail!(
                "the hub could not read files that root creates: run this command as the user with the ID {user}, \
                 which owns {}",
                self.data.display()
            );
        }
        Ok(staging)
    }

    /// Replaces the old files with the staged ones. `old` stays open until the recovery is committed, so that no hub
    /// starts on it.
    pub(super) fn commit(self, old: Store) -> anyhow::Result<()> {
        disk::sync_directory(&self.data.join(STAGING))?;
        self.rename(&self.data.join(STAGING), COMMITTED)?;
        old.close();
        self.finish()
    }

    /// Moves the committed files into place. Each step can be repeated. The store goes first and returns last, so the
    /// directory never has a store together with the snapshots of another one.
    fn finish(&self) -> anyhow::Result<()> {
        let committed = self.data.join(COMMITTED);
        for part in ["store", "snapshots"].into_iter().filter(|part| committed.join(part).exists()) {
            remove_directory(&self.data.join(part))?;
            disk::sync_directory(&self.data)?;
        }
        for part in [ADMIN_KUBECONFIG, "snapshots", "store"].into_iter().filter(|part| committed.join(part).exists()) {
            self.rename(&committed.join(part), part)?;
            disk::sync_directory(&committed)?;
        }
        remove_directory(&committed)?;
        Ok(disk::sync_directory(&self.data)?)
    }

    fn rename(&self, from: &Path, name: &str) -> anyhow::Result<()> {
        fs::rename(from, self.data.join(name)).with_context(|| format!("cannot move {}", from.display()))?;
        Ok(disk::sync_directory(&self.data)?)
    }
}

/// Finishes a recovery that was interrupted after it was committed, or deletes the files of one that was interrupted
/// before. Blocks on disk IO.
pub(crate) fn resume(data: &Path) -> anyhow::Result<()> {
    if !data.join(COMMITTED).exists() && !data.join(STAGING).exists() {
        return Ok(());
    }
    let swap = Swap::lock(data)?;
    remove_directory(&data.join(STAGING))?;
    if data.join(COMMITTED).exists() {
        tracing::info!("finishing an interrupted recovery");
        swap.finish()?;
    }
    Ok(())
}

fn owner(path: &Path) -> Option<u32> {
    fs::metadata(path).ok().map(|found| found.uid())
}

fn remove_directory(path: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}
