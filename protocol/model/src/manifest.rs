//! Helpers for Kubernetes objects in JSON form: resource keys and commonly used fields.
//!
//! Manifests are JSON values with sorted keys. This module does no schema validation and never contacts a cluster.

pub mod kinds;

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

/// The annotation with which the hub records where a manifest for `in-cluster` is applied. It is never applied itself.
pub const ROUTE_ANNOTATION: &str = "windlass.io/route";
/// Argo CD's tracking annotation, which names the Application that applied a resource.
pub const TRACKING_ANNOTATION: &str = "argocd.argoproj.io/tracking-id";
/// The annotation with which an agent records the manifest that it last applied to an object.
pub const APPLIED_ANNOTATION: &str = "windlass.io/applied";
/// The annotation that identifies the sync attempt that created a hook. After a restart, the agent uses it to tell its
/// current hook from an older one.
pub const HOOK_RUN_ANNOTATION: &str = "windlass.io/hook-run";
/// The annotation with which a new resource names the old ones whose data it may replace with an empty copy.
pub const REPLACES_ANNOTATION: &str = "windlass.io/replaces";
/// The label that lets agents filter their watches cheaply. It never proves that an Application owns a resource.
pub const OWNER_LABEL: &str = "windlass.io/owner";
/// The group and kind of the objects that stand for the agent's sync waves in the hub's sync of a parent.
pub const WAVE_KIND: (&str, &str) = ("windlass.io", "Part");
/// The field manager name that Windlass uses for server-side apply.
pub const FIELD_MANAGER: &str = "windlass";

/// Identifies a resource in a cluster by group, kind, namespace and name, independent of the API version.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "the comparison has the same results as a derived one")]
pub struct ResourceKey {
    /// API group; empty for the core group.
    pub group: String,
    /// Kind, as in the manifest.
    pub kind: String,
    /// The namespace. Empty for cluster-scoped resources.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

crate::order_by_names!(ResourceKey: group, kind, namespace, name);

impl ResourceKey {
    /// Returns the key of a manifest. A missing namespace stays empty.
    #[must_use]
    pub fn of(manifest: &Value) -> Self {
        let (group, _) = group_version(manifest);
        Self {
            group: group.to_owned(),
            kind: kind(manifest).to_owned(),
            namespace: namespace(manifest).to_owned(),
            name: name(manifest).to_owned(),
        }
    }

    /// Parses `GROUP:KIND:NAME` or `GROUP:KIND:NAMESPACE/NAME`, without wildcards. A name can contain colons.
    #[must_use]
    pub fn from_selector(selector: &str) -> Option<Self> {
        let (group, rest) = selector.split_once(':')?;
        let (kind, rest) = rest.split_once(':')?;
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        if kind.is_empty() || name.is_empty() || selector.contains(['*', '!']) {
            return None;
        }
        let [group, kind, namespace, name] = [group, kind, namespace, name].map(str::to_owned);
        Some(Self { group, kind, namespace, name })
    }

    /// Returns the text that [`Self::from_selector`] parses.
    #[must_use]
    pub fn selector(&self) -> String {
        let Self { group, kind, namespace, name } = self;
        format!("{group}:{kind}:{namespace}{}{name}", if namespace.is_empty() { "" } else { "/" })
    }

    /// Returns whether this selector names `key`. Without a namespace, it does so in every namespace.
    #[must_use]
    pub fn selects(&self, key: &Self) -> bool {
        (&self.group, &self.kind, &self.name) == (&key.group, &key.kind, &key.name)
            && (self.namespace.is_empty() || self.namespace == key.namespace)
    }

    /// Returns the value of Argo CD's tracking annotation for this resource: `<app>:<group>/<Kind>:<ns>/<name>`.
    #[must_use]
    pub fn tracking_id(&self, application: &str) -> String {
        format!("{application}:{}/{}:{}/{}", self.group, self.kind, self.namespace, self.name)
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, kind, namespace, name } = self;
        if !group.is_empty() {
            write!(f, "{group}/")?;
        }
        write!(f, "{kind} ")?;
        if !namespace.is_empty() {
            write!(f, "{namespace}/")?;
        }
        f.write_str(name)
    }
}

/// Returns `kind`, or `""` if it is missing.
#[must_use]
pub fn kind(manifest: &Value) -> &str {
    json::text(manifest, &["kind"])
}

/// Returns `metadata.name`, or `""` if it is missing.
#[must_use]
pub fn name(manifest: &Value) -> &str {
    json::text(manifest, &["metadata", "name"])
}

/// Returns `metadata.namespace`, or `""` if it is missing.
#[must_use]
pub fn namespace(manifest: &Value) -> &str {
    json::text(manifest, &["metadata", "namespace"])
}

/// Returns `apiVersion`, or `""` if it is missing.
#[must_use]
pub fn api_version(manifest: &Value) -> &str {
    json::text(manifest, &["apiVersion"])
}

/// Splits `apiVersion` into group and version. The core group is `""`.
#[must_use]
pub fn group_version(manifest: &Value) -> (&str, &str) {
    let api_version = api_version(manifest);
    api_version.split_once('/').unwrap_or(("", api_version))
}

/// Returns the value of an annotation, if it exists and is a string.
#[must_use]
pub fn annotation<'a>(manifest: &'a Value, key: &str) -> Option<&'a str> {
    json::at(manifest, &["metadata", "annotations", key])?.as_str()
}

/// Returns the value of a label, if it exists and is a string.
#[must_use]
pub fn label<'a>(manifest: &'a Value, key: &str) -> Option<&'a str> {
    json::at(manifest, &["metadata", "labels", key])?.as_str()
}

/// Returns whether a comma-separated annotation, such as `argocd.argoproj.io/sync-options`, contains `entry`.
#[must_use]
pub fn annotation_has(manifest: &Value, key: &str, entry: &str) -> bool {
    annotation(manifest, key).is_some_and(|list| list.split(',').any(|item| item.trim() == entry))
}

/// Returns the entries of `metadata.finalizers`.
#[must_use]
pub fn finalizers(manifest: &Value) -> Vec<&str> {
    let list = json::at(manifest, &["metadata", "finalizers"]).and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Sets `metadata.finalizers`, or removes the field if the list is empty.
pub fn set_finalizers(manifest: &mut Value, finalizers: Vec<String>) {
    if finalizers.is_empty() {
        json::remove(manifest, &["metadata", "finalizers"]);
    } else {
        json::set(manifest, &["metadata", "finalizers"], Value::from(finalizers));
    }
}

/// The maximum number of images in an Application's `status.summary`.
const IMAGES_MAX: usize = 100;

/// Returns the sorted, distinct container images of all pods and pod templates, for an Application's `status.summary`.
#[must_use]
pub fn images<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Vec<String> {
    const PODS: [&[&str]; 3] =
        [&["spec", "template", "spec"], &["spec"], &["spec", "jobTemplate", "spec", "template", "spec"]];
    let pods = objects.into_iter().flat_map(|object| PODS.iter().filter_map(|path| json::at(object, path)));
    let lists = pods.flat_map(|pod| ["containers", "initContainers"].map(|list| pod.get(list)));
    let containers = lists.filter_map(|list| list?.as_array()).flatten();
    let images: BTreeSet<&str> = containers.filter_map(|container| container.get("image")?.as_str()).collect();
    images.into_iter().take(IMAGES_MAX).map(str::to_owned).collect()
}

/// Returns whether the object is a core/v1 Secret, which Windlass always encrypts at rest.
#[must_use]
pub fn is_secret(manifest: &Value) -> bool {
    kind(manifest) == "Secret" && api_version(manifest) == "v1"
}

/// Returns the field name and an error message if a Secret's `data` or `stringData` is not a map. Such a Secret must
/// not be mistaken for an empty one.
#[must_use]
pub fn malformed_secret_field(secret: &Value) -> Option<(&'static str, String)> {
    let is_misshapen = |field: &&str| secret.get(*field).is_some_and(|values| !values.is_object() && !values.is_null());
    let field = ["stringData", "data"].into_iter().find(is_misshapen).filter(|_| is_secret(secret))?;
    Some((
        field,
        format!(
            "{field} of the Secret '{}' is not a map: write `key: value`, with a space after the colon",
            name(secret)
        ),
    ))
}

/// Hides Secret values outside the regular `data` and `stringData` maps. It masks misspelt or malformed fields and
/// removes kubectl's last-applied annotation.
pub fn drop_stray_values(secret: &mut Value) {
    json::remove(secret, &["metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"]);
    let Some(fields) = secret.as_object_mut() else { return };
    for (field, value) in fields {
        match field.as_str() {
            "apiVersion" | "kind" | "metadata" | "type" | "immutable" => {}
            "data" | "stringData" if value.is_object() || value.is_null() => {}
            _ => *value = Value::from("++++++++"),
        }
    }
}

/// Returns the canonical bytes of a manifest, from which digests are computed: compact JSON with sorted keys.
#[must_use]
pub fn canonical(manifest: &Value) -> Vec<u8> {
    manifest.to_string().into_bytes()
}

/// Whether a resource kind is namespaced or cluster-scoped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    Namespaced,
    Cluster,
}

/// Returns the scope of a built-in kind, or `None` for other kinds, which need their CRD or API discovery.
#[must_use]
pub fn scope(group: &str, kind: &str) -> Option<Scope> {
    kinds::known_scope(group, kind)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_and_tracking_ids_follow_argo() {
        let manifest =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}});
        let key = ResourceKey::of(&manifest);
        assert_eq!(key.to_string(), "apps/Deployment shop/web");
        assert_eq!(key.tracking_id("store"), "store:apps/Deployment:shop/web");
        let core = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
        assert_eq!(ResourceKey::of(&core).tracking_id("store"), "store:/Namespace:/shop");
        assert_eq!(scope("", "Namespace"), Some(Scope::Cluster));
        assert_eq!(scope("example.com", "Widget"), None);
    }
}
