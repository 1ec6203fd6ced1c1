//! Limits the rate at which all streams of one connection send together.
//!
//! Invariant: in any period, the admitted bytes and their estimated packet headers exceed the rate by at most one slice
//! and [`CATCH_UP`]. Streams take turns slice by slice, so a small frame waits for one slice of each other stream.
//! Acknowledgements, pings and retransmissions are not limited.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};
use windlass_protocol::bandwidth::Bandwidth;

/// The stream data that fits into one packet on every path.
const PACKET_CONTENT: usize = 1100;
/// The estimated size of one packet's IP, UDP and QUIC headers.
const PACKET_HEADERS: usize = 70;
/// The unused time that a sender may make up for. Timers are coarse, so without it a high rate is never reached.
const CATCH_UP: Duration = Duration::from_millis(20);

/// The send rate limit of a connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Throttle {
    schedule: Arc<Mutex<Option<SendSchedule>>>,
}

#[derive(Debug)]
struct SendSchedule {
    rate: Bandwidth,
    /// The time at which all admitted bytes have been sent at the rate.
    free_at: Instant,
}

impl Throttle {
    /// Sets or removes the limit, from the next slice on.
    pub(crate) fn set_rate(&self, rate: Option<Bandwidth>) {
        let mut schedule = self.schedule.lock().unwrap_or_else(PoisonError::into_inner);
        let free_at = schedule.as_ref().map_or_else(Instant::now, |schedule| schedule.free_at);
        *schedule = rate.map(|rate| SendSchedule { rate, free_at });
    }

    /// Waits until the caller may send, and returns how many of the `wanted` bytes. Cancel-safe.
    pub(crate) async fn admit(&self, wanted: usize) -> usize {
        let Some((start, bytes)) = self.reserve(wanted) else { return wanted };
        if start > Instant::now() {
            sleep_until(start).await;
        }
        bytes
    }

    fn reserve(&self, wanted: usize) -> Option<(Instant, usize)> {
        let mut schedule = self.schedule.lock().unwrap_or_else(PoisonError::into_inner);
        schedule.as_mut().map(|schedule| schedule.reserve(Instant::now(), wanted))
    }
}

impl SendSchedule {
    /// Reserves the next slice, and returns its start time and size.
    fn reserve(&mut self, now: Instant, wanted: usize) -> (Instant, usize) {
        let bytes = wanted.min(PACKET_CONTENT);
        let start = self.free_at.max(now.checked_sub(CATCH_UP).unwrap_or(now));
        self.free_at = start + self.rate.duration_of(bytes + PACKET_HEADERS);
        (start, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_saves_up_no_burst() {
        let opened = Instant::now();
        for bits in [8_000, 64_000, 1_000_000, 100_000_000] {
            let mut schedule = SendSchedule { rate: Bandwidth(bits), free_at: opened };
            let now = opened + Duration::from_secs(3600);
            let slices = std::iter::repeat_with(|| schedule.reserve(now, usize::MAX));
            let in_ten_seconds = slices.take_while(|(start, _)| *start < now + Duration::from_secs(10));
            let sent: usize = in_ten_seconds.map(|(_, bytes)| bytes).sum();
            let rate = u64::try_from(sent).unwrap() * 8 / 10;
            assert!((bits * 9 / 10..=bits).contains(&rate), "{rate} bit/s instead of {bits}");
        }
    }

    #[tokio::test]
    async fn a_limit_applies_to_all_clones_until_it_is_removed() {
        let throttle = Throttle::default();
        let stream = throttle.clone();
        throttle.set_rate(Some(Bandwidth(8_000)));
        assert_eq!(stream.admit(1 << 20).await, PACKET_CONTENT);
        throttle.set_rate(None);
        assert_eq!(stream.admit(1 << 20).await, 1 << 20);
    }
}
