//! Evaluates the window schedules of RolloutPolicies as the hub does: five cron fields and a named time zone.

use croner::{
    Cron, Direction,
    parser::{CronParser, Seconds, Year},
};
use jiff::{Timestamp, tz::TimeZone};
use windlass_hub_core::windows::Calendar;
use windlass_protocol::{resource::SyncWindow, time::Millis};

pub(super) struct CronCalendar;

fn find(window: &SyncWindow, from: Millis, direction: Direction) -> Result<Option<Millis>, String> {
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
    let cron: Cron = parser.parse(&window.schedule).map_err(|error| format!("invalid schedule: {error}"))?;
    let zone = if window.time_zone.is_empty() { "UTC" } else { &window.time_zone };
    let zone = TimeZone::get(zone).map_err(|_| format!("unknown time zone {zone:?}"))?;
    let from = i64::try_from(from.0).ok().and_then(|from| Timestamp::from_millisecond(from).ok());
    let Some(from) = from.map(|from| from.to_zoned(zone)) else { return Ok(None) };
    let found = match direction {
        Direction::Forward => cron.find_next_occurrence(&from, false).ok(),
        Direction::Backward => cron.find_previous_occurrence(&from, false).ok(),
    };
    Ok(found.and_then(|at| u64::try_from(at.timestamp().as_millisecond()).ok()).map(Millis))
}

impl Calendar for CronCalendar {
    fn next(&self, window: &SyncWindow, after: Millis) -> Result<Option<Millis>, String> {
        find(window, after, Direction::Forward)
    }

    fn last(&self, window: &SyncWindow, before: Millis) -> Result<Option<Millis>, String> {
        find(window, before, Direction::Backward)
    }
}
