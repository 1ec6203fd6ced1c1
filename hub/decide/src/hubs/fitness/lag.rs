//! Decides whether a hub lags, from the recent progress of the Raft log.
//!
//! A number of entries alone is no measure: a few large entries can take minutes on a slow link.

use std::collections::VecDeque;

use windlass_formats::time::Millis;

/// The time that a hub may take to apply an entry that another hub has applied. It covers the largest write on a slow link.
const LAG_TIME_MAX: Millis = Millis::from_secs(30);
/// The number of entries by which a hub may be behind, however recent they are.
pub const LAG_ENTRIES_MAX: u64 = 1_000;
/// The minimum interval between two samples.
const SAMPLE_INTERVAL: Millis = Millis::from_secs(1);
/// The number of samples that are kept. They cover more than [`LAG_TIME_MAX`].
const SAMPLES_MAX: usize = 64;

/// The highest index that any hub was known to have applied, at recent points in monotonic time.
#[derive(Debug, Default)]
pub struct LogHistory(VecDeque<(Millis, u64)>);

impl LogHistory {
    /// Records that a hub has applied the log up to `index`.
    pub fn record(&mut self, now: Millis, index: u64) {
        match self.0.back_mut() {
            Some((_, highest)) if index <= *highest => {}
            Some((at, highest)) if now.since(*at) < SAMPLE_INTERVAL => *highest = index,
            _ => self.0.push_back((now, index)),
        }
        if self.0.len() > SAMPLES_MAX {
            self.0.pop_front();
        }
    }

    /// Returns the number of entries that a hub lacked, if it lagged when it had applied the log up to `applied` at `at`.
    #[must_use]
    pub fn lag(&self, at: Millis, applied: u64) -> Option<u64> {
        let mut ahead = self.0.iter().filter(|(time, index)| *time <= at && *index > applied);
        let oldest = ahead.next()?;
        let entries = ahead.next_back().unwrap_or(oldest).1 - applied;
        (at.since(oldest.0) >= LAG_TIME_MAX || entries > LAG_ENTRIES_MAX).then_some(entries)
    }
}
