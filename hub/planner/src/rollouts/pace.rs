//! The pause between two passes of the rollout controller.
//!
//! A pass reads every gated Application, so the pause lets one pass evaluate many status reports. It ends early once the
//! reports have stopped, because the next step or the rollback then waits only for the controller.
//!
//! Invariant: in any period, the passes are at most [`ADVANCE_MAX`] and one pause ahead of passes with full pauses.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The full pause after a pass, as a multiple of its duration.
const REST: u32 = 10;
pub(super) const REST_MIN: Duration = Duration::from_millis(5);
const REST_MAX: Duration = Duration::from_secs(2);
/// The time without a change that ends a pause. It exceeds the interval between two batches of status reports.
const QUIET: Duration = Duration::from_millis(200);
/// The total time that pauses may omit before idle time has made up for it.
const ADVANCE_MAX: Duration = Duration::from_secs(20);

/// The record of shortened pauses.
#[derive(Debug)]
pub(super) struct PassPace {
    /// The time at which the last pause would end if none had been shortened.
    rested_at: Instant,
}

impl PassPace {
    pub(super) fn new() -> Self {
        Self { rested_at: Instant::now() }
    }

    /// Pauses after a pass of the duration `took`. `changed_at` returns the time of the newest change of the state.
    pub(super) async fn rest(&mut self, took: Duration, changed_at: impl Fn() -> Instant + Send) {
        let pause = self.begin(took, Instant::now());
        while let Some(end) = Some(pause.end(changed_at())).filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
    }

    fn begin(&mut self, took: Duration, now: Instant) -> Pause {
        let full = took.saturating_mul(REST).clamp(REST_MIN, REST_MAX);
        self.rested_at = self.rested_at.max(now) + full;
        let owed = self.rested_at.saturating_duration_since(now + ADVANCE_MAX);
        Pause { earliest: now + owed.max(QUIET), latest: now + full }
    }
}

/// The bounds of the end of one pause. `latest` takes precedence.
#[derive(Clone, Copy, Debug)]
struct Pause {
    earliest: Instant,
    latest: Instant,
}

impl Pause {
    fn end(self, changed_at: Instant) -> Instant {
        (changed_at + QUIET).max(self.earliest).min(self.latest)
    }
}

#[cfg(test)]
mod tests {
    use windlass_test_support::Random;

    use super::*;

    #[test]
    fn a_pause_ends_early_only_after_the_last_change() {
        let mut pace = PassPace::new();
        let now = pace.rested_at;
        let pause = pace.begin(REST_MAX, now);
        assert_eq!(pause.end(now), now + QUIET);
        assert_eq!(pause.end(now + QUIET), now + QUIET * 2);
        assert_eq!(pause.end(now + REST_MAX), now + REST_MAX);
        assert_eq!(pace.begin(Duration::ZERO, now).end(now), now + REST_MIN);
    }

    #[test]
    fn occasional_changes_cannot_shorten_the_pauses_for_ever() {
        for seed in 0..20 {
            let (mut random, mut pace) = (Random::new(seed), PassPace::new());
            let (mut now, mut unshortened) = (pace.rested_at, pace.rested_at);
            for _ in 0..500 {
                let pause = pace.begin(Duration::from_millis(random.below_u64(300)), now);
                unshortened += pause.latest - now;
                now = pause.end(now + Duration::from_millis(random.below_u64(300)));
                assert!(unshortened <= now + ADVANCE_MAX, "seed {seed}");
            }
            let later = now + ADVANCE_MAX;
            assert_eq!(pace.begin(REST_MAX, later).end(later), later + QUIET, "seed {seed}");
        }
    }
}
