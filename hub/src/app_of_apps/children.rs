//! Presents an object to its parent's reconciler, so that the parent waits neither for itself nor for a child that nothing
//! will sync, and never deletes a Secret with the hub's settings.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_engine::health::AWAITED_ANNOTATION;
use windlass_formats::json as fields;
use windlass_hub_core::{
    ObjectKey, State,
    app_of_apps::{self, AwaitedChildren},
};
use windlass_model::{ids::NamespacedName, resource::Kind};

/// The annotations that make the reconciler keep an object when its manifest or its parent is removed.
const KEPT: [(&str, &str); 2] =
    [("helm.sh/resource-policy", "keep"), ("argocd.argoproj.io/compare-options", "IgnoreExtraneous")];

/// Returns a live object as the reconciler of `parent` should see it.
pub(super) fn as_seen_by(
    state: &State,
    (parent, awaited): (&NamespacedName, AwaitedChildren),
    key: &ObjectKey,
    mut object: Arc<Value>,
) -> Arc<Value> {
    if app_of_apps::SETTINGS_SECRETS.iter().any(|name| *key == state.control_key(Kind::Secret, *name)) {
        for (annotation, value) in KEPT {
            fields::set(Arc::make_mut(&mut object), &["metadata", "annotations", annotation], json!(value));
        }
    }
    let Some(record) = state.object(key).filter(|_| key.kind == Kind::Application) else { return object };
    let mark = if app_of_apps::is_back_edge(state, parent, key) {
        // A prune waits until the other children have a sync status.
        fields::set(Arc::make_mut(&mut object), &["status"], json!({"sync": {"status": "Synced"}}));
        "ignored"
    } else if awaited == AwaitedChildren::None {
        "ignored"
    } else if app_of_apps::is_awaited(state, awaited, &key.name, record) {
        return object;
    } else {
        "false"
    };
    fields::set(Arc::make_mut(&mut object), &["metadata", "annotations", AWAITED_ANNOTATION], json!(mark));
    object
}
