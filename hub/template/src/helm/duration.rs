//! Helm's duration functions. Only `mustToDuration` fails for an invalid duration; the others treat it as zero.

use crate::{
    go::{
        Arguments, Error,
        Type::{self, Any},
        Value, format_float, parse_float, quoted,
    },
    sprig::{Duration, Entry},
};

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;

pub(super) const TABLE: &[Entry] = &[
    ("mustToDuration", &[Any], None, |_, a| Ok(to_duration(a.at(0))?.into())),
    ("durationNanoseconds", &[Any], None, |_, a| Ok(first(a).0.into())),
    ("durationMicroseconds", &[Any], None, |_, a| Ok((first(a).0 / 1_000).into())),
    ("durationMilliseconds", &[Any], None, |_, a| Ok((first(a).0 / 1_000_000).into())),
    ("durationSeconds", &[Any], None, |_, a| Ok(first(a).fraction(SECOND).into())),
    ("durationMinutes", &[Any], None, |_, a| Ok(first(a).fraction(60 * SECOND).into())),
    ("durationHours", &[Any], None, |_, a| Ok(first(a).fraction(HOUR).into())),
    ("durationDays", &[Any], None, |_, a| Ok((first(a).fraction(HOUR) / 24.0).into())),
    ("durationWeeks", &[Any], None, |_, a| Ok((first(a).fraction(HOUR) / 24.0 / 7.0).into())),
    ("durationRoundTo", &[Any, Any], None, |_, a| Ok(first(a).rounded(or_zero(a.at(1)).0, true).into())),
    ("durationTruncateTo", &[Any, Any], None, |_, a| Ok(first(a).rounded(or_zero(a.at(1)).0, false).into())),
];

fn first(arguments: Arguments<'_>) -> Duration {
    or_zero(arguments.at(0))
}

fn or_zero(value: &Value) -> Duration {
    to_duration(value).unwrap_or(Duration(0))
}

/// Converts a duration, a string such as `1h30m`, or a number of seconds.
fn to_duration(value: &Value) -> Result<Duration, Error> {
    let unsupported = || Error::from(format!("unsupported duration type {}", value.type_name()));
    match value {
        Value::Missing | Value::Nil => Err("invalid duration".to_owned().into()),
        Value::Text(text) => parse(&text.to_str()),
        Value::Int(seconds, _) => of_whole_seconds(*seconds),
        Value::Float(seconds) => of_seconds(*seconds),
        Value::Object(object) => {
            let number = object.integer().ok_or_else(unsupported)?;
            if object.type_name() == Type::DURATION.name() { Ok(Duration(number)) } else { of_whole_seconds(number) }
        }
        Value::Bool(_) | Value::List(_) | Value::Map(_) => Err(unsupported()),
    }
}

fn parse(text: &str) -> Result<Duration, Error> {
    let trimmed = text.trim();
    if trimmed.is_empty() {
        return Err("empty duration".to_owned().into());
    }
    Duration::parse(trimmed).or_else(|_| match parse_float(trimmed) {
        Some(seconds) => of_seconds(seconds),
        None => Err(format!("could not parse duration {}", quoted(text)).into()),
    })
}

fn of_whole_seconds(seconds: i64) -> Result<Duration, Error> {
    seconds.checked_mul(SECOND).map(Duration).ok_or_else(|| format!("duration seconds overflow: {seconds}").into())
}

fn of_seconds(seconds: f64) -> Result<Duration, Error> {
    /// 2^63, the first number above the range of `i64`.
    const NANOSECONDS_END: f64 = 9_223_372_036_854_775_808.0;
    let nanoseconds = seconds * 1e9;
    if !(-NANOSECONDS_END..NANOSECONDS_END).contains(&nanoseconds) {
        let problem = if seconds.is_finite() { "duration seconds overflow" } else { "invalid duration seconds" };
        return Err(format!("{problem}: {}", format_float(seconds, 'g', None)).into());
    }
    #[expect(clippy::cast_possible_truncation, reason = "it fits, and Go cuts off the fraction too")]
    let whole = nanoseconds as i64;
    Ok(Duration(whole))
}
