//! Decides whether a REST request that deletes an Application without the parameter `cascade` deletes its resources.
//!
//! Argo CD does, and earlier Windlass versions did not. An upgrade must not make an existing script delete more, so
//! only a hub cluster that is marked as new has Argo CD's default.

use serde_json::json;
use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey, State,
    app_of_apps::PARENT_DEFAULTS_ANNOTATION,
    command::{Part, Write},
};
use windlass_model::resource::{Kind, SETTINGS_CONFIG_MAP};

/// The key of `argocd-cm` that selects the default of `cascade`.
pub const CASCADE_SETTING: &str = "windlass.cascade-by-default";
/// The annotation that `windlass-hub init` puts on the Namespace `default`. It applies if the key is absent.
pub const CASCADE_ANNOTATION: &str = "windlass.io/cascade-by-default";
const NAMESPACE: &str = "default";

/// Returns the default of `cascade`, or `None` for an upgraded hub cluster whose administrator has not chosen one.
#[must_use]
pub fn cascades_by_default(state: &State) -> Option<bool> {
    let read = |key: ObjectKey, path: &[&str]| -> Option<bool> {
        json::text(&state.object(&key)?.value(), path).trim().parse().ok()
    };
    read(state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP), &["data", CASCADE_SETTING]).or_else(|| {
        let namespace = ObjectKey::new(Kind::Namespace, "", NAMESPACE);
        read(namespace, &["metadata", "annotations", CASCADE_ANNOTATION])
    })
}

/// Returns the write that gives a new hub cluster Argo CD's default, and the newer defaults for parents.
#[must_use]
pub fn enable_cascade_by_default() -> Write {
    let metadata =
        json!({"name": NAMESPACE, "annotations": {CASCADE_ANNOTATION: "true", PARENT_DEFAULTS_ANNOTATION: "true"}});
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}).to_string();
    Write::Replace { key: ObjectKey::new(Kind::Namespace, "", NAMESPACE), part: Part::Main, body, sealed: None }
}
