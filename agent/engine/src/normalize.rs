//! Normalizes manifests before they are compared or applied, and live objects before an exact comparison.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map, Value};
use windlass_formats::json;
use windlass_model::{kinds, manifest};

/// The annotation in which client-side `kubectl apply` stores the applied manifest.
pub const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the manifest without `status`, server-managed metadata and nulls, and with a Secret's `stringData` merged
/// into `data`. The API server would also merge it, but would record ownership of a `stringData` field that is never
/// returned. A null label in a selector or a Pod template becomes empty.
#[must_use]
pub fn desired(manifest: &Value) -> Value {
    into_desired(manifest.clone())
}

/// Normalizes a manifest in place; see [`desired`].
pub(crate) fn into_desired(mut object: Value) -> Value {
    json::remove(&mut object, &["metadata", "annotations", manifest::ROUTE_ANNOTATION]);
    if let Value::Object(map) = &mut object {
        map.remove("status");
    }
    strip_metadata(&mut object);
    fill_null_labels(&mut object);
    drop_nulls(&mut object, 0);
    if manifest::is_secret(&object) {
        fold_string_data(&mut object);
    }
    if manifest::kind(&object) == "Service" && json::text(&object, &["spec", "clusterIP"]).is_empty() {
        json::remove(&mut object, &["spec", "clusterIP"]);
    }
    object
}

/// Returns the object without `status` and server-managed metadata, so that a dry-run result can be compared with the
/// live object.
#[must_use]
pub fn stable(object: &Value) -> Value {
    let mut stable = object.clone();
    if let Value::Object(map) = &mut stable {
        map.remove("status");
    }
    strip_metadata(&mut stable);
    stable
}

/// Fields of `metadata` that only the API server writes.
const SERVER_METADATA: [&str; 8] = [
    "managedFields",
    "resourceVersion",
    "uid",
    "generation",
    "creationTimestamp",
    "selfLink",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
];

fn strip_metadata(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        for field in SERVER_METADATA {
            metadata.remove(field);
        }
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.remove(LAST_APPLIED_ANNOTATION);
            annotations.remove(manifest::APPLIED_ANNOTATION);
        }
    }
}

/// Gives the null labels of selectors the empty value, as server-side apply does, and returns their JSON pointers. Without the
/// label, a selector would match more objects. Pod templates follow, so that a Service still selects its Pods.
pub(crate) fn fill_null_labels(object: &mut Value) -> Vec<String> {
    let mut found = Vec::new();
    if let Value::Object(fields) = &*object {
        // A Job's template is immutable, and no selector in Git needs its labels.
        let has_template = manifest::kind(object) != "Job";
        // In a custom resource, a `selector` of strings can also be a structure.
        let is_built_in = !kinds::is_custom_group(manifest::group_version(object).0);
        for (name, value) in fields.iter().filter(|(name, _)| !matches!(name.as_str(), "metadata" | "status")) {
            find_null_labels(value, &mut vec![Step::Field(name)], (has_template, is_built_in), &mut found);
        }
    }
    for pointer in &found {
        if let Some(label) = object.pointer_mut(pointer) {
            *label = Value::from("");
        }
    }
    found
}

/// One step of the path to a value.
enum Step<'a> {
    Field(&'a str),
    Index(usize),
}

fn find_null_labels<'a>(
    value: &'a Value,
    path: &mut Vec<Step<'a>>,
    (has_template, is_built_in): (bool, bool),
    found: &mut Vec<String>,
) {
    let is_null_label = |map: &Map<String, Value>, name: &str| match path.as_slice() {
        [.., Step::Field("matchLabels")] | [.., Step::Field("workloadSelector"), Step::Field("labels")] => true,
        [.., Step::Field("template"), Step::Field("metadata"), Step::Field("labels")] => has_template,
        // These are either maps of labels, or structures.
        [.., Step::Field("selector")] if !is_built_in => false,
        [.., Step::Field("selector" | "nodeSelector")] => {
            !matches!(name, "matchLabels" | "matchExpressions" | "nodeSelectorTerms")
                && map.values().all(|value| value.is_null() || value.is_string())
        }
        _ => false,
    };
    if let Value::Object(map) = value {
        for (name, _) in map.iter().filter(|(name, value)| value.is_null() && is_null_label(map, name)) {
            let steps = path.iter().map(|step| match step {
                Step::Field(name) => pointer_step(name),
                Step::Index(index) => index.to_string(),
            });
            found.push(format!("/{}/{}", Vec::from_iter(steps).join("/"), pointer_step(name)));
        }
    }
    let fields = value.as_object().into_iter().flatten().filter(|(name, _)| !HELM_VALUES.contains(&name.as_str()));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(index, item)| (Step::Index(index), item));
    for (step, inner) in fields.map(|(name, inner)| (Step::Field(name), inner)).chain(items) {
        if path.len() < DEPTH_MAX && (inner.is_object() || inner.is_array()) {
            path.push(step);
            find_null_labels(inner, path, (has_template, is_built_in), found);
            path.pop();
        }
    }
}

/// Escapes a key as one step of a JSON pointer.
pub(crate) fn pointer_step(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// Removes null fields recursively. As with kubectl, null in a manifest means "not set". In Helm values it removes a
/// chart's default, so it stays.
fn drop_nulls(value: &mut Value, depth: usize) {
    if depth > DEPTH_MAX {
        return;
    }
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            let fields =
                map.iter_mut().filter(|(name, value)| !(HELM_VALUES.contains(&name.as_str()) && value.is_object()));
            fields.for_each(|(_, value)| drop_nulls(value, depth + 1));
        }
        Value::Array(items) => items.iter_mut().for_each(|value| drop_nulls(value, depth + 1)),
        _ => {}
    }
}

/// The fields with Helm values in the resources of Argo CD, and of Flux and most operators.
const HELM_VALUES: [&str; 2] = ["valuesObject", "values"];

/// The maximum nesting depth that is normalized and compared field by field. No Kubernetes type is nested this deeply.
pub(crate) const DEPTH_MAX: usize = 100;

fn fold_string_data(secret: &mut Value) {
    let Some(Value::Object(texts)) = json::remove(secret, &["stringData"]) else { return };
    if !secret.get("data").is_some_and(Value::is_object) {
        json::set(secret, &["data"], Value::Object(Map::new()));
    }
    for (key, text) in texts {
        let text = text.as_str().map_or_else(|| text.to_string(), str::to_owned);
        json::set(secret, &["data", &key], Value::from(STANDARD.encode(text)));
    }
}

/// Decodes base64 and ignores line breaks, as Go does.
#[must_use]
pub(crate) fn base64_bytes(text: &str) -> Option<Vec<u8>> {
    let text: String = text.chars().filter(|character| !matches!(character, '\r' | '\n')).collect();
    STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn string_data_wins_over_data() {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "creationTimestamp": null},
            "data": {"a": "b2xk", "b": "Yg=="}, "stringData": {"a": "new"}, "status": {}});
        let expected = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"},
            "data": {"a": "bmV3", "b": "Yg=="}});
        assert_eq!(desired(&secret), expected);
    }

    #[test]
    fn base64_ignores_line_breaks() {
        assert_eq!(base64_bytes("aGVs\nbG8=\n"), base64_bytes("aGVsbG8="));
        assert_eq!(base64_bytes("not base64!"), None);
    }
}
