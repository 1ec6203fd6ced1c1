//! The interval between the batches of status reports.
//!
//! A batch costs every hub fsyncs and packets, whatever its size. While a fleet reports continuously, fewer and larger
//! batches save most of that. A short burst is not delayed.

use std::time::Duration;

use tokio::time::Instant;

/// The interval at the start of a burst, and after a large batch.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// The interval after a small batch in a long series.
const LONG_INTERVAL: Duration = Duration::from_millis(150);
/// The number of consecutive batches from which a series is long.
const LONG_SERIES: u32 = 10;
/// The number of items from which a batch is large.
const LARGE_BATCH: usize = 32;

/// The position in a series of consecutive batches.
#[derive(Debug, Default)]
pub struct BatchPace {
    series: u32,
    next_at: Option<Instant>,
}

impl BatchPace {
    /// Records a batch that starts now, and returns the earliest start of the next one.
    pub fn record(&mut self, items: usize, now: Instant) -> Instant {
        let is_consecutive = self.next_at.is_some_and(|at| now < at + SHORT_INTERVAL);
        self.series = if is_consecutive { self.series.saturating_add(1) } else { 1 };
        let interval = if self.series >= LONG_SERIES && items < LARGE_BATCH { LONG_INTERVAL } else { SHORT_INTERVAL };
        *self.next_at.insert(now + interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_series_of_small_batches_is_slowed() {
        let (mut pace, mut now) = (BatchPace::default(), Instant::now());
        let mut interval = |pause: Duration, items: usize| {
            let start = now + pause;
            now = pace.record(items, start);
            now - start
        };
        for _ in 1..LONG_SERIES {
            assert_eq!(interval(Duration::ZERO, 1), SHORT_INTERVAL);
        }
        assert_eq!(interval(Duration::ZERO, 1), LONG_INTERVAL);
        assert_eq!(interval(Duration::ZERO, LARGE_BATCH), SHORT_INTERVAL);
        assert_eq!(interval(Duration::ZERO, 1), LONG_INTERVAL);
        assert_eq!(interval(SHORT_INTERVAL, 1), SHORT_INTERVAL);
    }
}
