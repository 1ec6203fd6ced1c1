//! Implements `RespectIgnoreDifferences=true`: a sync must not change ignored fields. How to achieve that depends on
//! the write method.

use serde_json::{Map, Value};
use windlass_model::manifest;

use super::{
    fields::{self, OwnedFields},
    ignore::{IgnoredFields, has_key, remove, remove_owned, selected},
    lists::unique_identities,
};
use crate::{
    extension::Extension,
    normalize::{DEPTH_MAX, LAST_APPLIED_ANNOTATION},
};

/// The write method, which determines what happens to fields that the manifest omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMethod {
    /// Server-side apply. An omitted field is removed if Windlass applied it before and is its only owner.
    Apply,
    /// Client-side merge. An omitted field is removed if it was applied before, even if another client has changed it
    /// since.
    Merge,
    /// Create or replace. Every omitted field is removed.
    Whole,
}

impl IgnoredFields {
    /// Edits the manifest so that writing it does not change any ignored field (`RespectIgnoreDifferences=true`). A
    /// field that another manager owns is omitted. If omitting a field would reset it, the live value is sent, even if
    /// the field is no longer in Git.
    pub fn respect(&self, manifest: &mut Value, live: &Value, writing: WriteMethod, extension: &dyn Extension) {
        let live = &aligned(live, manifest);
        // Errors are ignored here because the comparison has already reported them.
        let select = |object: &Value| -> Vec<String> {
            self.expressions.iter().flat_map(|it| selected(it, object, extension).unwrap_or_default()).collect()
        };
        let is_left_out = |pointer: &&String| manifest.pointer(pointer).is_none();
        let (in_manifest, in_live) = (select(manifest), select(live));
        let left_out = self.pointers.iter().chain(&in_live).filter(is_left_out).cloned().collect::<Vec<_>>();
        for pointer in self.pointers.iter().chain(&in_manifest) {
            let Some(place) = manifest.pointer_mut(pointer) else { continue };
            match live.pointer(pointer) {
                Some(value) if writing != WriteMethod::Apply || !fields::is_foreign(live, pointer) => {
                    *place = value.clone();
                }
                _ => remove(manifest, pointer),
            }
        }
        for pointer in left_out.iter().filter(|pointer| is_reset_if_omitted(live, pointer, writing)) {
            put(manifest, live, pointer);
        }
        for manager in &self.managers {
            for owned in fields::owned_by(live, manager) {
                match writing {
                    WriteMethod::Apply => remove_owned(manifest, owned, 0),
                    WriteMethod::Merge | WriteMethod::Whole => keep_owned(manifest, live, owned, 0),
                }
            }
        }
    }
}

/// Returns the live value with the named elements of each list at their positions in the manifest, so that one JSON pointer
/// selects the same element in both. An element that only the manifest has is null.
fn aligned(live: &Value, manifest: &Value) -> Value {
    match (live, manifest) {
        (Value::Object(live), Value::Object(_)) => {
            let align = |(key, value): (&String, &Value)| {
                (key.clone(), aligned(value, manifest.get(key).unwrap_or(&Value::Null)))
            };
            live.iter().map(align).collect()
        }
        (Value::Array(live), Value::Array(wanted)) => {
            let keys = ["name".to_owned()];
            let Some((found, names)) = unique_identities(live, &keys).zip(unique_identities(wanted, &keys)) else {
                let padded = wanted.iter().chain(std::iter::repeat(&Value::Null));
                return live.iter().zip(padded).map(|(item, wanted)| aligned(item, wanted)).collect();
            };
            let find = |name: &String| live.get(found.iter().position(|other| other == name)?);
            let shared =
                wanted.iter().zip(&names).map(|(item, name)| find(name).map_or(Value::Null, |it| aligned(it, item)));
            let others = live.iter().zip(&found).filter(|(_, name)| !names.contains(name));
            shared.chain(others.map(|(item, _)| item.clone())).collect()
        }
        _ => live.clone(),
    }
}

/// Returns whether a write that omits the field at `pointer` would remove or reset it.
pub(super) fn is_reset_if_omitted(live: &Value, pointer: &str, writing: WriteMethod) -> bool {
    match writing {
        WriteMethod::Apply => fields::is_applied(live, pointer) && !fields::is_foreign(live, pointer),
        WriteMethod::Merge => {
            let noted = manifest::annotation(live, LAST_APPLIED_ANNOTATION);
            let noted = noted.and_then(|text| serde_json::from_str::<Value>(text).ok());
            noted.map_or_else(|| fields::is_applied(live, pointer), |noted| noted.pointer(pointer).is_some())
        }
        WriteMethod::Whole => true,
    }
}

/// Copies the live value at `pointer` into the manifest. Missing parent maps are created, but missing list elements are
/// not.
fn put(manifest: &mut Value, live: &Value, pointer: &str) {
    let Some(value) = live.pointer(pointer) else { return };
    let Some((parents, last)) = pointer.rsplit_once('/') else { return };
    let name = |step: &str| step.replace("~1", "/").replace("~0", "~");
    let (mut place, mut beside) = (manifest, live);
    for step in parents.split('/').skip(1).map(name) {
        let next = match (place, beside) {
            (Value::Object(map), Value::Object(live)) => {
                let Some(live) = live.get(&step) else { return };
                if !live.is_object() && !map.contains_key(&step) {
                    return;
                }
                (map.entry(step).or_insert_with(|| Value::Object(Map::new())), live)
            }
            (Value::Array(items), Value::Array(live)) => {
                let index = step.parse::<usize>().unwrap_or(usize::MAX);
                let (Some(item), Some(live)) = (items.get_mut(index), live.get(index)) else { return };
                (item, live)
            }
            _ => return,
        };
        (place, beside) = next;
    }
    if let Value::Object(map) = place {
        map.insert(name(last), value.clone());
    }
}

/// Copies the live value of every leaf field in `owned` into `value`.
fn keep_owned(value: &mut Value, live: &Value, owned: OwnedFields<'_>, depth: usize) {
    if depth > DEPTH_MAX {
        return;
    }
    match (value, live) {
        (Value::Object(map), Value::Object(live)) => {
            for key in owned.keys() {
                let child = owned.child(key);
                match (live.get(key), map.get_mut(key)) {
                    (Some(live), Some(value)) if !child.is_leaf() => keep_owned(value, live, child, depth + 1),
                    (Some(live), _) => drop(map.insert(key.to_owned(), live.clone())),
                    (None, _) => {}
                }
            }
        }
        (Value::Array(items), Value::Array(live)) => {
            for (key, below) in owned.elements() {
                let found = live.iter().find(|item| has_key(item, &key));
                match (found, items.iter_mut().find(|item| has_key(item, &key))) {
                    (Some(live), Some(item)) => keep_owned(item, live, below, depth + 1),
                    (Some(live), None) => items.push(live.clone()),
                    (None, _) => {}
                }
            }
        }
        _ => {}
    }
}
