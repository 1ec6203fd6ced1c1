//! `argoproj.io/v1alpha1` ApplicationSet.

mod provider;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::json::Json;

pub use self::provider::*;

/// `spec` of an ApplicationSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationSetSpec {
    /// Whether to render the template with Go templates instead of fasttemplate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub go_template: bool,
    /// Go template options, such as `missingkey=error`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub go_template_options: Vec<String>,
    /// The generators, which produce one set of template parameters per Application.
    pub generators: Vec<Generator>,
    /// The Application template. It stays JSON because any string in it can contain template expressions.
    pub template: Json,
    /// A templated patch that is applied to each generated Application. It requires Go templates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_patch: Option<String>,
    /// The policy for creating, updating and deleting generated Applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_policy: Option<ApplicationSetSyncPolicy>,
    /// The labels and annotations of generated Applications that regeneration does not overwrite.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preserved_fields: Option<PreservedFields>,
    /// The fields of generated Applications that regeneration does not overwrite.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore_application_differences: Vec<IgnoredApplicationDifferences>,
    /// The progressive sync strategy, which [`ApplicationSetStrategy`] parses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Json>,
    /// Accepted but ignored. As in Argo CD 3, selectors of nested generators always apply.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub apply_nested_selectors: bool,
}

/// The parsed `spec.strategy` of an ApplicationSet. The stored JSON is not guaranteed to have this shape.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationSetStrategy {
    /// `AllAtOnce` or `RollingSync`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The steps of `RollingSync`.
    pub rolling_sync: Option<RollingSync>,
    /// The order in which Applications are deleted with the ApplicationSet: `AllAtOnce` or `Reverse`.
    pub deletion_order: String,
}

/// `spec.strategy.rollingSync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollingSync {
    pub steps: Vec<RollingSyncStep>,
}

/// One step of a `RollingSync`: a group of Applications that are updated together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RollingSyncStep {
    /// The label requirements that an Application must all meet to be in this step.
    pub match_expressions: Vec<LabelExpression>,
    /// The maximum number of Applications to update at once, as a number or a percentage of the step.
    pub max_update: serde_json::Value,
}

/// `spec.syncPolicy` of an ApplicationSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationSetSyncPolicy {
    /// `sync`, `create-only`, `create-update` or `create-delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applications_sync: Option<ApplicationsSync>,
    /// Whether to omit the resources finalizer from generated Applications, so that deleting them keeps their
    /// resources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preserve_resources_on_deletion: bool,
}

/// `spec.preservedFields`: the labels and annotations of generated Applications that regeneration does not overwrite.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreservedFields {
    /// The annotation keys to preserve.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub annotations: Vec<String>,
    /// The label keys to preserve.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
}

/// An entry of `spec.ignoreApplicationDifferences`: fields of generated Applications that regeneration does not
/// overwrite.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IgnoredApplicationDifferences {
    /// The name of the Application that the entry applies to. Empty means all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The fields to ignore, as JSON pointers (RFC 6901).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub json_pointers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jq_path_expressions: Vec<String>,
}

/// `spec.syncPolicy.applicationsSync`: the changes that an ApplicationSet may make to its Applications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ApplicationsSync {
    /// Create, update and delete.
    #[default]
    Sync,
    CreateOnly,
    CreateUpdate,
    CreateDelete,
}

/// An entry of `spec.generators`. It sets exactly one generator type and an optional selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Generator {
    /// Generates parameters from a fixed list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list: Option<ListGenerator>,
    /// Generates parameters from the registered clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clusters: Option<ClusterGenerator>,
    /// Generates parameters from the files or directories in a Git repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git: Option<GitGenerator>,
    /// Generates parameters from the files or directories in an OCI artifact.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oci: Option<GitGenerator>,
    /// Generates every combination of the parameters of two generators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matrix: Option<MatrixGenerator>,
    /// Merges the parameters of several generators by key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge: Option<MergeGenerator>,
    /// Generates parameters from the repositories of an organisation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scm_provider: Option<ScmProviderGenerator>,
    /// Generates parameters from open pull requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<PullRequestGenerator>,
    /// Generates parameters by calling an HTTP service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plugin: Option<PluginGenerator>,
    /// Generates parameters from the clusters that a placement resource lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_decision_resource: Option<DecisionGenerator>,
    /// A filter that keeps only the parameter sets that match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
}

/// The `matrix` generator, which combines every parameter set of its first child with every set of its second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MatrixGenerator {
    /// The two child generators. They stay JSON because the second can contain template expressions that use the
    /// first's parameters.
    pub generators: Vec<Json>,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// The `merge` generator. Later children override the first child's parameter sets that have the same values for
/// `merge_keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MergeGenerator {
    /// The child generators, at least two.
    pub generators: Vec<Json>,
    /// The parameters whose values must be equal for two parameter sets to be merged.
    pub merge_keys: Vec<String>,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// The `clusterDecisionResource` generator, which produces the clusters that are listed in another resource's status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DecisionGenerator {
    /// The ConfigMap that describes the resource: `apiVersion`, `kind`, `statusListKey`, `matchKey`.
    pub config_map_ref: String,
    /// The name of the resource to read. Set either this or `label_selector`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// A label selector for the resources to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label_selector: Option<LabelSelector>,
    /// Argo CD's polling interval. Windlass does not need it, because it sees changes to these resources immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requeue_after_seconds: Option<u64>,
    /// Additional parameters, available as `values.*`. They are not templated.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// The `list` generator, which produces one parameter set per element.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListGenerator {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elements: Vec<Json>,
    /// Elements given as a YAML string, which can contain template expressions that use an outer generator's
    /// parameters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub elements_yaml: String,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// The `clusters` generator, which produces one parameter set per registered cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterGenerator {
    /// A label selector for Cluster objects. If empty, all clusters match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
    /// Additional parameters, available as `values.*`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// Whether to produce a single parameter set that contains the list of all matching clusters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub flat_list: bool,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// The `git` or `oci` generator, which produces parameter sets from the directories or files in a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GitGenerator {
    #[serde(rename = "repoURL")]
    pub repo_url: String,
    /// Branch, tag, SHA or `HEAD`.
    pub revision: String,
    /// Directory patterns. Each matching directory produces a parameter set.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<GitItem>,
    /// File patterns. The content of each matching file provides parameters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<GitItem>,
    /// The polling interval in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requeue_after_seconds: Option<u64>,
    /// A prefix for the names of the generated `path` parameters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_param_prefix: String,
    /// Additional parameters, available as `values.*`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// A template that is merged over the ApplicationSet's `spec.template`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Json>,
}

/// A glob of `git.files[]` or `git.directories[]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GitItem {
    /// A glob, relative to the repository root.
    pub path: String,
    /// Whether matching paths are excluded instead of included.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exclude: bool,
}

/// Kubernetes' label selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LabelSelector {
    /// The labels that an object must all have, with exactly these values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: BTreeMap<String, String>,
    /// The requirements that an object's labels must all meet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub match_expressions: Vec<LabelExpression>,
}

/// One requirement of a [`LabelSelector`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelExpression {
    pub key: String,
    /// The comparison to apply to the label `key`.
    pub operator: LabelOperator,
    /// The values for the `In` and `NotIn` operators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

/// Operators of a [`LabelExpression`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LabelOperator {
    /// The label's value is one of `values`.
    In,
    /// The label is missing, or its value is not one of `values`.
    NotIn,
    /// The label exists.
    Exists,
    /// The label does not exist.
    DoesNotExist,
}

impl LabelSelector {
    /// Returns whether the labels meet every requirement. `get` looks up a label's value. An empty selector matches
    /// everything.
    pub fn matches<'a>(&self, get: impl Fn(&str) -> Option<&'a str>) -> bool {
        let equal = self.match_labels.iter().all(|(key, value)| get(key) == Some(value));
        equal
            && self.match_expressions.iter().all(|expression| {
                let value = get(&expression.key);
                let listed = value.is_some_and(|value| expression.values.iter().any(|one| one == value));
                match expression.operator {
                    LabelOperator::In => listed,
                    LabelOperator::NotIn => !listed,
                    LabelOperator::Exists => value.is_some(),
                    LabelOperator::DoesNotExist => value.is_none(),
                }
            })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selectors_follow_kubernetes() {
        let labels = BTreeMap::from([("env", "prod"), ("region", "eu")]);
        let check = |selector: serde_json::Value, expect: bool| {
            let selector: LabelSelector = serde_json::from_value(selector).unwrap();
            assert_eq!(selector.matches(|key| labels.get(key).copied()), expect, "{selector:?}");
        };
        check(json!({}), true);
        check(json!({"matchLabels": {"env": "prod"}}), true);
        check(json!({"matchLabels": {"env": "dev"}}), false);
        check(json!({"matchExpressions": [{"key": "env", "operator": "In", "values": ["dev", "prod"]}]}), true);
        check(json!({"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["x"]}]}), true);
        check(json!({"matchExpressions": [{"key": "tier", "operator": "Exists"}]}), false);
        check(json!({"matchExpressions": [{"key": "tier", "operator": "DoesNotExist"}]}), true);
    }
}
