//! Evaluates the cron schedules of sync windows in their time zones.

use croner::{
    Cron, Direction,
    parser::{CronParser, Seconds, Year},
};
use jiff::{Timestamp, Zoned, tz::TimeZone};
use windlass_hub_core::{
    State,
    windows::{Calendar, Moment},
};
use windlass_protocol::{resource::SyncWindow, time::Millis};

use crate::replica::wall_clock;

/// A [`Calendar`] that evaluates schedules as Argo CD does: five cron fields and an IANA time zone name.
#[derive(Clone, Copy, Debug, Default)]
pub struct CronCalendar;

/// Returns the current time together with the calendar, for evaluating sync windows.
pub fn moment(state: &State) -> Moment<'static> {
    at(state.time_by(wall_clock()))
}

pub const fn at(now: Millis) -> Moment<'static> {
    Moment { calendar: &CronCalendar, now }
}

impl CronCalendar {
    fn find(window: &SyncWindow, from: Millis, direction: Direction) -> Result<Option<Millis>, String> {
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let cron: Cron = parser.parse(&window.schedule).map_err(|error| format!("its schedule: {error}"))?;
        let zone = match window.time_zone.as_str() {
            "" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| format!("there is no time zone {name:?}"))?,
        };
        let from = i64::try_from(from.0).ok().and_then(|from| Timestamp::from_millisecond(from).ok());
        let Some(from) = from.map(|from| from.to_zoned(zone)) else { return Ok(None) };
        // A schedule that never matches, such as 30 February, has no occurrence.
        let found: Option<Zoned> = match direction {
            Direction::Forward => cron.find_next_occurrence(&from, false).ok(),
            Direction::Backward => cron.find_previous_occurrence(&from, false).ok(),
        };
        Ok(found.and_then(|at| u64::try_from(at.timestamp().as_millisecond()).ok()).map(Millis))
    }
}

impl Calendar for CronCalendar {
    fn next(&self, window: &SyncWindow, after: Millis) -> Result<Option<Millis>, String> {
        Self::find(window, after, Direction::Forward)
    }

    fn last(&self, window: &SyncWindow, before: Millis) -> Result<Option<Millis>, String> {
        Self::find(window, before, Direction::Backward)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_open_in_their_time_zone() {
        let next = |schedule: &str, zone: &str, after: &str| {
            let (schedule, time_zone) = (schedule.to_owned(), zone.to_owned());
            let window = SyncWindow { schedule, time_zone, ..SyncWindow::default() };
            let found = CronCalendar.next(&window, Millis::parse_rfc3339(after).unwrap())?;
            Ok::<_, String>(found.map(|at| at.rfc3339()).unwrap_or_default())
        };
        for (schedule, zone, after, expected) in [
            ("0 22 * * *", "", "2026-01-02T10:00:00Z", "2026-01-02T22:00:00Z"),
            ("0 22 * * *", "Europe/Berlin", "2026-01-02T10:00:00Z", "2026-01-02T21:00:00Z"),
            ("0 22 * * *", "Europe/Berlin", "2026-07-02T10:00:00Z", "2026-07-02T20:00:00Z"),
            ("0 0 * * MON-FRI", "UTC", "2026-03-06T00:00:00Z", "2026-03-09T00:00:00Z"),
            // If both day of month and day of week are restricted, matching either is enough.
            ("0 0 15 * 0", "UTC", "2026-03-01T00:00:00Z", "2026-03-08T00:00:00Z"),
            ("*/15 * ? 3 *", "UTC", "2026-03-01T12:47:00Z", "2026-03-01T13:00:00Z"),
            ("0 0 30 2 *", "UTC", "2026-03-01T12:47:00Z", ""),
        ] {
            assert_eq!(next(schedule, zone, after).as_deref(), Ok(expected), "{schedule} {zone}");
        }
        for (schedule, zone) in
            [("", ""), ("* * * *", ""), ("0 0 * * * *", ""), ("60 * * * *", ""), ("0 0 * * *", "Mars")]
        {
            assert!(next(schedule, zone, "2026-03-01T12:47:00Z").is_err(), "{schedule} {zone}");
        }
    }
}
