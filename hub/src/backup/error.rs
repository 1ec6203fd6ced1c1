//! Why a backup was not made, or could not be used: one sentence each, with what to do.

use std::path::PathBuf;

use windlass_hub_core::{Rejection, snapshot::SnapshotError};
use windlass_hub_state::{blobs::BundleError, sealing::SealError, trust::TrustError};
use windlass_protocol::backup::BackupError as Outside;
use windlass_store::{StoreError, blobs::BlobError};

use super::s3::S3Error;

/// Why a backup was not made, or could not be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file as such: cut, damaged, of a newer format, or not a backup.
    #[error(transparent)]
    Outside(#[from] Outside),
    /// Sealed with another key.
    #[error(
        "the backup was sealed with operator key {found}, the given one is {given}: name the file of the right key with --operator-key-file"
    )]
    WrongKey {
        /// Id of the key that it was sealed with.
        found: String,
        /// Id of the key that was given.
        given: String,
    },
    /// The content was written by a later release.
    #[error(
        "the backup has state version {version} (release {software}), this release reads up to {known}: use that release, or a newer one"
    )]
    NewerState {
        version: u32,
        known: u32,
        /// The release that wrote it.
        software: String,
    },
    #[error("the backup could not be sealed")]
    Cipher,
    /// One blob or record is larger than any may be.
    #[error("a record of {bytes} bytes does not fit into a backup; the limit is {maximum}")]
    Record { bytes: usize, maximum: usize },
    #[error("cannot {action} {}: {source}{}", path.display(), advice(source))]
    File { action: &'static str, path: PathBuf, source: std::io::Error },
    /// A directory that must be there.
    #[error("the directory {} does not exist: create it, or mount what belongs there", .0.display())]
    NoDirectory(PathBuf),
    #[error("{0} is there already")]
    Exists(String),
    /// The directory to restore into is in use.
    #[error("{} is not empty (it holds {found}): restore into an empty directory", directory.display())]
    NotEmpty { directory: PathBuf, found: String },
    #[error(transparent)]
    S3(#[from] S3Error),
    /// The state refused a step of the restore.
    #[error("the state of the backup cannot be taken over: {0}")]
    Refused(#[from] Rejection),
    #[error("the backup is damaged ({0}): fetch it again, or take the one before")]
    State(#[from] SnapshotError),
    /// A snapshot could not be written.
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
    /// As many as may be are being streamed.
    #[error("{limit} backups are being made: try again when one is done")]
    Busy { limit: usize },
    #[error("the worker of the backup ended: {0}")]
    Worker(String),
}

impl BackupError {
    pub(super) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }
}

/// What to do about an error of a file.
fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
            "; free space there, or lower `keep` of [backup]"
        }
        std::io::ErrorKind::PermissionDenied | std::io::ErrorKind::ReadOnlyFilesystem => {
            "; let the user of this process write there"
        }
        std::io::ErrorKind::NotFound => "; check the name",
        _ => "",
    }
}
