//! Operations on the `fieldsV1` sets of `managedFields`.
//!
//! A set is a tree whose keys select a field (`f:`), an element of a keyed list (`k:`) or a member of a set (`v:`). A node
//! without children stands for its whole value, so an operation that empties a node also removes it. All recursion is bounded
//! by the nesting limit of the JSON parser.

use serde_json::{Map, Value};
use windlass_formats::json;

/// The key that stands for a map or a list itself, without its contents.
pub(super) const ITSELF: &str = ".";

pub(super) fn empty() -> Value {
    Value::Object(Map::new())
}

pub(super) fn is_empty(fields: &Value) -> bool {
    fields.as_object().is_none_or(Map::is_empty)
}

pub(super) fn non_empty(fields: Value) -> Option<Value> {
    if is_empty(&fields) { None } else { Some(fields) }
}

/// Returns the keys and nodes below a node, without [`ITSELF`].
pub(super) fn children(fields: &Value) -> impl Iterator<Item = (&String, &Value)> {
    fields.as_object().into_iter().flatten().filter(|(key, _)| *key != ITSELF)
}

/// Returns the child of `value` that one key of a set selects.
pub(super) fn select<'a>(value: &'a Value, key: &str) -> Option<&'a Value> {
    match key.split_once(':')? {
        ("f", name) => value.get(name),
        ("k", identity) => {
            let identity: Map<String, Value> = serde_json::from_str(identity).ok()?;
            value.as_array()?.iter().find(|item| has_identity(item, &identity))
        }
        ("v", member) => {
            let member: Value = serde_json::from_str(member).ok()?;
            value.as_array()?.iter().find(|item| **item == member)
        }
        _ => None,
    }
}

/// A manifest can omit a key field that has a default.
fn has_identity(item: &Value, identity: &Map<String, Value>) -> bool {
    let matches = |(name, expected): (&String, &Value)| match item.get(name) {
        Some(found) => found == expected,
        None => name != "protocol" || expected == "TCP",
    };
    identity.keys().any(|name| item.get(name).is_some()) && identity.iter().all(matches)
}

/// Returns the part of a set that `object` has.
pub(crate) fn within(fields: &Value, object: &Value) -> Value {
    let mut found = Map::new();
    for (key, below) in children(fields) {
        let Some(value) = select(object, key) else { continue };
        let inner = within(below, value);
        if is_empty(below) || !is_empty(&inner) {
            found.insert(key.clone(), inner);
        }
    }
    if fields.get(ITSELF).is_some() {
        found.insert(ITSELF.to_owned(), empty());
    }
    Value::Object(found)
}

/// Returns a set without its [`ITSELF`] keys. Only some kinds of writes record those, so they would make equal sets differ.
pub(super) fn leaves(fields: &Value) -> Value {
    let mut found = Map::new();
    for (key, below) in children(fields) {
        let inner = leaves(below);
        if is_empty(below) || !is_empty(&inner) {
            found.insert(key.clone(), inner);
        }
    }
    Value::Object(found)
}

/// Adds the fields of `more` to `fields`.
pub(super) fn join(fields: &mut Value, more: &Value) {
    let Value::Object(fields) = fields else { return };
    for (key, below) in more.as_object().into_iter().flatten() {
        join(fields.entry(key).or_insert_with(empty), below);
    }
}

/// Removes the fields of `other` from `fields`.
pub(super) fn subtract(fields: &mut Value, other: &Value) {
    let Value::Object(fields) = fields else { return };
    fields.retain(|key, below| {
        let Some(other) = other.get(key) else { return true };
        subtract(below, other);
        !is_empty(below)
    });
}

pub(super) fn difference(fields: &Value, other: &Value) -> Value {
    let mut rest = fields.clone();
    subtract(&mut rest, other);
    rest
}

pub(super) fn intersection(fields: &Value, other: &Value) -> Value {
    difference(fields, &difference(fields, other))
}

/// Removes one field from a set.
pub(super) fn remove(fields: &mut Value, path: &[&str]) {
    if json::remove(fields, path).is_some()
        && let Some((_, above)) = path.split_last()
        && json::at(fields, above).is_some_and(is_empty)
    {
        remove(fields, above);
    }
}

/// Returns the union of the sets of some `managedFields` entries, whatever their API versions are. Most fields have the same
/// path in every version, and any other path selects nothing in the live object.
pub(super) fn of_entries<'a>(entries: impl Iterator<Item = &'a Value>) -> Value {
    let mut fields = empty();
    for more in entries.filter_map(|entry| entry.get("fieldsV1")) {
        join(&mut fields, more);
    }
    if let Some(texts) = json::remove(&mut fields, &["f:stringData"]) {
        // The API server stores `stringData` in `data`.
        join(&mut fields, &serde_json::json!({"f:data": texts}));
    }
    json::remove(&mut fields, &["f:status"]);
    fields
}
