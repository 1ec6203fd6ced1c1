//! Remembers the detailed status reports that readers did not get, so that the readers learn of their arrival.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, task::AbortHandle, time::Instant};
use windlass_model::ids::Digest;

/// The time after a failed wait in which no reader waits, so that a list does not wait for each lost report.
const WAIT_PAUSE: Duration = Duration::from_secs(10);
/// The delay of a second signal, for the clients that were between a list and its watch during the first.
const REPEAT_DELAY: Duration = Duration::from_secs(60);
/// The maximum number of remembered reports. It is twice the number of Applications in the largest supported fleet.
const MISSED_MAX: usize = 200_000;

#[derive(Debug, Default)]
pub(super) struct MissedDetails {
    misses: Mutex<Misses>,
    arrivals: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Misses {
    digests: BTreeSet<Digest>,
    paused_at: Option<Instant>,
    repetition: Option<AbortHandle>,
}

impl MissedDetails {
    pub(super) fn may_wait(&self) -> bool {
        self.lock().paused_at.is_none_or(|at| at.elapsed() >= WAIT_PAUSE)
    }

    pub(super) fn record(&self, digest: Digest) {
        let mut misses = self.lock();
        misses.paused_at = misses.paused_at.filter(|at| at.elapsed() < WAIT_PAUSE).or_else(|| Some(Instant::now()));
        if misses.digests.len() >= MISSED_MAX {
            misses.digests.pop_first();
        }
        misses.digests.insert(digest);
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.arrivals.subscribe()
    }

    /// Signals the subscribers if a missed report is now stored.
    pub(super) fn announce(&self, is_stored: impl Fn(&Digest) -> bool) {
        let mut misses = self.lock();
        let before = misses.digests.len();
        misses.digests.retain(|digest| !is_stored(digest));
        if misses.digests.len() < before {
            misses.paused_at = None;
            self.arrivals.send_replace(());
            let arrivals = self.arrivals.clone();
            let repetition = tokio::spawn(async move {
                tokio::time::sleep(REPEAT_DELAY).await;
                arrivals.send_replace(());
            });
            misses.repetition.replace(repetition.abort_handle()).iter().for_each(AbortHandle::abort);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Misses> {
        self.misses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_subscribes_just_after_arrivals_is_signalled_once() {
        let missed = MissedDetails::default();
        for content in [b"a", b"b"] {
            missed.record(Digest::of(content));
            missed.announce(|_| true);
            tokio::time::advance(REPEAT_DELAY / 4).await;
        }
        let mut late = missed.subscribe();
        assert!(timeout(2 * REPEAT_DELAY, late.changed()).await.is_ok());
        assert!(timeout(9 * REPEAT_DELAY, late.changed()).await.is_err());
    }
}
