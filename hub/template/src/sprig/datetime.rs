//! Sprig's date and time functions. The local time zone is UTC, as in a container.

mod duration;
mod layout;
mod zone;

use std::{any, rc::Rc};

use self::{duration::parse_duration, zone::Zone};
use super::{Entry, int, ok};
use crate::go::{
    Arguments, Call, Entries, Error, Object, Signature,
    Type::{self, Any, Int, Text as T},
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
struct Time {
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

    fn now(call: &Call<'_>) -> Result<Self, Error> {
        let now = call.session.now_millis()?;
        let nanoseconds = u32::try_from(now.rem_euclid(1_000) * 1_000_000).unwrap_or_default();
        Ok(Self { seconds: now.div_euclid(1_000), nanoseconds, zone: Zone::UTC })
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
    fn since(&self, other: &Self) -> i64 {
        let seconds = self.seconds.saturating_sub(other.seconds).saturating_mul(duration::SECOND);
        seconds.saturating_add(i64::from(self.nanoseconds) - i64::from(other.nanoseconds))
    }

    fn plus(self, nanoseconds: i64) -> Self {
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

/// A Go `time.Month` or `time.Weekday`: a number that prints as its name.
#[derive(Debug)]
struct NamedNumber {
    kind: &'static str,
    number: i64,
    name: &'static str,
}

impl Object for NamedNumber {
    fn type_name(&self) -> &'static str {
        self.kind
    }

    fn plain(&self) -> Value {
        int(self.number)
    }

    fn text(&self) -> Option<String> {
        Some(self.name.to_owned())
    }

    fn method(&self, name: &str) -> Option<Signature> {
        (name == "String").then_some(Signature { fixed: &[], rest: None })
    }

    fn call(&self, _: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        ok(self.name)
    }
}

impl Object for Time {
    fn type_name(&self) -> &'static str {
        "time.Time"
    }

    fn plain(&self) -> Value {
        Value::map(Entries::default())
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn text(&self) -> Option<String> {
        Some(self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }

    fn json(&self) -> Option<String> {
        Some(self.format("2006-01-02T15:04:05.999999999Z07:00"))
    }

    fn method(&self, name: &str) -> Option<Signature> {
        let fixed: &[Type] = match name {
            "Year" | "Month" | "Day" | "Hour" | "Minute" | "Second" | "Nanosecond" | "Weekday" | "YearDay" | "Unix"
            | "UnixMilli" | "UnixNano" | "UTC" | "Local" | "IsZero" | "String" => &[],
            "Format" => &[T],
            "AddDate" => &[Int, Int, Int],
            "After" | "Before" | "Equal" => &[TIME],
            _ => return None,
        };
        Some(Signature { fixed, rest: None })
    }

    fn call(&self, name: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        let civil = self.civil();
        let other = || Self::of(call, arguments.at(0)).map(|other| self.since(&other));
        Ok(match name {
            "Year" => int(civil.year),
            "Month" => {
                let name = layout::MONTHS.get(civil.month as usize - 1).copied().unwrap_or_default();
                Value::Object(Rc::new(NamedNumber { kind: "time.Month", number: civil.month.into(), name }))
            }
            "Weekday" => {
                let (day, days) = (civil.weekday(), layout::DAYS);
                let name = days.get(day).copied().unwrap_or_default();
                Value::Object(Rc::new(NamedNumber { kind: "time.Weekday", number: day as i64, name }))
            }
            "Day" => int(civil.day.into()),
            "Hour" => int((civil.second / 3_600).into()),
            "Minute" => int((civil.second / 60 % 60).into()),
            "Second" => int((civil.second % 60).into()),
            "Nanosecond" => int(self.nanoseconds.into()),
            "YearDay" => int(civil.day_of_year().into()),
            "Unix" => self.seconds.into(),
            "UnixMilli" => {
                self.seconds.saturating_mul(1_000).wrapping_add(i64::from(self.nanoseconds / 1_000_000)).into()
            }
            "UnixNano" => {
                self.seconds.saturating_mul(duration::SECOND).wrapping_add(i64::from(self.nanoseconds)).into()
            }
            "UTC" | "Local" => self.clone().within(Zone::UTC).into(),
            "IsZero" => (self.seconds == Self::ZERO.seconds && self.nanoseconds == 0).into(),
            "Format" => self.format(&arguments.text(0)).into(),
            "AddDate" => self.later(arguments).into(),
            "After" => (other()? > 0).into(),
            "Before" => (other()? < 0).into(),
            "Equal" => (other()? == 0).into(),
            _ => self.text().unwrap_or_default().into(),
        })
    }
}
