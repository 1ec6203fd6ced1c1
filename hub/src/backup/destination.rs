//! Writes, verifies and prunes backups in a directory or an S3 bucket. A backup appears under its final name only when
//! it has been written to its end.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, BufReader, BufWriter, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use windlass_hub_state::sealing::Sealer;
use windlass_model::backup::{BackupError as Outside, Header, PREFIX_BYTES, is_backup_name};
use windlass_store::disk;

use super::{
    Backup, BackupError, S3Error, Summary, channel,
    retention::{self, Pruned},
    s3::S3,
    verify,
};
use crate::config::S3Settings;

/// The file name suffix of a backup that is still being written.
const PARTIAL: &str = ".partial";
/// The buffer size for reading and writing backup files.
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug)]
pub(super) enum Destination {
    Directory(PathBuf),
    S3(Box<S3>),
}

impl Destination {
    /// Returns the full location of a backup, such as `/backups/NAME` or `s3://bucket/prefix/NAME`.
    pub(super) fn address(&self, name: &str) -> String {
        match self {
            Self::Directory(directory) => directory.join(name).display().to_string(),
            Self::S3(s3) => s3.address(name),
        }
    }

    /// Writes a backup, then reads it back from the destination and verifies all of it.
    pub(super) async fn save(&self, name: &str, backup: &Arc<Backup>) -> Result<Summary, BackupError> {
        let written = match self {
            Self::Directory(directory) => {
                let (directory, name, backup) = (directory.clone(), name.to_owned(), Arc::clone(backup));
                blocking(move || write_file(&directory, &name, &backup)).await?
            }
            Self::S3(s3) => upload_with_fallback(s3, name, backup).await?,
        };
        let read = self.verify(name, &backup.sealer).await?;
        if read == written {
            return Ok(read);
        }
        let address = self.address(name);
        Err(BackupError::damaged(&format!("the data read back from {address} differs from the data written")))
    }

    async fn verify(&self, name: &str, sealer: &Arc<Sealer>) -> Result<Summary, BackupError> {
        let sealer = Arc::clone(sealer);
        match self {
            Self::Directory(directory) => {
                let path = directory.join(name);
                blocking(move || verify(open_file(&path)?, &sealer)).await
            }
            Self::S3(s3) => {
                let (pieces, reader) = channel::reader();
                let verifying = blocking(move || verify(reader, &sealer));
                let ((), verified) = tokio::join!(s3.get(name, pieces), verifying);
                verified
            }
        }
    }

    /// Deletes the backups listed in `own` that are older than the newest `keep` complete ones, and touches no other
    /// file. A failure is part of the result, because it does not affect the new backup `latest`.
    pub(super) async fn prune(&self, keep: usize, own: &BTreeSet<String>, latest: &str) -> Pruned {
        let names = match self {
            Self::Directory(directory) => names_in(directory),
            Self::S3(s3) => s3.names().await.map_err(BackupError::from),
        };
        let names = match names {
            Ok(names) => names.into_iter().filter(|name| own.contains(name)).collect(),
            Err(error) => return Pruned::unlisted(own, keep, latest, error),
        };
        let (kept, mut expired) = retention::split(names, keep, latest);
        let mut pruned = Pruned { kept, ..Pruned::default() };
        while let Some(name) = expired.pop() {
            let Err(error) = self.remove(&name).await else {
                tracing::info!(backup = self.address(&name), "deleted an old backup");
                continue;
            };
            // A lock protects one backup. Any other error of S3 would repeat for each backup, after a timeout.
            if matches!(&error, BackupError::S3(error) if !matches!(error, S3Error::Protected { .. })) {
                pruned.undeleted.append(&mut expired);
            }
            pruned.undeleted.push(name);
            pruned.error.get_or_insert(error);
        }
        pruned
    }

    /// Deletes one backup. Succeeds if it does not exist.
    pub(super) async fn remove(&self, name: &str) -> Result<(), BackupError> {
        match self {
            Self::Directory(directory) => Ok(disk::remove_file(&directory.join(name))?),
            Self::S3(s3) => Ok(s3.delete(name).await?),
        }
    }
}

/// Opens a backup for reading. `source` is a file path, `-` for standard input, or `s3://bucket/NAME`.
///
/// # Errors
/// Fails if the file cannot be opened, or if the S3 URL or settings are invalid.
pub(crate) fn open_source(source: &str, s3: &S3Settings) -> Result<Box<dyn Read + Send>, BackupError> {
    if source == "-" {
        return Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, io::stdin())));
    }
    let Some(address) = source.strip_prefix("s3://") else { return Ok(Box::new(open_file(Path::new(source))?)) };
    let bad = || {
        BackupError::S3(S3Error::Settings {
            name: "address",
            message: format!("{source:?} is not a valid S3 object URL: use s3://BUCKET/PREFIX/NAME"),
        })
    };
    let (bucket, path) = address.split_once('/').ok_or_else(bad)?;
    let (prefix, name) = path.rsplit_once('/').unwrap_or(("", path));
    if bucket.is_empty() || name.is_empty() {
        return Err(bad());
    }
    let s3 = S3::open(&S3Settings { bucket: bucket.to_owned(), prefix: prefix.to_owned(), ..s3.clone() })?;
    let (pieces, reader) = channel::reader();
    let name = name.to_owned();
    tokio::runtime::Handle::current().spawn(async move { s3.get(&name, pieces).await });
    Ok(Box::new(reader))
}

/// Returns `input` unchanged, unless its header marks the backup as incomplete. Blocks the calling thread.
///
/// # Errors
/// Fails if the backup is marked as incomplete or cannot be read.
pub(crate) fn refuse_incomplete(mut input: Box<dyn Read + Send>) -> Result<Box<dyn Read + Send>, BackupError> {
    let mut prefix = Vec::new();
    input.by_ref().take(PREFIX_BYTES as u64).read_to_end(&mut prefix).map_err(BackupError::from_io)?;
    match Header::from_prefix(&prefix).and_then(|header| header.missing_blobs) {
        Some(missing @ 1..) => Err(Outside::Incomplete { missing }.into()),
        _ => Ok(Box::new(io::Cursor::new(prefix).chain(input))),
    }
}

fn open_file(path: &Path) -> Result<BufReader<fs::File>, BackupError> {
    let file = fs::File::open(path).map_err(BackupError::file("open the backup", path))?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
}

fn write_file(directory: &Path, name: &str, backup: &Backup) -> Result<Summary, BackupError> {
    if !directory.is_dir() {
        return Err(BackupError::NoDirectory(directory.to_owned()));
    }
    let path = directory.join(name);
    if path.exists() {
        return Err(BackupError::Exists(path.display().to_string()));
    }
    remove_partial(directory)?;
    disk::available_bytes(directory)?;
    let partial = directory.join(format!("{name}{PARTIAL}"));
    let result = (|| {
        let file = disk::create_private(&partial).map_err(BackupError::file("create", &partial))?;
        let (out, summary) = backup.write(BufWriter::with_capacity(BUFFER_BYTES, disk::PacedFile::new(&file)))?;
        out.into_inner().map_err(|error| BackupError::from_io(error.into_error()))?;
        disk::publish(&file, &partial, &path)?;
        Ok(summary)
    })();
    result.map_err(|error| {
        // Remove the partial file. The next attempt starts from scratch.
        let _ = fs::remove_file(&partial);
        match error {
            BackupError::Outside(Outside::Io(source)) => BackupError::file("write", &partial)(source),
            error => error,
        }
    })
}

/// Deletes the partial backup files that an interrupted run left in `directory`.
fn remove_partial(directory: &Path) -> Result<(), BackupError> {
    for entry in fs::read_dir(directory).map_err(BackupError::file("list", directory))? {
        let path = entry.map_err(BackupError::file("list", directory))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(PARTIAL));
        if name.is_some_and(is_backup_name) {
            disk::remove_file(&path)?;
        }
    }
    Ok(())
}

fn names_in(directory: &Path) -> Result<Vec<String>, BackupError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(BackupError::file("list", directory))? {
        let name = entry.map_err(BackupError::file("list", directory))?.file_name();
        names.extend(name.to_str().filter(|name| is_backup_name(name)).map(str::to_owned));
    }
    Ok(names)
}

/// Uploads a backup with checksums, and again without them if the service rejects the request.
async fn upload_with_fallback(s3: &S3, name: &str, backup: &Arc<Backup>) -> Result<Summary, BackupError> {
    match upload(s3, name, backup).await {
        Err(error @ BackupError::S3(S3Error::Rejected { .. })) => {
            tracing::info!(%error, "S3 rejected an upload with checksums; trying without them");
            upload(&s3.without_checksums()?, name, backup).await.map_err(|second| match second {
                // With Object Lock, the second error is only about the missing checksums.
                BackupError::S3(S3Error::Rejected { .. }) => error,
                second => second,
            })
        }
        uploaded => uploaded,
    }
}

async fn upload(s3: &S3, name: &str, backup: &Arc<Backup>) -> Result<Summary, BackupError> {
    let (out, pieces) = channel::writer();
    let backup = Arc::clone(backup);
    let (done, whole) = tokio::sync::oneshot::channel();
    let writing = blocking(move || {
        let written = backup.write(out).map(|(out, summary)| {
            drop(out);
            summary
        });
        let _ = done.send(written.is_ok());
        written
    });
    let whole = async { whole.await.unwrap_or(false) };
    let (uploaded, written) = tokio::join!(s3.put(name, pieces, whole), writing);
    match (uploaded, written) {
        (Ok(_), Ok(summary)) => Ok(summary),
        // If the upload fails, the writer only sees a broken pipe. Report its error only if it caused the abort.
        (Err(S3Error::Aborted), Err(error)) => Err(error),
        (Err(error), _) => Err(error.into()),
        (Ok(_), Err(error)) => Err(error),
    }
}

/// Runs `work` on Tokio's blocking thread pool.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| BackupError::Worker(error.to_string()))?
}
