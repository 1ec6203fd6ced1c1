//! Determines which Application owns a live object.
//!
//! Ownership comes from the tracking annotation, which is valid only if it names the object that carries it. If the
//! annotation was removed, the UID in the inventory is used instead, unless the object has a controller. The owner label
//! is never evidence of ownership.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::manifest::{
    APPLIED_ANNOTATION, HOOK_RUN_ANNOTATION, OWNER_LABEL, ResourceKey, TRACKING_ANNOTATION,
};

use crate::metadata::Metadata;

/// The prefix of all Windlass finalizers.
const OWN_FINALIZERS: &str = "windlass.io/";

/// The Application that manages a live object, relative to the Application being reconciled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    Ours,
    /// Another Application, identified by its tracking name.
    Other(String),
    /// No Application tracks the object.
    Nobody,
}

/// Returns the Application named in the object's tracking annotation. Returns `None` if the annotation is missing or
/// refers to a different object.
///
/// For cluster-scoped objects any namespace is accepted, because Argo CD writes the destination namespace there.
#[must_use]
pub fn tracked_by(live: &impl Metadata) -> Option<&str> {
    application_of_tracking_id(live.control_annotation(TRACKING_ANNOTATION)?, &live.key())
}

/// Returns the Application name from a tracking ID, if the ID refers to the object with this key.
#[must_use]
pub fn application_of_tracking_id<'a>(tracking: &'a str, key: &ResourceKey) -> Option<&'a str> {
    let mut parts = tracking.splitn(3, ':');
    let (application, kind, name) = (parts.next()?, parts.next()?, parts.next()?);
    let (group, kind) = kind.split_once('/')?;
    let (namespace, name) = name.split_once('/')?;
    let same = group == key.group && kind == key.kind && name == key.name;
    let same_namespace = key.namespace.is_empty() || namespace == key.namespace;
    (same && same_namespace && !application.is_empty()).then_some(application)
}

/// Returns the owner of a live object. As in Argo CD, a user detaches an object by removing its tracking annotation.
#[must_use]
pub fn owner(live: &impl Metadata, tracking_name: &str) -> Owner {
    match tracked_by(live) {
        Some(name) if name == tracking_name => Owner::Ours,
        Some(name) => Owner::Other(name.to_owned()),
        None => Owner::Nobody,
    }
}

/// Returns `metadata.uid`, or "" if it is not set.
#[must_use]
pub fn uid(live: &impl Metadata) -> &str {
    live.uid()
}

/// Returns whether the object has a controller, as a Pod has its ReplicaSet. Such objects are never pruned directly.
#[must_use]
pub fn is_controlled(live: &impl Metadata) -> bool {
    live.is_controlled()
}

/// Returns whether the object has a deletion timestamp.
#[must_use]
pub fn is_terminating(live: &impl Metadata) -> bool {
    live.is_terminating()
}

/// Returns the merge patch that removes the tracking annotation, owner label and Windlass finalizers. The patch fails
/// if the object has changed since it was read. Returns `None` if another Application now tracks the object.
#[must_use]
pub fn untracking_patch(live: &Value, application: &str) -> Option<Value> {
    if tracked_by(live).is_some_and(|tracker| tracker != application) {
        return None;
    }
    let mut metadata = json!({
        "uid": json::text(live, &["metadata", "uid"]),
        "resourceVersion": json::text(live, &["metadata", "resourceVersion"]),
        "annotations": {TRACKING_ANNOTATION: null, APPLIED_ANNOTATION: null, HOOK_RUN_ANNOTATION: null},
        "labels": {OWNER_LABEL: null},
    });
    if let Some(Value::Array(finalizers)) = json::at(live, &["metadata", "finalizers"]) {
        let kept: Vec<&Value> = finalizers
            .iter()
            .filter(|finalizer| !finalizer.as_str().unwrap_or_default().starts_with(OWN_FINALIZERS))
            .collect();
        if kept.len() < finalizers.len() {
            json::set(&mut metadata, &["finalizers"], json!(kept));
        }
    }
    Some(json!({"metadata": metadata}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untracking_keeps_foreign_finalizers() {
        let live = json!({"metadata": {"uid": "u", "resourceVersion": "7", "finalizers": ["a/b", "windlass.io/hook"]}});
        let patch = untracking_patch(&live, "shop").unwrap();
        assert_eq!(patch["metadata"]["finalizers"], json!(["a/b"]));
        assert_eq!(patch["metadata"]["labels"], json!({OWNER_LABEL: null}));
        let live = json!({"metadata": {"uid": "u", "finalizers": ["a/b"]}});
        assert!(untracking_patch(&live, "shop").unwrap()["metadata"].get("finalizers").is_none());
    }

    #[test]
    fn an_object_tracked_by_another_application_is_not_untracked() {
        let live = tracked("new:/ConfigMap:n/a");
        assert_eq!(untracking_patch(&live, "old"), None);
        assert!(untracking_patch(&live, "new").is_some());
    }

    fn tracked(id: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "namespace": "n", "uid": "1",
            "annotations": {TRACKING_ANNOTATION: id}}})
    }

    #[test]
    fn tracking_must_name_its_own_object() {
        assert_eq!(owner(&tracked("shop:/ConfigMap:n/a"), "shop"), Owner::Ours);
        assert_eq!(owner(&tracked("other:/ConfigMap:n/a"), "shop"), Owner::Other("other".to_owned()));
        assert_eq!(owner(&tracked("shop:/ConfigMap:n/b"), "shop"), Owner::Nobody);
        assert_eq!(owner(&tracked("nonsense"), "shop"), Owner::Nobody);
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "system:x",
            "annotations": {TRACKING_ANNOTATION: "shop:rbac.authorization.k8s.io/ClusterRole:default/system:x"}}});
        assert_eq!(tracked_by(&role), Some("shop"));
    }

    #[test]
    fn controlled_objects_are_recognised() {
        assert!(is_controlled(&json!({"metadata": {"ownerReferences": [{"controller": true}]}})));
        assert!(!is_controlled(&json!({"metadata": {"ownerReferences": [{"kind": "Deployment"}]}})));
        assert!(is_terminating(&json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})));
    }
}
