//! Recognizes the components of an Argo CD installation. The hub skips their manifests, and the agent spares the live objects.

use serde_json::Value;

use crate::manifest;

/// The name of Argo CD's controller. Its Helm chart puts the release name before it, and the label has it unchanged.
const CONTROLLER: &str = "argocd-application-controller";
/// The label that has the value `argocd` on Argo CD's own objects.
pub const PART_OF_LABEL: &str = "app.kubernetes.io/part-of";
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

/// Returns whether an object is Argo CD's application controller, or makes its operator create one.
#[must_use]
pub fn is_controller(object: &Value) -> bool {
    match manifest::kind(object) {
        "StatefulSet" | "Deployment" => {
            manifest::name(object).ends_with(CONTROLLER)
                || manifest::label(object, "app.kubernetes.io/name") == Some(CONTROLLER)
        }
        "ArgoCD" => manifest::api_version(object).starts_with("argoproj.io/"),
        _ => false,
    }
}

/// The evidence that an object is a component of Argo CD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Controller,
    /// One of Argo CD's CRDs.
    Definition,
    /// The object has the name of a component.
    Named,
    /// The object has only Argo CD's label, which other tools can copy.
    Labelled,
}

impl Component {
    /// Returns the evidence in a manifest or a live object, if there is any.
    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        let (kind, name) = (manifest::kind(object), manifest::name(object));
        if kind == "CustomResourceDefinition" {
            DEFINITIONS.contains(&name).then_some(Self::Definition)
        } else if is_controller(object) {
            Some(Self::Controller)
        } else if !COMPONENT_KINDS.contains(&kind) {
            None
        } else if COMPONENTS.iter().any(|part| name.contains(part)) {
            Some(Self::Named)
        } else {
            let is_labelled = manifest::label(object, PART_OF_LABEL) == Some("argocd") || name.contains("redis-ha");
            is_labelled.then_some(Self::Labelled)
        }
    }

    /// Returns whether the object belongs to the Argo CD of one namespace. `has_controller` is whether the object's
    /// Application has a controller in that namespace.
    #[must_use]
    pub fn is_installed(self, kind: &str, is_in_namespace: bool, has_controller: bool) -> bool {
        let is_local = if kind.starts_with("Cluster") { has_controller } else { is_in_namespace };
        match self {
            Self::Definition => true,
            Self::Controller | Self::Named => is_local,
            Self::Labelled => is_local && has_controller,
        }
    }
}
