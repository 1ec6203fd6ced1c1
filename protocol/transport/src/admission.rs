//! Limits how many handshakes may start per second. The caller supplies the time.
//!
//! This is the generic cell rate algorithm: handshakes are spaced by 1/rate, and a burst of them may start early. The
//! limiter has no queue; it returns how long to wait.

use std::time::Duration;

/// A rate limiter for handshakes.
#[derive(Debug)]
pub(crate) struct HandshakeRateLimiter {
    interval: Duration,
    tolerance: Duration,
    /// The time at which the next handshake would be due if all were evenly spaced.
    due: Duration,
}

impl HandshakeRateLimiter {
    /// Creates a limiter that allows `per_second` handshakes, and up to `burst` at once after an idle period. Zero is
    /// treated as one.
    pub(crate) fn new(per_second: u32, burst: u32) -> Self {
        let interval = Duration::from_secs(1) / per_second.max(1);
        Self { interval, tolerance: interval.saturating_mul(burst.max(1).saturating_sub(1)), due: Duration::ZERO }
    }

    /// Returns the wait until the next handshake may start, or zero if it may start now. `now` is the time since any
    /// fixed start.
    pub(crate) fn wait(&self, now: Duration) -> Duration {
        self.due.saturating_sub(self.tolerance).saturating_sub(now)
    }

    /// Records that a handshake started at `now`.
    pub(crate) fn admitted(&mut self, now: Duration) {
        self.due = self.due.max(now).saturating_add(self.interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_then_an_even_rate() {
        let mut rate = HandshakeRateLimiter::new(10, 3);
        let now = Duration::from_secs(5);
        for _ in 0..3 {
            assert_eq!(rate.wait(now), Duration::ZERO);
            rate.admitted(now);
        }
        assert_eq!(rate.wait(now), Duration::from_millis(100));
        let later = now + Duration::from_millis(100);
        assert_eq!(rate.wait(later), Duration::ZERO);
        rate.admitted(later);
        assert_eq!(rate.wait(later), Duration::from_millis(100));
    }
}
