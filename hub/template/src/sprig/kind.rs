//! Sprig's functions for type inspection, emptiness and default values.

use super::{Entry, ok, shown};
use crate::go::{
    Arguments, Call, Error, NESTING_MAX,
    Type::{Any, Bool, Text as T},
    Value, too_deep,
};

pub(super) const TABLE: &[Entry] = &[
    ("default", &[Any], Some(Any), |_, a| Ok(a.at(if is_empty(a.at(1)) { 0 } else { 1 }).clone())),
    ("empty", &[Any], None, |_, a| ok(is_empty(a.at(0)))),
    ("coalesce", &[], Some(Any), |_, a| {
        Ok(a.all().iter().find(|value| !is_empty(value)).cloned().unwrap_or(Value::Nil))
    }),
    ("all", &[], Some(Any), |_, a| ok(!a.all().iter().any(is_empty))),
    ("any", &[], Some(Any), |_, a| ok(!a.all().iter().all(is_empty))),
    ("ternary", &[Any, Any, Bool], None, |_, a| Ok(a.at(if a.at(2).is_true() { 0 } else { 1 }).clone())),
    ("typeOf", &[Any], None, |_, a| ok(type_name(a.at(0)))),
    ("typeIs", &[T, Any], None, |_, a| ok(type_name(a.at(1)) == a.text(0))),
    ("typeIsLike", &[T, Any], None, |_, a| {
        let name = type_name(a.at(1));
        ok(name == a.text(0) || name.strip_prefix('*') == Some(&*a.text(0)))
    }),
    ("kindOf", &[Any], None, |_, a| ok(a.at(0).kind_name())),
    ("kindIs", &[T, Any], None, |_, a| ok(a.at(1).kind_name() == a.text(0))),
    ("deepEqual", &[Any, Any], None, |call, a| ok(deep_equals(call, a.at(0), a.at(1))?)),
    ("fail", &[T], None, fail),
];

fn fail(_: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    Err(arguments.text(0).into_owned().into())
}

fn type_name(value: &Value) -> String {
    if value.is_nil() { "<nil>".to_owned() } else { value.type_name().into_owned() }
}

/// Returns whether Sprig considers `value` empty: `nil`, zero, false, or an empty string, list or map.
pub(super) fn is_empty(value: &Value) -> bool {
    !value.is_true()
}

/// Compares two values like Go's `reflect.DeepEqual`, which also requires equal types.
pub(super) fn deep_equals(call: &Call<'_>, first: &Value, other: &Value) -> Result<bool, Error> {
    equals_at(call, first, other, NESTING_MAX)
}

fn equals_at(call: &Call<'_>, first: &Value, other: &Value, levels: usize) -> Result<bool, Error> {
    let below = levels.checked_sub(1).ok_or_else(too_deep)?;
    call.session.charge_steps(1)?;
    Ok(match (first, other) {
        (Value::Missing | Value::Nil, Value::Missing | Value::Nil) => true,
        (Value::Bool(first), Value::Bool(other)) => first == other,
        (Value::Int(first, width), Value::Int(other, other_width)) => first == other && width == other_width,
        (Value::Float(first), Value::Float(other)) => first == other,
        (Value::Text(first), Value::Text(other)) => first == other,
        (Value::List(first), Value::List(other)) => {
            let same = first.element() == other.element() && first.is_none() == other.is_none();
            if !same || first.items().len() != other.items().len() {
                return Ok(false);
            }
            for (first, other) in first.items().iter().zip(other.items()) {
                if !equals_at(call, first, other, below)? {
                    return Ok(false);
                }
            }
            true
        }
        (Value::Map(first), Value::Map(other)) => {
            let same = first.element() == other.element() && first.is_none() == other.is_none();
            if !same || first.entries().len() != other.entries().len() {
                return Ok(false);
            }
            for ((key, first), (other_key, other)) in first.entries().iter().zip(other.entries().iter()) {
                if key != other_key || !equals_at(call, first, other, below)? {
                    return Ok(false);
                }
            }
            true
        }
        (Value::Object(_), Value::Object(_)) => {
            first.type_name() == other.type_name() && shown(call, first)? == shown(call, other)?
        }
        _ => false,
    })
}
