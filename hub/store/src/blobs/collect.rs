//! Garbage collection and rewriting of pack files. Packs without live blobs are deleted. Packs that are mostly garbage,
//! and large numbers of small packs, are merged into new packs.
//!
//! Invariant: a retained blob is always readable, even after a crash. The new pack is on disk before the index points
//! to it, and the old pack is deleted only after that. Either copy is valid while both exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::PoisonError,
};

use bytes::Bytes;

use super::{
    BlobDigest, BlobError, BlobStore, disk,
    pack::{self, Pack},
};

/// The result of one garbage collection run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CollectionStats {
    pub blobs_removed: usize,
    /// Number of deleted pack files, including those that were merged into new packs.
    pub packs_removed: usize,
    /// Disk space freed, in bytes.
    pub bytes_freed: u64,
}

impl BlobStore {
    /// Removes every blob that is not leased and for which `keep` returns false, and reclaims disk space where that is
    /// worthwhile. Blocks on disk IO, and waits if another collection is running.
    ///
    /// `keep` must return true for every blob that the committed state references. Build it from a single state that
    /// includes the references of all leases that have already been dropped.
    ///
    /// A removed blob whose pack was not rewritten reappears after a restart, until the next collection. If a blob
    /// cannot be copied because it is damaged, its pack is kept and an error is logged.
    pub fn collect(&self, keep: &dyn Fn(&BlobDigest) -> bool) -> Result<CollectionStats, BlobError> {
        let inner = &self.inner;
        let _one_at_a_time = inner.collecting.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.usage();
        let mut collected = CollectionStats { blobs_removed: self.forget_unless(keep), ..CollectionStats::default() };

        for group in self.choose() {
            self.rewrite(&group, &|_, content| content)?;
        }
        collected.packs_removed = self.remove_dead()?;
        collected.bytes_freed = before.bytes.saturating_sub(self.usage().bytes);
        Ok(collected)
    }

    /// Rewrites every pack that contains a blob whose first bytes match `is_outdated`, and returns the number of
    /// rewritten packs. This is used to re-encrypt blobs. Blocks on disk IO.
    ///
    /// Blobs that were already removed from the index also trigger a rewrite. Each live blob keeps its digest, and its
    /// content is replaced by the result of `renew`.
    pub fn renew(
        &self,
        is_outdated: &dyn Fn(&[u8]) -> bool,
        renew: &dyn Fn(&BlobDigest, Bytes) -> Bytes,
    ) -> Result<usize, BlobError> {
        let inner = &self.inner;
        let _one_at_a_time = inner.collecting.lock().unwrap_or_else(PoisonError::into_inner);
        let packs = inner.index.read().unwrap_or_else(PoisonError::into_inner).packs.clone();
        let mut renewed = 0;
        for (number, pack) in packs {
            if !pack::any_head(&pack.path, number, is_outdated)? {
                continue;
            }
            self.rewrite(&BTreeSet::from([number]), renew)?;
            let mut index = inner.index.write().unwrap_or_else(PoisonError::into_inner);
            let damaged: Vec<BlobDigest> =
                index.blobs.iter().filter(|(_, location)| location.pack == number).map(|(digest, _)| *digest).collect();
            // Blobs that are still in the old pack were too damaged to copy. Mark them missing so that they are fetched
            // again.
            damaged.iter().for_each(|digest| index.forget(digest));
            drop(index);
            self.remove_dead()?;
            renewed += 1;
        }
        Ok(renewed)
    }

    /// Deletes the packs that have no live blobs and returns their number.
    fn remove_dead(&self) -> Result<usize, BlobError> {
        let dead: Vec<Pack> = {
            let mut index = self.inner.index.write().unwrap_or_else(PoisonError::into_inner);
            let numbers: Vec<u64> =
                index.packs.values().filter(|pack| pack.live_blobs == 0).map(|pack| pack.number).collect();
            numbers.iter().filter_map(|number| index.packs.remove(number)).collect()
        };
        for pack in &dead {
            disk::remove_file(&pack.path)?;
        }
        if !dead.is_empty() {
            disk::sync_directory(&self.inner.directory)?;
        }
        Ok(dead.len())
    }

    fn forget_unless(&self, keep: &dyn Fn(&BlobDigest) -> bool) -> usize {
        // `keep` may be slow, so call it without the lock. Check the leases under the lock, because a lease taken
        // before the removal must protect the blob.
        let present: Vec<BlobDigest> =
            self.inner.index.read().unwrap_or_else(PoisonError::into_inner).blobs.keys().copied().collect();
        let unwanted: Vec<BlobDigest> = present.into_iter().filter(|digest| !keep(digest)).collect();
        let mut index = self.inner.index.write().unwrap_or_else(PoisonError::into_inner);
        let leases = self.inner.leases.lock().unwrap_or_else(PoisonError::into_inner);
        let mut removed = 0;
        for digest in unwanted.iter().filter(|digest| !leases.contains_key(*digest)) {
            index.forget(digest);
            removed += 1;
        }
        removed
    }

    /// Selects the packs that are worth rewriting, in groups that each become one new pack.
    fn choose(&self) -> Vec<BTreeSet<u64>> {
        let index = self.inner.index.read().unwrap_or_else(PoisonError::into_inner);
        let small = index.packs.values().filter(|pack| pack.file_bytes < SMALL_PACK_BYTES).count();
        let mut groups = Vec::new();
        let (mut group, mut bytes) = (BTreeSet::new(), 0);
        for pack in index.packs.values().filter(|pack| pack.live_blobs > 0) {
            let mostly_dead = pack.live_bytes * 2 < pack.file_bytes && pack.file_bytes >= WORTH_BYTES;
            let one_of_many = small > SMALL_PACKS_MAX && pack.file_bytes < SMALL_PACK_BYTES;
            if !mostly_dead && !one_of_many {
                continue;
            }
            if bytes + pack.live_bytes > GROUP_BYTES && !group.is_empty() {
                groups.push(std::mem::take(&mut group));
                bytes = 0;
            }
            group.insert(pack.number);
            bytes += pack.live_bytes;
        }
        if !group.is_empty() {
            groups.push(group);
        }
        groups
    }

    /// Copies the live blobs of the given packs into one new pack, passing each blob's content through `renew`.
    fn rewrite(&self, numbers: &BTreeSet<u64>, renew: &dyn Fn(&BlobDigest, Bytes) -> Bytes) -> Result<(), BlobError> {
        let located: Vec<_> = {
            let index = self.inner.index.read().unwrap_or_else(PoisonError::into_inner);
            index
                .blobs
                .iter()
                .filter(|(_, location)| numbers.contains(&location.pack))
                .filter_map(|(digest, location)| {
                    Some((*digest, *location, index.packs.get(&location.pack)?.path.clone()))
                })
                .collect()
        };
        let mut contents: BTreeMap<BlobDigest, Bytes> = BTreeMap::new();
        for (digest, location, path) in &located {
            match pack::read(path, location)? {
                Some(content) => drop(contents.insert(*digest, renew(digest, content))),
                None => {
                    tracing::error!(%digest, pack = %path.display(), "cannot copy a damaged manifest while compacting the manifest store")
                }
            }
        }
        if contents.is_empty() {
            return Ok(());
        }
        let number = self.inner.reserve_pack();
        let blobs = contents.iter().map(|(digest, content)| (*digest, content.as_ref()));
        let (pack, new) = Pack::write(&self.inner.directory, number, blobs)?;
        let mut index = self.inner.index.write().unwrap_or_else(PoisonError::into_inner);
        // Skip blobs that a concurrent read found damaged and removed from the index.
        let new = new.into_iter().filter(|(digest, _)| index.blobs.contains_key(digest)).collect();
        index.add(pack, new);
        Ok(())
    }
}

/// Minimum file size at which a pack that is mostly garbage is rewritten.
const WORTH_BYTES: u64 = 64 << 10;
/// File size below which a pack is a candidate for merging with other small packs.
const SMALL_PACK_BYTES: u64 = 1 << 20;
/// Number of small packs above which they are merged. Opening a directory with thousands of packs is slow.
const SMALL_PACKS_MAX: usize = 256;
/// Maximum size of the blobs that are merged into one pack. It limits the memory that garbage collection uses.
const GROUP_BYTES: u64 = 64 << 20;
