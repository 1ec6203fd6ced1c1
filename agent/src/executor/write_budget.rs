//! Limits the memory of the writes in progress, across all Applications. A write that waits keeps only its packed manifest.
//! Also limits the rate of the dry runs that no sync waits for.

use std::time::Duration;

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// The interval between background dry runs. Five per second check 1,000 resources in a few minutes, and are a small load for
/// admission webhooks.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The memory budget in bytes for each of the two classes of writes, small and large. A write that needs more runs
/// alone in its class.
const CLASS_BYTES: u32 = 8 << 20;
/// Writes above this size queue separately, because a large write at the head of a queue blocks all behind it.
const LARGE_FROM: u32 = 512 << 10;
/// The number of copies of an object that a write keeps in memory: the manifest, the request, the response and the
/// stored object.
const COPIES: usize = 4;

#[derive(Debug)]
pub(super) struct WriteBudget {
    small: Semaphore,
    large: Semaphore,
    background: Mutex<()>,
}

impl WriteBudget {
    pub(super) fn new() -> Self {
        let class = || Semaphore::new(usize::try_from(CLASS_BYTES).unwrap_or(Semaphore::MAX_PERMITS));
        Self { small: class(), large: class(), background: Mutex::default() }
    }

    /// Waits for the turn of a background dry run.
    pub(super) async fn pace(&self) {
        let _turn = self.background.lock().await;
        tokio::time::sleep(BACKGROUND_INTERVAL).await;
    }

    /// Waits until there is room to write an object of this size in memory. The room is reserved until the result is dropped.
    pub(super) async fn reserve(&self, object_bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(object_bytes.saturating_mul(COPIES)).unwrap_or(u32::MAX).min(CLASS_BYTES);
        let class = if bytes > LARGE_FROM { &self.large } else { &self.small };
        // The semaphores are never closed.
        class.acquire_many(bytes).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_huge_write_runs_alone_and_blocks_no_small_one() {
        let budget = WriteBudget::new();
        let huge = budget.reserve(usize::MAX).now_or_never().flatten();
        assert!(huge.is_some());
        assert!(budget.reserve(1 << 20).now_or_never().is_none());
        assert!(budget.reserve(1 << 10).now_or_never().is_some());
        drop(huge);
        assert!(budget.reserve(1 << 20).now_or_never().is_some());
    }
}
