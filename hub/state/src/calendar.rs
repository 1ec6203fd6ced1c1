//! Pairs a time with the calendar that evaluates sync windows.

pub use windlass_calendar::CronCalendar;
use windlass_formats::time::Millis;
use windlass_hub_core::State;
use windlass_model::windows::Moment;

use crate::clock::time_of_day;

/// Returns the current time together with the calendar, for evaluating sync windows.
pub fn moment(state: &State) -> Moment<'static> {
    at(time_of_day(state))
}

pub const fn at(now: Millis) -> Moment<'static> {
    Moment { calendar: &CronCalendar, now }
}
