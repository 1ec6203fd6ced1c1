//! The default values that the API server sets for fields that a manifest omits.
//!
//! A tool that creates or replaces an object also owns the defaulted fields, so ownership cannot distinguish them from
//! fields that were removed from Git. A field with its default value is not a difference, because removing it would only
//! restore the default.

use std::sync::LazyLock;

use serde_json::{Map, Value};
use windlass_model::manifest;

use super::walk::PathSegment;

/// The API server's default values for one kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defaults(Option<&'static Value>);

impl Defaults {
    pub(super) fn of(object: &Value) -> Self {
        let (group, _) = manifest::group_version(object);
        let kind = manifest::kind(object);
        Self(if group.is_empty() { TABLE.get(kind) } else { TABLE.get(format!("{group}/{kind}")) })
    }

    /// Returns whether the live field at `path` has its default value. `beside` is the map that contains the field.
    pub(super) fn has(self, path: &[PathSegment<'_>], value: &Value, beside: &Map<String, Value>) -> bool {
        let Some(mut place) = self.0 else { return false };
        let Some(PathSegment::Key(field)) = path.last() else { return false };
        if depends(field, beside).is_some_and(|default| default == *value) {
            return true;
        }
        for step in path {
            let next = match step {
                PathSegment::Key("template") => TABLE.get("Pod"),
                PathSegment::Key("jobTemplate") => TABLE.get("batch/Job"),
                PathSegment::Key("initContainers" | "ephemeralContainers") => place.get("containers"),
                PathSegment::Key("readinessProbe" | "startupProbe") => place.get("livenessProbe"),
                PathSegment::Key(key) => place.get(key),
                PathSegment::Index(_) => place.get(0),
            };
            let Some(next) = next else { return false };
            place = next;
        }
        // Null in the table matches any value, because the API server generates it.
        place.is_null() || place == value
    }
}

/// Returns the default of a field if it depends on sibling fields, such as `targetPort` on `port`.
fn depends(field: &str, beside: &Map<String, Value>) -> Option<Value> {
    let text = |key: &str| beside.get(key).and_then(Value::as_str);
    match field {
        "serviceAccount" => beside.get("serviceAccountName").cloned(),
        "targetPort" => beside.get("port").cloned(),
        "imagePullPolicy" => Some(Value::from(if is_latest(text("image")?) { "Always" } else { "IfNotPresent" })),
        "policyTypes" => {
            let has_egress = beside.get("egress").and_then(Value::as_array).is_some_and(|rules| !rules.is_empty());
            Some(if has_egress { Value::from(vec!["Ingress", "Egress"]) } else { Value::from(vec!["Ingress"]) })
        }
        "listKind" => Some(Value::from(format!("{}List", text("kind")?))),
        "singular" => Some(Value::from(text("kind")?.to_lowercase())),
        _ => None,
    }
}

/// Returns whether an image uses the tag `latest`, explicitly or because it has neither a tag nor a digest.
fn is_latest(image: &str) -> bool {
    let (name, is_bare) = image.split_once('@').map_or((image, true), |(name, _)| (name, false));
    let last = name.rsplit('/').next().unwrap_or(name);
    last.split_once(':').map_or(is_bare, |(_, tag)| tag == "latest")
}

/// The defaults of Kubernetes 1.36 by group and kind, structured like the objects. The single element of a list applies
/// to all elements.
static TABLE: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("defaults.json")).expect("defaults.json is valid JSON, which the tests verify")
});
