//! Exponential backoff with jitter for reconnecting. The caller supplies the random numbers.
//!
//! The first retry is spread evenly over 0–3 s, so that agents that lose their hub together do not reconnect together.
//! The upper bound then doubles with each failure, up to 30 s. Later delays are drawn from the upper half of the range,
//! so they grow despite the jitter.

use std::time::Duration;

/// The number of failed rounds that make an outage long. They take about three minutes.
const LONG_OUTAGE_ROUNDS: u32 = 8;
/// The maximum number of addresses that lengthen the delay in a long outage.
const LONG_OUTAGE_ADDRESSES_MAX: u32 = 5;

/// The upper bounds for the delays of a [`Backoff`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackoffLimits {
    /// The upper bound of the first delay.
    pub first: Duration,
    /// The upper bound of all delays.
    pub most: Duration,
}

impl Default for BackoffLimits {
    fn default() -> Self {
        Self { first: Duration::from_secs(3), most: Duration::from_secs(30) }
    }
}

/// A counter of consecutive failures that computes the delay before each retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    limits: BackoffLimits,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff with no failures recorded.
    #[must_use]
    pub fn new(limits: BackoffLimits) -> Self {
        Self { limits, failures: 0 }
    }

    /// Records a failure and returns the delay before the next attempt. `random` is any uniformly distributed number.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let doublings = self.failures.min(31);
        let ceiling = self.limits.first.saturating_mul(1_u32 << doublings).min(self.limits.most);
        let floor = if self.failures == 0 { Duration::ZERO } else { ceiling / 2 };
        self.failures = self.failures.saturating_add(1);
        floor.saturating_add(scaled(ceiling.saturating_sub(floor), random))
    }

    /// Like [`next_delay`](Self::next_delay), for a round of attempts on `addresses` hubs. In a long outage, the upper
    /// bound rises to a minute per address, so that the traffic does not grow with the number of hubs.
    pub fn next_round_delay(&mut self, random: u64, addresses: usize) -> Duration {
        let is_long_outage = self.failures >= LONG_OUTAGE_ROUNDS;
        let addresses = u32::try_from(addresses).unwrap_or(u32::MAX).clamp(1, LONG_OUTAGE_ADDRESSES_MAX);
        self.next_delay(random).saturating_mul(if is_long_outage { 2 * addresses } else { 1 })
    }

    /// Returns the number of failures since the last [`reset`](Self::reset).
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Clears the failure count. Call it when the hub's hello message arrives, not when the QUIC handshake completes.
    pub fn reset(&mut self) {
        self.failures = 0;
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
        let mut backoff = Backoff::new(BackoffLimits::default());
        (0..count).map(|_| backoff.next_delay(random).as_millis()).collect()
    }

    #[test]
    fn delays_grow_from_jitter_to_the_ceiling() {
        assert_eq!(delays(0, 6), [0, 3_000, 6_000, 12_000, 15_000, 15_000]);
        assert_eq!(delays(u64::MAX, 6), [2_999, 5_999, 11_999, 23_999, 29_999, 29_999]);
        assert_eq!(delays(1 << 63, 3), [1_500, 4_500, 9_000]);
    }

    #[test]
    fn a_long_outage_slows_the_rounds_by_the_number_of_hubs() {
        for (addresses, slowest) in [(1, 30), (3, 90), (50, 150)] {
            let mut backoff = Backoff::new(BackoffLimits::default());
            let seconds: Vec<u64> = (0..10).map(|_| backoff.next_round_delay(0, addresses).as_secs()).collect();
            assert_eq!(seconds, [0, 3, 6, 12, 15, 15, 15, 15, slowest, slowest]);
        }
    }

    #[test]
    fn a_long_outage_does_not_overflow() {
        let mut backoff = Backoff::new(BackoffLimits { first: Duration::MAX, most: Duration::from_secs(30) });
        for _ in 0..100 {
            assert!(backoff.next_delay(u64::MAX) <= Duration::from_secs(30));
        }
        assert_eq!(backoff.failures(), 100);
        backoff.reset();
        assert_eq!(backoff.failures(), 0);
    }
}
