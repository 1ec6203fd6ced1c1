//! Sprig's dictionary functions. `set`, `unset` and the merge functions modify their argument in place.

use super::{Entry, NIL_POINTER, kind::is_empty, ok, shown};
use crate::go::{
    Arguments, Call, Element, Entries, Error, GoSlice, Map, NESTING_MAX, Text,
    Type::{Any, Map as M, Text as T},
    Value, too_deep,
};

pub(super) const TABLE: &[Entry] = &[
    ("dict", &[], Some(Any), dict),
    ("get", &[M, T], None, |_, a| Ok(found(a, 0, a.bytes(1)).unwrap_or_else(|| "".into()))),
    ("set", &[M, T, Any], None, set),
    ("unset", &[M, T], None, unset),
    ("hasKey", &[M, T], None, |_, a| ok(found(a, 0, a.bytes(1)).is_some())),
    ("pluck", &[T], Some(M), |_, a| {
        Ok(Value::list((1..a.all().len()).filter_map(|index| found(a, index, a.bytes(0))).collect()))
    }),
    ("keys", &[], Some(M), keys),
    ("values", &[M], None, values),
    ("pick", &[M], Some(T), |call, a| select(call, a, true)),
    ("omit", &[M], Some(T), |call, a| select(call, a, false)),
    ("merge", &[M], Some(M), |call, a| merge_all(call, a, false)),
    ("mustMerge", &[M], Some(M), |call, a| merge_all(call, a, false)),
    ("mergeOverwrite", &[M], Some(M), |call, a| merge_all(call, a, true)),
    ("mustMergeOverwrite", &[M], Some(M), |call, a| merge_all(call, a, true)),
    ("deepCopy", &[Any], None, copy),
    ("mustDeepCopy", &[Any], None, copy),
    ("dig", &[], Some(Any), dig),
];

fn found(arguments: Arguments<'_>, index: usize, key: &[u8]) -> Option<Value> {
    arguments.map(index)?.get(key)
}

/// Returns the first argument as a map to modify. A nil map is an error.
fn target(arguments: Arguments<'_>) -> Result<&Map, Error> {
    arguments.map(0).ok_or_else(|| "assignment to entry in nil map".into())
}

fn dict(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut entries = Entries::default();
    for pair in arguments.all().chunks(2) {
        let key = pair.first().map_or_else(|| Ok(Vec::new()), |key| shown(call, key))?;
        entries.insert(key.into(), pair.get(1).cloned().unwrap_or_else(|| "".into()));
    }
    Ok(Value::map(entries))
}

fn set(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let map = target(arguments)?;
    call.session.insert(map, arguments.bytes(1).into(), arguments.at(2).clone());
    Ok(Value::Map(map.clone()))
}

fn unset(_: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    if let Some(map) = arguments.map(0) {
        map.remove(arguments.bytes(1));
    }
    Ok(arguments.at(0).clone())
}

fn keys(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut keys: Vec<Text> = Vec::new();
    for index in 0..arguments.all().len() {
        let Some(map) = arguments.map(index) else { continue };
        call.session.charge_steps(map.entries().len())?;
        keys.extend(map.entries().keys().cloned());
    }
    Ok(Value::texts(keys))
}

fn values(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let Some(map) = arguments.map(0) else { return Ok(Value::list(Vec::new())) };
    call.session.charge_steps(map.entries().len())?;
    Ok(Value::list(map.entries().values().cloned().collect()))
}

/// Implements `pick` (if `wanted` is true) and `omit`, which return a new map with or without the named keys.
fn select(call: &Call<'_>, arguments: Arguments<'_>, wanted: bool) -> Result<Value, Error> {
    let Some(map) = arguments.map(0) else { return Ok(Value::map(Entries::default())) };
    let mut entries = if wanted { Entries::default() } else { map.entries().clone() };
    call.session.charge_steps(entries.len())?;
    for index in 1..arguments.all().len() {
        let key = arguments.bytes(index);
        if !wanted {
            entries.remove(key);
        } else if let Some(value) = map.get(key) {
            entries.insert(key.into(), value);
        }
    }
    Ok(Value::map(entries))
}

fn merge_all(call: &Call<'_>, arguments: Arguments<'_>, overwrite: bool) -> Result<Value, Error> {
    let map = arguments.map(0).cloned().unwrap_or_else(|| Map::new(Entries::default(), Element::Any));
    for index in 1..arguments.all().len() {
        if let Some(source) = arguments.map(index) {
            merge(call, &map, source, overwrite, NESTING_MAX)?;
        }
    }
    Ok(Value::Map(map))
}

/// Merges `source` into `map` like the mergo library that Sprig uses. Maps are merged recursively, but lists are not.
/// Without `overwrite`, only missing or empty entries are set. Values are not copied, so both maps may share them
/// afterwards.
fn merge(call: &Call<'_>, map: &Map, source: &Map, overwrite: bool, levels: usize) -> Result<(), Error> {
    let below = levels.checked_sub(1).ok_or_else(too_deep)?;
    if map.is(source) {
        return Ok(());
    }
    let entries: Vec<(Text, Value)> =
        source.entries().iter().map(|(key, value)| (key.clone(), value.clone())).collect();
    for (key, value) in entries {
        call.session.charge_steps(1)?;
        let present = map.get(key.bytes());
        if let (Value::Map(source), Some(Value::Map(target))) = (&value, &present) {
            merge(call, target, source, overwrite, below)?;
        }
        let kept = present.as_ref().is_some_and(|present| !is_empty(present));
        let both_maps = matches!((&value, &present), (Value::Map(_), Some(Value::Map(_))));
        if (kept && (both_maps || !overwrite)) || (!overwrite && value.is_nil()) {
            continue;
        }
        call.session.insert(map, key, value);
    }
    Ok(())
}

fn copy(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    if arguments.at(0).is_nil() {
        return Err("reflect: call of reflect.Value.Type on zero Value".into());
    }
    copied(call, arguments.at(0), NESTING_MAX)
}

fn copied(call: &Call<'_>, value: &Value, levels: usize) -> Result<Value, Error> {
    let below = levels.checked_sub(1).ok_or_else(too_deep)?;
    call.session.charge_steps(1)?;
    Ok(match value {
        Value::List(list) => {
            let items = list.items().iter().map(|item| copied(call, item, below)).collect::<Result<_, _>>()?;
            Value::List(GoSlice::new(items, list.element()))
        }
        Value::Map(map) => {
            let entry = |(key, value): (&Text, &Value)| Ok((key.clone(), copied(call, value, below)?));
            let entries = map.entries().iter().map(entry).collect::<Result<_, Error>>()?;
            Value::Map(Map::new(entries, map.element()).with_type(map.type_with_methods()))
        }
        other => other.clone(),
    })
}

/// Implements `dig "a" "b" DEFAULT MAP`, which looks up a nested key and falls back to a default.
fn dig(_: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let wrong = |value: &Value, wanted: &str| {
        let given = if value.is_nil() { "nil".into() } else { value.type_name() };
        Error::from(format!("interface conversion: interface {{}} is {given}, not {wanted}"))
    };
    let [keys @ .., default, map] = arguments.all() else {
        return Err("dig needs at least three arguments".into());
    };
    if keys.is_empty() {
        return Err("dig needs at least three arguments".into());
    }
    let as_map = |value: &Value| match value {
        Value::Map(map) if map.element() == Element::Any => Ok(map.clone()),
        other => Err(wrong(other, "map[string]interface {}")),
    };
    let mut value = Value::Map(as_map(map)?);
    if let Some(key) = keys.iter().find(|key| !matches!(key, Value::Text(_))) {
        return Err(wrong(key, "string"));
    }
    for key in keys {
        let Value::Text(key) = key else { return Err(NIL_POINTER.into()) };
        let Some(found) = as_map(&value)?.get(key.bytes()) else { return Ok(default.clone()) };
        value = found;
    }
    Ok(value)
}
