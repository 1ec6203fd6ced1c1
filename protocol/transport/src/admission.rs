//! Decides when a handshake may start, and which connection attempt gets it. The caller supplies the time.

use std::{collections::VecDeque, time::Duration};

/// The longest time for which a connection attempt waits. A client gives up after a few seconds, and until then repeats
/// its first packet, which counts as a new attempt.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The connection attempts that wait for a handshake.
///
/// Invariant: a handshake starts only for a recent attempt, whose client is still waiting. In order of arrival, an
/// overloaded listener would spend all its time on abandoned attempts, and their clients' retries would keep it
/// overloaded.
#[derive(Debug)]
pub(crate) struct WaitingAttempts<T>(VecDeque<(Duration, T)>);

impl<T> WaitingAttempts<T> {
    pub(crate) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn push(&mut self, now: Duration, attempt: T) {
        self.0.push_back((now, attempt));
    }

    /// Passes each attempt that has waited too long to `discard`.
    pub(crate) fn expire(&mut self, now: Duration, discard: impl FnMut(T)) {
        let count = self.0.partition_point(|(arrival, _)| now.saturating_sub(*arrival) > WAIT_MAX);
        self.0.drain(..count).map(|(_, attempt)| attempt).for_each(discard);
    }

    /// Returns the newest attempt, after passing those that have waited too long to `discard`.
    pub(crate) fn pop(&mut self, now: Duration, discard: impl FnMut(T)) -> Option<T> {
        self.expire(now, discard);
        self.0.pop_back().map(|(_, attempt)| attempt)
    }
}

/// A rate limiter for handshakes, with the generic cell rate algorithm: handshakes are spaced by 1/rate, and a burst of
/// them may start early.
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
    fn at_any_overload_only_recent_attempts_are_served_and_none_is_lost() {
        for (arrivals, pause_ms) in [1, 2, 7, 100].into_iter().flat_map(|it| [1, 300, 1_999, 2_001].map(|ms| (it, ms)))
        {
            let (mut waiting, mut finished) = (WaitingAttempts::new(), 0);
            let pause = Duration::from_millis(pause_ms);
            for round in 0..50 {
                let arrival = pause * round;
                for _ in 0..arrivals {
                    waiting.push(arrival, arrival);
                }
                let now = arrival + pause;
                let served = waiting.pop(now, |it| {
                    assert!(now > it + WAIT_MAX);
                    finished += 1;
                });
                assert_eq!(served, (pause <= WAIT_MAX).then_some(arrival));
                finished += usize::from(served.is_some());
            }
            waiting.expire(Duration::MAX, |_| finished += 1);
            assert_eq!((finished, waiting.is_empty()), (50 * arrivals, true));
        }
    }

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
