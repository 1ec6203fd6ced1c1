//! Remembers the detailed status reports that readers did not get, so that the readers learn of their arrival.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use windlass_model::ids::Digest;

/// The time after a failed wait in which no reader waits, so that a list does not wait for each lost report.
const WAIT_PAUSE: Duration = Duration::from_secs(10);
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
        }
    }

    fn lock(&self) -> MutexGuard<'_, Misses> {
        self.misses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
