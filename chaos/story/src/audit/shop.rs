//! The objects of an audit: a shop with two environments in one cluster, and the agent's permissions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::manifests::{deployment, merged, open_project};

/// The namespaces, in the order of the steps. Only the first heals itself.
pub(super) const ENVIRONMENTS: [&str; 2] = ["staging", "production"];
pub(super) const CLUSTER: &str = "east";
pub(super) const AGENT_NAMESPACE: &str = "windlass-system";
pub(super) const AGENT: &str = "windlass-agent";
/// The API group of the shop's custom resource.
pub(super) const GROUP: &str = "example.com";

pub(super) fn application(environment: &str) -> String {
    format!("shop-{environment}")
}

/// Returns the files of a release. It changes every object, and replaces one ConfigMap with another.
pub(super) fn files(release: u64, tag: &str) -> BTreeMap<String, String> {
    let objects = [
        config_map("settings", &release.to_string()),
        config_map(&format!("notes-{}", char::from(b'a' + u8::from(release.is_multiple_of(2)))), ""),
        widget("v1", &release.to_string()),
        deployment("web", &format!("web-{release}:{tag}"), 1),
    ];
    objects.iter().enumerate().map(|(index, object)| (format!("shop/{index}.json"), object.to_string())).collect()
}

pub(super) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"release": value}})
}

pub(super) fn widget(version: &str, value: &str) -> Value {
    json!({"apiVersion": format!("{GROUP}/{version}"), "kind": "Widget", "metadata": {"name": "one"},
        "spec": {"release": value}})
}

/// Returns the definition of the custom resource, which serves only one of its versions.
pub(super) fn definition(served: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions =
        ["v1", "v2"].map(|it| json!({"name": it, "served": it == served, "storage": it == "v1", "schema": schema}));
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("widgets.{GROUP}")},
        "spec": {"group": GROUP, "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"}, "versions": versions}})
}

/// Returns the agent's role, which permits everything in these API groups.
pub(super) fn role(groups: &[&str]) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": AGENT},
        "rules": [{"apiGroups": groups, "resources": ["*"], "verbs": ["*"]}]})
}

/// Returns the objects that the cluster has before the agent starts.
pub(super) fn installation() -> Vec<Value> {
    let namespace = |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let account = json!({"name": AGENT, "namespace": AGENT_NAMESPACE});
    let mut objects = Vec::from_iter(ENVIRONMENTS.into_iter().chain([AGENT_NAMESPACE]).map(namespace));
    objects.extend([
        definition("v1"),
        role(&["*"]),
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": account}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": AGENT},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": AGENT},
            "subjects": [merged(account, &json!({"kind": "ServiceAccount"}))]}),
    ]);
    objects
}

/// Returns the project, with a sync window that blocks the Applications in `denied`.
pub(super) fn project(denied: &[String]) -> Value {
    let window = |name| json!({"kind": "deny", "schedule": "* * * * *", "duration": "24h", "applications": [name]});
    merged(open_project("shop"), &json!({"spec": {"syncWindows": Vec::from_iter(denied.iter().map(window))}}))
}

/// Returns the objects that the hub gets.
pub(super) fn delivery(repository: &str) -> [Value; 3] {
    let steps = ENVIRONMENTS.map(|it| json!({"name": it, "applications": {"matchLabels": {"environment": it}}}));
    let policy = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
        "metadata": {"name": "careful", "namespace": "argocd"}, "spec": {"minReady": "1s", "steps": steps}});
    let generators = ENVIRONMENTS.map(|it| {
        let automated = json!({"prune": true, "selfHeal": it == ENVIRONMENTS[0]});
        let spec = json!({"project": "", "destination": {}, "syncPolicy": {"automated": automated}});
        json!({"list": {"elements": [{"environment": it}], "template": {"metadata": {}, "spec": spec}}})
    });
    let set = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "shop", "namespace": "argocd", "annotations": {"windlass.io/rollout-policy": "careful"}},
        "spec": {"generators": generators, "template": {
            "metadata": {"name": application("{{environment}}"), "labels": {"environment": "{{environment}}"}},
            "spec": {"project": "shop", "source": {"repoURL": repository, "targetRevision": "main", "path": "shop"},
                "destination": {"name": CLUSTER, "namespace": "{{environment}}"}}}}});
    [project(&[]), policy, set]
}
