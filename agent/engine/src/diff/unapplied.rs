//! Builds the manifest with which self-heal corrects drift without deploying an edit that waits for a manual sync.
//!
//! A manager that changes a field takes it from Windlass. The result therefore has the live value of every field that
//! Windlass still owns, and the manifest's value of every other field.

use serde_json::{Map, Value};
use windlass_model::manifest;

use super::{
    approximate,
    fields::{self, OwnedFields},
    lists::{duplicate_keys, owned_element, paired_identities},
    walk::PathSegment,
};

/// Returns whether Windlass has written the object with server-side apply, and can do so again.
pub(crate) fn can_omit_edits(desired: &Value, live: &Value) -> bool {
    !fields::applied_by_us(live).is_leaf() && duplicate_keys(desired).is_empty()
}

/// Returns the manifest with its unapplied edits reverted. It needs [`can_omit_edits`].
pub(crate) fn without_unapplied_edits(desired: &Value, live: &Value) -> Value {
    let mut restored = restore("", desired, live, fields::applied_by_us(live));
    windlass_formats::json::remove(&mut restored, &["metadata", "annotations", manifest::APPLIED_ANNOTATION]);
    restored
}

/// The recursion is bounded by the nesting limit of the parser that read `live`.
fn restore(name: &str, desired: &Value, live: &Value, owned: OwnedFields<'_>) -> Value {
    match live {
        _ if owned.is_known() && owned.is_leaf() => live.clone(),
        Value::Object(live) if owned.is_known() || desired.is_object() => {
            let is_unapplied = |key: &str, value: &Value| {
                !live.contains_key(key)
                    && (value == ""
                        || approximate::may_be_dropped(&[PathSegment::Key(name), PathSegment::Key(key)], value))
            };
            let wanted = desired.as_object().into_iter().flatten().filter(|(key, value)| !is_unapplied(key, value));
            let mut restored: Map<String, Value> = wanted.map(|(key, value)| (key.clone(), value.clone())).collect();
            for (key, value) in live.iter().filter(|(key, _)| desired.get(key).is_some() || owned.child(key).is_known())
            {
                let desired = desired.get(key).unwrap_or(&Value::Null);
                restored.insert(key.clone(), restore(key, desired, value, owned.child(key)));
            }
            Value::Object(restored)
        }
        Value::Array(live) => restore_list(desired, live, owned).unwrap_or_else(|| desired.clone()),
        _ => desired.clone(),
    }
}

fn restore_list(desired: &Value, live: &[Value], owned: OwnedFields<'_>) -> Option<Value> {
    let keys: Vec<String> = owned.elements().next()?.0.into_iter().map(|(key, _)| key).collect();
    let desired = desired.as_array()?;
    let (wanted, found) = paired_identities(desired, live, &keys, owned, &[])?;
    let mut items: Vec<(Option<usize>, Value)> = Vec::new();
    for (item, name) in desired.iter().zip(&wanted) {
        let (position, owned) = (found.iter().position(|other| other == name), owned_element(owned, &keys, name));
        let stored = position.and_then(|position| live.get(position)).filter(|_| owned.is_known());
        items.push((position, stored.map_or_else(|| item.clone(), |stored| restore("", item, stored, owned))));
    }
    // The order may be an unapplied edit too, but only the manifest has a position for a deleted element.
    if items.iter().all(|(position, _)| position.is_some()) {
        items.sort_by_key(|(position, _)| *position);
    }
    Some(items.into_iter().map(|(_, item)| item).collect())
}
