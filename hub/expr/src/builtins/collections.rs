//! The built-in functions for lists and maps.

use std::{cmp::Ordering, collections::BTreeMap};

use super::{Arguments, Builtin, VARIADIC};
use crate::{
    budget::Budget,
    error::Fault,
    members, operators,
    tree::Operator,
    value::{List, Str, Value},
};

pub(super) const TABLE: &[Builtin] = &[
    ("len", 1, 1, length),
    ("first", 1, 1, |a| end(a, 0)),
    ("last", 1, 1, |a| end(a, -1)),
    ("get", 2, 2, |a| Ok(members::lookup(a.at(0)?, a.at(1)?, a.budget)?.unwrap_or(Value::Nil))),
    ("take", 2, 2, take),
    ("keys", 1, 1, |a| Value::list(entries(a)?.map(|(key, _)| Value::String(key)), a.budget)),
    ("values", 1, 1, |a| Value::list(entries(a)?.map(|(_, value)| value), a.budget)),
    ("toPairs", 1, 1, |a| {
        Value::try_list(entries(a)?.map(|(key, value)| Value::list([Value::String(key), value], a.budget)), a.budget)
    }),
    ("fromPairs", 1, 1, from_pairs),
    ("reverse", 1, 1, |a| Value::list(a.at(0)?.as_list()?.iter().rev(), a.budget)),
    ("uniq", 1, 1, unique),
    ("concat", 1, VARIADIC, |a| {
        let lists: Vec<&List<'_>> = a.values.iter().map(Value::as_list).collect::<Result<_, _>>()?;
        Value::list(lists.into_iter().flat_map(List::iter), a.budget)
    }),
    ("flatten", 1, 1, |a| {
        a.at(0)?.as_list()?;
        Value::list(flattened(a.values, a.budget)?, a.budget)
    }),
    ("sort", 1, 2, sort),
];

fn length<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    match arguments.at(0)? {
        Value::List(list) => Ok(Value::count(list.len())),
        Value::Map(map) => Ok(Value::count(map.len())),
        Value::String(_) => Ok(Value::count(arguments.text(0)?.chars().count())),
        other => Err(format!("invalid argument for len (type {})", other.type_name()).into()),
    }
}

/// Returns the first or last element, or `nil` if there is none.
fn end<'a>(arguments: Arguments<'_, 'a>, index: i64) -> Result<Value<'a>, Fault> {
    let found = match arguments.at(0)? {
        sequence @ (Value::List(_) | Value::String(_)) => {
            members::lookup(sequence, &Value::Int(index), arguments.budget)?
        }
        _ => None,
    };
    Ok(found.unwrap_or(Value::Nil))
}

fn take<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    arguments.at(0)?.as_list()?;
    match arguments.at(1)? {
        Value::Int(count @ 0..) => members::slice(arguments.at(0)?, 0, *count, arguments.budget),
        other => Err(other.mismatch("an integer that is not negative")),
    }
}

fn entries<'a>(arguments: Arguments<'_, 'a>) -> Result<std::vec::IntoIter<(Str<'a>, Value<'a>)>, Fault> {
    Ok(arguments.at(0)?.as_map()?.entries(arguments.budget)?.into_iter())
}

fn from_pairs<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let mut entries = BTreeMap::new();
    for pair in arguments.at(0)?.as_list()?.iter() {
        let pair = pair.as_list()?;
        let (Some(key), Some(value), 2) = (pair.get(0), pair.get(1), pair.len()) else {
            return Err(format!("invalid pair length {}", pair.len()).into());
        };
        let key = key.as_string()?;
        arguments.budget.charge_steps(1)?;
        arguments.budget.charge_reading(key.len())?;
        entries.insert(key.clone(), value);
    }
    Value::map(entries, arguments.budget)
}

fn unique<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let mut kept: Vec<Value<'a>> = Vec::new();
    for item in arguments.at(0)?.as_list()?.iter() {
        if !operators::contains(kept.iter().cloned(), &item, arguments.budget)? {
            kept.push(item);
        }
    }
    Value::list(kept, arguments.budget)
}

/// Returns `values` with every list replaced by its elements, recursively.
pub(super) fn flattened<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Vec<Value<'a>>, Fault> {
    let mut pending: Vec<Value<'a>> = values.iter().rev().cloned().collect();
    let mut leaves = Vec::new();
    while let Some(next) = pending.pop() {
        match next {
            Value::List(list) => {
                budget.charge_elements(list.len())?;
                pending.extend(list.iter().rev());
            }
            leaf => leaves.push(leaf),
        }
    }
    Ok(leaves)
}

fn sort<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    // As in expr-lang, any value other than a list sorts to an empty list.
    let items = match arguments.at(0)? {
        Value::List(list) => list.iter().map(|item| (item.clone(), item)).collect(),
        _ => Vec::new(),
    };
    sort_by_keys(items, arguments.values.get(1), arguments.budget)
}

/// Returns the second value of each pair, sorted by the first. `order` is `asc` or `desc`.
pub(crate) fn sort_by_keys<'a>(
    mut pairs: Vec<(Value<'a>, Value<'a>)>,
    order: Option<&Value<'_>>,
    budget: &Budget,
) -> Result<Value<'a>, Fault> {
    let later = match order.map(Value::as_string).transpose()?.map_or("asc", |order| &**order) {
        "asc" => Ordering::Greater,
        "desc" => Ordering::Less,
        _ => return Err("invalid order, expected asc or desc".into()),
    };
    merge_sort(&mut pairs, &|(first, _), (second, _)| {
        budget.charge_steps(1)?;
        Ok(operators::compare(Operator::Less, first, second, budget)? == Some(later))
    })?;
    Value::list(pairs.into_iter().map(|(_, value)| value), budget)
}

/// Sorts stably. The standard library's sort allows no failing comparison, and may panic on the partial order of floats.
fn merge_sort<T>(items: &mut Vec<T>, is_after: &impl Fn(&T, &T) -> Result<bool, Fault>) -> Result<(), Fault> {
    if items.len() < 2 {
        return Ok(());
    }
    let mut right = items.split_off(items.len() / 2);
    merge_sort(items, is_after)?;
    merge_sort(&mut right, is_after)?;
    let (mut left, mut right) = (std::mem::take(items).into_iter().peekable(), right.into_iter().peekable());
    while let (Some(first), Some(second)) = (left.peek(), right.peek()) {
        let next = if is_after(first, second)? { right.next() } else { left.next() };
        items.extend(next);
    }
    items.extend(left.chain(right));
    Ok(())
}
