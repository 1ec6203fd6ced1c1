//! Errors of backup, verification and restore.

use std::path::PathBuf;

use windlass_hub_core::{Rejection, snapshot::SnapshotError};
use windlass_hub_state::{blobs::BundleError, sealing::SealError, trust::TrustError};
use windlass_model::backup::BackupError as Outside;
use windlass_store::{StoreError, blobs::BlobError};

use super::s3::S3Error;

/// An error while creating, verifying or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is truncated, damaged, in a newer format, or not a backup.
    #[error(transparent)]
    Outside(#[from] Outside),
    /// The data directory has too little free space for an automatic backup.
    #[error(
        "an automatic backup needs {needed} free bytes in the data directory, which has {available}: set a schedule and \
         a destination in [backup], or set backup.automatic = false"
    )]
    NoRoom { needed: u64, available: u64 },
    /// The backup was encrypted with a different operator key.
    #[error(
        "the backup was encrypted with operator key {found}, but key {given} was provided: pass the matching key \
         file with --operator-key-file"
    )]
    WrongKey {
        /// The ID of the key that encrypted the backup.
        found: String,
        /// The ID of the key that the user provided.
        given: String,
    },
    /// The backup was written by a newer Windlass version.
    #[error(
        "the backup has state version {version} (Windlass {software}), but this binary supports only up to state \
         version {known}: use Windlass {software} or newer"
    )]
    NewerState {
        version: u32,
        known: u32,
        /// The Windlass version that wrote the backup.
        software: String,
    },
    /// A blob became unreadable after the header had been written.
    #[error("a stored manifest became unreadable during the backup: check the hub's disk, and create the backup again")]
    BlobLost,
    #[error("failed to encrypt the backup")]
    Cipher,
    /// A blob or state record exceeds the size limit of the backup format.
    #[error("cannot back up a record of {bytes} bytes: the limit is {maximum} bytes")]
    Record { bytes: usize, maximum: usize },
    #[error("cannot {action} {}: {cause}{}", path.display(), advice(cause))]
    File { action: &'static str, path: PathBuf, cause: std::io::Error },
    /// The configured backup directory does not exist.
    #[error("the backup directory {} does not exist: create it, or mount its volume", .0.display())]
    NoDirectory(PathBuf),
    #[error("the backup {0} already exists")]
    Exists(String),
    /// The data directory for a restore is not empty.
    #[error("{} is not empty (it contains {found}): restore into an empty directory", directory.display())]
    NotEmpty { directory: PathBuf, found: String },
    #[error(transparent)]
    S3(#[from] S3Error),
    /// The state machine rejected a command that the restore applied.
    #[error("failed to prepare the backup's hub state for the restore: {0}")]
    Refused(Rejection),
    #[error("the backup is damaged ({0}): copy it again, or use an earlier backup")]
    State(SnapshotError),
    /// The Raft snapshot for the restored hub could not be written.
    #[error(transparent)]
    Snapshot(#[from] windlass_raft::SnapshotError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The limit of concurrent on-demand backups is reached.
    #[error("{limit} backups are already in progress: try again when one has finished")]
    Busy { limit: usize },
    #[error("the backup thread failed: {0}")]
    Worker(String),
}

// Not `#[from]`: that would also make the cause a source, and `{:#}` would print it twice.
impl From<Rejection> for BackupError {
    fn from(rejection: Rejection) -> Self {
        Self::Refused(rejection)
    }
}

impl From<SnapshotError> for BackupError {
    fn from(error: SnapshotError) -> Self {
        Self::State(error)
    }
}

impl BackupError {
    pub(super) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |cause| Self::File { action, path, cause }
    }
}

/// Returns a suggested fix to append to the message of a file error, or an empty string.
fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
            "; free space on that volume, or lower backup.keep"
        }
        std::io::ErrorKind::PermissionDenied | std::io::ErrorKind::ReadOnlyFilesystem => {
            "; check the permissions of the user that runs the hub"
        }
        std::io::ErrorKind::NotFound => "; check the path",
        _ => "",
    }
}
