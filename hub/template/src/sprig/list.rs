//! Sprig's list functions. None of them modifies its argument.

use super::{
    Entry, NIL_POINTER, int,
    kind::{deep_equals, is_empty},
    ok, shown,
    text::texts,
};
use crate::go::{
    Arguments, Call, Element, Error, GoSlice,
    Type::{Any, Int},
    Value,
};

pub(super) const TABLE: &[Entry] = &[
    ("list", &[], Some(Any), |_, a| Ok(Value::list(a.all().to_vec()))),
    ("tuple", &[], Some(Any), |_, a| Ok(Value::list(a.all().to_vec()))),
    ("append", &[Any, Any], None, push),
    ("push", &[Any, Any], None, push),
    ("mustAppend", &[Any, Any], None, push),
    ("mustPush", &[Any, Any], None, push),
    ("prepend", &[Any, Any], None, prepend),
    ("mustPrepend", &[Any, Any], None, prepend),
    ("first", &[Any], None, first),
    ("mustFirst", &[Any], None, first),
    ("last", &[Any], None, last),
    ("mustLast", &[Any], None, last),
    ("rest", &[Any], None, rest),
    ("mustRest", &[Any], None, rest),
    ("initial", &[Any], None, initial),
    ("mustInitial", &[Any], None, initial),
    ("reverse", &[Any], None, reverse),
    ("mustReverse", &[Any], None, reverse),
    ("compact", &[Any], None, compact),
    ("mustCompact", &[Any], None, compact),
    ("uniq", &[Any], None, unique),
    ("mustUniq", &[Any], None, unique),
    ("without", &[Any], Some(Any), without),
    ("mustWithout", &[Any], Some(Any), without),
    ("has", &[Any, Any], None, has),
    ("mustHas", &[Any, Any], None, has),
    ("slice", &[Any], Some(Any), slice),
    ("mustSlice", &[Any], Some(Any), slice),
    ("chunk", &[Int, Any], None, chunk),
    ("mustChunk", &[Int, Any], None, chunk),
    ("concat", &[], Some(Any), concat),
    ("sortAlpha", &[Any], None, sort),
    ("until", &[Int], None, |call, a| range(call, 0, a.int(0), if a.int(0) < 0 { -1 } else { 1 })),
    ("untilStep", &[Int, Int, Int], None, |call, a| range(call, a.int(0), a.int(1), a.int(2))),
    ("seq", &[], Some(Int), sequence),
];

/// Returns `value` as a list. If it has another type, the error message starts with `what`.
fn items(call: &Call<'_>, value: &Value, what: &str) -> Result<GoSlice, Error> {
    match value.plain() {
        Value::List(list) => {
            // Charge for each item, because most functions copy the list.
            call.session.charge_steps(list.items().len())?;
            Ok(list)
        }
        Value::Missing | Value::Nil => Err(NIL_POINTER.into()),
        _ => Err(format!("{what} {}", value.kind_name()).into()),
    }
}

/// Returns a nil `[]interface {}`.
fn none() -> Value {
    Value::List(GoSlice::none(Element::Any))
}

fn push(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot push on type")?;
    Ok(Value::list([list.items(), arguments.from(1)].concat()))
}

fn prepend(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot prepend on type")?;
    Ok(Value::list([arguments.from(1), list.items()].concat()))
}

fn first(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find first on type")?;
    Ok(list.items().first().cloned().unwrap_or(Value::Nil))
}

fn last(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find last on type")?;
    Ok(list.items().last().cloned().unwrap_or(Value::Nil))
}

fn rest(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find rest on type")?;
    Ok(list.items().get(1..).map_or_else(none, |rest| Value::list(rest.to_vec())))
}

fn initial(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find initial on type")?;
    Ok(list.items().split_last().map_or_else(none, |(_, initial)| Value::list(initial.to_vec())))
}

fn reverse(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find reverse on type")?;
    Ok(Value::list(list.items().iter().rev().cloned().collect()))
}

fn compact(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot compact on type")?;
    Ok(Value::list(list.items().iter().filter(|item| !is_empty(item)).cloned().collect()))
}

fn unique(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find uniq on type")?;
    let mut kept: Vec<Value> = Vec::new();
    for item in list.items() {
        if !contains(call, &kept, item)? {
            kept.push(item.clone());
        }
    }
    Ok(Value::list(kept))
}

fn contains(call: &Call<'_>, list: &[Value], item: &Value) -> Result<bool, Error> {
    for other in list {
        if deep_equals(call, item, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn without(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "Cannot find without on type")?;
    let mut kept = Vec::new();
    for item in list.items() {
        if !contains(call, arguments.from(1), item)? {
            kept.push(item.clone());
        }
    }
    Ok(Value::list(kept))
}

fn has(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    if arguments.at(1).is_nil() {
        return ok(false);
    }
    let list = items(call, arguments.at(1), "Cannot find has on type")?;
    ok(contains(call, list.items(), arguments.at(0))?)
}

fn slice(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(0), "list should be type of slice or array but")?;
    let length = list.items().len();
    if length == 0 {
        return Ok(Value::Nil);
    }
    let index = |value: Option<&Value>, default| {
        value.map_or(Some(default), |value| usize::try_from(super::number::to_int(value)).ok())
    };
    let (start, end) = (index(arguments.from(1).first(), 0), index(arguments.from(2).first(), length));
    let found = start.zip(end).and_then(|(start, end)| list.items().get(start..end));
    let found = found.ok_or("reflect.Value.Slice: slice index out of bounds")?;
    Ok(Value::List(GoSlice::new(found.to_vec(), list.element())))
}

fn chunk(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let list = items(call, arguments.at(1), "Cannot chunk type")?;
    let size = usize::try_from(arguments.int(0)).ok().filter(|size| *size > 0);
    let size = size.ok_or("runtime error: makeslice: len out of range")?;
    let chunks = list.items().chunks(size).map(|chunk| Value::list(chunk.to_vec())).collect();
    Ok(Value::List(GoSlice::new(chunks, Element::List)))
}

fn concat(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut joined = Vec::new();
    for list in arguments.all() {
        let list = match list.plain() {
            Value::List(list) => list,
            Value::Missing | Value::Nil => return Err(NIL_POINTER.into()),
            _ => return Err(format!("Cannot concat type {} as list", list.kind_name()).into()),
        };
        call.session.charge_steps(list.items().len())?;
        joined.extend_from_slice(list.items());
    }
    Ok(if joined.is_empty() { none() } else { Value::list(joined) })
}

fn sort(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let value = arguments.at(0);
    if !matches!(value.plain(), Value::List(_)) {
        return Ok(Value::texts([shown(call, value)?]));
    }
    let mut texts = texts(call, value)?;
    call.session.charge_steps(texts.len())?;
    texts.sort();
    Ok(Value::texts(texts))
}

/// Returns the integers from `start` up to but excluding `stop`, in increments of `step`.
fn numbers(call: &Call<'_>, start: i64, stop: i64, step: i64) -> Result<Vec<i64>, Error> {
    let mut numbers = Vec::new();
    let mut next = start;
    while if stop < start { step < 0 && next > stop } else { step > 0 && next < stop } {
        call.session.charge_steps(1)?;
        numbers.push(next);
        let Some(following) = next.checked_add(step) else { break };
        next = following;
    }
    Ok(numbers)
}

fn range(call: &Call<'_>, start: i64, stop: i64, step: i64) -> Result<Value, Error> {
    let numbers = numbers(call, start, stop, step)?;
    Ok(Value::List(GoSlice::new(numbers.into_iter().map(int).collect(), Element::Int)))
}

/// Implements `seq END`, `seq START END` and `seq START STEP END`. Returns the numbers as a space-separated string.
fn sequence(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let (start, step, end) = match arguments.all().len() {
        1 => (1, None, arguments.int(0)),
        2 => (arguments.int(0), None, arguments.int(1)),
        3 => (arguments.int(0), Some(arguments.int(1)), arguments.int(2)),
        _ => return ok(""),
    };
    let direction = if end < start { -1 } else { 1 };
    let step = step.unwrap_or(direction);
    if end < start && step > 0 {
        return ok("");
    }
    let numbers = numbers(call, start, end.saturating_add(direction), step)?;
    ok(numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
}
