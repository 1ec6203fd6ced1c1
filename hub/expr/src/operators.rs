//! The binary operators, on operands that are already evaluated.

use std::{cmp::Ordering, rc::Rc};

use crate::{
    budget::Budget,
    error::Fault,
    members,
    tree::Operator,
    value::{List, Map, Value},
};

/// Applies an operator that always evaluates both operands.
pub(crate) fn apply<'a>(
    operator: Operator,
    left: &Value<'a>,
    right: &Value<'a>,
    budget: &Budget,
) -> Result<Value<'a>, Fault> {
    let ordered =
        |accepts: fn(Ordering) -> bool| Ok::<_, Fault>(compare(operator, left, right, budget)?.is_some_and(accepts));
    Ok(Value::Bool(match operator {
        Operator::Equal => equal(left, right, budget)?,
        Operator::NotEqual => !equal(left, right, budget)?,
        Operator::Less => ordered(Ordering::is_lt)?,
        Operator::Greater => ordered(Ordering::is_gt)?,
        Operator::LessOrEqual => ordered(Ordering::is_le)?,
        Operator::GreaterOrEqual => ordered(Ordering::is_ge)?,
        Operator::In => is_in(left, right, budget)?,
        Operator::Matches | Operator::Contains | Operator::StartsWith | Operator::EndsWith => {
            search(operator, left, right, budget)?
        }
        Operator::Range => return Value::list((left.as_int()?..=right.as_int()?).map(Value::Int), budget),
        _ => return arithmetic(operator, left, right, budget),
    }))
}

fn invalid(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> Fault {
    format!("invalid operation: {} {} {}", left.type_name(), operator.name(), right.type_name()).into()
}

/// Returns whether two values are equal. Values of different types are unequal, except for numbers.
pub(crate) fn equal(left: &Value<'_>, right: &Value<'_>, budget: &Budget) -> Result<bool, Fault> {
    budget.charge_steps(1)?;
    Ok(match (left, right) {
        (Value::Nil, Value::Nil) => true,
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::List(left), Value::List(right)) => lists_equal(left, right, budget)?,
        (Value::Map(left), Value::Map(right)) => maps_equal(left, right, budget)?,
        (Value::Object(first), Value::Object(second)) => {
            first.type_name() == second.type_name()
                && first.function().is_none()
                && left.print(budget)? == right.print(budget)?
        }
        _ => order(left, right, budget)? == Some(Some(Ordering::Equal)),
    })
}

fn lists_equal(left: &List<'_>, right: &List<'_>, budget: &Budget) -> Result<bool, Fault> {
    if left.len() != right.len() {
        return Ok(false);
    }
    for (left, right) in left.iter().zip(right.iter()) {
        if !equal(&left, &right, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn maps_equal(left: &Map<'_>, right: &Map<'_>, budget: &Budget) -> Result<bool, Fault> {
    if left.len() != right.len() {
        return Ok(false);
    }
    for (key, value) in left.entries(budget)? {
        let Some(other) = right.get(&key, budget)? else { return Ok(false) };
        if !equal(&value, &other, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the order of two values. The outer `None` means that their types have no order, and the inner one means NaN.
fn order(left: &Value<'_>, right: &Value<'_>, budget: &Budget) -> Result<Option<Option<Ordering>>, Fault> {
    Ok(Some(match (left, right) {
        (Value::Int(left), Value::Int(right)) | (Value::Duration(left), Value::Duration(right)) => {
            Some(left.cmp(right))
        }
        (Value::String(left), Value::String(right)) => {
            budget.charge_reading(left.len().min(right.len()))?;
            Some((**left).cmp(&**right))
        }
        (Value::Time(left), Value::Time(right)) => Some(left.since(right).cmp(&0)),
        _ if left.is_number() && right.is_number() => left.as_float()?.partial_cmp(&right.as_float()?),
        _ => return Ok(None),
    }))
}

/// Returns the order of two values, or `None` if one is NaN. `operator` is used only in the error message.
pub(crate) fn compare(
    operator: Operator,
    left: &Value<'_>,
    right: &Value<'_>,
    budget: &Budget,
) -> Result<Option<Ordering>, Fault> {
    order(left, right, budget)?.ok_or_else(|| invalid(operator, left, right))
}

fn is_in(needle: &Value<'_>, container: &Value<'_>, budget: &Budget) -> Result<bool, Fault> {
    match container {
        Value::Nil => Ok(false),
        Value::List(list) => contains(list.iter(), needle, budget),
        Value::Map(map) => Ok(map.get(members::key(needle)?, budget)?.is_some()),
        Value::Object(object) if object.is_struct() => Ok(members::field(&**object, needle.as_string()?).is_some()),
        _ => Err(format!("operator \"in\" not defined on {}", container.type_name()).into()),
    }
}

/// Returns whether one of `items` equals `needle`.
pub(crate) fn contains<'a>(
    items: impl Iterator<Item = Value<'a>>,
    needle: &Value<'_>,
    budget: &Budget,
) -> Result<bool, Fault> {
    for item in items {
        if equal(&item, needle, budget)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Applies a string operator. It is false if an operand is `nil`.
fn search(operator: Operator, left: &Value<'_>, right: &Value<'_>, budget: &Budget) -> Result<bool, Fault> {
    if matches!(left, Value::Nil) || matches!(right, Value::Nil) {
        return Ok(false);
    }
    let (text, part): (&str, &str) = (left.as_string()?, right.as_string()?);
    budget.charge_reading(text.len().saturating_add(part.len()))?;
    match operator {
        Operator::Contains => Ok(text.contains(part)),
        Operator::StartsWith => Ok(text.starts_with(part)),
        Operator::EndsWith => Ok(text.ends_with(part)),
        _ => {
            // In the worst case, matching takes time proportional to the lengths of both the text and the pattern.
            budget.charge_reading(text.len().saturating_mul(part.len()))?;
            Ok(budget.pattern(part)?.is_match(text))
        }
    }
}

/// Applies an arithmetic operator. Integers wrap around on overflow, as in Go.
fn arithmetic<'a>(
    operator: Operator,
    left: &Value<'a>,
    right: &Value<'a>,
    budget: &Budget,
) -> Result<Value<'a>, Fault> {
    use Operator::{Add, Modulo, Multiply, Subtract};
    use Value::{Duration, Float, Int, Time};
    Ok(match (operator, left, right) {
        (Add, Int(left), Int(right)) => Int(left.wrapping_add(*right)),
        (Subtract, Int(left), Int(right)) => Int(left.wrapping_sub(*right)),
        (Multiply, Int(left), Int(right)) => Int(left.wrapping_mul(*right)),
        (Modulo, Int(_), Int(0)) => return Err("integer divide by zero".into()),
        (Modulo, Int(left), Int(right)) => Int(left.wrapping_rem(*right)),
        (Add, Value::String(left), Value::String(right)) => Value::string(&[&**left, &**right].concat(), budget)?,
        (Add, Duration(left), Duration(right)) => Duration(left.wrapping_add(*right)),
        (Subtract, Duration(left), Duration(right)) => Duration(left.wrapping_sub(*right)),
        (Multiply, Duration(left), Duration(right) | Int(right)) | (Multiply, Int(left), Duration(right)) => {
            Duration(left.wrapping_mul(*right))
        }
        (Multiply, Duration(length), Float(factor)) | (Multiply, Float(factor), Duration(length)) => {
            Float(*length as f64 * factor)
        }
        (Add, Time(time), Duration(change)) | (Add, Duration(change), Time(time)) => {
            Time(Rc::new((**time).clone().plus(*change)))
        }
        (Subtract, Time(time), Duration(change)) => Time(Rc::new((**time).clone().plus(change.wrapping_neg()))),
        (Subtract, Time(left), Time(right)) => Duration(left.since(right)),
        _ if operator != Modulo && left.is_number() && right.is_number() => {
            let (left, right) = (left.as_float()?, right.as_float()?);
            Float(match operator {
                Add => left + right,
                Subtract => left - right,
                Multiply => left * right,
                Operator::Power => left.powf(right),
                _ => left / right,
            })
        }
        _ => return Err(invalid(operator, left, right)),
    })
}
