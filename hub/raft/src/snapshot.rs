//! The snapshot file format. It consists of checksummed blocks, so a snapshot can be written, sent and verified without
//! loading it into memory.
//!
//! A file has an 8-byte magic number followed by blocks of `kind (1), version (1), length (4), payload, checksum (16)`.
//! Each checksum covers the previous one, which detects missing, repeated and reordered blocks. The kinds are 1 for the
//! header (ID, last entry, membership), 2 for state (at most 256 KiB each) and 3 for the end marker (total bytes of
//! state). A file without the end marker is truncated. Integers are big-endian.
//!
//! A file gets its final name only after it has been synced. At most two snapshots are kept. If the newest is damaged,
//! the node falls back to the older one and replays the log after it.

mod block;
mod folder;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{BufReader, BufWriter, Read},
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use windlass_store::disk::PacedFile;

use self::block::{BlockReader, BlockWriter, Kind};
use super::{
    codec::{Reader, Writer},
    replicated::SnapshotSource,
    types::SnapshotMeta,
};

pub(super) use self::folder::SnapshotFolder;

/// A reference to a snapshot file. openraft passes this around instead of the snapshot's content.
#[derive(Debug, Clone)]
pub(super) struct SnapshotFile {
    pub(super) path: PathBuf,
    /// Size of the file in bytes.
    pub(super) length: u64,
}

/// An error from reading or writing a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is truncated or corrupt.
    #[error("snapshot {} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The file was written by a newer Windlass version.
    #[error("snapshot {} has format {found}, but this Windlass version supports up to {supported}; start the newer \
         version", path.display())]
    Newer { path: PathBuf, found: u8, supported: u8 },
    /// A file operation failed.
    #[error("cannot {action} snapshot {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Store(#[from] windlass_store::StoreError),
}

impl SnapshotError {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| match source.downcast::<Self>() {
            // `Read` wraps verification errors in `io::Error`, so unwrap them here.
            Ok(inner) => inner,
            Err(source) => Self::Io { action, path, source },
        }
    }
}

/// Writes a complete snapshot to `file`, blocking on disk IO. Aborts if `stop` becomes true. The caller must sync and
/// rename the file.
pub(super) fn write(
    file: File,
    path: &Path,
    meta: &SnapshotMeta,
    source: Box<dyn SnapshotSource>,
    stop: &AtomicBool,
) -> Result<File, SnapshotError> {
    let failed = || SnapshotError::io("write", path);
    let mut blocks = BlockWriter::start(BufWriter::new(PacedFile::new(&file)), stop).map_err(failed())?;
    blocks.block(Kind::Header, &encode_meta(meta)).map_err(failed())?;
    source.write(&mut blocks).map_err(failed())?;
    blocks.finish().map_err(failed())?;
    Ok(file)
}

/// Opens a snapshot and returns its metadata and a reader for the state. The reader fails at the first damaged block.
pub(super) fn open(path: &Path) -> Result<(SnapshotMeta, impl Read + use<>), SnapshotError> {
    let file = File::open(path).map_err(SnapshotError::io("open", path))?;
    let mut blocks = BlockReader::start(BufReader::new(file), path)?;
    let header = blocks.header()?;
    let meta = decode_meta(&header)
        .map_err(|error| SnapshotError::Damaged { path: path.into(), reason: error.to_string() })?;
    Ok((meta, blocks))
}

/// Verifies every block of a snapshot file and returns its metadata. Blocks on disk IO.
pub(super) fn verify(path: &Path) -> Result<SnapshotMeta, SnapshotError> {
    let (meta, mut state) = open(path)?;
    std::io::copy(&mut state, &mut std::io::sink()).map_err(SnapshotError::io("read", path))?;
    Ok(meta)
}

pub(super) fn encode_meta(meta: &SnapshotMeta) -> Vec<u8> {
    let mut writer = Writer::versioned(META_VERSION);
    writer.bytes(meta.snapshot_id.as_bytes());
    writer.optional_log_id(meta.last_log_id.as_ref());
    writer.stored_membership(&meta.last_membership);
    writer.0
}

pub(super) fn decode_meta(bytes: &[u8]) -> Result<SnapshotMeta, super::codec::DecodeError> {
    let mut reader = Reader::versioned(bytes, META_VERSION, "snapshot header")?;
    let meta = SnapshotMeta {
        snapshot_id: reader.text()?,
        last_log_id: reader.optional_log_id()?,
        last_membership: reader.stored_membership()?,
    };
    reader.end()?;
    Ok(meta)
}

const META_VERSION: u8 = 1;
