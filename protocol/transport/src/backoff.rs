//! Adds jitter to the exponential backoff for reconnecting. The caller supplies the random numbers.
//!
//! The first retry is spread evenly over 0–3 s, so that agents that lose their hub together do not reconnect together.
//! The upper bound then doubles with each failure, up to 30 s. Later delays are drawn from the upper half of the range,
//! so they grow despite the jitter.

use std::time::Duration;

use windlass_formats::backoff::Backoff;

/// The upper bounds of the delays.
const CEILINGS: Backoff<Duration> = Backoff::doubling(Duration::from_secs(3), Duration::from_secs(30));
/// The duration from which a failed attempt counts as unanswered. It is just below the shortest connection timeout.
const UNANSWERED_FROM: Duration = Duration::from_millis(2_900);
/// The upper bound of the pause between two hubs.
const HUB_PAUSE_MAX: Duration = Duration::from_secs(8);
/// The number of rounds that have such pauses. Afterwards, the delay between two rounds spreads the attempts enough.
const PAUSED_ROUNDS: u32 = 3;

/// A counter of consecutive failures to connect, which computes the delay before each retry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReconnectBackoff {
    failures: u32,
    unanswered: usize,
}

impl ReconnectBackoff {
    /// Records a failure and returns the delay before the next attempt. `random` is any uniformly distributed number.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let ceiling = CEILINGS.delay(self.failures);
        let floor = if self.failures == 0 { Duration::ZERO } else { ceiling / 2 };
        self.failures = self.failures.saturating_add(1);
        floor.saturating_add(scaled(ceiling.saturating_sub(floor), random))
    }

    /// Records a failed attempt that took `time`, and returns the pause before the next of `hubs` hubs in the same round.
    ///
    /// A minority of silent hubs may be down, so it causes no pause. If more are silent, the fleet's own attempts may be
    /// overloading them.
    pub fn pause_after_attempt(&mut self, time: Duration, hubs: usize, random: u64) -> Duration {
        if time < UNANSWERED_FROM || self.failures >= PAUSED_ROUNDS {
            return Duration::ZERO;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        if self.unanswered > hubs / 2 { scaled(HUB_PAUSE_MAX, random) } else { Duration::ZERO }
    }

    /// Returns the number of failures since the last [`reset`](Self::reset).
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Clears the failure count. Call it when the hub's hello message arrives, not when the QUIC handshake completes.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

/// Returns `span * random / 2^64`, in whole microseconds.
fn scaled(span: Duration, random: u64) -> Duration {
    let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let product = u128::from(micros) * u128::from(random);
    Duration::from_micros(u64::try_from(product >> 64).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(random: u64, count: usize) -> Vec<u128> {
        let mut backoff = ReconnectBackoff::default();
        (0..count).map(|_| backoff.next_delay(random).as_millis()).collect()
    }

    #[test]
    fn delays_grow_from_jitter_to_the_ceiling() {
        assert_eq!(delays(0, 6), [0, 3_000, 6_000, 12_000, 15_000, 15_000]);
        assert_eq!(delays(u64::MAX, 6), [2_999, 5_999, 11_999, 23_999, 29_999, 29_999]);
        assert_eq!(delays(1 << 63, 3), [1_500, 4_500, 9_000]);
    }

    #[test]
    fn only_a_silent_majority_causes_pauses_and_only_in_the_first_rounds() {
        for hubs in 1..8 {
            let mut backoff = ReconnectBackoff::default();
            let pause = |backoff: &mut ReconnectBackoff, seconds| {
                backoff.pause_after_attempt(Duration::from_secs(seconds), hubs, 1 << 63).as_secs()
            };
            for _outage in 0..2 {
                assert!((0..hubs / 2).all(|_| pause(&mut backoff, 3) == 0));
                for _ in 0..PAUSED_ROUNDS {
                    assert_eq!((pause(&mut backoff, 3), pause(&mut backoff, 0)), (4, 0));
                    backoff.next_delay(0);
                }
                assert_eq!(pause(&mut backoff, 3), 0);
                backoff.reset();
            }
        }
    }

    #[test]
    fn a_long_outage_does_not_overflow() {
        let mut backoff = ReconnectBackoff::default();
        for _ in 0..100 {
            assert!(backoff.next_delay(u64::MAX) <= Duration::from_secs(30));
        }
        assert_eq!(backoff.failures(), 100);
        backoff.reset();
        assert_eq!(backoff.failures(), 0);
    }
}
