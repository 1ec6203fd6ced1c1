//! Reads, copies and merges chart values, and passes them down to subcharts.
//!
//! Values use shared Go-style maps throughout. As in Helm, if a subchart modifies a map that it received through
//! `global`, other charts see the change.

use serde_json::Value as Json;
use windlass_formats::yaml::{self, DuplicateKeys};
use windlass_template::go::{Element, Entries, GoSlice, Map, Text, Value};
pub(super) use windlass_template::helm::values::{leaf, table};

use super::{chart::Chart, metadata::mismatch};

/// The key of the values that are shared with all subcharts.
const GLOBAL: &[u8] = b"global";

/// The maximum nesting depth of a values file, slightly below the template engine's limit.
const LEVELS_MAX: usize = 250;

/// The treatment of `null` when merging values: it either removes the default or is kept for a later merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Null {
    Removes,
    Stays,
}

pub(super) fn empty() -> Map {
    Map::new(Entries::default(), Element::Any)
}

/// Parses a values file like [`read`], but first adds a missing final newline. Helm does the same, which affects a
/// block scalar at the end of the file.
pub(super) fn read_file(content: &[u8]) -> Result<Map, String> {
    match yaml::text(content) {
        Ok(text) if !text.ends_with('\n') && text.contains(['|', '>']) => read(format!("{text}\n").as_bytes()),
        _ => read(content).map_err(|error| crate::encoding::explain_pointer(content, error)),
    }
}

/// Parses a values file and merges its documents, with later documents taking precedence.
pub(super) fn read(content: &[u8]) -> Result<Map, String> {
    let limits = yaml::Limits { depth: LEVELS_MAX, ..yaml::Limits::default() };
    let options = yaml::Options { duplicates: DuplicateKeys::LastWins, limits, ..yaml::Options::default() };
    if let Some(values) = read_plain(content, &options) {
        return Ok(values);
    }
    let documents = yaml::values(content, &options).map_err(|error| {
        let cause = match &error.kind {
            yaml::ErrorKind::NotANumber(text) => {
                let sign = if text.starts_with('-') { '-' } else { '+' };
                format!("json: unsupported value: {sign}Inf")
            }
            _ => error.go_yaml_message(),
        };
        format!("cannot unmarshal yaml document: error converting YAML to JSON: {cause}")
    })?;
    let mut values = empty();
    for document in documents {
        match &document.value {
            Json::Null => {}
            Json::Object(_) => {
                let Ok(Value::Map(read)) = Value::from_json(&document.value) else {
                    return Err("the values are nested too deeply".to_owned());
                };
                values = merged(&values, &read);
            }
            other => {
                let wrong = mismatch(other, "value of type map[string]interface {}");
                return Err(format!("cannot unmarshal yaml document: {wrong}"));
            }
        }
    }
    Ok(values)
}

/// Parses a values file with the fast YAML parser. Returns `None` if the file needs the full parser, which is rare.
fn read_plain(content: &[u8], options: &yaml::Options) -> Option<Map> {
    let documents: Vec<Value> = yaml::plain_values(&yaml::text(content).ok()?, options)?;
    documents.into_iter().try_fold(empty(), |values, document| match document {
        Value::Nil => Some(values),
        Value::Map(read) => Some(merged(&values, &read)),
        _ => None,
    })
}

/// Returns a new map that recursively merges `over` into `base`. Values in `over` take precedence.
pub(super) fn merged(base: &Map, over: &Map) -> Map {
    if base.entries().is_empty() {
        return Map::new(over.entries().clone(), Element::Any);
    }
    let result = Map::new(base.entries().clone(), Element::Any);
    for (key, value) in entries(over) {
        let value = match (&value, result.get(key.bytes())) {
            (Value::Map(over), Some(Value::Map(base))) => Value::Map(merged(&base, over)),
            _ => value,
        };
        result.insert(key, value);
    }
    result
}

/// Returns a deep copy of `map`.
pub(super) fn copied(map: &Map) -> Map {
    copied_map(map, Null::Stays)
}

fn copied_map(map: &Map, null: Null) -> Map {
    let entries = map.entries();
    let kept = entries.iter().filter(|(_, value)| null == Null::Stays || !matches!(value, Value::Nil));
    Map::new(kept.map(|(key, value)| (key.clone(), copied_value(value, null))).collect(), map.element())
}

/// Returns a deep copy of `value`. If `null` is `Removes`, null entries are dropped from maps, but never inside lists.
fn copied_value(value: &Value, null: Null) -> Value {
    let item = |item: &Value| copied_value(item, Null::Stays);
    match value {
        Value::Map(map) => Value::Map(copied_map(map, null)),
        Value::List(list) => Value::List(GoSlice::new(list.items().iter().map(item).collect(), list.element())),
        other => other.clone(),
    }
}

/// Returns the final values of a chart and its subcharts: the `given` values merged over the chart defaults.
pub(super) fn coalesced(chart: &Chart, given: &Map, null: Null) -> Result<Map, String> {
    let values = copied(given);
    coalesce(chart, &values, null)?;
    Ok(values)
}

fn coalesce(chart: &Chart, values: &Map, null: Null) -> Result<(), String> {
    take_defaults(chart, values, null);
    for subchart in &chart.dependencies {
        let name = subchart.name();
        let own = match values.get(name.as_bytes()) {
            Some(Value::Map(own)) => own,
            // Helm's message has the same malformed format verb.
            Some(other) => {
                return Err(format!("type mismatch on {name}: %!t({}={})", other.type_name(), shown(&other)));
            }
            None => {
                let own = empty();
                values.insert(name.into(), Value::Map(own.clone()));
                own
            }
        };
        propagate_globals(&own, values);
        coalesce(subchart, &own, null)?;
    }
    Ok(())
}

fn shown(value: &Value) -> String {
    match value {
        Value::Text(text) => text.to_str().into_owned(),
        Value::Bool(truth) => truth.to_string(),
        Value::Int(number, _) => number.to_string(),
        Value::Float(number) => yaml::plain_float(*number),
        _ => String::new(),
    }
}

/// Fills in the chart's defaults for keys that `values` lacks. Defaults are copied only when used, because most
/// subcharts already received theirs from the parent.
fn take_defaults(chart: &Chart, values: &Map, null: Null) {
    for (key, default) in entries(&chart.values) {
        match (values.get(key.bytes()), default) {
            (Some(Value::Nil), _) if null == Null::Removes => values.remove(key.bytes()),
            (Some(Value::Map(given)), Value::Map(default)) => {
                let is_subchart = chart.dependencies.iter().any(|subchart| subchart.name().as_bytes() == key.bytes());
                take_copies(&given, &default, if is_subchart { Null::Stays } else { null });
            }
            (Some(_), _) => {}
            (None, Value::Nil) if null == Null::Removes => {}
            (None, default) => values.insert(key, copied_value(&default, null)),
        }
    }
}

/// Like [`take_missing`], but deep-copies the values because `defaults` is shared. If `null` is `Removes`, null
/// defaults are dropped too.
fn take_copies(table: &Map, defaults: &Map, null: Null) {
    for (key, default) in entries(defaults) {
        match (table.get(key.bytes()), default) {
            (_, Value::Nil) if null == Null::Removes => {}
            (None, default) => table.insert(key, copied_value(&default, null)),
            (Some(Value::Nil), _) if null == Null::Removes => table.remove(key.bytes()),
            (Some(Value::Map(inner)), Value::Map(default)) => take_copies(&inner, &default, null),
            (Some(_), _) => {}
        }
    }
}

/// Recursively adds the entries of `other` that `table` lacks.
pub(super) fn take_missing(table: &Map, other: &Map, null: Null) {
    for (key, value) in entries(other) {
        match (table.get(key.bytes()), value) {
            (None, value) => table.insert(key, value),
            (Some(Value::Nil), value) if null == Null::Removes && !value.is_nil() => table.remove(key.bytes()),
            (Some(Value::Map(inner)), Value::Map(value)) => take_missing(&inner, &value, null),
            (Some(_), _) => {}
        }
    }
}

/// Merges the parent's `global` values over the subchart's. Only the first two levels are copied, so deeper maps stay
/// shared.
fn propagate_globals(own: &Map, above: &Map) {
    let globals = |values: &Map| match values.get(GLOBAL) {
        None => Some(empty()),
        Some(Value::Map(globals)) => Some(globals),
        Some(_) => None,
    };
    let (Some(own_globals), Some(globals)) = (globals(own), globals(above)) else { return };
    for (key, value) in entries(&globals) {
        let known = own_globals.get(key.bytes());
        match (value, known) {
            (Value::Map(table), None) => {
                own_globals.insert(key, Value::Map(Map::new(table.entries().clone(), Element::Any)));
            }
            (Value::Map(table), Some(Value::Map(known))) => {
                let table = Map::new(table.entries().clone(), Element::Any);
                take_missing(&table, &known, Null::Stays);
                own_globals.insert(key, Value::Map(table));
            }
            (Value::Map(_), Some(_)) | (_, Some(Value::Map(_))) => {}
            (value, _) => own_globals.insert(key, value),
        }
    }
    own.insert(GLOBAL.into(), Value::Map(own_globals));
}

/// Returns a snapshot of the map's entries, so that the map can be modified during iteration.
pub(super) fn entries(map: &Map) -> Vec<(Text, Value)> {
    map.entries().iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Converts values to JSON for schema validation. Floats without a fraction become integers.
pub(super) fn to_json(value: &Value) -> Json {
    match value {
        Value::Bool(truth) => Json::Bool(*truth),
        Value::Int(number, _) => Json::from(*number),
        Value::Float(number) => {
            let text = yaml::json_float(*number);
            text.parse::<i64>().map_or_else(|_| Json::from(*number), Json::from)
        }
        Value::Text(text) => Json::String(text.to_str().into_owned()),
        Value::List(list) => Json::Array(list.items().iter().map(to_json).collect()),
        Value::Map(map) => {
            Json::Object(map.entries().iter().map(|(key, item)| (key.to_str().into_owned(), to_json(item))).collect())
        }
        Value::Missing | Value::Nil | Value::Object(_) => Json::Null,
    }
}
