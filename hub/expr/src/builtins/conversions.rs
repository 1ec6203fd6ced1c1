//! The built-in functions that convert between types, including times and durations.

use std::rc::Rc;

use windlass_template::{
    go,
    sprig::{Duration, Location, Time, decode_base64, encode_base64, to_pretty_json},
};

use super::{Arguments, Builtin};
use crate::{
    error::Fault,
    value::{Str, Value},
};

pub(super) const TABLE: &[Builtin] = &[
    ("type", 1, 1, |a| Ok(Value::String(Str::Borrowed(type_of(a.at(0)?))))),
    ("int", 1, 1, to_int),
    ("float", 1, 1, to_float),
    ("string", 1, 1, |a| a.string(&a.at(0)?.print(a.budget)?)),
    ("toJSON", 1, 1, |a| {
        let json = to_pretty_json(&a.budget.call(), go::Arguments::new(&[a.at(0)?.to_go(a.budget)?]))?;
        Value::from_go(&json, a.budget)
    }),
    ("fromJSON", 1, 1, from_json),
    ("toBase64", 1, 1, |a| a.string(&encode_base64(a.text(0)?.as_bytes()))),
    ("fromBase64", 1, 1, |a| {
        let decoded =
            decode_base64(a.text(0)?.as_bytes()).map_err(|at| format!("illegal base64 data at input byte {at}"));
        a.string(&String::from_utf8_lossy(&decoded?))
    }),
    ("now", 0, 0, |a| Ok(Value::Time(Rc::new(Time::now(&a.budget.call())?)))),
    ("duration", 1, 1, |a| Ok(Value::Duration(Duration::parse(a.text(0)?)?.0))),
    ("date", 1, 3, |a| Ok(Value::Time(Rc::new(date(a)?)))),
    ("timezone", 1, 1, |a| Ok(Value::Object(Rc::new(Location::load(a.text(0)?)?)))),
];

/// The layouts that `date` tries if it is given none.
const DATE_LAYOUTS: [&str; 7] =
    ["2006-01-02", "15:04:05", "2006-01-02 15:04:05", Time::RFC3339, Time::RFC822, Time::RFC850, Time::RFC1123];

fn type_of(value: &Value<'_>) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Float(_) => "float",
        Value::List(_) => "array",
        Value::Map(_) => "map",
        other => other.type_name().trim_start_matches('*'),
    }
}

fn to_int<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    Ok(Value::Int(match arguments.at(0)? {
        Value::String(_) => arguments.text(0)?.parse().map_err(|_| "the argument of int is not a whole number")?,
        Value::Duration(nanoseconds) => *nanoseconds,
        Value::Object(object) if let Some(number) = object.integer() => number,
        other => other.as_int()?,
    }))
}

fn to_float<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    Ok(Value::Float(match arguments.at(0)? {
        Value::String(_) => arguments.text(0)?.parse().map_err(|_| "the argument of float is not a number")?,
        other => other.as_float()?,
    }))
}

fn from_json<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let text = arguments.text(0)?;
    // A value takes as little as two bytes of JSON, and is built twice.
    arguments.budget.charge_elements(text.len())?;
    let json = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    Value::from_go(&go::Value::from_json(&json)?, arguments.budget)
}

fn date(arguments: Arguments<'_, '_>) -> Result<Time, Fault> {
    let text = arguments.text(0)?;
    if arguments.values.len() == 1 {
        let parsed = DATE_LAYOUTS.iter().find_map(|layout| Time::parse(layout, text).ok());
        return Ok(parsed.ok_or_else(|| format!("invalid date {text}"))?);
    }
    let layout = arguments.text(1)?;
    arguments.budget.charge_steps(layout.len())?;
    Ok(Time::parse_in(layout, text, &Location::load(arguments.text_or(2, "UTC")?)?)?)
}
