//! Implements `knownTypeFields`: the fields of a custom resource that have a type of Kubernetes' core API.
//!
//! A controller that reads such a field into the Go type and writes it back reformats quantities and durations, omits zero values
//! and adds empty structures. The core types use these field names consistently, so the rules need no schema of each type.

use serde::Deserialize;
use serde_json::{Map, Value};
use windlass_formats::{time::Millis, yaml};

use super::{
    approximate::{QUANTITY_MAPS, STRING_MAPS},
    walk::PathSegment,
};
use crate::quantity;

/// The fields with a quantity outside of a `ResourceList`.
const QUANTITY_FIELDS: [&str; 2] = ["sizeLimit", "divisor"];
/// The booleans and numbers whose zero value means "not set". For the others, such as `runAsUser`, it is a setting.
const PLAIN_SCALARS: [&str; 16] = [
    "failureThreshold",
    "hostIPC",
    "hostNetwork",
    "hostPID",
    "hostPort",
    "initialDelaySeconds",
    "nodePort",
    "periodSeconds",
    "publishNotReadyAddresses",
    "readOnly",
    "stdin",
    "stdinOnce",
    "successThreshold",
    "targetPort",
    "timeoutSeconds",
    "tty",
];
/// The strings for which "" is a setting.
const OPTIONAL_STRINGS: [&str; 4] = ["apiGroup", "runtimeClassName", "storageClassName", "volumeAttributesClassName"];
/// The structures that Go writes even if they are empty. Any other one, such as `emptyDir`, is significant by its presence.
const PLAIN_STRUCTURES: [&str; 5] = ["loadBalancer", "metadata", "resources", "spec", "status"];

/// The fields with known types of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownTypeFields(Vec<KnownField>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct KnownField {
    /// The field names from the object's root. They apply to each element of a list on the way.
    path: Vec<String>,
    known_type: KnownType,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KnownType {
    Quantity,
    Duration,
    ResourceList,
    /// Any other type of `core/v1`.
    Structure,
}

/// One entry of the setting.
#[derive(Deserialize)]
struct KnownFieldSetting {
    field: String,
    #[serde(rename = "type")]
    type_name: String,
}

impl KnownTypeFields {
    /// Returns Argo CD's default for a kind that has no setting.
    pub(crate) fn default_of(group: &str, kind: &str) -> Self {
        match (group, kind) {
            ("argoproj.io", "Rollout") => Self(vec![KnownField::new("spec.template.spec", KnownType::Structure)]),
            _ => Self::default(),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the entries of a setting, which is a list or its YAML text. Fails if one is invalid, but still adds the others.
    pub(crate) fn add(&mut self, setting: &Value) -> Result<(), String> {
        let list = match setting {
            Value::String(text) => yaml::value(text).map_err(|error| error.to_string())?,
            list => list.clone(),
        };
        let entries: Option<Vec<KnownFieldSetting>> = serde_json::from_value(list)
            .map_err(|error| format!("expected a YAML list of entries with a field and a type: {error}"))?;
        let mut result = Ok(());
        for KnownFieldSetting { field, type_name } in entries.unwrap_or_default() {
            let known_type = match type_name.as_str() {
                "core/Quantity" => KnownType::Quantity,
                "meta/v1/Duration" => KnownType::Duration,
                "core/v1/ResourceList" => KnownType::ResourceList,
                name if name.starts_with("core/v1/") => KnownType::Structure,
                name => {
                    result = Err(format!(
                        "the type {name:?} of {field} is not supported; use core/Quantity, meta/v1/Duration or core/v1/TYPE"
                    ));
                    continue;
                }
            };
            self.0.push(KnownField::new(&field, known_type));
        }
        result
    }

    /// Returns `predicted` with the live spelling of each value that means the same in both objects, so that a diff omits it.
    #[must_use]
    pub fn with_live_spelling(&self, predicted: &Value, live: &Value) -> Value {
        if self.is_empty() { predicted.clone() } else { self.respell(&[], predicted, live) }
    }

    fn respell<'a>(&self, path: &[PathSegment<'a>], predicted: &'a Value, live: &'a Value) -> Value {
        let below = |segment: PathSegment<'a>| [path, &[segment]].concat();
        match (predicted, live) {
            _ if predicted == live => live.clone(),
            (Value::Object(predicted), Value::Object(live)) => {
                let mut result = Map::new();
                for key in predicted.keys().chain(live.keys().filter(|key| !predicted.contains_key(*key))) {
                    let path = below(PathSegment::Key(key));
                    let value = match (predicted.get(key), live.get(key)) {
                        (Some(predicted), Some(live)) => Some(self.respell(&path, predicted, live)),
                        (Some(added), None) if !self.is_unset(&path, added) => Some(added.clone()),
                        (None, Some(removed)) if self.is_unset(&path, removed) => Some(removed.clone()),
                        _ => None,
                    };
                    result.extend(value.map(|value| (key.clone(), value)));
                }
                Value::Object(result)
            }
            (Value::Array(predicted), Value::Array(live)) => {
                let element = |(index, item): (usize, &'a Value)| {
                    let has_name = |other: &&Value| other.get("name") == item.get("name");
                    match live.get(index).filter(has_name).or_else(|| live.iter().find(has_name)) {
                        Some(other) => self.respell(&below(PathSegment::Index(index)), item, other),
                        None => item.clone(),
                    }
                };
                predicted.iter().enumerate().map(element).collect()
            }
            _ if self.is_same(path, predicted, live) => live.clone(),
            _ => predicted.clone(),
        }
    }

    /// Returns whether the two scalars at `path` are spellings of the same quantity or duration.
    pub(super) fn is_same(&self, path: &[PathSegment<'_>], desired: &Value, live: &Value) -> bool {
        let duration = |value: &Value| value.as_str().and_then(Millis::parse_duration);
        self.containing(path).any(|(known_type, inner)| match (known_type, inner.as_slice()) {
            (KnownType::Duration, []) => duration(desired).is_some() && duration(desired) == duration(live),
            (KnownType::Quantity, []) | (KnownType::ResourceList, [_]) => quantity::equal(desired, live),
            (KnownType::Structure, inner) => is_quantity(inner) && quantity::equal(desired, live),
            (KnownType::Duration | KnownType::Quantity | KnownType::ResourceList, _) => false,
        })
    }

    /// Returns whether the value at `path` means the same as a missing field.
    pub(super) fn is_unset(&self, path: &[PathSegment<'_>], value: &Value) -> bool {
        self.containing(path).any(|(known_type, inner)| match (known_type, inner.as_slice()) {
            (KnownType::Structure, [.., map, _]) if STRING_MAPS.contains(map) => false,
            (KnownType::Structure, [.., name]) => is_zero(name, value),
            (KnownType::Structure | KnownType::Duration | KnownType::Quantity | KnownType::ResourceList, _) => false,
        })
    }

    /// Returns the type of each known field that contains `path`, with the field names below that field.
    fn containing<'a>(&self, path: &[PathSegment<'a>]) -> impl Iterator<Item = (KnownType, Vec<&'a str>)> {
        self.0.iter().filter_map(move |field| {
            let mut names = path.iter().filter_map(|segment| match segment {
                PathSegment::Key(name) => Some(*name),
                PathSegment::Index(_) => None,
            });
            let is_inside = field.path.iter().all(|name| names.next() == Some(name.as_str()));
            is_inside.then(|| (field.known_type, names.collect()))
        })
    }
}

impl KnownField {
    fn new(field: &str, known_type: KnownType) -> Self {
        Self { path: field.split('.').map(str::to_owned).collect(), known_type }
    }
}

fn is_quantity(path: &[&str]) -> bool {
    match path {
        [.., map, _] if STRING_MAPS.contains(map) => false,
        [.., map, _] if QUANTITY_MAPS.contains(map) => true,
        [.., name] => QUANTITY_FIELDS.contains(name),
        [] => false,
    }
}

/// Returns whether a field of a Go structure has the value that it gets if JSON omits it.
fn is_zero(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        _ if name == "divisor" => quantity::value(value) == Some(0),
        Value::Bool(is_set) => !is_set && PLAIN_SCALARS.contains(&name),
        Value::Number(number) => number.as_i64() == Some(0) && PLAIN_SCALARS.contains(&name),
        Value::String(text) => text.is_empty() && !OPTIONAL_STRINGS.contains(&name),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) if PLAIN_STRUCTURES.contains(&name) => map.iter().all(|(name, value)| is_zero(name, value)),
        // An empty label selector matches everything, unlike a missing one.
        Value::Object(map) => {
            map.is_empty() && name != "selector" && (STRING_MAPS.contains(&name) || QUANTITY_MAPS.contains(&name))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::{
        Customizations,
        diff::{Precision, compare},
    };

    const KEY: &str = "resource.customizations.knownTypeFields.argoproj.io_Rollout";

    fn settings(key: &str, text: &str) -> Customizations {
        Customizations::new(&BTreeMap::from([(key.to_owned(), text.to_owned())]))
    }

    fn differs(settings: &Customizations, desired: &Value, live: &Value) -> bool {
        let [desired, live] = [desired, live].map(|spec| json!({"kind": "Rollout", "spec": spec}));
        let types = settings.known_types("argoproj.io", "Rollout");
        !compare(&desired, &live, None, Precision::Exact, &types).is_empty()
    }

    fn with_container(container: &Value) -> Value {
        json!({"template": {"spec": {"containers": [container]}}})
    }

    #[test]
    fn a_rollouts_pod_spec_differs_only_by_its_meaning() {
        let limit = |cpu: Value| json!({"resources": {"limits": {"cpu": cpu}}});
        let variable = |value: &str| json!({"env": [{"name": "A", "value": value}]});
        for (desired, live, expected) in [
            (limit(json!("1000m")), limit(json!("1")), false),
            (limit(json!(0.5)), limit(json!("500m")), false),
            (limit(json!("1000m")), limit(json!("2")), true),
            (variable("1000m"), variable("1"), true),
            (variable(""), json!({"env": [{"name": "A"}]}), false),
            (json!({"tty": false, "args": []}), json!({"resources": {}}), false),
            (json!({}), limit(json!("1")), true),
            (json!({"securityContext": {"runAsUser": 0}}), json!({"securityContext": {}}), true),
            (json!({"securityContext": {"allowPrivilegeEscalation": false}}), json!({"securityContext": {}}), true),
        ] {
            let found = differs(&Customizations::default(), &with_container(&desired), &with_container(&live));
            assert_eq!(found, expected, "{desired} {live}");
        }
    }

    #[test]
    fn a_prediction_keeps_only_the_real_changes() {
        let rollout = |pod: Value| json!({"spec": {"template": {"spec": pod}}});
        let app = |image: &str, cpu: &str, memory: &str| json!({"name": "app", "image": image, "resources": {"limits": {"cpu": cpu, "memory": memory}}});
        let live = rollout(json!({"containers": [app("a:1", "1", "1Gi"), {"name": "side", "resources": {}}]}));
        let predicted =
            rollout(json!({"hostNetwork": false, "containers": [{"name": "side"}, app("a:2", "1000m", "2Gi")]}));
        let expected = rollout(json!({"containers": [{"name": "side", "resources": {}}, app("a:2", "1", "2Gi")]}));
        let types = KnownTypeFields::default_of("argoproj.io", "Rollout");
        assert_eq!(types.with_live_spelling(&predicted, &live), expected);
    }

    #[test]
    fn a_setting_replaces_the_default_and_applies_to_list_elements() {
        let list = "[{field: spec.disks.size, type: core/Quantity}, {field: spec.wait, type: meta/v1/Duration}]";
        let combined = format!("argoproj.io/Rollout: {{knownTypeFields: {list}}}");
        for settings in [settings(KEY, list), settings("resource.customizations", &combined)] {
            let desired = json!({"disks": [{"size": "1024Mi"}], "wait": "90m"});
            assert!(!differs(&settings, &desired, &json!({"disks": [{"size": "1Gi"}], "wait": "1h30m0s"})));
            assert!(differs(&settings, &desired, &json!({"disks": [{"size": "1Gi"}], "wait": "1h"})));
            assert!(differs(&settings, &with_container(&json!({"tty": false})), &with_container(&json!({}))));
        }
    }

    #[test]
    fn an_unsupported_type_is_reported_and_the_other_entries_apply() {
        let settings = settings(KEY, "[{field: spec.a, type: apps/v1/X}, {field: spec.b, type: core/v1/ResourceList}]");
        assert_eq!(settings.problems().len(), 1);
        assert!(!differs(&settings, &json!({"b": {"cpu": "1000m"}}), &json!({"b": {"cpu": "1"}})));
    }
}
