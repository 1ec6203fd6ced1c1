//! `argoproj.io/v1alpha1` AppProject.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json::Json;

use super::Destination;
use crate::permitted::{ClusterResourcePattern, KindPattern};

/// The annotation whose value `"true"` gives an AppProject the hub namespace with its own name.
pub const TENANT_ANNOTATION: &str = "windlass.io/tenant";
/// The annotation with the endpoints that a project's own RolloutPolicies may query.
pub const CHECK_ENDPOINTS_ANNOTATION: &str = "windlass.io/check-endpoints";
/// The annotation with the kinds, as `GROUP/KIND` or `KIND`, that a project may also deploy to its project-scoped clusters.
pub const OWN_CLUSTER_RESOURCES_ANNOTATION: &str = "windlass.io/own-cluster-resources";
/// The annotation, `"true"` or `"false"`, that sets the [`ClusterPrivacy`] of a project.
pub const PRIVATE_CLUSTERS_ANNOTATION: &str = "windlass.io/private-clusters";
/// The annotation with the private clusters that a project's destinations match, as `TENANT` or `TENANT/CLUSTER` with globs.
pub const TENANT_CLUSTERS_ANNOTATION: &str = "windlass.io/tenant-clusters";
/// The annotation of a Cluster with the name of the project that it has left, and for which it stays private. The hub sets it, and
/// restores it if a write omits it. An administrator shares the cluster with an empty value.
pub const FORMER_TENANT_ANNOTATION: &str = "windlass.io/former-tenant";
/// The annotation whose value `"true"` gives a new AppProject the Secrets and Clusters of a deleted one with its name.
pub const INHERIT_ANNOTATION: &str = "windlass.io/inherit";

/// The extent to which a cluster is closed to the destinations of other projects, from least to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterPrivacy {
    #[default]
    Shared,
    /// No administrator has decided. The cluster is private, but Applications that already run there stay, without new Secrets.
    Assumed,
    Private,
}

impl ClusterPrivacy {
    /// Returns the privacy of a project's clusters. `has` returns whether the project has an annotation with this value.
    pub fn of_annotations(has: impl Fn(&str, &str) -> bool) -> Self {
        if has(PRIVATE_CLUSTERS_ANNOTATION, "true") {
            Self::Private
        } else if has(TENANT_ANNOTATION, "true") && !has(PRIVATE_CLUSTERS_ANNOTATION, "false") {
            Self::Assumed
        } else {
            Self::Shared
        }
    }

    /// Returns the privacy of the clusters of an AppProject.
    #[must_use]
    pub fn of_project(project: &Value) -> Self {
        Self::of_annotations(|name, value| crate::manifest::annotation(project, name) == Some(value))
    }

    #[must_use]
    pub const fn is_private(self) -> bool {
        !matches!(self, Self::Shared)
    }
}

/// Returns whether an AppProject, or the manifest of its hub Namespace, is that of a tenant.
#[must_use]
pub fn is_tenant(object: &Value) -> bool {
    crate::manifest::annotation(object, TENANT_ANNOTATION) == Some("true")
}

/// `spec` of an AppProject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AppProjectSpec {
    /// A free-form description of the project.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Glob patterns for the permitted source repositories. A leading `!` denies.
    pub source_repos: Vec<String>,
    /// Glob patterns for the permitted destinations. A leading `!` denies.
    pub destinations: Vec<Destination>,
    /// Cluster-scoped kinds that are allowed; none when empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_resource_whitelist: Vec<ClusterResourcePattern>,
    /// Cluster-scoped kinds that are denied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_resource_blacklist: Vec<ClusterResourcePattern>,
    /// Namespaced kinds that are allowed; all when unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_resource_whitelist: Option<Vec<KindPattern>>,
    /// Namespaced kinds that are denied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespace_resource_blacklist: Vec<KindPattern>,
    /// RBAC roles.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Json>,
    /// The time windows in which syncs are allowed or denied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sync_windows: Vec<Json>,
    /// The namespaces, in addition to the control namespace, whose Applications may use the project.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_namespaces: Vec<String>,
    /// Argo CD's settings for warning about resources that no Application manages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orphaned_resources: Option<Json>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub permit_only_project_scoped_clusters: bool,
    /// The service accounts that syncs impersonate, per destination.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub destination_service_accounts: Vec<Json>,
    /// Keys that commits must be signed with.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub signature_keys: Vec<Json>,
    /// Whether the project has [`TENANT_ANNOTATION`]. The hub sets this when it computes the effective spec.
    #[serde(rename = "windlass.io/tenant", skip_serializing_if = "std::ops::Not::not")]
    pub is_tenant: bool,
    /// The value of [`OWN_CLUSTER_RESOURCES_ANNOTATION`], which the hub sets likewise.
    #[serde(rename = "windlass.io/own-cluster-resources", skip_serializing_if = "Option::is_none")]
    pub own_cluster_resources: Option<Json>,
    /// The value of [`TENANT_CLUSTERS_ANNOTATION`], which the hub sets likewise.
    #[serde(rename = "windlass.io/tenant-clusters", skip_serializing_if = "Option::is_none")]
    pub tenant_clusters: Option<Json>,
}

/// An entry of an AppProject's `spec.syncWindows`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncWindow {
    /// `allow` or `deny`.
    pub kind: String,
    /// The times at which the window starts, as a five-field cron expression.
    pub schedule: String,
    /// The duration of the window.
    pub duration: String,
    /// Glob patterns for the Applications that the window applies to.
    pub applications: Vec<String>,
    /// Glob patterns for the destination namespaces that the window applies to.
    pub namespaces: Vec<String>,
    /// Glob patterns for the cluster names or URLs that the window applies to.
    pub clusters: Vec<String>,
    /// Whether manual syncs are allowed while the window blocks automated ones.
    pub manual_sync: bool,
    /// The time zone of the schedule. Empty means UTC.
    pub time_zone: String,
    /// Whether the application, namespace and cluster patterns must all match, instead of any one of them.
    pub and_operator: bool,
    /// Whether a running sync may finish when the window starts to block syncs.
    pub sync_overrun: bool,
}

impl AppProjectSpec {
    /// Returns the spec of the `default` project, which permits everything.
    #[must_use]
    pub fn allow_all() -> Self {
        let any = || "*".to_owned();
        Self {
            source_repos: vec![any()],
            destinations: vec![Destination { server: any(), name: String::new(), namespace: any() }],
            cluster_resource_whitelist: vec![ClusterResourcePattern { group: any(), kind: any(), name: String::new() }],
            ..Self::default()
        }
    }
}
