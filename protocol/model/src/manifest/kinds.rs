//! The one table of Kubernetes' built-in kinds, and the scope of a kind where no cluster can be queried.
//!
//! The table names exact kinds, because one API group can have kinds of both scopes. It follows Kubernetes 1.36, and omits
//! the kinds that are never stored, such as TokenReview. Discovery takes precedence wherever it is available.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

use crate::manifest::{self, Scope};

/// Each built-in API group, with its namespaced kinds and its cluster-scoped kinds.
const BUILT_IN: &[(&str, &[&str], &[&str])] = &[
    (
        "",
        &[
            "ConfigMap",
            "Endpoints",
            "Event",
            "LimitRange",
            "PersistentVolumeClaim",
            "Pod",
            "PodTemplate",
            "ReplicationController",
            "ResourceQuota",
            "Secret",
            "Service",
            "ServiceAccount",
        ],
        &["ComponentStatus", "Namespace", "Node", "PersistentVolume"],
    ),
    (
        "admissionregistration.k8s.io",
        &[],
        &[
            "MutatingAdmissionPolicy",
            "MutatingAdmissionPolicyBinding",
            "MutatingWebhookConfiguration",
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
            "ValidatingWebhookConfiguration",
        ],
    ),
    ("apiextensions.k8s.io", &[], &["CustomResourceDefinition"]),
    ("apiregistration.k8s.io", &[], &["APIService"]),
    ("apps", &["ControllerRevision", "DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"], &[]),
    ("autoscaling", &["HorizontalPodAutoscaler"], &[]),
    ("batch", &["CronJob", "Job"], &[]),
    ("certificates.k8s.io", &["PodCertificateRequest"], &["CertificateSigningRequest", "ClusterTrustBundle"]),
    ("coordination.k8s.io", &["Lease", "LeaseCandidate"], &[]),
    ("discovery.k8s.io", &["EndpointSlice"], &[]),
    ("events.k8s.io", &["Event"], &[]),
    ("extensions", &["DaemonSet", "Deployment", "Ingress", "NetworkPolicy", "ReplicaSet"], &[]),
    ("flowcontrol.apiserver.k8s.io", &[], &["FlowSchema", "PriorityLevelConfiguration"]),
    ("internal.apiserver.k8s.io", &[], &["StorageVersion"]),
    ("networking.k8s.io", &["Ingress", "NetworkPolicy"], &["IPAddress", "IngressClass", "ServiceCIDR"]),
    ("node.k8s.io", &[], &["RuntimeClass"]),
    ("policy", &["PodDisruptionBudget"], &[]),
    ("rbac.authorization.k8s.io", &["Role", "RoleBinding"], &["ClusterRole", "ClusterRoleBinding"]),
    (
        "resource.k8s.io",
        &["ResourceClaim", "ResourceClaimTemplate"],
        &["DeviceClass", "DeviceTaintRule", "ResourcePoolStatusRequest", "ResourceSlice"],
    ),
    ("scheduling.k8s.io", &["PodGroup", "Workload"], &["PriorityClass"]),
    (
        "storage.k8s.io",
        &["CSIStorageCapacity"],
        &["CSIDriver", "CSINode", "StorageClass", "VolumeAttachment", "VolumeAttributesClass"],
    ),
    ("storagemigration.k8s.io", &[], &["StorageVersionMigration"]),
];

/// Returns whether an API group belongs to Kubernetes itself. Many CRDs also have a group that ends in `.k8s.io`.
#[must_use]
pub fn is_built_in_group(group: &str) -> bool {
    BUILT_IN.iter().any(|(known, ..)| *known == group)
}

/// Returns whether an API group can be that of a CRD, which needs a dot in its group.
#[must_use]
pub fn is_custom_group(group: &str) -> bool {
    group.contains('.') && !is_built_in_group(group)
}

/// Returns the scope of a kind of Kubernetes or of Argo CD, or `None` for a kind that needs its CRD or discovery.
pub(super) fn known_scope(group: &str, kind: &str) -> Option<Scope> {
    // The hub serves these kinds itself. Other projects share their group.
    if group == "argoproj.io" && matches!(kind, "Application" | "ApplicationSet" | "AppProject") {
        return Some(Scope::Namespaced);
    }
    let (_, namespaced, cluster) = BUILT_IN.iter().find(|(known, ..)| *known == group)?;
    if namespaced.contains(&kind) {
        Some(Scope::Namespaced)
    } else if cluster.contains(&kind) {
        Some(Scope::Cluster)
    } else {
        None
    }
}

/// Returns the group, kind and scope that a CustomResourceDefinition defines, or `None` for any other manifest.
#[must_use]
pub fn defined_by(crd: &Value) -> Option<(&str, &str, Scope)> {
    if manifest::kind(crd) != "CustomResourceDefinition" || manifest::group_version(crd).0 != "apiextensions.k8s.io" {
        return None;
    }
    let (group, kind) = (json::text(crd, &["spec", "group"]), json::text(crd, &["spec", "names", "kind"]));
    let scope = if json::text(crd, &["spec", "scope"]) == "Cluster" { Scope::Cluster } else { Scope::Namespaced };
    if kind.is_empty() { None } else { Some((group, kind, scope)) }
}

/// The scopes that are known without a cluster: those of the built-in kinds, and of the CRDs among some manifests.
#[derive(Clone, Debug, Default)]
pub struct KnownScopes<'a> {
    defined: BTreeMap<(&'a str, &'a str), Scope>,
}

impl<'a> KnownScopes<'a> {
    /// Collects the CRDs among the manifests.
    #[must_use]
    pub fn of(manifests: impl IntoIterator<Item = &'a Value>) -> Self {
        let defined = manifests.into_iter().filter_map(defined_by);
        Self { defined: defined.map(|(group, kind, scope)| ((group, kind), scope)).collect() }
    }

    /// Returns the scope of a kind, or `None` if only the cluster knows it.
    #[must_use]
    pub fn scope(&self, group: &str, kind: &str) -> Option<Scope> {
        known_scope(group, kind).or_else(|| self.defined.get(&(group, kind)).copied())
    }
}

/// The properties of a manifest by which a project permits it before a sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestKind {
    pub group: String,
    pub kind: String,
    /// The namespace as written, which may be empty.
    pub namespace: String,
    /// The scope, or `None` if only the cluster knows it.
    pub scope: Option<Scope>,
}

impl ManifestKind {
    /// Returns the kind of each manifest, with the scopes of the CRDs among them.
    #[must_use]
    pub fn of_all(manifests: &[Value]) -> Vec<Self> {
        let scopes = KnownScopes::of(manifests);
        let describe = |object: &Value| {
            let manifest::ResourceKey { group, kind, namespace, .. } = manifest::ResourceKey::of(object);
            Self { scope: scopes.scope(&group, &kind), group, kind, namespace }
        };
        manifests.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_group_does_not_decide_the_scope_of_its_kinds() {
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "spec": {"group": "argoproj.io", "scope": "Cluster", "names": {"kind": "ClusterWorkflowTemplate"}}});
        let scopes = KnownScopes::of([&crd]);
        for (group, kind, scope) in [
            ("argoproj.io", "ClusterWorkflowTemplate", Some(Scope::Cluster)),
            ("argoproj.io", "ClusterAnalysisTemplate", None),
            ("argoproj.io", "Application", Some(Scope::Namespaced)),
            ("scheduling.k8s.io", "PriorityClass", Some(Scope::Cluster)),
            ("scheduling.k8s.io", "PodGroup", Some(Scope::Namespaced)),
            ("resource.k8s.io", "DeviceTaintRule", Some(Scope::Cluster)),
            ("storage.k8s.io", "KindOfALaterRelease", None),
        ] {
            assert_eq!(scopes.scope(group, kind), scope, "{group}/{kind}");
        }
    }
}
