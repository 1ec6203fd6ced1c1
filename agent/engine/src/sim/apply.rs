//! Simulates server-side apply and updates, with field ownership in `managedFields`. Lists are merged by the keys that
//! the diff module knows; all other lists are atomic.

use serde_json::{Map, Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest;

use crate::diff::list_keys;

/// Returns the object that results from a forced server-side apply.
pub(super) fn server_side(live: Option<&Value>, applied: &Value, manager: &str, now: Millis) -> Value {
    let mut applied = applied.clone();
    json::remove(&mut applied, &["metadata", "managedFields"]);
    json::remove(&mut applied, &["status"]);
    let set = own_fields(&applied);
    let Some(live) = live else {
        let mut object = applied;
        let mut first = entry(manager, "Apply", &object, set);
        json::set(&mut first, &["time"], Value::from(now.rfc3339()));
        set_entries(&mut object, vec![first]);
        return object;
    };
    let mut entries = entries_of(live);
    let is_ours = |entry: &Value| is_entry(entry, manager, "Apply");
    let before = entries.iter().find(|entry| is_ours(entry)).map(fields).unwrap_or_default();
    let last_time = entries.iter().find(|entry| is_ours(entry)).and_then(|entry| entry.get("time").cloned());
    entries.retain(|entry| !is_ours(entry));
    // The apply is forced, so other managers lose the fields whose values it changes.
    for other in &mut entries {
        if let Some(Value::Object(owned)) = other.get_mut("fieldsV1") {
            lose_changed(owned, &set, live, &applied);
        }
    }
    let others: Vec<Map<String, Value>> = entries.iter().map(fields).collect();
    let mut object = live.clone();
    remove_lost(&mut object, &before, &set, &others.iter().collect::<Vec<_>>());
    merge(&mut object, &applied, "");
    entries.retain(|entry| !fields(entry).is_empty());
    let mut ours = entry(manager, "Apply", &applied, set);
    // As in Kubernetes, an apply that changes no value keeps its time.
    if let Some(time) = if object == *live { last_time } else { Some(Value::from(now.rfc3339())) } {
        json::set(&mut ours, &["time"], time);
    }
    entries.push(ours);
    set_entries(&mut object, entries);
    object
}

/// Returns the object that results from an update. `manager` becomes the only owner of the fields that it changed.
pub(super) fn update(live: Option<&Value>, mut object: Value, manager: &str) -> Value {
    let Some(live) = live else {
        let set = own_fields(&object);
        let first = entry(manager, "Update", &object, set);
        set_entries(&mut object, vec![first]);
        return object;
    };
    for field in ["uid", "resourceVersion", "generation", "creationTimestamp"] {
        if let Some(value) = json::at(live, &["metadata", field]) {
            json::set(&mut object, &["metadata", field], value.clone());
        }
    }
    // As in Kubernetes, a write that has `managedFields` replaces them.
    let mut entries = entries_of(&object);
    if entries.is_empty() {
        entries = entries_of(live);
    }
    let changed = changed_fields(live, &object);
    for other in entries.iter_mut().filter(|entry| !is_entry(entry, manager, "Update")) {
        if let Some(Value::Object(owned)) = other.get_mut("fieldsV1") {
            subtract(owned, &changed);
            keep_present(owned, &object);
        }
    }
    let index = entries.iter().position(|entry| is_entry(entry, manager, "Update"));
    let mut own = index.map(|index| fields(&entries.remove(index))).unwrap_or_default();
    unite(&mut own, &changed);
    keep_present(&mut own, &object);
    entries.retain(|entry| !fields(entry).is_empty());
    if !own.is_empty() {
        entries.push(entry(manager, "Update", &object, own));
    }
    set_entries(&mut object, entries);
    object
}

fn entries_of(object: &Value) -> Vec<Value> {
    json::at(object, &["metadata", "managedFields"]).and_then(Value::as_array).cloned().unwrap_or_default()
}

fn set_entries(object: &mut Value, mut entries: Vec<Value>) {
    entries.sort_by_key(|entry| {
        (json::text(entry, &["manager"]).to_owned(), json::text(entry, &["operation"]).to_owned())
    });
    json::set(object, &["metadata", "managedFields"], Value::Array(entries));
}

fn entry(manager: &str, operation: &str, object: &Value, fields: Map<String, Value>) -> Value {
    json!({"manager": manager, "operation": operation, "apiVersion": manifest::api_version(object),
        "fieldsType": "FieldsV1", "fieldsV1": fields})
}

fn is_entry(entry: &Value, manager: &str, operation: &str) -> bool {
    json::text(entry, &["manager"]) == manager && json::text(entry, &["operation"]) == operation
}

fn fields(entry: &Value) -> Map<String, Value> {
    entry.get("fieldsV1").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Returns the `fieldsV1` set of all fields in the object that a manager can own.
fn own_fields(object: &Value) -> Map<String, Value> {
    let mut set = set_of(object, "");
    set.remove("f:apiVersion");
    set.remove("f:kind");
    set.remove("f:status");
    if let Some(Value::Object(metadata)) = set.get_mut("f:metadata") {
        for field in ["name", "namespace", "uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"]
        {
            metadata.remove(&format!("f:{field}"));
        }
        if metadata.is_empty() {
            set.remove("f:metadata");
        }
    }
    set
}

fn set_of(value: &Value, key: &str) -> Map<String, Value> {
    match value {
        Value::Object(map) => {
            map.iter().map(|(key, value)| (format!("f:{key}"), Value::Object(set_of(value, key)))).collect()
        }
        Value::Array(items) => match list_keys(key, items) {
            Some(keys) => {
                let element = |item: &Value| {
                    let mut below = set_of(item, "");
                    below.insert(".".to_owned(), json!({}));
                    (element_name(item, &keys), Value::Object(below))
                };
                items.iter().map(element).collect()
            }
            None => Map::new(),
        },
        _ => Map::new(),
    }
}

fn element_name(item: &Value, keys: &[String]) -> String {
    let mut name = Map::new();
    for key in keys {
        let value = item.get(key).cloned().or_else(|| (key == "protocol").then(|| json!("TCP")));
        name.extend(value.map(|value| (key.clone(), value)));
    }
    format!("k:{}", Value::Object(name))
}

/// Returns the `fieldsV1` set of the fields in which two objects differ.
fn changed_fields(old: &Value, new: &Value) -> Map<String, Value> {
    let (before, after) = (own_fields(old), own_fields(new));
    let mut changed = after;
    drop_equal(&mut changed, old, new);
    let mut gone = before;
    subtract(&mut gone, &own_fields(new));
    unite(&mut changed, &gone);
    changed
}

/// Removes from `set` the leaf fields that have the same value in both objects.
fn drop_equal(set: &mut Map<String, Value>, old: &Value, new: &Value) {
    set.retain(|step, below| {
        if step == "." {
            return false;
        }
        let (old, new) = (follow(old, step), follow(new, step));
        if old == new {
            return false;
        }
        let Value::Object(below) = below else { return true };
        let was_leaf = below.is_empty();
        if let (Some(old), Some(new)) = (old, new) {
            drop_equal(below, old, new);
        }
        was_leaf || !below.is_empty()
    });
}

/// Returns the child of `value` that a `fieldsV1` key (`f:` or `k:`) refers to.
fn follow<'a>(value: &'a Value, step: &str) -> Option<&'a Value> {
    if let Some(field) = step.strip_prefix("f:") {
        return value.get(field);
    }
    let key: Value = serde_json::from_str(step.strip_prefix("k:")?).ok()?;
    let keys: Vec<String> = key.as_object()?.keys().cloned().collect();
    value.as_array()?.iter().find(|item| element_name(item, &keys) == step)
}

/// Removes the fields of `other` from `set`.
fn subtract(set: &mut Map<String, Value>, other: &Map<String, Value>) {
    set.retain(|step, below| {
        let Some(Value::Object(other)) = other.get(step) else { return true };
        let Value::Object(below) = below else { return false };
        if below.is_empty() || other.is_empty() {
            return false;
        }
        subtract(below, other);
        !below.is_empty()
    });
}

fn unite(set: &mut Map<String, Value>, other: &Map<String, Value>) {
    for (step, below) in other {
        match (set.get_mut(step), below) {
            (Some(Value::Object(set)), Value::Object(below)) => unite(set, below),
            _ => {
                set.insert(step.clone(), below.clone());
            }
        }
    }
}

/// Removes from `set` the fields that the object does not have.
fn keep_present(set: &mut Map<String, Value>, object: &Value) {
    set.retain(|step, below| {
        if step == "." {
            return true;
        }
        let Some(value) = follow(object, step) else { return false };
        if let Value::Object(below) = below {
            let had = !below.is_empty();
            keep_present(below, value);
            return !had || !below.is_empty();
        }
        true
    });
}

/// Removes from another manager's set, `owned`, the fields whose values the apply changes.
fn lose_changed(owned: &mut Map<String, Value>, set: &Map<String, Value>, live: &Value, applied: &Value) {
    owned.retain(|step, below| {
        let Some(Value::Object(ours)) = set.get(step) else { return true };
        let (Some(live), Some(applied)) = (follow(live, step), follow(applied, step)) else { return true };
        let Value::Object(below) = below else { return true };
        if below.is_empty() || ours.is_empty() {
            return live == applied;
        }
        lose_changed(below, ours, live, applied);
        !below.is_empty()
    });
}

/// Removes the fields that the manager applied before and no longer sets, unless another manager also owns them.
fn remove_lost(
    value: &mut Value,
    before: &Map<String, Value>,
    now: &Map<String, Value>,
    others: &[&Map<String, Value>],
) {
    for (step, below) in before.iter().filter(|(step, _)| *step != ".") {
        let Value::Object(below) = below else { continue };
        let others: Vec<&Map<String, Value>> =
            others.iter().filter_map(|other| other.get(step).and_then(Value::as_object)).collect();
        let still = now.get(step).and_then(Value::as_object);
        let empty = Map::new();
        if let Some(field) = step.strip_prefix("f:") {
            let Value::Object(map) = value else { return };
            let Some(child) = map.get_mut(field) else { continue };
            if !below.is_empty() {
                remove_lost(child, below, still.unwrap_or(&empty), &others);
            }
            let emptied = child.as_object().is_some_and(Map::is_empty) || child.as_array().is_some_and(Vec::is_empty);
            if still.is_none() && others.is_empty() && (below.is_empty() || emptied) {
                map.remove(field);
            }
        } else if let Some(items) = value.as_array_mut() {
            let Some(index) = items.iter().position(|item| names(step, item)) else { continue };
            if still.is_none() && others.is_empty() {
                items.remove(index);
            } else if let Some(item) = items.get_mut(index) {
                remove_lost(item, below, still.unwrap_or(&empty), &others);
            }
        }
    }
}

fn names(step: &str, item: &Value) -> bool {
    let key = step.strip_prefix("k:").and_then(|key| serde_json::from_str::<Value>(key).ok());
    let keys: Vec<String> =
        key.as_ref().and_then(Value::as_object).into_iter().flatten().map(|(key, _)| key.clone()).collect();
    !keys.is_empty() && element_name(item, &keys) == step
}

fn merge(value: &mut Value, applied: &Value, key: &str) {
    match (value, applied) {
        (Value::Object(map), Value::Object(applied)) => {
            for (key, new) in applied {
                merge(map.entry(key.clone()).or_insert(Value::Null), new, key);
            }
        }
        (Value::Array(items), Value::Array(applied)) => {
            let keys = list_keys(key, applied).filter(|_| list_keys(key, items).is_some() || items.is_empty());
            let Some(keys) = keys else {
                items.clone_from(applied);
                return;
            };
            *items = merge_items(items, applied, &keys);
        }
        (value, applied) => *value = applied.clone(),
    }
}

/// Merges a keyed list. As in Kubernetes, the applied items get the applied order, and the others stay between them.
fn merge_items(live: &[Value], applied: &[Value], keys: &[String]) -> Vec<Value> {
    let find = |list: &[Value], item: &Value| {
        list.iter().find(|other| element_name(other, keys) == element_name(item, keys)).cloned()
    };
    let merged = |new: &Value| {
        let mut item = find(live, new).unwrap_or_default();
        merge(&mut item, new, "");
        item
    };
    let (mut items, mut pending) = (Vec::new(), applied.iter());
    for item in live {
        let next_shared = pending.clone().enumerate().find_map(|(index, new)| Some((index, find(live, new)?)));
        if find(applied, item).is_none() {
            items.push(item.clone());
        } else if let Some((index, _)) = next_shared.filter(|(_, shared)| shared == item) {
            items.extend(pending.by_ref().take(index + 1).map(merged));
        }
    }
    items.extend(pending.map(merged));
    items
}
