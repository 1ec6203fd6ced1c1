//! Computes when the next scheduled backup is due. It reads no clock.

use std::str::FromStr as _;

use croner::Cron;
use jiff::{Timestamp, tz::TimeZone};
use windlass_formats::time::Millis;

/// The schedule of backups: a cron expression or a fixed interval.
#[derive(Clone, Debug)]
pub enum Schedule {
    /// A cron expression with five fields (six with seconds), evaluated in UTC.
    Cron(Box<Cron>),
    /// A fixed interval, measured from the start of the last successful backup.
    Every(Millis),
}

/// An invalid cron expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid cron expression {pattern:?} ({reason}): specify minute, hour, day, month and weekday, such as \"0 3 \
     * * *\""
)]
pub struct ScheduleError {
    pattern: String,
    reason: String,
}

impl Schedule {
    /// Parses a cron expression.
    ///
    /// # Errors
    /// Fails if the expression is invalid or never matches.
    pub fn cron(pattern: &str) -> Result<Self, ScheduleError> {
        let bad = |reason: String| ScheduleError { pattern: pattern.to_owned(), reason };
        let cron = Cron::from_str(pattern).map_err(|error| bad(error.to_string()))?;
        cron.find_next_occurrence(&Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC), false)
            .map_err(|error| bad(error.to_string()))?;
        Ok(Self::Cron(Box::new(cron)))
    }

    /// Returns when the next backup is due, given the start time of the last successful one.
    ///
    /// The first backup is due immediately, so that configuration errors show up early.
    #[must_use]
    pub fn due(&self, last: Option<Millis>) -> Millis {
        let Some(last) = last else { return Millis::default() };
        match self {
            Self::Every(period) => last.plus(*period),
            Self::Cron(cron) => {
                let never = Millis(u64::MAX);
                let from = i64::try_from(last.0).ok().and_then(|last| Timestamp::from_millisecond(last).ok());
                let Some(from) = from.map(|from| from.to_zoned_datetime(TimeZone::UTC)) else {
                    return never;
                };
                let next = cron.find_next_occurrence(&from, false).ok();
                next.and_then(|next| u64::try_from(next.timestamp().as_millisecond()).ok()).map_or(never, Millis)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Millis {
        Millis::parse_rfc3339(text).unwrap()
    }

    #[test]
    fn the_next_time_follows_from_the_last_one() {
        let nightly = Schedule::cron("0 3 * * *").unwrap();
        assert_eq!(nightly.due(None), Millis(0));
        assert_eq!(nightly.due(Some(at("2026-11-23T03:00:00Z"))), at("2026-11-24T03:00:00Z"));
        // After a late backup, the schedule returns to normal and the missed backup is not repeated.
        assert_eq!(nightly.due(Some(at("2026-11-23T17:00:00Z"))), at("2026-11-24T03:00:00Z"));
        assert_eq!(Schedule::Every(Millis(5)).due(Some(Millis(7))), Millis(12));
    }

    #[test]
    fn an_invalid_expression_is_rejected_with_an_example() {
        for pattern in ["", "daily at three", "61 3 * * *", "0 3 * *", "0 0 30 2 *"] {
            let error = Schedule::cron(pattern).unwrap_err().to_string();
            assert!(error.contains("0 3 * * *"), "{pattern}: {error}");
        }
    }
}
