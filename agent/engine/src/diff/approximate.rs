//! Guesses which differences the API server has caused, for [`super::Precision::Approximate`].
//!
//! The guesses apply only where the API server cannot be asked, and to tell drift from an edit that an object without a
//! record never received.

use serde_json::Value;

use super::{selectors::SELECTORS, walk::PathSegment};
use crate::quantity;

/// Returns whether the API server may have omitted the manifest's value at `path` when it stored the object.
pub(super) fn may_be_dropped(path: &[PathSegment<'_>], desired: &Value) -> bool {
    let key = ancestor(path, 0);
    !STRING_MAPS.contains(&ancestor(path, 1)) && is_unset(key, desired) && !is_significant_when_empty(key, desired)
}

/// Returns whether an additional live field changes the meaning of the map at `path`, as in a selector or a rule of a
/// NetworkPolicy.
pub(super) fn is_significant_addition(path: &[PathSegment<'_>], key: &str, is_network_policy: bool) -> bool {
    let is_rule = is_network_policy && path.iter().any(|step| matches!(step, PathSegment::Key("ingress" | "egress")));
    let parent = ancestor(path, 0);
    (is_rule || parent == "matchLabels" || SELECTORS.contains(&parent)) && !FILLED_IN.contains(&key)
}

/// Returns whether the field at `path` is a resource quantity of a built-in type, and both values are equal as such.
pub(super) fn is_same_quantity(path: &[PathSegment<'_>], desired: &Value, live: &Value) -> bool {
    let is_text = matches!(path.first(), Some(PathSegment::Key("metadata" | "data" | "stringData" | "binaryData")));
    let is_quantity = QUANTITY_MAPS.contains(&ancestor(path, 1)) || QUANTITY_FIELDS.contains(&ancestor(path, 0));
    !is_text && is_quantity && quantity::equal(desired, live)
}

/// Returns whether a difference between the two objects cannot be an edit: the API server has only reformatted a quantity, or has
/// added a default inside an atomic value.
pub(crate) fn is_without_effect(pointer: &str, desired: &Value, live: &Value) -> bool {
    let path: Vec<PathSegment<'_>> = pointer.split('/').skip(1).map(PathSegment::Key).collect();
    match (desired.pointer(pointer), live.pointer(pointer)) {
        (Some(desired), Some(live)) => is_same_quantity(&path, desired, live),
        (None, Some(live)) => match ancestor(&path, 0) {
            "status" | "creationTimestamp" => true,
            field => ATOMIC_DEFAULTS.iter().any(|(name, default)| *name == field && live == default),
        },
        (_, None) => false,
    }
}

/// The defaults in claim templates, field references, the ports of NetworkPolicies, and the rules of webhooks and bindings.
const ATOMIC_DEFAULTS: [(&str, &str); 7] = [
    ("apiVersion", "v1"),
    ("kind", "PersistentVolumeClaim"),
    ("volumeMode", "Filesystem"),
    ("divisor", "0"),
    ("protocol", "TCP"),
    ("scope", "*"),
    ("apiGroup", "rbac.authorization.k8s.io"),
];

/// Returns the name of the field that is `back` fields above the end of the path, or "".
fn ancestor<'a>(path: &[PathSegment<'a>], back: usize) -> &'a str {
    let mut keys = path.iter().rev().filter_map(|step| match step {
        PathSegment::Key(key) => Some(*key),
        PathSegment::Index(_) => None,
    });
    keys.nth(back).unwrap_or_default()
}

/// Returns whether the API server omits this value when it stores a typed object: null, empty, zero or false. Empty
/// strings in string maps such as labels are kept.
pub(super) fn is_unset(key: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) if STRING_MAPS.contains(&key) => map.is_empty(),
        Value::Object(map) => {
            map.iter().all(|(key, value)| is_unset(key, value) && !value.is_boolean() && !value.is_number())
        }
    }
}

/// Returns whether an empty map is significant by its presence. For example, `emptyDir: {}` selects a volume type and
/// `podSelector: {}` selects all Pods.
fn is_significant_when_empty(key: &str, value: &Value) -> bool {
    match value {
        Value::Object(map) if map.is_empty() => !STRING_MAPS.contains(&key) && !QUANTITY_MAPS.contains(&key),
        Value::Object(map) => map.iter().any(|(key, value)| is_significant_when_empty(key, value)),
        _ => false,
    }
}

/// The keys that the API server or Argo Rollouts adds to selectors and NetworkPolicy rules automatically.
const FILLED_IN: [&str; 3] = ["protocol", "rollouts-pod-template-hash", "controller-uid"];

/// The names of maps with user-defined keys, in which an empty string is a real value.
pub(super) const STRING_MAPS: [&str; 9] = [
    "labels",
    "annotations",
    "data",
    "binaryData",
    "matchLabels",
    "nodeSelector",
    "selector",
    "parameters",
    "volumeAttributes",
];
/// The names of maps whose values are resource quantities.
pub(super) const QUANTITY_MAPS: [&str; 13] = [
    "limits",
    "overhead",
    "requests",
    "hard",
    "capacity",
    "default",
    "defaultRequest",
    "max",
    "min",
    "maxLimitRequestRatio",
    "podFixed",
    "allocatable",
    "allocatedResources",
];
/// The names of fields that are resource quantities.
const QUANTITY_FIELDS: [&str; 6] =
    ["sizeLimit", "averageValue", "value", "divisor", "targetAverageValue", "targetValue"];
