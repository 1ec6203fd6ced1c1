//! Decides when a handshake may start, and which connection attempt gets it. The caller supplies the time.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The age of a connection attempt above which no handshake starts for it. A client gives up after 3 to 5 s.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long the start of an attempt is remembered. By then, its client has given up and sends no more packets.
const STARTS_KEPT: Duration = Duration::from_secs(10);
/// The maximum number of remembered starts.
const STARTS_MAX: usize = 16_384;

/// Returns whether the client of an attempt that began at `start` would probably give up before its handshake finishes.
pub(crate) fn is_overdue(start: Duration, now: Duration) -> bool {
    now.saturating_sub(start) > WAIT_MAX
}

/// The times at which recent connection attempts began.
///
/// One attempt reaches the listener several times: its client repeats the first packet, responds to a QUIC Retry, and
/// closes the connection when it gives up. Each of these packets looks like a new attempt.
#[derive(Debug)]
pub(crate) struct AttemptStarts<K> {
    starts: BTreeMap<K, Duration>,
    oldest_first: VecDeque<(Duration, K)>,
}

impl<K: Copy + Ord> AttemptStarts<K> {
    pub(crate) const fn new() -> Self {
        Self { starts: BTreeMap::new(), oldest_first: VecDeque::new() }
    }

    /// Records a packet of `attempt`, and returns the time of the attempt's first packet. An attempt that a flood has
    /// displaced is treated as new, so a flood cannot make an attempt overdue.
    pub(crate) fn record(&mut self, now: Duration, attempt: K) -> Duration {
        while let Some(&(start, oldest)) = self.oldest_first.front()
            && (self.starts.len() >= STARTS_MAX || now.saturating_sub(start) > STARTS_KEPT)
        {
            self.oldest_first.pop_front();
            self.starts.remove(&oldest);
        }
        *self.starts.entry(attempt).or_insert_with(|| {
            self.oldest_first.push_back((now, attempt));
            now
        })
    }
}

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

    /// Adds an attempt whose first packet arrived at `start`.
    pub(crate) fn push(&mut self, start: Duration, attempt: T) {
        self.0.push_back((start, attempt));
    }

    /// Passes the overdue attempts at the front of the queue to `discard`.
    pub(crate) fn expire(&mut self, now: Duration, discard: impl FnMut(T)) {
        let count = self.0.iter().take_while(|(start, _)| is_overdue(*start, now)).count();
        self.0.drain(..count).map(|(_, attempt)| attempt).for_each(discard);
    }

    /// Returns the most recently added attempt that is not overdue. Passes overdue attempts to `discard`.
    pub(crate) fn pop(&mut self, now: Duration, mut discard: impl FnMut(T)) -> Option<T> {
        self.expire(now, &mut discard);
        loop {
            let (start, attempt) = self.0.pop_back()?;
            if !is_overdue(start, now) {
                return Some(attempt);
            }
            discard(attempt);
        }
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
    fn an_attempt_is_as_old_as_its_first_packet() {
        let (mut starts, mut waiting, mut discarded) = (AttemptStarts::new(), WaitingAttempts::new(), Vec::new());
        let (first, second) = (Duration::ZERO, Duration::from_secs(1));
        assert_eq!(starts.record(first, "slow"), first);
        waiting.push(starts.record(second, "prompt"), "prompt");
        waiting.push(starts.record(WAIT_MAX, "slow"), "slow");
        assert_eq!(waiting.pop(WAIT_MAX + second, |attempt| discarded.push(attempt)), Some("prompt"));
        assert_eq!(discarded, ["slow"]);
    }

    #[test]
    fn starts_are_limited_by_number_and_age() {
        let (mut starts, later) = (AttemptStarts::new(), Duration::from_secs(5));
        for attempt in 0..2 * STARTS_MAX {
            starts.record(Duration::ZERO, attempt);
        }
        assert_eq!((starts.starts.len(), starts.oldest_first.len()), (STARTS_MAX, STARTS_MAX));
        assert_eq!(starts.record(later, 2 * STARTS_MAX - 1), Duration::ZERO);
        assert_eq!(starts.record(later, 0), later, "a displaced attempt is new");
        starts.record(STARTS_KEPT + later, 1);
        assert_eq!(starts.starts.len(), 2);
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
