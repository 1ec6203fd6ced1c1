//! The built-in functions for numbers and bits.

use std::cmp::Ordering;

use super::{Arguments, Builtin, VARIADIC, collections::flattened};
use crate::{error::Fault, operators, tree::Operator, value::Value};

pub(super) const TABLE: &[Builtin] = &[
    ("abs", 1, 1, |a| match a.at(0)? {
        Value::Int(number) => Ok(Value::Int(number.wrapping_abs())),
        other => Ok(Value::Float(other.as_float()?.abs())),
    }),
    ("ceil", 1, 1, |a| Ok(Value::Float(a.at(0)?.as_float()?.ceil()))),
    ("floor", 1, 1, |a| Ok(Value::Float(a.at(0)?.as_float()?.floor()))),
    ("round", 1, 1, |a| Ok(Value::Float(a.at(0)?.as_float()?.round()))),
    ("max", 1, VARIADIC, |a| extreme(a, Ordering::Greater)),
    ("min", 1, VARIADIC, |a| extreme(a, Ordering::Less)),
    ("mean", 1, VARIADIC, |a| Ok(Value::Float(mean(&floats(a)?)))),
    ("median", 1, VARIADIC, median),
    ("bitand", 2, 2, |a| Ok(Value::Int(bits(a, 0)? & bits(a, 1)?))),
    ("bitor", 2, 2, |a| Ok(Value::Int(bits(a, 0)? | bits(a, 1)?))),
    ("bitxor", 2, 2, |a| Ok(Value::Int(bits(a, 0)? ^ bits(a, 1)?))),
    ("bitnand", 2, 2, |a| Ok(Value::Int(bits(a, 0)? & !bits(a, 1)?))),
    ("bitnot", 1, 1, |a| Ok(Value::Int(!bits(a, 0)?))),
    ("bitshl", 2, 2, |a| Ok(Value::Int(bits(a, 0)?.unbounded_shl(shift(a)?)))),
    ("bitshr", 2, 2, |a| Ok(Value::Int(bits(a, 0)?.unbounded_shr(shift(a)?)))),
    ("bitushr", 2, 2, |a| Ok(Value::Int(bits(a, 0)?.cast_unsigned().unbounded_shr(shift(a)?).cast_signed()))),
];

fn bits(arguments: Arguments<'_, '_>, index: usize) -> Result<i64, Fault> {
    match arguments.at(index)? {
        Value::Int(number) => Ok(*number),
        other => Err(other.mismatch("an integer")),
    }
}

fn shift(arguments: Arguments<'_, '_>) -> Result<u32, Fault> {
    let count = bits(arguments, 1)?;
    Ok(u32::try_from(count.min(u32::MAX.into())).map_err(|_| format!("negative shift count {count}"))?)
}

/// Returns the largest or smallest number in the arguments and their lists, or `nil` if there is none.
fn extreme<'a>(arguments: Arguments<'_, 'a>, wanted: Ordering) -> Result<Value<'a>, Fault> {
    // As in expr-lang, a single argument that is not a list is returned whatever its type.
    if let [only] = arguments.values
        && !matches!(only, Value::List(_))
    {
        return Ok(only.clone());
    }
    let mut best = Value::Nil;
    for next in flattened(arguments.values, arguments.budget)? {
        next.as_float()?;
        if !best.is_number() || operators::compare(Operator::Less, &next, &best, arguments.budget)? == Some(wanted) {
            best = next;
        }
    }
    Ok(best)
}

fn floats(arguments: Arguments<'_, '_>) -> Result<Vec<f64>, Fault> {
    flattened(arguments.values, arguments.budget)?.iter().map(Value::as_float).collect()
}

/// Returns the arithmetic mean, or 0 if there are no numbers.
fn mean(numbers: &[f64]) -> f64 {
    if numbers.is_empty() { 0.0 } else { numbers.iter().sum::<f64>() / numbers.len() as f64 }
}

fn median<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let mut numbers = floats(arguments)?;
    numbers.sort_by(f64::total_cmp);
    let middle = numbers.len().saturating_sub(1) / 2..=numbers.len() / 2;
    Ok(Value::Float(mean(numbers.get(middle).unwrap_or_default())))
}
