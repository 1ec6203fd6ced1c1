//! Limits on concurrent previews of ApplicationSets.
//!
//! Each preview has the same limits as one ApplicationSet. In addition, all previews on a hub share one memory limit. A
//! preview keeps its share until its response has been sent.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};
use windlass_formats::fair::{FairPermit, FairPool};
use windlass_generate::{GenerateLimits, Interruption};

/// The maximum number of previews whose generators run at the same time; others wait. Each needs a thread, and memory
/// for the file that it parses. One project cannot take the last slot.
const RUNNING_MAX: usize = 4;
/// The unit in which preview memory is reserved. Bytes would be too small, because a semaphore counts in `u32`.
const UNIT_BYTES: usize = 1 << 10;

/// The concurrency and memory limits that all ApplicationSet previews on a hub share.
#[derive(Debug)]
pub struct Previews {
    pub limits: GenerateLimits,
    running: FairPool,
    memory: Arc<Semaphore>,
}

/// The memory that one ApplicationSet preview has reserved. Dropping it frees the reservation.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Semaphore>,
    reserved: Mutex<Option<OwnedSemaphorePermit>>,
    cancelled: CancellationToken,
}

impl Previews {
    pub fn new(limits: GenerateLimits) -> Self {
        let units = limits.memory().div_ceil(UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        Self {
            limits,
            running: FairPool::limited(RUNNING_MAX, RUNNING_MAX - 1),
            memory: Arc::new(Semaphore::new(units)),
        }
    }

    /// Returns an empty reservation, and a guard for the request to keep. Dropping the guard cancels the preview.
    pub fn begin(&self) -> (Arc<Reservation>, DropGuard) {
        let cancelled = CancellationToken::new();
        let guard = cancelled.clone().drop_guard();
        (Arc::new(Reservation { pool: Arc::clone(&self.memory), reserved: Mutex::default(), cancelled }), guard)
    }

    /// Waits until the generators of one more preview may run. The thread that runs them keeps the permit.
    pub async fn turn(&self, project: &str) -> FairPermit {
        self.running.acquire(project).await
    }
}

impl Reservation {
    /// Grows the reservation to `bytes`. It never waits: two previews that wait for each other's memory would deadlock.
    pub(crate) fn grow_to(&self, bytes: usize) -> Result<(), Interruption> {
        if self.cancelled.is_cancelled() {
            return Err(Interruption::Cancelled);
        }
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        let present = reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = bytes.div_ceil(UNIT_BYTES).saturating_sub(present);
        let missing = u32::try_from(missing).map_err(|_| Interruption::Busy)?;
        let more = Arc::clone(&self.pool).try_acquire_many_owned(missing).map_err(|_| Interruption::Busy)?;
        match reserved.as_mut() {
            Some(permit) => permit.merge(more),
            None => *reserved = Some(more),
        }
        Ok(())
    }

    pub(crate) const fn cancelled(&self) -> &CancellationToken {
        &self.cancelled
    }

    /// Returns a response body that keeps as much of the reservation as it needs until the last byte has been sent.
    pub fn attach(&self, body: String) -> Bytes {
        let reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner).take();
        let needed = body.len().div_ceil(UNIT_BYTES);
        let permit = reserved.and_then(|mut permit| permit.split(needed.min(permit.num_permits())));
        Bytes::from_owner(ReservedBody { body, _permit: permit })
    }
}

struct ReservedBody {
    body: String,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previews_share_their_memory_until_the_response_is_sent() {
        let previews = Previews::new(GenerateLimits { bytes: 25 << 10, ..GenerateLimits::default() });
        let ((first, _first), (second, _second)) = (previews.begin(), previews.begin());
        assert_eq!(first.grow_to(70 << 10), Ok(()));
        assert_eq!(second.grow_to(30 << 10), Ok(()));
        assert_eq!(second.grow_to(31 << 10), Err(Interruption::Busy));
        let response = first.attach("x".repeat(20 << 10));
        drop(first);
        assert_eq!(second.grow_to(80 << 10), Ok(()));
        assert_eq!(second.grow_to(81 << 10), Err(Interruption::Busy));
        drop(response);
        assert_eq!(second.grow_to(100 << 10), Ok(()));
    }

    #[test]
    fn a_preview_is_cancelled_with_its_request() {
        let (reservation, request) = Previews::new(GenerateLimits::default()).begin();
        assert_eq!(reservation.grow_to(1), Ok(()));
        drop(request);
        assert_eq!(reservation.grow_to(1), Err(Interruption::Cancelled));
    }
}
