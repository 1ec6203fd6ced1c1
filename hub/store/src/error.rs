//! Errors of the store, with the recovery steps for an operator.

use std::path::{Path, PathBuf};

use super::StoreId;

/// The recovery steps that end every error message about lost or damaged Raft data.
pub const RECOVERY_ADVICE: &str = "To recover, remove this hub from the hub cluster with `windlass hub remove`, empty \
    its data directory and join it again. If it is the only hub, restore a backup";

/// An error from the store or from a file operation in the hub's data directory.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory has not been initialized.
    #[error("{} contains no hub data; run `windlass-hub init` to create a hub cluster, or `windlass-hub serve --join` \
         to join one", directory.display())]
    NotAStore { directory: PathBuf },
    /// A store cannot be created because the directory already contains one, possibly incomplete.
    #[error("{} already contains hub data, possibly from an interrupted `init`; choose an empty directory, or delete \
         this one if you do not need its content", directory.display())]
    Exists { directory: PathBuf },
    /// The disk has too little free space to start a hub.
    #[error("{} has {} MiB free, but a hub needs {} MiB to start; free space on that disk, or choose another --data \
         directory", directory.display(), free >> 20, needed >> 20)]
    NoSpace { directory: PathBuf, free: u64, needed: u64 },
    /// The remaining disk space is reserved for the Raft log.
    #[error("the disk of {} has only {} MiB free, and the last {} MiB are reserved for the Raft log; free space on \
         that disk", directory.display(), free >> 20, kept >> 20)]
    LogOnly { directory: PathBuf, free: u64, kept: u64 },
    /// Another process has locked the directory.
    #[error("{} is in use by another process; stop that hub first, because two hubs would corrupt the directory", directory.display())]
    Locked { directory: PathBuf },
    /// The store was written by a newer Windlass version.
    #[error("{} has store format {found}, but this Windlass version supports up to {supported}; downgrades are not \
         supported, so start the newer version", directory.display())]
    Newer { directory: PathBuf, found: u32, supported: u32 },
    /// The directory belongs to another hub cluster or node.
    #[error("{} belongs to {found}, but {expected} was expected; use this hub's own data directory", directory.display())]
    Foreign { directory: PathBuf, found: String, expected: String },
    /// The identity file exists, but the journal is missing or empty.
    #[error("{}: the write-ahead log (journal) of store {store} is missing or empty, which suggests that the disk \
         was wiped. {RECOVERY_ADVICE}", directory.display())]
    Wiped { directory: PathBuf, store: StoreId },
    /// The identity file and the journal belong to different stores.
    #[error("{}: the write-ahead log (journal) does not belong to the store whose ID is in the file STORE, so files \
        from different data directories were mixed. Put the original files back if you have them. \
        {RECOVERY_ADVICE}", directory.display())]
    Swapped { directory: PathBuf },
    /// The journal lacks commits that were already acknowledged.
    #[error("{}: the write-ahead log (journal) is damaged or truncated: it ends at write {found}, but write \
         {acknowledged} was acknowledged. This hub has lost writes and may not vote in Raft elections. \
         {RECOVERY_ADVICE}", directory.display())]
    LostCommits { directory: PathBuf, found: u64, acknowledged: u64 },
    /// Stored data has a wrong checksum or an invalid structure.
    #[error(
        "{what} is damaged: its checksum or structure is invalid. Check the disk and replace it if it reports \
         errors. {RECOVERY_ADVICE}"
    )]
    Damaged { what: String },
    /// A key, record or batch exceeds a size limit.
    #[error("{what} is too large: it is {size} bytes, and the limit {limit} is {maximum}")]
    TooLarge { what: &'static str, size: usize, limit: &'static str, maximum: usize },
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },
    /// A write failed, and the store rejects all further writes.
    #[error("the store stopped after a failed write ({reason}); free space or replace the disk, then restart this hub")]
    Stopped { reason: String },
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    /// Returns a function for `map_err` that adds the failed action and the path to an IO error.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { action, path, source }
    }
}
