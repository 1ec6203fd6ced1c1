//! Detects manifests that install Argo CD itself.

use serde_json::Value;
use windlass_model::manifest;

use super::{
    route::{Route, namespace_of},
    settings::SKIP_ARGO_CD_SETTING,
};

/// The name of Argo CD's controller. Its Helm chart puts the release name before it, and the label has it unchanged.
const CONTROLLER: &str = "argocd-application-controller";
/// The label that has the value `argocd` on Argo CD's own objects.
pub(super) const PART_OF_LABEL: &str = "app.kubernetes.io/part-of";
/// The parts of the names of Argo CD's components.
const COMPONENTS: [&str; 9] = [
    CONTROLLER,
    "argocd-applicationset-controller",
    "argocd-commit-server",
    "argocd-dex-server",
    "argocd-metrics",
    "argocd-notifications-controller",
    "argocd-redis",
    "argocd-repo-server",
    "argocd-server",
];
const DEFINITIONS: [&str; 3] = ["applications.argoproj.io", "applicationsets.argoproj.io", "appprojects.argoproj.io"];
/// The kinds of which Argo CD's installation consists. Secrets, certificates and the Namespace can have other users.
const COMPONENT_KINDS: [&str; 18] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "Job",
    "NetworkPolicy",
    "Pod",
    "PodDisruptionBudget",
    "PrometheusRule",
    "Role",
    "RoleBinding",
    "Service",
    "ServiceAccount",
    "ServiceMonitor",
    "StatefulSet",
    "VerticalPodAutoscaler",
];

fn is_controller(object: &Value) -> bool {
    match manifest::kind(object) {
        "StatefulSet" | "Deployment" => {
            manifest::name(object).ends_with(CONTROLLER)
                || manifest::label(object, "app.kubernetes.io/name") == Some(CONTROLLER)
        }
        "ArgoCD" => manifest::api_version(object).starts_with("argoproj.io/"),
        _ => false,
    }
}

/// Returns whether the manifests install Argo CD's controller in the control namespace.
pub(super) fn has_controller(manifests: &[Value], namespace: &str, control: &str) -> bool {
    manifests.iter().any(|object| is_controller(object) && namespace_of(object, namespace) == control)
}

/// Returns whether a manifest belongs to the Argo CD in the control namespace. Other tools can copy Argo CD's label, so it
/// applies only next to the controller.
pub(super) fn is_component(object: &Value, namespace: &str, control: &str, has_controller: bool) -> bool {
    let (kind, name) = (manifest::kind(object), manifest::name(object));
    if kind == "CustomResourceDefinition" {
        return DEFINITIONS.contains(&name);
    }
    let is_local =
        if kind.starts_with("Cluster") { has_controller } else { namespace_of(object, namespace) == control };
    let is_labelled = manifest::label(object, PART_OF_LABEL) == Some("argocd") || name.contains("redis-ha");
    let is_named = COMPONENTS.iter().any(|part| name.contains(part));
    is_local
        && (is_controller(object) || (COMPONENT_KINDS.contains(&kind) && (is_named || (has_controller && is_labelled))))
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
