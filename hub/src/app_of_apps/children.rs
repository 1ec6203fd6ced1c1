//! Presents an object to its parent's reconciler, so that the parent waits neither for itself nor for a child that nothing
//! will sync, and never deletes the settings that are not in Git.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_decide::{
    settings::quotas::StoredContent,
    status::blockers::{AwaitedReceiver, receiver_of_deletion},
};
use windlass_engine::{
    health::AWAITED_ANNOTATION,
    hook::{self, Role},
    order::Phase,
    prune::AWAITS_RECEIVER_ANNOTATION,
};
use windlass_formats::json as fields;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State,
    app_of_apps::{self, AwaitedChildren},
};
use windlass_model::{
    ids::NamespacedName,
    manifest,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

/// The annotations that make the reconciler keep an object when its manifest or its parent is removed.
const KEPT: [(&str, &str); 2] =
    [("helm.sh/resource-policy", "keep"), ("argocd.argoproj.io/compare-options", "IgnoreExtraneous")];

/// Returns whether an object has settings that are not in Git, such as passwords or the trusted projects.
pub(super) fn is_permanent(state: &State, key: &ObjectKey) -> bool {
    let name = key.name.name.as_str();
    is_setting(state, key)
        && if key.kind == Kind::Secret {
            app_of_apps::SETTINGS_SECRETS.contains(&name)
        } else {
            name == SETTINGS_CONFIG_MAP
        }
}

pub(super) fn is_setting(state: &State, key: &ObjectKey) -> bool {
    matches!(key.kind, Kind::ConfigMap | Kind::Secret)
        && key.name.namespace == state.control_namespace()
        && app_of_apps::HUB_SETTINGS.contains(&key.name.name.as_str())
}

/// Makes a setting that is a sync hook an ordinary resource. Each run of a hook would delete the values that are not in Git.
pub(super) fn unhook_setting(object: &mut Value) {
    let is_synced = |phase: &Phase| matches!(phase, Phase::PreSync | Phase::Sync | Phase::PostSync);
    if matches!(manifest::kind(object), "ConfigMap" | "Secret")
        && app_of_apps::HUB_SETTINGS.contains(&manifest::name(object))
        && matches!(hook::role(&*object), Role::Hook(phases) if phases.iter().any(is_synced))
    {
        for annotation in [hook::HOOK_ANNOTATION, "helm.sh/hook"] {
            fields::remove(object, &["metadata", "annotations", annotation]);
        }
    }
}

/// Returns a live object as the reconciler of `parent` should see it.
pub(super) fn as_seen_by(
    state: &State,
    (parent, awaited): (&NamespacedName, AwaitedChildren),
    key: &ObjectKey,
    mut object: Arc<Value>,
) -> Arc<Value> {
    if is_permanent(state, key) {
        // An `argocd-cm` that has left Git still grants access, so the parent stays OutOfSync.
        for (annotation, value) in KEPT.into_iter().take(if key.kind == Kind::Secret { 2 } else { 1 }) {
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

/// Marks a deleted child whose deletion waits for a broken receiver, so that its parent stays Synced. Returns whether
/// that can begin without a change of the child, which must then be polled.
pub(super) fn mark_receiver_wait(
    state: &State,
    content: &dyn StoredContent,
    key: &ObjectKey,
    object: &mut Arc<Value>,
) -> bool {
    let Some(record) = state.object(key).filter(|record| record.deleting) else { return false };
    let wait = |key: &ObjectKey, record: &ObjectRecord| receiver_of_deletion(state, content, (&key.name, record));
    let awaited = if key.kind == Kind::ApplicationSet {
        let owned = state.applications_owned_by(&record.uid, &key.name.namespace);
        let mut is_stalled = owned.map(|(key, record)| wait(key, record) == Some(AwaitedReceiver::Stalled));
        let first = is_stalled.next();
        first.map(|first| first && is_stalled.all(|it| it))
    } else {
        wait(key, record).filter(|_| key.kind == Kind::Application).map(|it| it == AwaitedReceiver::Stalled)
    };
    if awaited == Some(true) {
        fields::set(Arc::make_mut(object), &["metadata", "annotations", AWAITS_RECEIVER_ANNOTATION], json!("true"));
    }
    awaited == Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_never_a_sync_hook() {
        for (annotation, phase) in [("helm.sh/hook", "pre-install,pre-upgrade"), (hook::HOOK_ANNOTATION, "PostSync")] {
            for (name, is_resource) in [("argocd-secret", true), ("repository", false)] {
                let mut secret =
                    json!({"kind": "Secret", "metadata": {"name": name, "annotations": {annotation: phase}}});
                unhook_setting(&mut secret);
                assert_eq!(hook::role(&secret) == Role::Resource, is_resource, "{secret}");
            }
        }
    }
}
