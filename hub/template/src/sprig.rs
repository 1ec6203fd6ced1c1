//! The Sprig 3 functions available in Argo CD and Helm, with Sprig's results and error messages.
//!
//! `env`, `expandenv` and `getHostByName` are omitted because they access the environment. Functions that need the time
//! or random values get them from the [`Session`](crate::go::Session), and fail if it has none.
//!
//! Unlike in Sprig, `keys` and `values` return their results in key order, and the local time zone is always UTC.

mod case;
mod certificates;
mod datetime;
mod decimal;
mod digest;
mod encoding;
mod json;
mod keys;
mod kind;
mod list;
mod map;
mod number;
mod path;
mod pattern;
mod random;
mod regexp;
mod text;
mod url;
mod version;

use crate::go::{Arguments, Call, Error, Function, Functions, Signature, Type, Value, Width, builtins};

pub use self::{
    case::{lowered, uppered},
    datetime::{Duration, Location, Time},
    encoding::{decode_base64, encode_base64},
    json::to_pretty_json,
    regexp::{check as check_regex, compile as compile_regex},
};
pub(crate) use self::{
    json::{from_json_text, to_json},
    text::replace,
};

/// Returns the built-in functions of Go's `text/template` together with Sprig's.
#[must_use]
pub fn functions() -> Functions {
    let mut functions = builtins();
    for table in [
        case::TABLE,
        certificates::TABLE,
        random::TABLE,
        digest::TABLE,
        encoding::TABLE,
        json::TABLE,
        kind::TABLE,
        list::TABLE,
        map::TABLE,
        number::TABLE,
        path::TABLE,
        pattern::TABLE,
        text::TABLE,
        datetime::TABLE,
        url::TABLE,
        version::TABLE,
    ] {
        add(&mut functions, table);
    }
    functions
}

/// A function table entry: name, required parameter types, variadic parameter type and implementation.
pub(crate) type Entry = (&'static str, &'static [Type], Option<Type>, Run);

type Run = fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error>;

pub(crate) fn add(functions: &mut Functions, table: &'static [Entry]) {
    for (name, fixed, rest, run) in table {
        functions.insert(*name, Function::new(Signature { fixed, rest: *rest }, run));
    }
}

/// Go's panic message for dereferencing `nil`.
const NIL_POINTER: &str = "runtime error: invalid memory address or nil pointer dereference";

fn ok(value: impl Into<Value>) -> Result<Value, Error> {
    Ok(value.into())
}

/// Creates a Go `int` value.
fn int(value: i64) -> Value {
    Value::Int(value, Width::Int)
}

/// Formats `value` like `%v`, which is how Sprig converts any value to a string.
fn shown(call: &Call<'_>, value: &Value) -> Result<Vec<u8>, Error> {
    match value {
        Value::Text(text) => Ok(text.bytes().to_vec()),
        Value::Object(object) if object.bytes().is_some() => Ok(object.bytes().unwrap_or_default().to_vec()),
        value => call.print(std::slice::from_ref(value)),
    }
}
