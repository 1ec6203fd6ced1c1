//! What is stored at the same time shares one file and one sync: a commit for a whole fleet is thousands of small bundles.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use windlass_protocol::ids::Digest;
use windlass_store::blobs::{BlobDigest, BlobLease};

use super::{BundleError, Bundles, blocking};

/// Bytes of all bundles that wait for the disk. A larger bundle waits alone.
pub(super) const QUEUED_BYTES_MAX: usize = 128 << 20;

/// A bundle, ready to be stored.
#[derive(Debug)]
pub struct Encoded {
    /// Address of its index.
    pub digest: Digest,
    /// The index and what it names.
    pub(super) blobs: Vec<(BlobDigest, Bytes)>,
}

/// What waits for the disk.
#[derive(Debug, Default)]
pub(super) struct Writing {
    waiting: Vec<Waiting>,
    /// Somebody writes, and looks here again afterwards.
    busy: bool,
}

#[derive(Debug)]
struct Waiting {
    blobs: Vec<(BlobDigest, Bytes)>,
    done: oneshot::Sender<Result<BlobLease, BundleError>>,
    room: OwnedSemaphorePermit,
}

impl Bundles {
    /// Stores a bundle here; the lease is to be held until it is committed.
    ///
    /// # Errors
    /// [`BundleError`] when the store fails.
    pub async fn save(&self, bundle: Encoded) -> Result<BlobLease, BundleError> {
        self.save_releasing(bundle, ()).await
    }

    /// As [`Self::save`], and drops `worker` once the bundle is queued. While the queue is full, the worker therefore renders no further
    /// bundle, which limits the memory of all bundles in flight.
    pub async fn save_releasing(&self, bundle: Encoded, worker: impl Send) -> Result<BlobLease, BundleError> {
        let bytes: usize = bundle.blobs.iter().map(|(_, content)| content.len()).sum();
        let bytes = u32::try_from(bytes.min(QUEUED_BYTES_MAX)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.shared.write_room).acquire_many_owned(bytes).await;
        let room = room.map_err(|error| BundleError::Worker(error.to_string()))?;
        drop(worker);
        let (done, stored) = oneshot::channel();
        let begin = {
            let mut writing = self.shared.writing.lock().unwrap_or_else(PoisonError::into_inner);
            writing.waiting.push(Waiting { blobs: bundle.blobs, done, room });
            !std::mem::replace(&mut writing.busy, true)
        };
        if begin {
            tokio::spawn(self.clone().write_waiting());
        }
        let lease = stored.await.map_err(|_| BundleError::Worker("the writer ended".to_owned()))??;
        // A repair need not read it to know that all of it is here.
        self.shared.whole.lock().unwrap_or_else(PoisonError::into_inner).insert(bundle.digest);
        Ok(lease)
    }

    /// Writes until nobody waits. A group is never held back to grow: it is what came while the one before it was written.
    async fn write_waiting(self) {
        while let Some(group) = self.next_group() {
            let this = self.clone();
            let written = blocking(move || {
                this.write_group(group);
                Ok(())
            });
            if let Err(error) = written.await {
                tracing::error!(%error, "bundles are not stored");
            }
        }
    }

    fn next_group(&self) -> Option<Vec<Waiting>> {
        let limit = self.blobs.batch_bytes_max();
        let mut writing = self.shared.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut bytes = 0;
        let fits = |one: &&Waiting| {
            bytes += one.blobs.iter().map(|(_, content)| content.len()).sum::<usize>();
            bytes <= limit
        };
        let count = writing.waiting.iter().take_while(fits).count().max(1).min(writing.waiting.len());
        let group: Vec<Waiting> = writing.waiting.drain(..count).collect();
        writing.busy = !group.is_empty();
        writing.busy.then_some(group)
    }

    fn write_group(&self, group: Vec<Waiting>) {
        let all = group.iter().flat_map(|one| one.blobs.iter().cloned()).collect();
        let whole = self.blobs.put_batch(all);
        for Waiting { blobs, done, room } in group {
            let stored = match &whole {
                Ok(_) => Ok(self.blobs.lease(blobs.into_iter().map(|(digest, _)| digest).collect())),
                // Each for itself: one that is refused must not take the others along.
                Err(_) => self.blobs.put_batch(blobs).map_err(BundleError::from),
            };
            drop(room);
            // Whoever gave up needs no lease.
            let _ = done.send(stored);
        }
    }
}
