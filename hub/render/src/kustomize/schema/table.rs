//! The types of the built-in table of mergeable lists. The data is in `generated`.
//!
//! It comes from the `/openapi/v2` document of Kubernetes 1.21.2. Kustomize 5.8 embeds that document and uses it for
//! every cluster version, so a newer one would change the output. A kustomization can select another schema with
//! `openapi.path`, which is the only schema parsed at render time. `tests/tools/kustomize/mergekeys` generates the
//! table.

use super::{FieldType, TypeRef};

/// A field in the built-in merge schema table.
pub(super) struct Field {
    pub(super) name: &'static str,
    shape: Shape,
}

enum Shape {
    Object(usize),
    List(usize),
    Merge(&'static [&'static str], Option<usize>),
}

impl Field {
    pub(super) fn to_type(&self) -> FieldType {
        match &self.shape {
            Shape::Object(index) => FieldType::Object(TypeRef::BuiltIn(*index)),
            Shape::List(index) => FieldType::List(Some(TypeRef::BuiltIn(*index))),
            Shape::Merge(keys, items) => FieldType::MergeList {
                keys: keys.iter().map(|key| (*key).to_owned()).collect(),
                items: items.map(TypeRef::BuiltIn),
            },
        }
    }
}

pub(super) const fn object(name: &'static str, index: usize) -> Field {
    Field { name, shape: Shape::Object(index) }
}

pub(super) const fn list(name: &'static str, index: usize) -> Field {
    Field { name, shape: Shape::List(index) }
}

pub(super) const fn merge(name: &'static str, keys: &'static [&'static str], items: Option<usize>) -> Field {
    Field { name, shape: Shape::Merge(keys, items) }
}

/// Returns whether the kind is a built-in kind known to be namespaced.
pub(super) fn is_namespaced(group: &str, version: &str, kind: &str) -> bool {
    let v1_or_beta = matches!(version, "v1" | "v1beta1");
    match (group, kind) {
        (
            "",
            "ConfigMap"
            | "Endpoints"
            | "Event"
            | "LimitRange"
            | "PersistentVolumeClaim"
            | "Pod"
            | "PodAttachOptions"
            | "PodExecOptions"
            | "PodPortForwardOptions"
            | "PodProxyOptions"
            | "PodTemplate"
            | "ReplicationController"
            | "ResourceQuota"
            | "Secret"
            | "Service"
            | "ServiceAccount"
            | "ServiceProxyOptions",
        )
        | ("apps", "ControllerRevision" | "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet")
        | ("autoscaling", "Scale")
        | ("batch", "Job")
        | ("networking.k8s.io", "NetworkPolicy") => version == "v1",
        ("autoscaling", "HorizontalPodAutoscaler") => matches!(version, "v1" | "v2beta1" | "v2beta2"),
        ("batch", "CronJob")
        | ("coordination.k8s.io", "Lease")
        | ("discovery.k8s.io", "EndpointSlice")
        | ("events.k8s.io", "Event")
        | ("networking.k8s.io", "Ingress")
        | ("policy", "PodDisruptionBudget")
        | ("rbac.authorization.k8s.io", "Role" | "RoleBinding") => v1_or_beta,
        ("extensions", "Ingress") | ("storage.k8s.io", "CSIStorageCapacity") => version == "v1beta1",
        _ => false,
    }
}

/// Returns whether the kind is a built-in kind known to be cluster-scoped.
pub(super) fn is_cluster_scoped(group: &str, version: &str, kind: &str) -> bool {
    let v1_or_beta = matches!(version, "v1" | "v1beta1");
    match kind {
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            group == "admissionregistration.k8s.io" && v1_or_beta
        }
        "ValidatingAdmissionPolicy" | "ValidatingAdmissionPolicyBinding" => {
            group == "admissionregistration.k8s.io" && version == "v1"
        }
        "CustomResourceDefinition" => group == "apiextensions.k8s.io" && v1_or_beta,
        "APIService" => group == "apiregistration.k8s.io" && v1_or_beta,
        "CertificateSigningRequest" => group == "certificates.k8s.io" && v1_or_beta,
        "FlowSchema" | "PriorityLevelConfiguration" => group == "flowcontrol.apiserver.k8s.io" && version == "v1beta1",
        "IngressClass" => group == "networking.k8s.io" && v1_or_beta,
        "RuntimeClass" => group == "node.k8s.io" && v1_or_beta,
        "PodSecurityPolicy" => group == "policy" && version == "v1beta1",
        "ClusterRole" | "ClusterRoleBinding" => group == "rbac.authorization.k8s.io" && v1_or_beta,
        "PriorityClass" => group == "scheduling.k8s.io" && v1_or_beta,
        "CSIDriver" | "StorageClass" | "VolumeAttachment" => group == "storage.k8s.io" && v1_or_beta,
        "CSINode" => group == "storage.k8s.io" && version == "v1",
        "ComponentStatus" | "Namespace" | "Node" | "NodeProxyOptions" | "PersistentVolume" => {
            group.is_empty() && version == "v1"
        }
        _ => false,
    }
}
