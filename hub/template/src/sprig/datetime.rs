//! Sprig's date and time functions. The local time zone is UTC, as in a container.

mod duration;
mod layout;
mod methods;
mod zone;

use std::{any, rc::Rc};

pub use self::methods::{Duration, Location};
use self::{duration::parse_duration, zone::Zone};
use super::{Entry, ok};
use crate::go::{
    Arguments, Call, Error,
    Type::{self, Any, Text as T},
    Value,
};

const TIME: Type = Type::Named("time.Time");

pub(super) const TABLE: &[Entry] = &[
    ("now", &[], None, |call, _| Ok(Time::now(call)?.into())),
    ("date", &[T, Any], None, |call, a| ok(Time::of(call, a.at(1))?.within(Zone::UTC).format(&a.text(0)))),
    ("dateInZone", &[T, Any, T], None, date_in_zone),
    ("date_in_zone", &[T, Any, T], None, date_in_zone),
    ("htmlDate", &[Any], None, |call, a| ok(Time::of(call, a.at(0))?.within(Zone::UTC).format("2006-01-02"))),
    ("htmlDateInZone", &[Any, T], None, |call, a| {
        ok(Time::of(call, a.at(0))?.within(Zone::named(&a.text(1))).format("2006-01-02"))
    }),
    ("toDate", &[T, T], None, |_, a| Ok(Time::parse(&a.text(0), &a.text(1)).unwrap_or(Time::ZERO).into())),
    ("mustToDate", &[T, T], None, |_, a| Ok(Time::parse(&a.text(0), &a.text(1))?.into())),
    ("dateModify", &[T, TIME], None, |call, a| modify(call, a).or_else(|_| Ok(a.at(1).clone()))),
    ("date_modify", &[T, TIME], None, |call, a| modify(call, a).or_else(|_| Ok(a.at(1).clone()))),
    ("mustDateModify", &[T, TIME], None, modify),
    ("must_date_modify", &[T, TIME], None, modify),
    ("unixEpoch", &[TIME], None, |call, a| ok(Time::of(call, a.at(0))?.seconds.to_string())),
    ("ago", &[Any], None, |call, a| {
        let since = Time::now(call)?.since(&Time::of(call, a.at(0))?);
        // Round to the nearest second, with halves away from zero.
        let seconds = since.saturating_add(duration::SECOND / 2 * since.signum()) / duration::SECOND;
        ok(duration::text(seconds * duration::SECOND))
    }),
    ("duration", &[Any], None, |_, a| ok(duration::text(seconds(a.at(0)).saturating_mul(duration::SECOND)))),
    ("durationRound", &[Any], None, |call, a| {
        ok(duration::rounded(match a.at(0) {
            Value::Text(text) => parse_duration(&text.to_str()).unwrap_or_default(),
            Value::Int(nanoseconds, crate::go::Width::Int64) => *nanoseconds,
            time @ Value::Object(_) => Time::now(call)?.since(&Time::of(call, time)?),
            _ => 0,
        }))
    }),
];

/// Converts the argument of `duration` to seconds. Like Sprig, it accepts only strings and `int64`, so an integer
/// literal yields 0.
fn seconds(value: &Value) -> i64 {
    match value {
        Value::Text(text) => text.to_str().parse().unwrap_or_default(),
        Value::Int(seconds, crate::go::Width::Int64) => *seconds,
        _ => 0,
    }
}

fn date_in_zone(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let time = Time::of(call, arguments.at(1))?.within(Zone::named(&arguments.text(2)));
    ok(time.format(&arguments.text(0)))
}

fn modify(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let change = parse_duration(&arguments.text(0))?;
    Ok(Time::of(call, arguments.at(1))?.plus(change).into())
}

/// A Go `time.Time`: an instant and the time zone in which it is displayed.
#[derive(Clone, Debug)]
pub struct Time {
    /// Seconds since the Unix epoch.
    seconds: i64,
    nanoseconds: u32,
    zone: Zone,
}

/// A calendar date and time of day, without a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Civil {
    year: i64,
    month: u32,
    day: u32,
    /// Seconds since midnight.
    second: u32,
}

const DAY_SECONDS: i64 = 86_400;

impl Time {
    /// Go's zero time: January 1 of year 1, UTC.
    const ZERO: Self = Self { seconds: -62_135_596_800, nanoseconds: 0, zone: Zone::UTC };

    /// The layout `time.RFC822`.
    pub const RFC822: &'static str = "02 Jan 06 15:04 MST";
    /// The layout `time.RFC850`.
    pub const RFC850: &'static str = "Monday, 02-Jan-06 15:04:05 MST";
    /// The layout `time.RFC1123`.
    pub const RFC1123: &'static str = "Mon, 02 Jan 2006 15:04:05 MST";
    /// The layout `time.RFC3339`.
    pub const RFC3339: &'static str = "2006-01-02T15:04:05Z07:00";

    /// Returns the time `millis` milliseconds after the Unix epoch, in UTC.
    #[must_use]
    pub fn from_unix_millis(millis: i64) -> Self {
        let nanoseconds = u32::try_from(millis.rem_euclid(1_000) * 1_000_000).unwrap_or_default();
        Self { seconds: millis.div_euclid(1_000), nanoseconds, zone: Zone::UTC }
    }

    /// Parses a timestamp such as `2026-03-02T10:00:00Z`.
    ///
    /// # Errors
    /// Returns Go's message for an invalid timestamp.
    pub fn parse_rfc3339(text: &str) -> Result<Self, Error> {
        Self::parse(Self::RFC3339, text)
    }

    /// Parses `text` like Go's `time.ParseInLocation`: a time without a zone is in `location`.
    ///
    /// # Errors
    /// Returns Go's message if `text` does not match `layout`.
    pub fn parse_in(layout: &str, text: &str, location: &Location) -> Result<Self, Error> {
        let time = Self::parse(layout, text)?;
        if layout::has_zone(layout) {
            return Ok(time);
        }
        Ok(Self { seconds: location.zone.utc(time.seconds), zone: location.zone.clone(), ..time })
    }

    /// Returns the session's current time.
    ///
    /// # Errors
    /// The caller supplied no time.
    pub fn now(call: &Call<'_>) -> Result<Self, Error> {
        call.session.now_millis().map(Self::from_unix_millis)
    }

    /// Converts a time value or a Unix timestamp to a time. As in Sprig, any other value means the current time.
    fn of(call: &Call<'_>, value: &Value) -> Result<Self, Error> {
        match value {
            Value::Int(seconds, _) => Ok(Self { seconds: *seconds, nanoseconds: 0, zone: Zone::UTC }),
            Value::Object(object) => {
                let object: &dyn any::Any = &**object;
                object.downcast_ref::<Self>().map_or_else(|| Self::now(call), |time| Ok(time.clone()))
            }
            _ => Self::now(call),
        }
    }

    fn within(self, zone: Zone) -> Self {
        Self { zone, ..self }
    }

    /// Returns the nanoseconds from `other` to this time, saturating on overflow.
    #[must_use]
    pub fn since(&self, other: &Self) -> i64 {
        let seconds = self.seconds.saturating_sub(other.seconds).saturating_mul(duration::SECOND);
        seconds.saturating_add(i64::from(self.nanoseconds) - i64::from(other.nanoseconds))
    }

    /// Returns the time `nanoseconds` later.
    #[must_use]
    pub fn plus(self, nanoseconds: i64) -> Self {
        let total = i64::from(self.nanoseconds) + nanoseconds % duration::SECOND;
        let seconds = self.seconds.saturating_add(nanoseconds / duration::SECOND);
        Self {
            seconds: seconds.saturating_add(total.div_euclid(duration::SECOND)),
            nanoseconds: u32::try_from(total.rem_euclid(duration::SECOND)).unwrap_or_default(),
            zone: self.zone,
        }
    }

    /// Returns the calendar date and time of day in this time's zone.
    fn civil(&self) -> Civil {
        let (offset, _) = self.zone.at(self.seconds);
        Civil::at(self.seconds.saturating_add(offset.into()))
    }

    /// Implements Go's `AddDate`, which adds the years, months and days in `arguments`.
    fn later(&self, arguments: Arguments<'_>) -> Self {
        let civil = self.civil();
        let months = (civil.year.saturating_add(arguments.int(0))).saturating_mul(12);
        let months = months.saturating_add(arguments.int(1)).saturating_add(i64::from(civil.month) - 1);
        // Clamp far beyond any printable date, to prevent overflow.
        let months = months.clamp(-12_000_000, 12_000_000);
        let month = u32::try_from(months.rem_euclid(12)).unwrap_or_default() + 1;
        let first = Civil { year: months.div_euclid(12), month, ..civil };
        let days = arguments.int(2).clamp(-400_000_000, 400_000_000);
        let seconds = first.seconds() + days * DAY_SECONDS;
        Self { seconds: self.zone.utc(seconds), ..self.clone() }
    }
}

impl From<Time> for Value {
    fn from(time: Time) -> Self {
        Self::Object(Rc::new(time))
    }
}

impl Civil {
    /// Converts seconds since 1970-01-01 00:00 local time to a date and time of day.
    fn at(seconds: i64) -> Self {
        // Days since the first of March of the year 0, in eras of 400 years: Howard Hinnant, "chrono-compatible low-level date
        // algorithms".
        let days = seconds.div_euclid(DAY_SECONDS) + 719_468;
        let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
        let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * month + 2) / 5 + 1;
        let month = if month < 10 { month + 3 } else { month - 9 };
        let small = |number: i64| u32::try_from(number).unwrap_or_default();
        Self {
            year: year_of_era + era * 400 + i64::from(month <= 2),
            month: small(month),
            day: small(day),
            second: small(seconds.rem_euclid(DAY_SECONDS)),
        }
    }

    /// The inverse of [`Self::at`]. Out-of-range days and months carry over into the next month or year.
    fn seconds(self) -> i64 {
        let months = i64::from(self.month) - 1;
        let year = self.year + months.div_euclid(12);
        let month = months.rem_euclid(12) + 1;
        let year = if month <= 2 { year - 1 } else { year };
        let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
        let day_of_year = (153 * (if month > 2 { month - 3 } else { month + 9 }) + 2) / 5 + i64::from(self.day) - 1;
        let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
        (era * 146_097 + day_of_era - 719_468).saturating_mul(DAY_SECONDS).saturating_add(self.second.into())
    }

    fn day_of_year(self) -> u32 {
        let first = Self { month: 1, day: 1, ..self };
        u32::try_from((self.seconds() - first.seconds()) / DAY_SECONDS).unwrap_or_default() + 1
    }

    /// Returns the day of the week, where 0 is Sunday.
    fn weekday(self) -> usize {
        usize::try_from((self.seconds().div_euclid(DAY_SECONDS) + 4).rem_euclid(7)).unwrap_or_default()
    }
}
