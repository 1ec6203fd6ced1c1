//! The destination namespace that `CreateNamespace=true` creates, and its `managedNamespaceMetadata`.

use serde_json::{Value, json};
use windlass_formats::json::at;
use windlass_model::manifest::{self, ResourceKey};
use windlass_protocol::message::Assignment;

use super::{compare::Comparison, view::View};

/// The destination namespace that `CreateNamespace=true` creates.
pub(crate) struct NewNamespace<'a> {
    pub(crate) name: &'a str,
    pub(crate) labels: &'a [(String, String)],
    pub(crate) annotations: &'a [(String, String)],
    /// The error if the project does not permit Namespaces, the same as for a Namespace manifest in Git.
    pub(crate) denied: Option<String>,
}

impl<'a> NewNamespace<'a> {
    /// Returns the destination namespace to create for `CreateNamespace=true`.
    pub(crate) fn of(assignment: &'a Assignment) -> Self {
        let policy = &assignment.policy;
        Self {
            name: &assignment.namespace,
            labels: &policy.namespace_labels,
            annotations: &policy.namespace_annotations,
            denied: policy.permitted.check_key(&key(&assignment.namespace)).err().map(|denial| denial.to_string()),
        }
    }

    /// Returns the object to apply, with the metadata that the Application specifies.
    pub(crate) fn object(&self) -> Value {
        let mut object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name}});
        for (field, pairs) in [("labels", self.labels), ("annotations", self.annotations)] {
            for (key, value) in pairs {
                windlass_formats::json::set(&mut object, &["metadata", field, key], Value::from(value.as_str()));
            }
        }
        object
    }
}

/// Returns the resource key of a Namespace.
pub(crate) fn key(name: &str) -> ResourceKey {
    ResourceKey { kind: "Namespace".to_owned(), name: name.to_owned(), ..ResourceKey::default() }
}

/// Returns whether the namespace created by `CreateNamespace=true` differs from `managedNamespaceMetadata`. A
/// Namespace manifest in the bundle takes precedence.
pub(crate) fn differs(view: View<'_>, comparison: &Comparison) -> bool {
    let policy = &view.inputs.assignment.policy;
    let key = key(&view.inputs.assignment.namespace);
    if comparison.desires(&key) {
        return false;
    }
    let live = view.cache.object(&key).filter(|_| view.inputs.creates_namespace() && !view.cache.is_others(&key));
    live.is_some_and(|live| !has_metadata(&live.parse(), &policy.namespace_labels, &policy.namespace_annotations))
}

/// Returns whether a live namespace has exactly the labels and annotations of `managedNamespaceMetadata`, with none
/// left over from an earlier version.
pub(crate) fn has_metadata(live: &Value, labels: &[(String, String)], annotations: &[(String, String)]) -> bool {
    let entries = at(live, &["metadata", "managedFields"]).and_then(Value::as_array);
    let ours = |entry: &&Value| windlass_formats::json::text(entry, &["manager"]) == manifest::FIELD_MANAGER;
    // Tracking metadata may remain from when the Namespace was a manifest in the bundle.
    let is_mark =
        |key: &str| [manifest::TRACKING_ANNOTATION, manifest::APPLIED_ANNOTATION, manifest::OWNER_LABEL].contains(&key);
    let has_obsolete_keys = |field: &str, wanted: &[(String, String)]| {
        let set = entries
            .into_iter()
            .flatten()
            .filter(ours)
            .filter_map(|entry| at(entry, &["fieldsV1", "f:metadata", field]));
        let mut keys =
            set.filter_map(Value::as_object).flat_map(|fields| fields.keys()).filter_map(|key| key.strip_prefix("f:"));
        keys.any(|key| !is_mark(key) && !wanted.iter().any(|(name, _)| name == key))
    };
    if has_obsolete_keys("f:labels", labels) || has_obsolete_keys("f:annotations", annotations) {
        return false;
    }
    let has = |field: &str, wanted: &[(String, String)]| {
        wanted
            .iter()
            .all(|(key, value)| at(live, &["metadata", field, key]).and_then(Value::as_str) == Some(value.as_str()))
    };
    has("labels", labels) && has("annotations", annotations)
}
