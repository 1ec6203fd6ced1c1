//! `argoproj.io/v1alpha1` AppProject.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use windlass_formats::json::Json;

use super::Destination;
use crate::permitted::KindPattern;

/// Returns whether the `name` of an entry in a list of cluster-scoped kinds limits that entry to some resources.
#[must_use]
pub fn limits_names(name: &Value) -> bool {
    name.as_str().is_some_and(|name| !["", "*"].contains(&name))
}

/// Reads allowed kinds. Permissions apply to whole kinds, so an entry for some names would allow all of them.
fn without_named_entries<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<KindPattern>, D::Error> {
    #[derive(Deserialize)]
    #[serde(expecting = "struct KindPattern")]
    struct Entry {
        group: String,
        kind: String,
        #[serde(default)]
        name: Value,
    }
    let entries = Vec::<Entry>::deserialize(deserializer)?.into_iter().filter(|entry| !limits_names(&entry.name));
    Ok(entries.map(|Entry { group, kind, .. }| KindPattern { group, kind }).collect())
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
    /// Cluster-scoped kinds that are allowed; none when empty. An entry that is limited to some names is left out.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "without_named_entries")]
    pub cluster_resource_whitelist: Vec<KindPattern>,
    /// Cluster-scoped kinds that are denied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_resource_blacklist: Vec<KindPattern>,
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
            cluster_resource_whitelist: vec![KindPattern { group: any(), kind: any() }],
            ..Self::default()
        }
    }
}
