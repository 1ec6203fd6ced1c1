//! Evaluates the cron schedules of sync windows in their time zones.

use croner::{
    Cron, Direction,
    parser::{CronParser, Seconds, Year},
};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use windlass_formats::time::Millis;
use windlass_model::{resource::SyncWindow, windows::Calendar};

/// A [`Calendar`] that evaluates schedules as Argo CD does: five cron fields and an IANA time zone name.
#[derive(Clone, Copy, Debug, Default)]
pub struct CronCalendar;

impl CronCalendar {
    fn find(window: &SyncWindow, from: Millis, direction: Direction) -> Result<Option<Millis>, String> {
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let cron: Cron = parser.parse(&window.schedule).map_err(|error| format!("its schedule: {error}"))?;
        let zone = match window.time_zone.as_str() {
            "" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| format!("there is no time zone {name:?}"))?,
        };
        let from = i64::try_from(from.0).ok().and_then(|from| Timestamp::from_millisecond(from).ok());
        let Some(from) = from.map(|from| from.to_zoned_datetime(zone)) else { return Ok(None) };
        // A schedule that never matches, such as 30 February, has no occurrence.
        let found: Option<ZonedDateTime> = match direction {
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
    use proptest::prelude::*;
    use serde_json::json;
    use windlass_formats::json::Json;
    use windlass_model::{
        resource::{AppProjectSpec, Destination},
        windows::{CHANGES_MAX, HORIZON, SyncWindowSchedule, Windows},
    };

    use super::*;

    const MINUTE: u64 = 60_000;
    /// The time at which the hub computes its timetable: 2026-01-01.
    const ISSUED: Millis = Millis(1_767_225_600_000);

    fn any_window() -> impl Strategy<Value = Json> {
        let kind = prop::sample::select(vec!["allow", "deny"]);
        let schedule = prop::sample::select(vec!["0 22 * * *", "30 2 * * 0", "0 */6 * * 1-5", "0 0 1 * *"]);
        let zone = prop::sample::select(vec!["", "Europe/Berlin", "Australia/Lord_Howe"]);
        (kind, schedule, zone, 1_u32..3_000, any::<bool>()).prop_map(|(kind, schedule, zone, minutes, manual)| {
            Json(json!({"kind": kind, "schedule": schedule, "timeZone": zone, "duration": format!("{minutes}m"),
                "manualSync": manual, "applications": ["*"]}))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn an_agent_blocks_the_same_syncs_as_a_hub_for_years(
            sync_windows in prop::collection::vec(any_window(), 1..4),
            visits in prop::collection::vec(0..3 * 365 * 24 * 60_u64, 1..5),
        ) {
            let windows = Windows::of(&AppProjectSpec { sync_windows, ..AppProjectSpec::default() }, "web", &Destination::default());
            let at_hub = |now: Millis| windows.timetable(&CronCalendar, now, now.plus(HORIZON), CHANGES_MAX);
            let mut at_site = SyncWindowSchedule { definitions: windows.definitions(), earliest: ISSUED, ..at_hub(ISSUED) };
            for now in visits.into_iter().map(|minutes| ISSUED.plus(Millis(minutes * MINUTE))) {
                at_site = at_site.renewed(&CronCalendar, now).unwrap_or(at_site);
                let blocks = |table: &SyncWindowSchedule| table.at(now).map(|period| period.by_hand);
                prop_assert_eq!(blocks(&at_site), blocks(&at_hub(now)));
            }
            let reset = Millis(MINUTE);
            at_site = at_site.renewed(&CronCalendar, reset).unwrap_or(at_site);
            prop_assert!(at_site.at(reset).is_some() && at_site.blocked_message(reset).ends_with("set the clock"));
        }
    }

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
