//! Compares a live object with its manifest, using the semantics of server-side apply. Every field in the manifest must
//! match. Fields that other managers own or that the API server defaults are ignored. A field that Windlass owns but
//! the manifest no longer sets is a difference.
//!
//! Without a schema, some results are approximations that favour the common case. [`compare`] is exact if the caller
//! supplies the result of a dry run. Changes that the API server made to a manifest when it was applied are recorded
//! ([`crate::resume::Baseline`]) and ignored later. Results contain only JSON pointers and digests, never field values.

mod defaults;
mod fields;
mod ignore;
mod lists;
mod replicas;
mod respect;
mod verbatim;

use std::collections::BTreeMap;

use defaults::Defaults;
use fields::OwnedFields;
use serde_json::{Map, Value};
use windlass_model::{ids::Digest, manifest};

pub use self::{
    ignore::{IgnoreRules, IgnoredFields},
    replicas::{REPLICAS, keep_replicas},
    respect::WriteMethod,
};
pub(crate) use self::{
    lists::{DuplicateKey, duplicate_keys, list_keys},
    replicas::{changes_replicas, leave_replicas},
};
use crate::{
    normalize::{self, DEPTH_MAX},
    prepare, quantity,
};

/// The fields in which a live object differs from its manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The JSON pointer of each differing field, with the digest of its live value. Pointers refer to the manifest,
    /// except that those of fields to remove refer to the live object.
    pub fields: BTreeMap<String, Digest>,
    /// Whether more fields differ than `fields` lists.
    pub truncated: bool,
}

impl Difference {
    /// Returns whether no field differs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Removes the `known` differences, which the API server introduced when it stored this manifest.
    #[must_use]
    pub fn without(mut self, known: &BTreeMap<String, Digest>) -> Self {
        if !self.truncated {
            self.fields.retain(|pointer, digest| known.get(pointer) != Some(digest));
        }
        self
    }

    /// Returns the JSON pointers as a comma-separated list for a message. It contains no field values.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = self.fields.keys().cloned().collect::<Vec<_>>().join(", ");
        if self.truncated {
            text.push_str(", ...");
        }
        text
    }
}

/// Compares a normalized manifest with a live object and returns at most `max` differences. Remove ignored fields from
/// both first.
///
/// If `predicted` contains the result of a dry-run apply, the comparison is exact.
#[must_use]
pub fn compare(desired: &Value, live: &Value, predicted: Option<&Value>, max: usize) -> Difference {
    let Some(predicted) = predicted else {
        return compare_owned(desired, live, fields::owned_by_us(live), max);
    };
    let mut walk = DiffWalker::new(live, max);
    walk.exact(&normalize::stable(predicted), &normalize::stable(live));
    walk.found
}

/// Compares a manifest with an object that another tool created. The fields in `inherited` are treated as owned by
/// Windlass ([`crate::takeover::inherited`]).
pub(crate) fn compare_inherited(desired: &Value, live: &Value, inherited: &Value, max: usize) -> Difference {
    compare_owned(desired, live, OwnedFields::of(inherited), max)
}

fn compare_owned(desired: &Value, live: &Value, owned: OwnedFields<'_>, max: usize) -> Difference {
    let mut walk = DiffWalker::new(live, max);
    let (Value::Object(desired_map), Value::Object(live_map)) = (desired, live) else {
        walk.note(Some(live));
        return walk.found;
    };
    for (key, value) in desired_map {
        // The group and kind already match, and the API server converts between versions.
        if key == "apiVersion" || key == "kind" || (key == "rules" && is_aggregated(desired)) {
            continue;
        }
        walk.under(PathSegment::Key(key), |walk| walk.field(key, Some(value), live_map.get(key), owned.child(key), 0));
    }
    walk.removed(desired_map, live_map, owned, 0);
    let over_us = fields::kubectl_applied_fields(live);
    if over_us.is_known() {
        walk.removed(desired_map, live_map, over_us, 0);
        for (key, value) in desired_map.iter().filter(|(key, _)| !matches!(key.as_str(), "apiVersion" | "kind")) {
            walk.under(PathSegment::Key(key), |walk| {
                walk.field(key, Some(value), live_map.get(key), over_us.child(key), 0)
            });
        }
    }
    walk.found
}

/// Returns whether the manifest is an aggregated ClusterRole, whose `rules` a controller fills in.
fn is_aggregated(desired: &Value) -> bool {
    manifest::kind(desired) == "ClusterRole" && desired.get("aggregationRule").is_some()
}

/// One segment of the path to a field.
#[derive(Clone, Debug)]
enum PathSegment<'a> {
    Key(&'a str),
    Index(usize),
}

/// The state of a recursive comparison of a manifest with its live object.
#[derive(Debug)]
struct DiffWalker<'a> {
    path: Vec<PathSegment<'a>>,
    found: Difference,
    max: usize,
    secret: bool,
    /// Whether the object is a NetworkPolicy.
    is_policy: bool,
    /// Whether the object's `spec` is stored exactly as it is applied.
    has_verbatim_spec: bool,
    defaults: Defaults,
}

impl<'a> DiffWalker<'a> {
    fn new(live: &Value, max: usize) -> Self {
        Self {
            path: Vec::new(),
            found: Difference::default(),
            max: max.max(1),
            secret: manifest::is_secret(live),
            is_policy: manifest::kind(live) == "NetworkPolicy",
            has_verbatim_spec: verbatim::has_verbatim_spec(live),
            defaults: Defaults::of(live),
        }
    }

    fn under(&mut self, step: PathSegment<'a>, visit: impl FnOnce(&mut Self)) {
        self.path.push(step);
        visit(self);
        self.path.pop();
    }

    /// Records a difference at the current path.
    fn note(&mut self, live: Option<&Value>) {
        if self.found.fields.len() >= self.max {
            self.found.truncated = true;
            return;
        }
        let digest = Digest::of(&live.map(manifest::canonical).unwrap_or_default());
        self.found.fields.insert(self.pointer(), digest);
    }

    fn pointer(&self) -> String {
        let mut pointer = String::new();
        for step in &self.path {
            pointer.push('/');
            match step {
                PathSegment::Key(key) => pointer.push_str(&key.replace('~', "~0").replace('/', "~1")),
                PathSegment::Index(index) => pointer.push_str(&index.to_string()),
            }
        }
        pointer
    }

    fn parent_key(&self, back: usize) -> &'a str {
        let keys = self.path.iter().rev().filter_map(|step| match step {
            PathSegment::Key(key) => Some(*key),
            PathSegment::Index(_) => None,
        });
        keys.into_iter().nth(back).unwrap_or_default()
    }

    /// Compares one field of the manifest with the same field of the live object.
    fn field(
        &mut self,
        key: &'a str,
        desired: Option<&'a Value>,
        live: Option<&'a Value>,
        owned: OwnedFields<'a>,
        depth: usize,
    ) {
        let Some(desired) = desired else { return };
        if depth > DEPTH_MAX {
            if live != Some(desired) {
                self.note(live);
            }
            return;
        }
        match (desired, live) {
            (_, None | Some(Value::Null)) => {
                let text_map = STRING_MAPS.contains(&self.parent_key(1));
                if text_map || !self.is_absent(key, desired) || is_significant_when_empty(key, desired) {
                    self.note(live);
                }
            }
            (Value::Object(desired), Some(Value::Object(live))) => self.object(desired, live, owned, depth),
            (Value::Array(desired), Some(Value::Array(live))) => self.list(key, desired, live, owned, depth),
            (desired, Some(live)) => {
                if !self.same_scalar(desired, live) {
                    self.note(Some(live));
                }
            }
        }
    }

    fn object(
        &mut self,
        desired: &'a Map<String, Value>,
        live: &'a Map<String, Value>,
        owned: OwnedFields<'a>,
        depth: usize,
    ) {
        for (key, value) in desired {
            let child = owned.child(key);
            self.under(PathSegment::Key(key), |walk| walk.field(key, Some(value), live.get(key), child, depth + 1));
        }
        self.removed(desired, live, owned, depth);
        if self.is_policy && matches!(self.path.as_slice(), [PathSegment::Key("spec")]) {
            for rules in prepare::POLICY_RULES.into_iter().filter(|rules| !desired.contains_key(*rules)) {
                if let Some(added) = live.get(rules).filter(|added| !is_unset(rules, added)) {
                    self.under(PathSegment::Key(rules), |walk| walk.note(Some(added)));
                }
            }
        }
        if self.is_in_verbatim_list() {
            for (key, value) in live.iter().filter(|(key, value)| !desired.contains_key(*key) && !value.is_null()) {
                self.under(PathSegment::Key(key), |walk| walk.note(Some(value)));
            }
        } else if self.is_closed() {
            let added =
                live.iter().filter(|(key, _)| !desired.contains_key(*key) && !FILLED_IN.contains(&key.as_str()));
            for (key, value) in added {
                self.under(PathSegment::Key(key), |walk| walk.note(Some(value)));
            }
        }
    }

    /// Returns whether extra live fields at the current path are differences. This applies to selectors and
    /// NetworkPolicy rules, where an extra field changes the meaning and the API replaces the map as a whole.
    fn is_closed(&self) -> bool {
        let is_inside =
            |names: &[&str]| self.path.iter().any(|step| matches!(step, PathSegment::Key(key) if names.contains(key)));
        SELECTORS.contains(&self.parent_key(0)) || (self.is_policy && is_inside(&["ingress", "egress"]))
    }

    /// Records the live fields that Windlass owns but the manifest no longer sets.
    fn removed(
        &mut self,
        desired: &'a Map<String, Value>,
        live: &'a Map<String, Value>,
        owned: OwnedFields<'a>,
        depth: usize,
    ) {
        if depth > DEPTH_MAX {
            return;
        }
        for key in owned.keys() {
            if desired.contains_key(key) || self.is_ours_by_design(key) {
                continue;
            }
            let Some(value) = live.get(key).filter(|value| !self.is_absent(key, value)) else { continue };
            let child = owned.child(key);
            self.under(PathSegment::Key(key), |walk| walk.leftover(value, live, child, depth + 1));
        }
    }

    /// Returns whether `key` is a label or annotation that Windlass adds itself, and that is therefore not in the
    /// manifest.
    fn is_ours_by_design(&self, key: &str) -> bool {
        let added = [
            manifest::TRACKING_ANNOTATION,
            manifest::OWNER_LABEL,
            crate::hook::RUN_ANNOTATION,
            normalize::LAST_APPLIED_ANNOTATION,
        ];
        added.contains(&key) && self.path.len() == 2
    }

    /// Records a live value that Windlass owns but the manifest does not set. Only owned leaf fields are recorded.
    /// `beside` is the map that contains the value.
    fn leftover(&mut self, live: &'a Value, beside: &'a Map<String, Value>, owned: OwnedFields<'a>, depth: usize) {
        if self.defaults.has(&self.path, live, beside) {
            return;
        }
        match live {
            Value::Object(map) if !owned.is_leaf() && depth <= DEPTH_MAX => {
                for key in owned.keys() {
                    let Some(value) = map.get(key).filter(|value| !self.is_absent(key, value)) else { continue };
                    if self.is_ours_by_design(key) {
                        continue;
                    }
                    let child = owned.child(key);
                    self.under(PathSegment::Key(key), |walk| walk.leftover(value, map, child, depth + 1));
                }
            }
            _ => self.note(Some(live)),
        }
    }

    fn same_scalar(&self, desired: &Value, live: &Value) -> bool {
        if desired == live {
            return true;
        }
        if let (Value::Number(desired), Value::Number(live)) = (desired, live) {
            return same_number(desired, live);
        }
        if self.secret && matches!(self.path.first(), Some(PathSegment::Key("data"))) {
            if let (Some(desired), Some(live)) = (desired.as_str(), live.as_str()) {
                let bytes = normalize::base64_bytes(desired);
                return bytes.is_some() && bytes == normalize::base64_bytes(live);
            }
            return false;
        }
        !self.is_verbatim() && self.is_quantity() && quantity::equal(desired, live)
    }

    /// Returns whether the field at the current path is a resource quantity in the built-in Kubernetes types.
    fn is_quantity(&self) -> bool {
        let free =
            matches!(self.path.first(), Some(PathSegment::Key("metadata" | "data" | "stringData" | "binaryData")));
        !free && (QUANTITY_MAPS.contains(&self.parent_key(1)) || QUANTITY_FIELDS.contains(&self.parent_key(0)))
    }

    /// Records every difference between the result of a dry run and the live object.
    fn exact(&mut self, predicted: &Value, live: &Value) {
        let mut pointers = Vec::new();
        exact(predicted, live, &mut String::new(), &mut pointers, self.max + 1);
        for (pointer, live) in pointers {
            if self.found.fields.len() >= self.max {
                self.found.truncated = true;
                break;
            }
            self.found.fields.insert(pointer, live);
        }
    }
}

fn exact(predicted: &Value, live: &Value, path: &mut String, found: &mut Vec<(String, Digest)>, max: usize) {
    if predicted == live || found.len() >= max {
        return;
    }
    let length = path.len();
    let mut deeper = |step: &str, predicted: &Value, live: &Value, path: &mut String| {
        path.push('/');
        path.push_str(&step.replace('~', "~0").replace('/', "~1"));
        exact(predicted, live, path, found, max);
        path.truncate(length);
    };
    match (predicted, live) {
        (Value::Object(left), Value::Object(right)) if length < POINTER_MAX => {
            let missing = right.keys().filter(|key| !left.contains_key(*key));
            for key in left.keys().chain(missing) {
                let (left, right) = (left.get(key).unwrap_or(&Value::Null), right.get(key).unwrap_or(&Value::Null));
                deeper(key, left, right, path);
            }
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() && length < POINTER_MAX => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                deeper(&index.to_string(), left, right, path);
            }
        }
        (_, live) => found.push((path.clone(), Digest::of(&manifest::canonical(live)))),
    }
}

/// The JSON pointer length, in bytes, at which a comparison stops descending.
const POINTER_MAX: usize = 4096;

/// Returns whether the API server omits this value when it stores a typed object: null, empty, zero or false. Empty
/// strings in string maps such as labels are kept.
fn is_unset(key: &str, value: &Value) -> bool {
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

fn same_number(left: &serde_json::Number, right: &serde_json::Number) -> bool {
    left == right || left.as_f64().zip(right.as_f64()).is_some_and(|(left, right)| left == right)
}

/// The names of selector maps, in which every entry changes the set of selected objects.
const SELECTORS: [&str; 5] = ["selector", "matchLabels", "podSelector", "namespaceSelector", "nodeSelector"];
/// The keys that the API server or Argo Rollouts adds to selectors and NetworkPolicy rules automatically.
const FILLED_IN: [&str; 3] = ["protocol", "rollouts-pod-template-hash", "controller-uid"];

/// The names of maps with user-defined keys, in which an empty string is a real value.
const STRING_MAPS: [&str; 9] = [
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
const QUANTITY_MAPS: [&str; 13] = [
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

#[cfg(test)]
mod tests;
