//! The deliberate exceptions: all ways in which Windlass may differ from a plain server-side apply.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::server::text;

/// The only fields in which Windlass's object may differ from the oracle's.
const IGNORED_FIELDS: [&str; 24] = [
    // Windlass's marks, and the owner of a generated Application.
    "/metadata/annotations/argocd.argoproj.io~1tracking-id",
    "/metadata/annotations/windlass.io~1administrator-spec",
    "/metadata/annotations/windlass.io~1applied",
    "/metadata/annotations/windlass.io~1generators",
    "/metadata/annotations/windlass.io~1parent",
    "/metadata/annotations/windlass.io~1parent-project",
    "/metadata/labels/windlass.io~1owner",
    "/metadata/ownerReferences",
    // The identity and history of one object. The items of a list lack their type.
    "/apiVersion",
    "/kind",
    "/metadata/name",
    "/metadata/namespace",
    "/metadata/uid",
    "/metadata/resourceVersion",
    "/metadata/generation",
    "/metadata/creationTimestamp",
    "/metadata/managedFields",
    // The values that the API server allocates. So is the `nodePort` of each port.
    "/spec/clusterIP",
    "/spec/clusterIPs",
    "/spec/healthCheckNodePort",
    // The fields that controllers and kubectl write.
    "/status",
    "/metadata/annotations/deployment.kubernetes.io~1revision",
    "/metadata/annotations/deprecated.daemonset.template.generation",
    "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration",
];

/// Returns the manifest that the oracle applies.
///
/// - A null field is not set, as in an update with `kubectl apply`. A server-side apply would store some nulls.
///   A null in Helm values stays, because it removes a default of the chart.
/// - A Secret's `stringData` is part of its `data`. A server-side apply would never remove such a key.
/// - An empty `clusterIP` is not set. The API server treats both alike.
pub(super) fn as_applied(manifest: &Value) -> Value {
    let mut manifest = without_nulls(manifest, &["valuesObject"]);
    if let Some(Value::Object(texts)) = manifest.as_object_mut().and_then(|fields| fields.remove("stringData")) {
        texts.iter().for_each(|(key, value)| manifest["data"][key] = json!(STANDARD.encode(text(value))));
    }
    if manifest["spec"]["clusterIP"] == "" {
        remove(&mut manifest, "/spec/clusterIP");
    }
    remove_empty_metadata(&mut manifest);
    manifest
}

/// Returns an Application as a template generates it. As in Argo CD, that drops the nulls in Helm values too.
pub(super) fn as_generated(application: &Value) -> Value {
    without_nulls(application, &[])
}

/// Returns an object without the [`IGNORED_FIELDS`].
pub(super) fn comparable(mut object: Value) -> Value {
    let is_headless = object["spec"]["clusterIP"] == "None";
    for pointer in IGNORED_FIELDS.into_iter().filter(|pointer| !(is_headless && pointer.starts_with("/spec/clusterIP")))
    {
        remove(&mut object, pointer);
    }
    for index in 0..object["spec"]["ports"].as_array().map_or(0, Vec::len) {
        remove(&mut object, &format!("/spec/ports/{index}/nodePort"));
    }
    remove_empty_metadata(&mut object);
    object
}

/// Returns whether an object is OutOfSync after every write: it stays headless, or the API server has dropped a value of its manifest.
pub(super) fn stays_out_of_sync(manifest: &Value, object: &Value) -> bool {
    let manifest = comparable(as_applied(manifest));
    (object["spec"]["clusterIP"] == "None" && manifest["spec"]["clusterIP"] != "None") || lacks_value(&manifest, object)
}

fn lacks_value(manifest: &Value, object: &Value) -> bool {
    match manifest {
        Value::Object(fields) => fields.iter().any(|(name, value)| lacks_value(value, &object[name])),
        Value::Array(items) => items.iter().enumerate().any(|(index, item)| lacks_value(item, &object[index])),
        value => object.is_null() && ![json!(null), json!(""), json!(0), json!(false)].contains(value),
    }
}

fn remove(object: &mut Value, pointer: &str) {
    let (parent, field) = pointer.rsplit_once('/').unwrap_or_default();
    if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
        fields.remove(&field.replace("~1", "/"));
    }
}

/// Removes empty labels and annotations, to which Windlass adds its marks.
fn remove_empty_metadata(object: &mut Value) {
    for pointer in ["/metadata/labels", "/metadata/annotations"] {
        if object.pointer(pointer).and_then(Value::as_object).is_some_and(serde_json::Map::is_empty) {
            remove(object, pointer);
        }
    }
}

/// Removes null fields, except below the `exempt` ones.
fn without_nulls(value: &Value, exempt: &[&str]) -> Value {
    match value {
        Value::Object(fields) => {
            let kept =
                |name: &str, it: &Value| if exempt.contains(&name) { it.clone() } else { without_nulls(it, exempt) };
            fields.iter().filter(|(_, it)| !it.is_null()).map(|(name, it)| (name.clone(), kept(name, it))).collect()
        }
        Value::Array(items) => items.iter().map(|item| without_nulls(item, exempt)).collect(),
        other => other.clone(),
    }
}
