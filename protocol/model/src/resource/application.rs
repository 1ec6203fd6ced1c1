//! `argoproj.io/v1alpha1` Application: the fields of Argo CD 3 (`pkg/apis/application/v1alpha1/types.go`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::json::Json;

use crate::{application::project_or_default, cluster_values::ValueReferences};

/// `spec` of an Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationSpec {
    /// The name of the AppProject. Empty means `default`, which is reported in a condition.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub project: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<ApplicationSource>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<ApplicationSource>,
    pub destination: Destination,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_policy: Option<SyncPolicy>,
    /// The resource fields to ignore when comparing live and desired state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore_differences: Vec<IgnoreDifference>,
    /// Free-form name and value pairs that are shown to users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<Info>,
    /// The number of history entries to keep. The default is 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision_history_limit: Option<u32>,
    /// Argo CD's source hydrator settings. Windlass parses them but does not support the feature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_hydrator: Option<Json>,
}

/// An entry of `spec.info`: a name and value for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Info {
    pub name: String,
    pub value: String,
}

/// An Application's `spec.destination`. Set either `server` or `name`, not both.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Destination {
    /// URL of the cluster's API server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// Name of the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The default namespace for manifests that specify none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// An Application's `spec.source`. The hub stores a hash of its JSON to detect source changes, so never reorder fields
/// here or in nested types, and give new fields `skip_serializing_if`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationSource {
    #[serde(rename = "repoURL")]
    pub repo_url: String,
    /// The directory within the repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Branch, tag, SHA, semver range or `HEAD`; empty means `HEAD`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target_revision: String,
    /// The prefix that tags must have to match a semver range in `target_revision`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tag_prefix: String,
    /// The name of this source in a multi-source Application.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The name under which other sources refer to this source's files, as `$name/path`.
    #[serde(rename = "ref", skip_serializing_if = "String::is_empty")]
    pub reference: String,
    /// The name of the chart, if `repo_url` is a Helm repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub chart: String,
    /// Kustomize overrides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kustomize: Option<KustomizeSource>,
    /// The options for a directory of plain manifests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectorySource>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub helm: Option<Json>,
    /// Config management plugin settings. Windlass does not support plugins and reports a condition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plugin: Option<Json>,
    /// The values of the destination cluster that the source uses. Argo CD has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_values: Option<ValueReferences>,
}

/// `spec.source.kustomize`: overrides with the meaning of the `kustomize edit` commands that Argo CD runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KustomizeSource {
    /// A prefix for resource names, as with `kustomize edit set nameprefix`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name_prefix: String,
    /// A suffix for resource names, as with `kustomize edit set namesuffix`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name_suffix: String,
    /// Image overrides, each in the form `[old=]name[:tag|@digest]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// Labels to add to all resources, as with `kustomize edit add label`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub common_labels: BTreeMap<String, String>,
    /// Whether to keep `common_labels` out of selectors.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub label_without_selector: bool,
    /// Whether to add `common_labels` to pod templates even if `label_without_selector` is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub label_include_templates: bool,
    /// Annotations to add to all resources, as with `kustomize edit add annotation`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub common_annotations: BTreeMap<String, String>,
    /// Whether to expand build environment variables in `common_annotations`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub common_annotations_envsubst: bool,
    /// Whether `common_labels` may overwrite labels that the kustomization already sets.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force_common_labels: bool,
    /// Whether `common_annotations` may overwrite annotations that the kustomization already sets.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force_common_annotations: bool,
    /// The namespace to set on all resources, as with `kustomize edit set namespace`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Replica count overrides, as with `kustomize edit set replicas`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<KustomizeReplica>,
    /// Patches to append to those of the kustomization.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub patches: Vec<KustomizePatch>,
    /// Components to append to those of the kustomization.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<String>,
    /// Whether to skip components that do not exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_missing_components: bool,
    /// The Kustomize version to use. It is accepted but ignored, because Windlass has one built-in implementation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The Kubernetes version that is passed to Helm charts in the kustomization.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kube_version: String,
    /// The API versions that are passed to Helm charts in the kustomization.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_versions: Vec<String>,
    /// Flags for `kustomize build`. Argo CD has them only as a global setting, but users often put them here, so
    /// Windlass accepts them and reports ignored flags in a condition.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub build_options: String,
}

/// An entry of `spec.source.kustomize.replicas`, which overrides a workload's replica count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KustomizeReplica {
    /// Name of the workload.
    pub name: String,
    /// The replica count, as a number or a numeric string.
    pub count: Json,
}

/// `spec.source.kustomize.patches[]`, as in a kustomization.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KustomizePatch {
    /// The path of a patch file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// An inline patch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub patch: String,
    /// The selector for the resources to patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<KustomizeSelector>,
    /// The patch options `allowNameChange` and `allowKindChange`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, bool>,
}

/// The target selector of a Kustomize patch. Group, version, kind, name and namespace are anchored regular expressions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KustomizeSelector {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Annotation selector expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub annotation_selector: String,
    /// Label selector expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub label_selector: String,
}

/// `spec.source.directory`: the options for a directory of plain manifests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectorySource {
    /// Whether to also read subdirectories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub recurse: bool,
    /// A glob for the files to include.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub include: String,
    /// A glob for the files to exclude.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exclude: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jsonnet: Option<Json>,
    /// If `true`, files are read regardless of their extension. The type is unconstrained, because older hubs stored
    /// this field without validation.
    #[serde(rename = "disableExtensionFilter", skip_serializing_if = "Option::is_none")]
    pub disable_extension_filter: Option<Json>,
}

/// `spec.syncPolicy`: the settings for when and how an Application is synced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncPolicy {
    /// The automated sync settings. If unset, the Application is synced only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub automated: Option<SyncPolicyAutomated>,
    /// The sync options, each in the form `Name=value`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sync_options: Vec<String>,
    /// The retry settings for failed syncs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryStrategy>,
    /// The labels and annotations for a namespace that `CreateNamespace=true` creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managed_namespace_metadata: Option<ManagedNamespaceMetadata>,
}

/// `spec.syncPolicy.automated`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncPolicyAutomated {
    /// Whether automated sync is enabled. The default is `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Whether to delete resources that are no longer in the source.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Whether to revert drift in live resources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub self_heal: bool,
    /// Whether an automated sync may prune all of the Application's resources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
}

/// `spec.syncPolicy.retry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetryStrategy {
    /// The maximum number of retries. A negative value means unlimited, and no value means no retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<i64>,
    /// Whether a retry uses the latest revision instead of the one that failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refresh: bool,
    /// The delays between retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<RetryBackoff>,
}

/// `spec.syncPolicy.retry.backoff`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RetryBackoff {
    /// The delay before the first retry, as a Go duration such as `5s`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub duration: String,
    /// The factor by which the delay grows after each retry. The default is 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<u32>,
    /// The maximum delay between retries, as a Go duration.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub max_duration: String,
}

/// `spec.syncPolicy.managedNamespaceMetadata`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedNamespaceMetadata {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// An entry of `spec.ignoreDifferences`: fields to ignore when comparing live and desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IgnoreDifference {
    /// API group glob.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    pub kind: String,
    /// The resource name to match. Empty matches all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The namespace to match. Empty matches all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The fields to ignore, as JSON pointers (RFC 6901).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub json_pointers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jq_path_expressions: Vec<String>,
    /// The field managers whose fields are ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub managed_fields_managers: Vec<String>,
}

/// An Application's top-level `operation` field, which a client sets to request a sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationOperation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync: Option<SyncOperation>,
    /// The retry settings for this operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryStrategy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initiated_by: Option<InitiatedBy>,
    /// Free-form name and value pairs that are shown to users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<Info>,
}

/// `operation.initiatedBy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InitiatedBy {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    /// Whether the sync was started automatically and not by a user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub automated: bool,
}

/// `operation.sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncOperation {
    /// The revision to sync to. Empty means the source's target revision.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Whether to delete resources that are no longer in the source.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Whether to only report the result, without changing the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The sync strategy: `apply` or `hook`, each with an optional `force` flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_strategy: Option<Json>,
    /// The resources to sync. Empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<SyncOperationResource>,
    /// The sync options for this operation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sync_options: Vec<String>,
    /// The revision of each source, for a multi-source Application.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<String>,
    /// A source to use instead of `spec.source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<ApplicationSource>,
    /// Sources to use instead of `spec.sources`. They are parsed only after they are substituted into the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Json>,
    /// Manifests from a local directory, as sent by `argocd app sync --local`. Windlass rejects such a sync.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manifests: Vec<String>,
}

/// `operation.sync.resources[]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncOperationResource {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    pub kind: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

impl ApplicationSource {
    /// Returns whether the source produces no manifests and only provides files to other sources through `ref`.
    #[must_use]
    pub const fn is_ref_only(&self) -> bool {
        !self.reference.is_empty() && self.path.is_empty() && self.chart.is_empty()
    }
}

impl ApplicationSpec {
    /// Returns all sources. `sources` takes precedence over `source`, as in Argo CD.
    #[must_use]
    pub fn all_sources(&self) -> &[ApplicationSource] {
        if self.sources.is_empty() { self.source.as_slice() } else { &self.sources }
    }

    /// Returns the project name, or `default` if none is set.
    #[must_use]
    pub fn project_name(&self) -> &str {
        project_or_default(&self.project)
    }

    /// Returns the automated sync settings, or `None` if automated sync is disabled.
    #[must_use]
    pub fn automated(&self) -> Option<&SyncPolicyAutomated> {
        let automated = self.sync_policy.as_ref()?.automated.as_ref()?;
        automated.enabled.unwrap_or(true).then_some(automated)
    }
}
