//! The snapshot directory of one node.
//!
//! - `snapshot-<index>-<term>.windlass` is a complete snapshot.
//! - `*.unfinished` is being written.
//! - `incoming-*.partial` is being received. It is kept after a broken transfer so that the next one can resume.
//! - `*.damaged` failed verification and is no longer used.

use std::{
    fs::File,
    io::{Seek, SeekFrom},
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use windlass_store::{StoreError, disk};

use super::{
    super::{
        replicated::SnapshotSource,
        types::{LogId, SnapshotMeta},
    },
    SnapshotError, SnapshotFile,
};

#[derive(Debug)]
pub(crate) struct SnapshotFolder {
    path: PathBuf,
    /// The complete snapshots, oldest first. There are at most [`SNAPSHOTS_RETAINED`].
    kept: Mutex<Vec<(SnapshotMeta, SnapshotFile)>>,
    /// Locked while a snapshot is being written or installed.
    writing: Mutex<()>,
    stop: AtomicBool,
}

impl SnapshotFolder {
    /// Opens the directory and verifies its snapshots, blocking on disk IO. A damaged snapshot is renamed to
    /// `*.damaged` with a warning.
    ///
    /// # Errors
    /// Fails if the directory is unreadable or a snapshot was written by a newer Windlass version.
    pub(crate) fn open(path: &Path) -> Result<Self, SnapshotError> {
        disk::create_directory(path)?;
        let mut kept = Vec::new();
        for entry in std::fs::read_dir(path).map_err(StoreError::io("list", path))? {
            let file = entry.map_err(StoreError::io("list", path))?.path();
            let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.ends_with(UNFINISHED) {
                disk::remove_file(&file)?;
            } else if name.ends_with(COMPLETE_SUFFIX) {
                match super::verify(&file) {
                    Ok(meta) => kept.push((meta, SnapshotFile::at(&file)?)),
                    Err(error @ SnapshotError::Damaged { .. }) => {
                        tracing::warn!(
                            error = &error as &dyn std::error::Error,
                            "ignoring a damaged snapshot and renaming it to *.damaged"
                        );
                        let aside = file.with_extension("damaged");
                        std::fs::rename(&file, &aside).map_err(StoreError::io("rename", &file))?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        kept.sort_by_key(|(meta, _)| meta.last_log_id);
        Ok(Self { path: path.into(), kept: Mutex::new(kept), writing: Mutex::default(), stop: AtomicBool::new(false) })
    }

    /// Returns the newest undamaged snapshot in the directory `path`, without changing it. Blocks on disk IO.
    pub(crate) fn peek_newest(path: &Path) -> Result<Option<(SnapshotMeta, SnapshotFile)>, SnapshotError> {
        let mut files = Vec::new();
        if path.exists() {
            for entry in std::fs::read_dir(path).map_err(StoreError::io("list", path))? {
                files.push(entry.map_err(StoreError::io("list", path))?.path());
            }
        }
        // The names sort by log index.
        files.sort();
        for file in files.iter().rev().filter(|file| file.to_string_lossy().ends_with(COMPLETE_SUFFIX)) {
            match super::verify(file) {
                Ok(meta) => return Ok(Some((meta, SnapshotFile::at(file)?))),
                Err(SnapshotError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Aborts any snapshot that is being written and blocks until the writer has stopped. Later writes fail.
    pub(crate) fn close(&self) {
        self.stop.store(true, Ordering::Relaxed);
        drop(self.writing.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns the newest complete snapshot.
    pub(crate) fn newest(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.kept().last().cloned()
    }

    /// Returns the entry up to which the log may be purged: the last entry of the older retained snapshot, which keeps
    /// that snapshot usable as a fallback. Returns `None` until there are two snapshots.
    pub(crate) fn purgeable(&self) -> Option<LogId> {
        let kept = self.kept();
        if kept.len() < SNAPSHOTS_RETAINED { None } else { kept.first().and_then(|(meta, _)| meta.last_log_id) }
    }

    /// Writes a snapshot durably and deletes the oldest one if more than [`SNAPSHOTS_RETAINED`] exist. Blocks on disk IO.
    pub(crate) fn write(
        &self,
        meta: SnapshotMeta,
        source: Box<dyn SnapshotSource>,
    ) -> Result<SnapshotFile, SnapshotError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.path.join(name(&meta));
        let aside = path.with_extension("unfinished");
        let file = File::create(&aside).map_err(SnapshotError::io("create", &aside))?;
        let file = super::write(file, &aside, &meta, source, &self.stop)?;
        disk::publish(&file, &aside, &path)?;
        self.keep(meta, SnapshotFile::at(&path)?, SNAPSHOTS_RETAINED)
    }

    /// Durably renames a received and verified snapshot to its final name. Blocks on disk IO.
    ///
    /// Call this before passing the snapshot to openraft. openraft purges the log while the snapshot is still being
    /// installed, so a crash at that point would otherwise lose both.
    pub(crate) fn accept(&self, file: &SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let meta = super::open(&file.path)?.0;
        let path = self.path.join(name(&meta));
        let aside = path.with_extension("unfinished");
        std::fs::rename(&file.path, &aside).map_err(SnapshotError::io("rename", &file.path))?;
        let handle = File::options().write(true).open(&aside).map_err(SnapshotError::io("open", &aside))?;
        disk::publish(&handle, &aside, &path)?;
        self.keep(meta, SnapshotFile::at(&path)?, SNAPSHOTS_RETAINED)
    }

    /// Makes `file` the only retained snapshot, because the log no longer connects older snapshots to it. A file that
    /// is not already retained is first verified and copied into the directory. Blocks on disk IO.
    pub(crate) fn install(&self, file: &SnapshotFile) -> Result<(SnapshotMeta, SnapshotFile), SnapshotError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let is_kept = self.kept().iter().any(|(_, kept)| kept.path == file.path);
        let meta = if is_kept { super::open(&file.path)?.0 } else { super::verify(&file.path)? };
        let path = self.path.join(name(&meta));
        if file.path != path {
            let aside = path.with_extension("unfinished");
            std::fs::copy(&file.path, &aside).map_err(SnapshotError::io("copy", &file.path))?;
            let handle = File::options().write(true).open(&aside).map_err(SnapshotError::io("open", &aside))?;
            disk::publish(&handle, &aside, &path)?;
        }
        let file = self.keep(meta.clone(), SnapshotFile::at(&path)?, 1)?;
        Ok((meta, file))
    }

    /// Opens the partial file of the incoming snapshot `id` for appending. Returns the handle, with the file's path and
    /// current length.
    pub(crate) fn resume(&self, id: &str) -> Result<(File, SnapshotFile), SnapshotError> {
        let path = self.incoming_path(id);
        // Other partial files will never be resumed, because the leader only sends its newest snapshot.
        for entry in std::fs::read_dir(&self.path).map_err(StoreError::io("list", &self.path))? {
            let other = entry.map_err(StoreError::io("list", &self.path))?.path();
            let name = other.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.starts_with(INCOMING) && other != path {
                disk::remove_file(&other)?;
            }
        }
        let failed = || SnapshotError::io("open", &path);
        let mut file =
            File::options().create(true).truncate(false).read(true).write(true).open(&path).map_err(failed())?;
        let length = file.seek(SeekFrom::End(0)).map_err(failed())?;
        Ok((file, SnapshotFile { path: path.clone(), length }))
    }

    fn incoming_path(&self, id: &str) -> PathBuf {
        // The ID comes from a peer, so hash it before using it in a file name.
        self.path.join(format!("{INCOMING}{}.partial", blake3::hash(id.as_bytes()).to_hex()))
    }

    fn keep(&self, meta: SnapshotMeta, file: SnapshotFile, most: usize) -> Result<SnapshotFile, SnapshotError> {
        let mut kept = self.kept();
        kept.retain(|(_, other)| other.path != file.path);
        kept.push((meta, file.clone()));
        kept.sort_by_key(|(meta, _)| meta.last_log_id);
        while kept.len() > most {
            let (_, old) = kept.remove(0);
            disk::remove_file(&old.path)?;
        }
        Ok(file)
    }

    fn kept(&self) -> MutexGuard<'_, Vec<(SnapshotMeta, SnapshotFile)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SnapshotFile {
    fn at(path: &Path) -> Result<Self, SnapshotError> {
        let length = std::fs::metadata(path).map_err(SnapshotError::io("read", path))?.len();
        Ok(Self { path: path.into(), length })
    }
}

fn name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("snapshot-{index:020}-{term:010}{COMPLETE_SUFFIX}")
}

const COMPLETE_SUFFIX: &str = ".windlass";
const UNFINISHED: &str = ".unfinished";
const INCOMING: &str = "incoming-";
/// Number of snapshots to retain: the newest and one fallback.
const SNAPSHOTS_RETAINED: usize = 2;
