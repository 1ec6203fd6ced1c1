//! The cluster generator, which produces one parameter set for each registered Cluster that matches the selector.
//!
//! Only labels set by an administrator are used, never data reported by an agent. In Argo CD, a cluster is a Secret
//! labelled `argocd.argoproj.io/secret-type: cluster`, and selectors use that label to exclude the local cluster, which
//! has no Secret. Every Cluster therefore implicitly has that label, except for an `in-cluster` without labels.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use windlass_formats::json;
use windlass_model::resource::{
    CLUSTER_ALIAS_ANNOTATION, ClusterGenerator, ClusterSecret, ClusterSpec, IN_CLUSTER_NAME, IN_CLUSTER_SERVER,
    SECRET_TYPE_LABEL, own_server,
};

use super::{Engine, Fingerprint, GenerateCause, Inputs, ParameterSets, Size, normalize};

/// The fields of a registered Cluster that the cluster generator uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The name that Applications use in `destination.name`.
    pub name: String,
    /// The URL that Applications use in `destination.server`.
    pub server: String,
    /// The project that the cluster is restricted to, or an empty string.
    pub project: String,
    /// Labels set by an administrator.
    pub labels: BTreeMap<String, String>,
    /// Annotations set by an administrator.
    pub annotations: BTreeMap<String, String>,
}

impl ClusterView {
    /// Extracts the generator's fields from a Cluster object.
    #[must_use]
    pub fn of_cluster(cluster: &Value) -> Self {
        let texts = |field: &str| -> BTreeMap<String, String> {
            let map = json::at(cluster, &["metadata", field]).and_then(Value::as_object).into_iter().flatten();
            map.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
        };
        let spec = cluster.get("spec").cloned().unwrap_or_default();
        let spec: ClusterSpec = serde_json::from_value(spec).unwrap_or_default();
        let name = json::text(cluster, &["metadata", "name"]);
        let mut annotations = texts("annotations");
        Self {
            name: annotations.remove(CLUSTER_ALIAS_ANNOTATION).unwrap_or_else(|| name.to_owned()),
            server: spec.servers.into_iter().next().unwrap_or_else(|| own_server(name)),
            project: spec.project,
            labels: texts("labels"),
            annotations,
        }
    }

    /// Returns Argo CD's implicit `in-cluster` entry, which has no Secret and no labels.
    #[must_use]
    pub fn local() -> Self {
        Self { name: IN_CLUSTER_NAME.to_owned(), server: IN_CLUSTER_SERVER.to_owned(), ..Self::default() }
    }

    /// Returns whether a cluster generator with this selector selects the cluster.
    #[must_use]
    pub fn is_selected_by(&self, selector: &windlass_model::resource::LabelSelector) -> bool {
        let selects = !selector.match_labels.is_empty() || !selector.match_expressions.is_empty();
        !selects || (!self.is_local() && selector.matches(|key| self.label(key)))
    }

    /// Returns whether this is the implicit `in-cluster` entry, which no label selector matches.
    fn is_local(&self) -> bool {
        self.name == IN_CLUSTER_NAME && self.labels.is_empty()
    }

    fn label(&self, key: &str) -> Option<&str> {
        let own = self.labels.get(key).map(String::as_str);
        own.or_else(|| (key == SECRET_TYPE_LABEL).then_some(SECRET_TYPE))
    }
}

impl From<ClusterSecret> for ClusterView {
    fn from(secret: ClusterSecret) -> Self {
        let ClusterSecret { name, server, project, labels, annotations, .. } = secret;
        Self { name, server, project, labels, annotations }
    }
}

/// The value of [`SECRET_TYPE_LABEL`] that marks a cluster Secret.
const SECRET_TYPE: &str = "cluster";

/// Internal annotations of Argo CD and kubectl, which are not exposed as parameters. In an Application they could
/// trigger actions or leak data.
const OWN_ANNOTATIONS: [&str; 7] = [
    "argocd.argoproj.io/hydrate",
    "argocd.argoproj.io/hydrate-timestamp",
    "argocd.argoproj.io/installation-id",
    "argocd.argoproj.io/refresh",
    "argocd.argoproj.io/refresh-timestamp",
    "argocd.argoproj.io/tracking-id",
    "kubectl.kubernetes.io/last-applied-configuration",
];

pub(super) fn sets<'a>(generator: &ClusterGenerator, inputs: &Inputs<'a>) -> Result<ParameterSets<'a>, GenerateCause> {
    let Inputs { clusters, engine, budget, .. } = inputs;
    let selector = generator.selector.clone().unwrap_or_default();
    let is_selected = |cluster: &&ClusterView| cluster.is_selected_by(&selector);
    // As in Argo CD, the last of several clusters with the same name wins. This happens during a migration or after a
    // duplicate registration.
    let selected: BTreeMap<&str, &ClusterView> =
        clusters.iter().filter(is_selected).map(|cluster| (cluster.name.as_str(), cluster)).collect();
    let mut result = ParameterSets::new(budget);
    for cluster in selected.into_values() {
        let mut set = cluster_set(cluster, engine);
        engine.append_values(&generator.values, &mut set, budget)?;
        // A cluster is not an input that its Applications share. Otherwise a first install would need a canary on each.
        result.push(set, Vec::new())?;
    }
    if generator.flat_list {
        let mut set = Map::new();
        budget.check_parameter_set(result.iter().map(|set| Size::of_map(&set.parameters)).sum())?;

        let list = result.into_sets().map(|set| Value::Object(set.parameters)).collect();
        engine.insert(&mut set, &["clusters"], Value::Array(list));
        let element = Fingerprint::of_parameters("clusters", &set);
        result = ParameterSets::new(budget);
        result.push(set, vec![element])?;
    }
    Ok(result)
}

/// Returns the URL of the cluster in a cluster generator's parameters, unless it is the destination in `spec`.
pub(super) fn other_server<'a>(parameters: &'a Map<String, Value>, spec: &Value) -> Option<&'a str> {
    let parameter = |name: &str| parameters.get(name).and_then(Value::as_str);
    let is_destination = |field: &str| parameter(field) == Some(json::text(spec, &["destination", field]));
    // No other generator sets `nameNormalized`.
    if parameter("nameNormalized").is_none() || is_destination("name") || is_destination("server") {
        return None;
    }
    parameter("server")
}

pub(super) fn names_by_server(clusters: &[ClusterView]) -> BTreeMap<&str, &str> {
    clusters.iter().map(|cluster| (cluster.server.as_str(), cluster.name.as_str())).collect()
}

fn cluster_set(cluster: &ClusterView, engine: &Engine) -> Map<String, Value> {
    let mut set = Map::new();
    set.insert("name".to_owned(), json!(cluster.name));
    set.insert("nameNormalized".to_owned(), json!(normalize(&cluster.name)));
    set.insert("server".to_owned(), json!(cluster.server));
    set.insert("project".to_owned(), json!(cluster.project));
    if cluster.is_local() {
        return set;
    }
    let mut labels: Map<String, Value> =
        cluster.labels.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
    labels.entry(SECRET_TYPE_LABEL).or_insert_with(|| json!(SECRET_TYPE));
    engine.insert(&mut set, &["metadata", "labels"], Value::Object(labels));
    if !cluster.annotations.is_empty() {
        let told = cluster.annotations.iter().filter(|(key, _)| !OWN_ANNOTATIONS.contains(&key.as_str()));
        let told = told.map(|(key, value)| (key.clone(), json!(value))).collect();
        engine.insert(&mut set, &["metadata", "annotations"], Value::Object(told));
    }
    set
}
