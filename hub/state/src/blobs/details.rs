//! Stores the detailed status reports of agents in batches, and keeps the recent ones in memory.
//!
//! One commit makes every agent of a fleet send a detail. A batch costs each hub one file, and one request to each other
//! hub. Details are cached by their digests, so the cache cannot return an outdated one.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep_until},
};
use windlass_model::ids::Digest;
use windlass_raft::NodeId;
use windlass_store::blobs::{BlobDigest, BlobLease};

use super::{BundleError, Bundles, blocking, cache::BlobCache, missed_details::MissedDetails};
use crate::batch_pace::BatchPace;

/// The maximum size of a batch. A larger detail is stored alone.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// The maximum number of details that are queued or being stored in batches. Further callers wait.
const QUEUED_DETAILS_MAX: usize = 16_384;
/// The least size that a cached detail counts for, which limits their number.
const CACHED_DETAIL_BYTES_MIN: usize = 1 << 10;
/// The maximum total size of the cached details.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The maximum size of one cached detail.
const CACHED_DETAIL_BYTES_MAX: usize = 1 << 20;

/// The queue and the cache of details.
#[derive(Debug)]
pub(super) struct Details {
    queue: Mutex<DetailQueue>,
    room: Arc<Semaphore>,
    pub(super) cache: BlobCache<Digest, CachedDetail, CACHE_BYTES_MAX>,
    pub(super) missed: MissedDetails,
}

#[derive(Debug, Default)]
struct DetailQueue {
    waiting: VecDeque<QueuedDetail>,
    /// Whether a task is starting batches. It checks the queue again before it exits.
    is_busy: bool,
}

#[derive(Debug)]
struct QueuedDetail {
    digest: Digest,
    content: Bytes,
    done: oneshot::Sender<Result<BlobLease, BundleError>>,
    _room: OwnedSemaphorePermit,
}

#[derive(Clone, Debug)]
pub(super) struct CachedDetail {
    content: Bytes,
    replicated: Option<Arc<Replication>>,
}

/// The proof that a majority had a batch.
#[derive(Debug)]
struct Replication {
    started: Instant,
    quorums: Vec<BTreeSet<NodeId>>,
}

impl Default for Details {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            room: Arc::new(Semaphore::new(QUEUED_DETAILS_MAX)),
            cache: BlobCache::default(),
            missed: MissedDetails::default(),
        }
    }
}

impl Details {
    fn queue(&self) -> MutexGuard<'_, DetailQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, digest: Digest, content: Bytes, replicated: Option<Arc<Replication>>) {
        let bytes = content.len().max(CACHED_DETAIL_BYTES_MIN);
        if bytes <= CACHED_DETAIL_BYTES_MAX {
            self.cache.insert(digest, CachedDetail { content, replicated }, bytes);
        }
    }

    /// Caches a detail whose content is known to match its digest.
    pub(super) fn remember(&self, digest: Digest, content: Bytes) {
        if self.cache.get(&digest).is_none() {
            self.insert(digest, content, None);
        }
    }

    /// Removes the next batch from the queue. Returns `None`, and ends the task's turn, if the queue is empty.
    fn next_batch(&self, bytes_max: usize) -> Option<Vec<QueuedDetail>> {
        let mut queue = self.queue();
        let mut bytes = 0;
        let fits = |detail: &&QueuedDetail| {
            bytes += detail.content.len();
            bytes <= bytes_max
        };
        let count = queue.waiting.iter().take_while(fits).count().max(1).min(queue.waiting.len());
        queue.is_busy = count > 0;
        (count > 0).then(|| queue.waiting.drain(..count).collect())
    }
}

impl Bundles {
    /// Stores an agent's detailed status report on a majority of the hubs, in a batch with those of other callers.
    ///
    /// # Errors
    /// Returns [`BundleError`] if the store fails or too few hubs respond.
    pub async fn put_detail(&self, digest: Digest, content: Vec<u8>) -> Result<BlobLease, BundleError> {
        // Take the lease first, so that a blob found present cannot be garbage-collected afterwards.
        let lease = self.lease_detail(&digest);
        if self.is_replicated(&digest) {
            return Ok(lease);
        }
        // A detail that the store may reject must not fail the details of other agents.
        if content.len() > self.detail_batch_bytes_max().min(self.blobs.blob_bytes_max()) {
            return self.put_detail_alone(digest, content).await;
        }
        let details = &self.shared.details;
        let room = Arc::clone(&details.room).acquire_owned().await;
        let room = room.map_err(|error| BundleError::Worker(error.to_string()))?;
        let (done, stored) = oneshot::channel();
        let was_busy = {
            let mut queue = details.queue();
            queue.waiting.push_back(QueuedDetail { digest, content: exact_bytes(content), done, _room: room });
            std::mem::replace(&mut queue.is_busy, true)
        };
        if !was_busy {
            tokio::spawn(self.clone().start_batches());
        }
        let stopped =
            |_| BundleError::Worker("the task that stores status reports stopped without a result".to_owned());
        stored.await.map_err(stopped)?
    }

    /// Does the same as [`Self::put_detail`] without waiting for a batch. Use it to store details one after another.
    ///
    /// # Errors
    /// Returns [`BundleError`] if the store fails or too few hubs respond.
    pub async fn put_detail_alone(&self, digest: Digest, content: Vec<u8>) -> Result<BlobLease, BundleError> {
        self.store_details(BTreeMap::from([(digest, exact_bytes(content))])).await
    }

    /// Returns a detail that is both in memory and stored on this hub. It does not read the disk.
    #[must_use]
    pub fn cached_detail(&self, digest: &Digest) -> Option<Bytes> {
        let content = self.shared.details.cache.get(digest)?.content;
        self.blobs.has(&BlobDigest(digest.0)).then_some(content)
    }

    /// Returns whether a majority of the current voters has just stored a detail, so that their leases still protect it.
    fn is_replicated(&self, digest: &Digest) -> bool {
        let known = self.shared.details.cache.get(digest).and_then(|entry| entry.replicated);
        let Some(known) = known else { return false };
        known.started.elapsed() < self.shared.timing.trusted()
            && known.quorums == self.quorums()
            && self.blobs.has(&BlobDigest(digest.0))
    }

    fn quorums(&self) -> Vec<BTreeSet<NodeId>> {
        self.group().map(|group| group.quorums()).unwrap_or_default()
    }

    fn detail_batch_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX.min(self.blobs.batch_bytes_max())
    }

    /// Starts batches until the queue is empty. A detail that arrives after a quiet period does not wait, and a slow batch
    /// does not delay the next one.
    async fn start_batches(self) {
        let mut pace = BatchPace::default();
        while let Some(batch) = self.shared.details.next_batch(self.detail_batch_bytes_max()) {
            let is_behind = !self.shared.details.queue().waiting.is_empty();
            let next_at = pace.record(batch.len(), Instant::now());
            tokio::spawn(self.clone().store_batch(batch));
            if !is_behind {
                sleep_until(next_at).await;
            }
        }
    }

    async fn store_batch(self, batch: Vec<QueuedDetail>) {
        let contents = batch.iter().map(|detail| (detail.digest, detail.content.clone())).collect();
        let stored = self.store_details(contents).await.map_err(Arc::new);
        for detail in batch {
            let result = match &stored {
                Ok(_) => Ok(self.lease_detail(&detail.digest)),
                Err(error) => Err(BundleError::Batch(Arc::<BundleError>::clone(error))),
            };
            // If the caller is no longer waiting, the lease is simply dropped.
            let _ = detail.done.send(result);
        }
    }

    /// Writes details to one file, and replicates them to a majority.
    async fn store_details(&self, details: BTreeMap<Digest, Bytes>) -> Result<BlobLease, BundleError> {
        // The other hubs probably have the blobs that this hub had before, so those are not pushed.
        let new = details.iter().filter(|(digest, _)| !self.blobs.has(&BlobDigest(digest.0)));
        let new: Vec<(Digest, Bytes)> = new.map(|(digest, content)| (*digest, content.clone())).collect();
        let all: Vec<_> = details.iter().map(|(digest, content)| (BlobDigest(digest.0), content.clone())).collect();
        let store = self.blobs.clone();
        let lease = blocking(move || Ok(store.put_batch(all)?)).await?;
        let replication = Arc::new(Replication { started: Instant::now(), quorums: self.quorums() });
        self.replicate_pushing(details.keys().copied().collect(), new).await?;
        for (digest, content) in details {
            self.shared.details.insert(digest, content, Some(Arc::clone(&replication)));
        }
        Ok(lease)
    }
}

/// Releases the unused capacity of a buffer, which the cache would keep without counting it.
fn exact_bytes(content: Vec<u8>) -> Bytes {
    Bytes::from(content.into_boxed_slice())
}
