//! Prepares a manifest for applying: normalizes it and adds the tracking annotation and owner label. Pod templates are
//! not changed.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    manifest::{OWNER_LABEL, ResourceKey, TRACKING_ANNOTATION},
};

use crate::normalize;

/// Returns the normalized manifest of a namespaced resource, with the tracking annotation and owner label.
#[must_use]
pub fn prepare(manifest: &Value, key: &ResourceKey, tracking_name: &str) -> Value {
    into_prepared(manifest.clone(), key, tracking_name, &key.namespace)
}

/// Returns the tracking ID to write. As in Argo CD, that of a cluster-scoped resource has the destination namespace.
pub(crate) fn tracking_id(key: &ResourceKey, tracking_name: &str, destination: &str) -> String {
    if key.namespace.is_empty() {
        ResourceKey { namespace: destination.to_owned(), ..key.clone() }.tracking_id(tracking_name)
    } else {
        key.tracking_id(tracking_name)
    }
}

/// Prepares a manifest of either scope in place; see [`prepare`]. `destination` is the Application's destination namespace.
#[must_use]
pub fn into_prepared(manifest: Value, key: &ResourceKey, tracking_name: &str, destination: &str) -> Value {
    let mut object = normalize::into_desired(manifest);
    let tracking = tracking_id(key, tracking_name, destination);
    json::set(&mut object, &["metadata", "annotations", TRACKING_ANNOTATION], Value::from(tracking));
    json::set(&mut object, &["metadata", "labels", OWNER_LABEL], Value::from(owner_label(tracking_name)));
    if key.kind == "NetworkPolicy" && key.group == "networking.k8s.io" {
        // Sending empty lists explicitly removes any rules that were added manually.
        for rules in POLICY_RULES {
            if json::at(&object, &["spec", rules]).is_none()
                && json::at(&object, &["spec"]).is_some_and(Value::is_object)
            {
                json::set(&mut object, &["spec", rules], json!([]));
            }
        }
    }
    object
}

/// The NetworkPolicy fields that list allowed traffic. A policy without rules allows none.
pub(crate) const POLICY_RULES: [&str; 2] = ["ingress", "egress"];

/// Sets `rollingUpdate` to null if the workload uses another update strategy. The API server defaulted that field for
/// the previous strategy, and rejects the combination.
pub fn clear_rolling_update(object: &mut Value) {
    let field = match windlass_model::manifest::kind(object) {
        "Deployment" => "strategy",
        "DaemonSet" | "StatefulSet" => "updateStrategy",
        _ => return,
    };
    let strategy = json::at(object, &["spec", field]);
    let kind = strategy.map(|strategy| json::text(strategy, &["type"])).unwrap_or_default();
    if !matches!(kind, "" | "RollingUpdate") && strategy.is_some_and(|strategy| strategy.get("rollingUpdate").is_none())
    {
        json::set(object, &["spec", field, "rollingUpdate"], Value::Null);
    }
}

/// Copies cluster-assigned fields from the live object if the manifest omits them. Without them, a replace would be
/// rejected or would unbind a volume from its claim.
pub fn keep_cluster_assigned_fields(object: &mut Value, live: &Value) {
    let kind = windlass_model::manifest::kind(object).to_owned();
    for (_, path) in CLUSTER_ASSIGNED_FIELDS.iter().filter(|(of, _)| *of == kind) {
        if json::at(object, path).is_none()
            && let Some(value) = json::at(live, path)
        {
            json::set(object, path, value.clone());
        }
    }
}

/// The cluster-assigned fields that a replace must include in Kubernetes 1.36, by kind. Fields that the API server
/// preserves itself, such as a Service's IP addresses, are not listed.
const CLUSTER_ASSIGNED_FIELDS: [(&str, &[&str]); 13] = [
    ("PersistentVolumeClaim", &["metadata", "annotations", "pv.kubernetes.io/bind-completed"]),
    ("PersistentVolumeClaim", &["metadata", "annotations", "pv.kubernetes.io/bound-by-controller"]),
    ("PersistentVolumeClaim", &["metadata", "annotations", "volume.kubernetes.io/selected-node"]),
    ("PersistentVolumeClaim", &["metadata", "annotations", "volume.kubernetes.io/storage-provisioner"]),
    ("PersistentVolumeClaim", &["metadata", "finalizers"]),
    ("PersistentVolumeClaim", &["spec", "volumeName"]),
    ("PersistentVolumeClaim", &["spec", "storageClassName"]),
    ("PersistentVolume", &["spec", "claimRef"]),
    ("Job", &["spec", "selector"]),
    ("Job", &["spec", "template", "metadata", "labels", "controller-uid"]),
    ("Job", &["spec", "template", "metadata", "labels", "job-name"]),
    ("Job", &["spec", "template", "metadata", "labels", "batch.kubernetes.io/controller-uid"]),
    ("Job", &["spec", "template", "metadata", "labels", "batch.kubernetes.io/job-name"]),
];

/// Returns the owner label value for an Application. This is its tracking name or, if that is not a valid label value,
/// a readable prefix followed by a digest.
#[must_use]
pub fn owner_label(tracking_name: &str) -> String {
    let alphanumeric = |character: Option<char>| character.is_some_and(|character| character.is_ascii_alphanumeric());
    let allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.');
    let valid = tracking_name.len() <= LABEL_MAX
        && tracking_name.chars().all(allowed)
        && alphanumeric(tracking_name.chars().next())
        && alphanumeric(tracking_name.chars().next_back());
    if valid {
        return tracking_name.to_owned();
    }
    let readable: String = tracking_name.chars().filter(|character| allowed(*character)).take(READABLE).collect();
    let readable = readable.trim_start_matches(|character: char| !character.is_ascii_alphanumeric());
    let digest = Digest::of(tracking_name.as_bytes()).short();
    if readable.is_empty() { digest } else { format!("{readable}-{digest}") }
}

/// The maximum length of a label value.
const LABEL_MAX: usize = 63;
/// The length of the readable prefix. With a dash and a 12-character digest, it fills a label value.
const READABLE: usize = 50;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_labels_are_valid() {
        assert_eq!(owner_label("shop"), "shop");
        assert_eq!(owner_label("team_shop"), "team_shop");
        for name in ["x".repeat(200), "-shop".to_owned(), "sh:op".to_owned(), "---".to_owned()] {
            let label = owner_label(&name);
            assert!(
                label.len() <= LABEL_MAX && label.chars().next().is_some_and(|c| c.is_ascii_alphanumeric()),
                "{label}"
            );
        }
    }

    #[test]
    fn templates_stay_as_they_are() {
        let manifest = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "n"},
            "spec": {"template": {"metadata": {"labels": {"app": "web"}}}}});
        let object = prepare(&manifest, &ResourceKey::of(&manifest), "shop");
        assert_eq!(object["metadata"]["annotations"][TRACKING_ANNOTATION], "shop:apps/Deployment:n/web");
        assert_eq!(object["metadata"]["labels"][OWNER_LABEL], "shop");
        assert_eq!(object["spec"]["template"], manifest["spec"]["template"]);
    }
}
