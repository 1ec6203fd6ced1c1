//! Content-addressed blob storage with one file and one fsync per batch.
//!
//! Each batch is written as a *pack* file: the contents, a footer that lists them, and a trailer. A pack is written
//! under a temporary name, synced and renamed, so an incomplete pack with its final name must have been damaged later.
//! The index is kept in memory and rebuilt from the footers on open. Every read verifies the hash of the stored bytes,
//! so corruption is reported as an error.
//!
//! The caller chooses each blob's digest: the BLAKE3 hash for plain content, or a keyed hash for encrypted content. All
//! blobs of a stored batch are protected from garbage collection until its [`BlobLease`] is dropped.
//!
//! This module blocks on disk IO. Call it from `spawn_blocking` or a dedicated thread.

mod collect;
mod pack;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;

use self::pack::{Location, Pack};
use super::{StoreError, disk};

pub use self::collect::CollectionStats;

/// The 32-byte key under which a blob is stored. It has the same form as a `windlass_protocol` digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobDigest(pub [u8; 32]);

impl BlobDigest {
    /// Returns the digest of unencrypted content: its BLAKE3 hash.
    #[must_use]
    pub fn of(content: &[u8]) -> Self {
        Self(*blake3::hash(content).as_bytes())
    }
}

impl std::fmt::Display for BlobDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[derive(Debug, Clone)]
pub struct BlobOptions {
    /// Maximum size of one blob, such as a manifest, in bytes.
    pub blob_bytes_max: usize,
    /// Maximum total size of one batch, such as all manifests of an Application, in bytes.
    pub batch_bytes_max: usize,
}

impl Default for BlobOptions {
    fn default() -> Self {
        Self { blob_bytes_max: 3 << 20, batch_bytes_max: 64 << 20 }
    }
}

/// An error from storing or reading a blob.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// A blob or batch exceeds a size limit. Nothing was stored.
    #[error("{what} is too large: it is {size} bytes, and the limit {limit} is {maximum}")]
    TooLarge { what: String, size: usize, limit: &'static str, maximum: usize },
    /// The bytes on disk do not match the hash that was recorded when the blob was stored.
    #[error("the stored content {digest} in {} is damaged: it does not match its hash. The hub will fetch it again \
         from another hub, or render it again; check this disk for errors", pack.display())]
    Damaged { digest: BlobDigest, pack: PathBuf },
    /// An operation on the blob directory or one of its files failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A content-addressed blob store in one directory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BlobStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    options: BlobOptions,
    index: RwLock<Index>,
    leases: Mutex<BTreeMap<BlobDigest, usize>>,
    /// Locked during garbage collection, so that only one runs at a time.
    collecting: Mutex<()>,
    reads: AtomicU64,
    fsyncs: AtomicU64,
}

#[derive(Debug, Default)]
struct Index {
    blobs: BTreeMap<BlobDigest, Location>,
    packs: BTreeMap<u64, Pack>,
    next_pack: u64,
}

/// A guard that protects blobs from garbage collection until it is dropped. Keep it until the command that references
/// the blobs is committed.
#[derive(Debug)]
#[must_use = "garbage collection may delete the stored content as soon as this value is dropped"]
pub struct BlobLease {
    inner: Arc<Inner>,
    digests: Vec<BlobDigest>,
    stored: usize,
}

impl BlobLease {
    #[must_use]
    pub fn digests(&self) -> &[BlobDigest] {
        &self.digests
    }

    /// Returns the number of blobs in the batch that were not already stored.
    #[must_use]
    pub fn stored(&self) -> usize {
        self.stored
    }
}

impl Drop for BlobLease {
    fn drop(&mut self) {
        let mut leases = self.inner.leases.lock().unwrap_or_else(PoisonError::into_inner);
        for digest in &self.digests {
            if let Some(count) = leases.get_mut(digest) {
                *count -= 1;
                if *count == 0 {
                    leases.remove(digest);
                }
            }
        }
    }
}

impl BlobStore {
    /// Opens or creates the blob directory and builds the index from the pack footers.
    ///
    /// A truncated or damaged pack is renamed to `*.damaged` with a warning, and its blobs are treated as missing.
    /// Temporary files from interrupted writes are removed.
    pub fn open(directory: &Path, options: BlobOptions) -> Result<Self, StoreError> {
        disk::create_directory(directory)?;
        let mut index = Index::default();
        for entry in std::fs::read_dir(directory).map_err(StoreError::io("list", directory))? {
            let path = entry.map_err(StoreError::io("list", directory))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.ends_with(pack::UNFINISHED) {
                disk::remove_file(&path)?;
                continue;
            }
            let Some(number) = pack::number(name) else {
                continue;
            };
            index.next_pack = index.next_pack.max(number + 1);
            match Pack::load(&path, number)? {
                Ok((pack, blobs)) => index.add(pack, blobs),
                Err(reason) => {
                    tracing::warn!(pack = %path.display(), reason, "renaming a damaged file of the manifest store to *.damaged; the manifests in it are \
                         now missing on this hub");
                    std::fs::rename(&path, path.with_extension("damaged")).map_err(StoreError::io("rename", &path))?;
                }
            }
        }
        disk::sync_directory(directory)?;
        let inner = Inner {
            directory: directory.into(),
            options,
            index: RwLock::new(index),
            leases: Mutex::default(),
            collecting: Mutex::default(),
            reads: AtomicU64::new(0),
            fsyncs: AtomicU64::new(0),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    #[must_use]
    pub fn batch_bytes_max(&self) -> usize {
        self.inner.options.batch_bytes_max
    }

    #[must_use]
    pub fn blob_bytes_max(&self) -> usize {
        self.inner.options.blob_bytes_max
    }

    /// Returns the disk operations since the store was opened.
    #[must_use]
    pub fn activity(&self) -> BlobActivity {
        let Inner { reads, fsyncs, .. } = &*self.inner;
        BlobActivity { reads: reads.load(Ordering::Relaxed), fsyncs: fsyncs.load(Ordering::Relaxed) }
    }

    /// Durably stores the blobs that are not present yet, and returns a lease on the whole batch. Digests are not
    /// checked against the content, because encrypted blobs use keyed digests.
    pub fn put_batch(&self, blobs: Vec<(BlobDigest, Bytes)>) -> Result<BlobLease, BlobError> {
        self.check_limits(&blobs)?;
        let digests: BTreeSet<BlobDigest> = blobs.iter().map(|(digest, _)| *digest).collect();
        // Take the lease first, so that a blob found present cannot be garbage-collected afterwards.
        let mut lease = self.lease(digests.iter().copied().collect());
        let missing: BTreeSet<BlobDigest> = self.missing(&lease.digests).into_iter().collect();
        let new: BTreeMap<BlobDigest, Bytes> =
            blobs.into_iter().filter(|(digest, _)| missing.contains(digest)).collect();
        lease.stored = new.len();
        if !new.is_empty() {
            disk::available_bytes(&self.inner.directory)?;
            let number = self.inner.reserve_pack();
            let (pack, located) =
                Pack::write(&self.inner.directory, number, new.iter().map(|(d, b)| (*d, b.as_ref())))?;
            self.inner.fsyncs.fetch_add(FSYNCS_PER_PACK, Ordering::Relaxed);
            self.inner.index.write().unwrap_or_else(PoisonError::into_inner).add(pack, located);
        }
        Ok(lease)
    }

    /// Protects `digests` from garbage collection until the lease is dropped. The blobs need not be present yet.
    pub fn lease(&self, digests: Vec<BlobDigest>) -> BlobLease {
        let mut leases = self.inner.leases.lock().unwrap_or_else(PoisonError::into_inner);
        for digest in &digests {
            *leases.entry(*digest).or_insert(0) += 1;
        }
        drop(leases);
        BlobLease { inner: Arc::clone(&self.inner), digests, stored: 0 }
    }

    /// Reads a blob and verifies its hash. Returns `None` if the blob is not stored.
    ///
    /// A blob that is damaged, or whose file is gone, causes one error and is then removed from the index, so that
    /// [`BlobStore::missing`] reports it and [`BlobStore::put_batch`] can store it again.
    pub fn get(&self, digest: &BlobDigest) -> Result<Option<Bytes>, BlobError> {
        // Garbage collection may move a blob between the lookup and the read. A retry finds it in its new pack.
        for _ in 0..READ_ATTEMPTS {
            let Some((location, path)) = self.inner.locate(digest) else {
                return Ok(None);
            };
            self.inner.reads.fetch_add(1, Ordering::Relaxed);
            match pack::read(&path, &location) {
                Ok(Some(content)) => return Ok(Some(content)),
                Ok(None) => {}
                Err(StoreError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
            let mut index = self.inner.index.write().unwrap_or_else(PoisonError::into_inner);
            if index.blobs.get(digest) == Some(&location) {
                index.forget(digest);
                return Err(BlobError::Damaged { digest: *digest, pack: path });
            }
        }
        let path = self.inner.directory.clone();
        Err(BlobError::Damaged { digest: *digest, pack: path })
    }

    #[must_use]
    pub fn has(&self, digest: &BlobDigest) -> bool {
        self.inner.index.read().unwrap_or_else(PoisonError::into_inner).blobs.contains_key(digest)
    }

    /// Returns the digests that are not stored, in their original order.
    #[must_use]
    pub fn missing(&self, digests: &[BlobDigest]) -> Vec<BlobDigest> {
        let index = self.inner.index.read().unwrap_or_else(PoisonError::into_inner);
        digests.iter().filter(|digest| !index.blobs.contains_key(*digest)).copied().collect()
    }

    /// Returns the number of blobs and pack files and their size on disk.
    #[must_use]
    pub fn usage(&self) -> BlobUsage {
        let index = self.inner.index.read().unwrap_or_else(PoisonError::into_inner);
        BlobUsage {
            blobs: index.blobs.len(),
            packs: index.packs.len(),
            bytes: index.packs.values().map(|pack| pack.file_bytes).sum(),
        }
    }

    fn check_limits(&self, blobs: &[(BlobDigest, Bytes)]) -> Result<(), BlobError> {
        let options = &self.inner.options;
        let mut total = 0;
        for (digest, content) in blobs {
            total += content.len();
            if content.len() > options.blob_bytes_max {
                let (what, size) = (format!("blob {digest}"), content.len());
                return Err(BlobError::TooLarge {
                    what,
                    size,
                    limit: "blobs.blob_bytes",
                    maximum: options.blob_bytes_max,
                });
            }
        }
        if total > options.batch_bytes_max {
            let (what, maximum) = ("a batch of blobs".to_owned(), options.batch_bytes_max);
            return Err(BlobError::TooLarge { what, size: total, limit: "blobs.batch_bytes", maximum });
        }
        Ok(())
    }
}

/// The disk operations of a blob store, without those of garbage collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobActivity {
    pub reads: u64,
    pub fsyncs: u64,
}

/// Disk usage of a blob store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobUsage {
    /// Number of blobs in the index.
    pub blobs: usize,
    pub packs: usize,
    /// Total size of all pack files, including footers and blobs that are no longer in the index.
    pub bytes: u64,
}

impl Inner {
    fn reserve_pack(&self) -> u64 {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        index.next_pack += 1;
        index.next_pack - 1
    }

    fn locate(&self, digest: &BlobDigest) -> Option<(Location, PathBuf)> {
        let index = self.index.read().unwrap_or_else(PoisonError::into_inner);
        let location = index.blobs.get(digest)?;
        Some((*location, index.packs.get(&location.pack)?.path.clone()))
    }
}

impl Index {
    /// Adds a pack's blobs to the index. If a blob is in two packs, the index uses the newer pack and the other copy
    /// becomes garbage.
    fn add(&mut self, pack: Pack, blobs: Vec<(BlobDigest, Location)>) {
        self.next_pack = self.next_pack.max(pack.number + 1);
        self.packs.insert(pack.number, pack);
        for (digest, location) in blobs {
            if self.blobs.get(&digest).is_some_and(|present| present.pack > location.pack) {
                continue;
            }
            self.forget(&digest);
            self.blobs.insert(digest, location);
            if let Some(pack) = self.packs.get_mut(&location.pack) {
                pack.live_bytes += u64::from(location.length);
                pack.live_blobs += 1;
            }
        }
    }

    fn forget(&mut self, digest: &BlobDigest) {
        let Some(location) = self.blobs.remove(digest) else {
            return;
        };
        if let Some(pack) = self.packs.get_mut(&location.pack) {
            pack.live_bytes = pack.live_bytes.saturating_sub(u64::from(location.length));
            pack.live_blobs = pack.live_blobs.saturating_sub(1);
        }
    }
}

const READ_ATTEMPTS: usize = 3;
/// A new pack file is synced, and then its directory.
const FSYNCS_PER_PACK: u64 = 2;
