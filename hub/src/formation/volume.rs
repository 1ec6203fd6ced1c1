//! Inspects and changes the data directory of a hub that is not running. Every change can be repeated after a crash.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use windlass_hub_state::trust::ADMIN_KUBECONFIG;
use windlass_store::{Store, disk};

use super::rules::Volume;
use crate::{init::RESTORING, recovery::swap};

/// The subdirectory that marks data as never served. It contains the first credentials until a Secret has them.
const FOUNDING: &str = ".founding";
/// The file in [`FOUNDING`] that is written last.
pub(super) const TOKEN_FILE: &str = "token";
/// The subdirectory for files that are being deleted.
const DISCARDED: &str = ".discarded";
/// The subdirectory that keeps the data of the most recently replaced hub cluster.
const RETIRED: &str = "retired";
/// The entries that belong to one member. A hub cannot start without the first, and is identified by the last.
const PARTS: [&str; 6] = ["trust", ADMIN_KUBECONFIG, "git", "blobs", "snapshots", "store"];

/// Finishes an interrupted recovery, and returns the content of the data directory.
pub(super) fn inspect(data: &Path) -> anyhow::Result<Volume> {
    swap::resume(data)?;
    let exists = |path: PathBuf| path.try_exists().with_context(|| format!("cannot inspect {}", path.display()));
    let is_founding = exists(founding_directory(data))?;
    if is_founding && !exists(founding_directory(data).join(TOKEN_FILE))? {
        return Ok(Volume::Unfinished);
    }
    Ok(match Store::peek(&data.join("store"))? {
        Some(identity) if is_founding => Volume::Founding { cluster: identity.cluster.to_string() },
        Some(identity) => Volume::Member { cluster: identity.cluster.to_string(), node: identity.node },
        None if is_founding => Volume::Unfinished,
        None if exists(data.join(RESTORING))? => Volume::Restoring,
        None => Volume::Empty,
    })
}

pub(super) fn founding_directory(data: &Path) -> PathBuf {
    data.join(FOUNDING)
}

/// Removes the mark that the data has never been served.
pub(super) fn finish_founding(data: &Path) -> anyhow::Result<()> {
    // The rename is atomic. A partly deleted mark would look like unfinished founding, whose data is discarded.
    move_entries(data, &[FOUNDING], &data.join(DISCARDED))?;
    remove(&data.join(DISCARDED))
}

/// Deletes the hub's data.
pub(super) fn discard(data: &Path) -> anyhow::Result<()> {
    remove(&data.join(DISCARDED))?;
    move_entries(data, &PARTS, &data.join(DISCARDED))?;
    finish_founding(data)
}

/// Moves the hub's data aside in place of any older data there, and returns its new path.
pub(super) fn retire(data: &Path) -> anyhow::Result<PathBuf> {
    let identity = Store::peek(&data.join("store"))?.context("the data directory was emptied")?;
    let target = data.join(RETIRED).join(identity.cluster.to_string());
    if !target.exists() {
        remove(&data.join(RETIRED))?;
    }
    move_entries(data, &PARTS, &target)?;
    Ok(target)
}

fn move_entries(data: &Path, names: &[&str], target: &Path) -> anyhow::Result<()> {
    disk::create_directory(target)?;
    for name in names.iter().filter(|name| data.join(name).exists()) {
        let (from, to) = (data.join(name), target.join(name));
        if to.is_dir() {
            remove(&to)?;
        }
        fs::rename(&from, to).with_context(|| format!("cannot move {}", from.display()))?;
        disk::sync_directory(target)?;
        disk::sync_directory(data)?;
    }
    Ok(())
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", directory.display()))
        }
        _ => Ok(()),
    }
}
