//! Reads `metadata.managedFields` to find out which fields Windlass owns, and how each list is merged.
//!
//! The format is FieldsV1 from structured-merge-diff: `f:<field>`, `k:<key fields as JSON>`, `v:<set element as JSON>`,
//! `i:<index>`, `.`.

use serde_json::{Map, Value};
use windlass_model::manifest::FIELD_MANAGER;

use crate::takeover::entries;

/// A node in the `fieldsV1` tree of one field manager. It contains `None` if the manager owns nothing at this path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnedFields<'a>(Option<&'a Map<String, Value>>);

impl<'a> OwnedFields<'a> {
    /// Returns the root node of a `fieldsV1` value.
    pub(super) fn of(fields: &'a Value) -> Self {
        Self(fields.as_object())
    }

    /// Returns the node of the child field `key`.
    pub(super) fn child(self, key: &str) -> Self {
        self.step(&format!("f:{key}"))
    }

    /// Returns the node under a key of the `fieldsV1` format, such as `f:spec`.
    pub(super) fn step(self, key: &str) -> Self {
        Self(self.0.and_then(|map| map.get(key)).and_then(Value::as_object))
    }

    /// Returns the names of the child fields that the manager owns, fully or in part.
    pub(super) fn keys(self) -> impl Iterator<Item = &'a str> {
        self.0.into_iter().flat_map(Map::keys).filter_map(|key| key.strip_prefix("f:"))
    }

    /// Returns whether this node has no children, so that ownership applies to the value as a whole.
    pub(super) fn is_leaf(self) -> bool {
        self.0.is_none_or(Map::is_empty)
    }

    /// Returns the key fields and the node of each owned element of a keyed list.
    pub(super) fn elements(self) -> impl Iterator<Item = (Map<String, Value>, Self)> {
        self.0.into_iter().flatten().filter_map(|(key, below)| {
            let key: Value = serde_json::from_str(key.strip_prefix("k:")?).ok()?;
            let Value::Object(key) = key else { return None };
            Some((key, Self(below.as_object())))
        })
    }

    /// Returns the owned elements of a list that is merged as a set.
    pub(super) fn members(self) -> impl Iterator<Item = Value> {
        self.0.into_iter().flat_map(Map::keys).filter_map(|key| serde_json::from_str(key.strip_prefix("v:")?).ok())
    }

    /// Returns whether the manager has an entry for this path.
    pub(super) const fn is_known(self) -> bool {
        self.0.is_some()
    }
}

/// One entry of `managedFields`.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldManager<'a> {
    pub(super) entry: &'a Value,
    pub(super) fields: OwnedFields<'a>,
}

pub(super) fn managers(live: &Value) -> impl Iterator<Item = FieldManager<'_>> {
    entries(live).map(|entry| FieldManager { entry, fields: OwnedFields(fields(entry)) })
}

/// Returns the fields that Windlass set with server-side apply.
pub(super) fn applied_by_us(live: &Value) -> OwnedFields<'_> {
    OwnedFields(entries(live).find(|entry| is_ours(entry, "Apply")).and_then(fields))
}

/// Returns the fields that Windlass owns through server-side apply or, if it never applied the object, through updates.
pub(super) fn owned_by_us(live: &Value) -> OwnedFields<'_> {
    let by = |operation: &str| entries(live).find(|entry| is_ours(entry, operation)).and_then(fields);
    OwnedFields(by("Apply").or_else(|| by("Update")))
}

/// Returns whether Windlass set the field at `pointer` with server-side apply.
pub(super) fn is_applied(live: &Value, pointer: &str) -> bool {
    entries(live).filter(|entry| is_ours(entry, "Apply")).filter_map(fields).any(|map| has(map, pointer))
}

/// Returns the field sets of the named field manager, for `managedFieldsManagers`.
pub(super) fn owned_by<'a>(live: &'a Value, manager: &str) -> Vec<OwnedFields<'a>> {
    let named = managers(live).filter(|it| it.entry.get("manager").and_then(Value::as_str) == Some(manager));
    named.map(|it| it.fields).collect()
}

/// Returns whether a `managedFields` entry other than Windlass's server-side apply owns the field at `pointer`.
pub(super) fn is_foreign(live: &Value, pointer: &str) -> bool {
    entries(live).filter(|entry| !is_ours(entry, "Apply")).filter_map(fields).any(|map| has(map, pointer))
}

fn has(map: &Map<String, Value>, pointer: &str) -> bool {
    let mut place = OwnedFields(Some(map));
    pointer.split('/').skip(1).all(|step| {
        place = place.child(&step.replace("~1", "/").replace("~0", "~"));
        place.is_known()
    })
}

fn is_ours(entry: &Value, operation: &str) -> bool {
    let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default();
    text("manager") == FIELD_MANAGER && text("operation") == operation && text("subresource").is_empty()
}

fn fields(entry: &Value) -> Option<&Map<String, Value>> {
    entry.get("fieldsV1")?.as_object()
}
