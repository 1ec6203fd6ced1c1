//! Detects manifests that install Argo CD itself.

use serde_json::Value;
use windlass_model::{
    argo_cd::{Component, is_controller},
    manifest,
};

use super::{
    route::{Route, namespace_of},
    settings::SKIP_ARGO_CD_SETTING,
};

/// Returns whether the manifests install Argo CD's controller in the control namespace.
pub(super) fn has_controller(manifests: &[Value], namespace: &str, control: &str) -> bool {
    manifests.iter().any(|object| is_controller(object) && namespace_of(object, namespace) == control)
}

/// Returns whether a manifest belongs to the Argo CD in the control namespace.
pub(super) fn is_component(object: &Value, namespace: &str, control: &str, has_controller: bool) -> bool {
    let is_in_namespace = namespace_of(object, namespace) == control;
    Component::of(object).is_some_and(|it| it.is_installed(manifest::kind(object), is_in_namespace, has_controller))
}

/// Returns a warning if the manifests install Argo CD's application controller, directly or through its operator.
#[must_use]
pub fn installs_argo_cd(manifests: &[Value]) -> Option<String> {
    let found = manifests.iter().find(|it| is_controller(it) && Route::recorded(it) != Some(Route::Nowhere))?;
    Some(format!(
        "{} {} installs Argo CD, which would manage the same resources as Windlass: set {SKIP_ARGO_CD_SETTING} to \"true\" \
         in argocd-cm, or remove Argo CD's own components from the source",
        manifest::kind(found),
        manifest::name(found)
    ))
}
