//! Keeps the small manifests and indexes that this hub has just rendered or received in memory.
//!
//! A new blob is read several times within seconds: by each other hub, for its agent, and at the next commit as the base
//! of a delta.
//!
//! Invariant: cached content hashes to its digest, so the cache has no Secrets, and re-encryption cannot outdate it. It
//! is returned only while the store has the blob too.

use std::collections::BTreeMap;

use bytes::Bytes;
use windlass_model::ids::Digest;
use windlass_protocol::message::{DeltaBase, ResourceRef, WantedBlob};
use windlass_store::blobs::BlobDigest;

use super::{Bundles, cache::BlobCache};

/// The maximum size of a cached blob.
const BLOB_BYTES_MAX: usize = 16 << 10;
/// The maximum total size of the cache.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of an entry in addition to its content.
const ENTRY_BYTES: usize = 160;
/// The maximum number of manifests in the result of [`Bundles::expected_requests`].
const EXPECTED_MANIFESTS_MAX: usize = 16;

/// The cached blobs by digest.
pub(super) type RecentBlobs = BlobCache<Digest, Bytes, CACHE_BYTES_MAX>;

impl Bundles {
    /// Returns a small blob that this hub has recently stored, unless it is a Secret. It does not read the disk, and does
    /// not check whether a cluster may read the blob.
    #[must_use]
    pub fn recent_blob(&self, digest: &Digest) -> Option<Bytes> {
        let content = self.shared.recent.get(digest)?;
        self.blobs.has(&BlobDigest(digest.0)).then_some(content)
    }

    /// Returns the same content as [`Self::delta_base`] if it is a [recent blob](Self::recent_blob).
    #[must_use]
    pub fn recent_delta_base(&self, base: &DeltaBase) -> Option<Bytes> {
        self.recent_blob(&base.digest).filter(|content| DeltaBase::new(base.digest, content) == *base)
    }

    /// Returns the requests with which an agent that has the bundle `old` gets the bundle `new`, as far as both versions of a
    /// blob are [recent](Self::recent_blob). The caller must know that the agent's cluster may read both bundles.
    pub fn expected_requests(&self, old: Digest, new: Digest) -> Vec<WantedBlob> {
        let request = |digest: Digest, base: Digest| {
            let base = Some(DeltaBase::new(base, &self.recent_blob(&base)?));
            self.recent_blob(&digest).map(|_| WantedBlob { digest, base, resume: None })
        };
        let Some(index) = request(new, old) else { return Vec::new() };
        let [old, new] = [old, new].map(|bundle| self.cached_index(&bundle).unwrap_or_default());
        let bases: BTreeMap<_, Digest> = old.iter().map(|resource| (&resource.key, resource.digest)).collect();
        let changed = |it: &ResourceRef| request(it.digest, *bases.get(&it.key).filter(|base| **base != it.digest)?);
        std::iter::once(index).chain(new.iter().filter_map(changed).take(EXPECTED_MANIFESTS_MAX)).collect()
    }

    /// Caches a blob if it is small and hashes to its digest.
    pub(super) fn remember_blob(&self, digest: Digest, content: &[u8]) {
        let is_wanted = content.len() <= BLOB_BYTES_MAX && self.shared.recent.get(&digest).is_none();
        if is_wanted && Digest::of(content) == digest {
            self.shared.recent.insert(digest, Bytes::copy_from_slice(content), content.len() + ENTRY_BYTES);
        }
    }
}
