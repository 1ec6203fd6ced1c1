//! The Go methods of times, durations and time zones.

use std::{any::Any, rc::Rc};

use super::{TIME, Time, duration, layout, zone::Zone};
use crate::{
    go::{
        Arguments, Call, Entries, Error, Object, Signature,
        Type::{self, Int, Text as T},
        Value,
    },
    sprig::{int, ok},
};

const LOCATION: Type = Type::Named("*time.Location");

/// A Go `time.Duration`, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Duration(pub i64);

impl Duration {
    /// Parses a duration such as `1h30m`.
    ///
    /// # Errors
    /// Returns Go's message for an invalid duration.
    pub fn parse(text: &str) -> Result<Self, Error> {
        duration::parse_duration(text).map(Self)
    }

    /// Returns the duration as a fractional number of `unit` nanoseconds.
    pub(crate) fn fraction(self, unit: i64) -> f64 {
        // Dividing in two parts keeps the precision of long durations, and gives Go's result.
        (self.0 / unit) as f64 + (self.0 % unit) as f64 / unit as f64
    }

    /// Rounds to a multiple of `unit`: to the nearest one with halves away from zero, or else toward zero.
    pub(crate) fn rounded(self, unit: i64, to_nearest: bool) -> Self {
        if unit <= 0 {
            return self;
        }
        let rest = self.0 % unit;
        let is_half = to_nearest && rest.abs() >= unit - rest.abs();
        Self((self.0 - rest).saturating_add(if is_half { unit * rest.signum() } else { 0 }))
    }
}

impl From<Duration> for Value {
    fn from(duration: Duration) -> Self {
        Self::Object(Rc::new(duration))
    }
}

/// Returns the first argument, which is a duration or an integer literal, in nanoseconds.
fn nanoseconds(arguments: Arguments<'_>) -> i64 {
    match arguments.at(0) {
        Value::Object(object) => object.integer().unwrap_or_default(),
        _ => arguments.int(0),
    }
}

impl Object for Duration {
    fn type_name(&self) -> &'static str {
        Type::DURATION.name()
    }

    fn plain(&self) -> Value {
        self.0.into()
    }

    fn integer(&self) -> Option<i64> {
        Some(self.0)
    }

    fn text(&self) -> Option<String> {
        Some(duration::text(self.0))
    }

    fn method(&self, name: &str) -> Option<Signature> {
        let fixed: &[Type] = match name {
            "Hours" | "Minutes" | "Seconds" | "Milliseconds" | "Microseconds" | "Nanoseconds" | "Abs" | "String" => &[],
            "Round" | "Truncate" => &[Type::DURATION],
            _ => return None,
        };
        Some(Signature { fixed, rest: None })
    }

    fn call(&self, name: &str, _: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        Ok(match name {
            "Hours" => self.fraction(3_600 * duration::SECOND).into(),
            "Minutes" => self.fraction(60 * duration::SECOND).into(),
            "Seconds" => self.fraction(duration::SECOND).into(),
            "Milliseconds" => (self.0 / 1_000_000).into(),
            "Microseconds" => (self.0 / 1_000).into(),
            "Nanoseconds" => self.0.into(),
            "Abs" => Self(self.0.saturating_abs()).into(),
            "Round" | "Truncate" => self.rounded(nanoseconds(arguments), name == "Round").into(),
            _ => duration::text(self.0).into(),
        })
    }
}

/// A Go `*time.Location`: a time zone of the tz database.
#[derive(Clone, Debug)]
pub struct Location {
    name: String,
    pub(super) zone: Zone,
}

impl Location {
    /// Returns the time zone with a name such as `Europe/Berlin`. The local time zone is UTC.
    ///
    /// # Errors
    /// The name is unknown.
    pub fn load(name: &str) -> Result<Self, Error> {
        let name = if name.is_empty() { "UTC" } else { name };
        let zone = Zone::named(name);
        if zone == Zone::UTC && !matches!(name, "UTC" | "Local") {
            return Err(format!("unknown time zone {name}").into());
        }
        Ok(Self { name: name.to_owned(), zone })
    }

    fn of(value: &Value) -> Option<&Self> {
        let Value::Object(object) = value else { return None };
        let object: &dyn Any = &**object;
        object.downcast_ref()
    }
}

impl Object for Location {
    fn type_name(&self) -> &'static str {
        LOCATION.name()
    }

    fn plain(&self) -> Value {
        Value::map(Entries::default())
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn text(&self) -> Option<String> {
        Some(self.name.clone())
    }

    fn method(&self, name: &str) -> Option<Signature> {
        (name == "String").then_some(Signature { fixed: &[], rest: None })
    }

    fn call(&self, _: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        ok(self.name.as_str())
    }
}

impl Time {
    /// Rounds to a multiple of `unit` nanoseconds since the zero time: to the nearest one, or else down.
    fn rounded(&self, unit: i64, to_nearest: bool) -> Self {
        if unit <= 0 {
            return self.clone();
        }
        let seconds = i128::from(self.seconds) - i128::from(Self::ZERO.seconds);
        let total = seconds * i128::from(duration::SECOND) + i128::from(self.nanoseconds);
        let rest = i64::try_from(total.rem_euclid(unit.into())).unwrap_or_default();
        self.clone().plus(if to_nearest && rest >= unit - rest { unit - rest } else { -rest })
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

    fn integer(&self) -> Option<i64> {
        Some(self.number)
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
            | "UnixMilli" | "UnixMicro" | "UnixNano" | "UTC" | "Local" | "IsZero" | "String" => &[],
            "Format" => &[T],
            "AddDate" => &[Int, Int, Int],
            "After" | "Before" | "Equal" | "Compare" | "Sub" => &[TIME],
            "Add" | "Round" | "Truncate" => &[Type::DURATION],
            "In" => &[LOCATION],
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
            "UnixMicro" => {
                self.seconds.saturating_mul(1_000_000).wrapping_add(i64::from(self.nanoseconds / 1_000)).into()
            }
            "UnixNano" => {
                self.seconds.saturating_mul(duration::SECOND).wrapping_add(i64::from(self.nanoseconds)).into()
            }
            "UTC" | "Local" => self.clone().within(Zone::UTC).into(),
            "IsZero" => (self.seconds == Self::ZERO.seconds && self.nanoseconds == 0).into(),
            "Format" => self.format(&arguments.text(0)).into(),
            "AddDate" => self.later(arguments).into(),
            "Add" => self.clone().plus(nanoseconds(arguments)).into(),
            "Round" | "Truncate" => self.rounded(nanoseconds(arguments), name == "Round").into(),
            "In" => {
                self.clone().within(Location::of(arguments.at(0)).map_or(Zone::UTC, |found| found.zone.clone())).into()
            }
            "Sub" => Duration(other()?).into(),
            "Compare" => int(other()?.signum()),
            "After" => (other()? > 0).into(),
            "Before" => (other()? < 0).into(),
            "Equal" => (other()? == 0).into(),
            _ => self.text().unwrap_or_default().into(),
        })
    }
}
