//! Generates the manifests of the workloads.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_test_support::Random;

use crate::load::fixture::cluster_name;

/// Returns a YAML stream of the objects.
pub(super) fn documents(objects: impl IntoIterator<Item = Value>) -> String {
    objects.into_iter().map(|object| format!("---\n{object}\n")).collect()
}

/// Returns `count` different names, in no particular order.
pub(super) fn names(random: &mut Random, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("s{:05}-{number}", random.below(100_000))).collect()
}

pub(super) fn config_map(name: &str, version: &str) -> Value {
    let data = json!({"version": version, "settings": format!("{name} = on\n").repeat(10)});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

pub(super) fn service(name: &str, version: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": {"version": version}},
        "spec": {"selector": {"app": name}, "ports": [{"port": 80}]},
    })
}

/// Returns a Deployment of the image `NAME:VERSION`. Simulated Pods never become ready with the version `bad`.
pub(super) fn deployment(name: &str, version: &str) -> Value {
    let (labels, container) = (json!({"app": name}), json!({"name": "main", "image": format!("{name}:{version}")}));
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}},
    })
}

/// Returns a Deployment, a Service and a ConfigMap for each name.
pub(super) fn components(names: &[String], version: &str) -> String {
    documents(names.iter().flat_map(|name| [deployment, service, config_map].map(|make| make(name, version))))
}

/// Returns a CustomResourceDefinition of 0.5 MB, like the larger ones of common charts.
pub(super) fn definition(number: usize, version: &str) -> Value {
    let description = "It selects how the operator configures the workload. ".repeat(4);
    let field = |index: usize| (format!("field{index}"), json!({"type": "string", "description": description}));
    let schema = json!({"type": "object", "properties": (0..2_000).map(field).collect::<Value>()});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("kind{number}s.example.com"), "labels": {"version": version}},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"kind": format!("Kind{number}"), "plural": format!("kind{number}s")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

/// Returns an Application that deploys a directory to the namespace `name` of a cluster when a user syncs it.
pub(super) fn application(name: &str, (url, path): (&str, &str), cluster: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {
            "name": name, "namespace": "argocd", "labels": {"suite": "breadth"},
            "finalizers": ["resources-finalizer.argocd.argoproj.io"],
        },
        "spec": {
            "project": "default", "source": {"repoURL": url, "path": path, "targetRevision": "main"},
            "destination": {"name": cluster, "namespace": name}, "syncPolicy": {"syncOptions": ["CreateNamespace=true"]},
        },
    })
}

/// Returns an Application for each name, alternately on the first two clusters.
pub(super) fn applications(names: &[String], source: (&str, &str)) -> impl Iterator<Item = Value> {
    names.iter().enumerate().map(move |(number, name)| application(name, source, &cluster_name(number % 2)))
}

/// Returns the Application with automated syncs.
pub(super) fn automated(mut application: Value) -> Value {
    json::set(&mut application, &["spec", "syncPolicy", "automated"], json!({"prune": true}));
    application
}

/// Returns an ApplicationSet `shop`, whose template is `application`.
pub(super) fn application_set(generator: &Value, application: &Value) -> Value {
    let metadata = json!({"name": json::text(application, &["metadata", "name"])});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "shop", "namespace": "argocd"},
        "spec": {"generators": [generator], "template": {"metadata": metadata, "spec": application.get("spec")}},
    })
}

/// Returns the ApplicationSet with a RolloutPolicy, whose steps are `staging` on the first cluster, and `production`.
pub(super) fn with_two_steps(mut set: Value) -> String {
    let steps = json!([{"name": "staging", "clusters": {"matchLabels": {"step": "0"}}}, {"name": "production"}]);
    let policy = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "steps", "namespace": "argocd"},
        "spec": {"minReady": "0s", "steps": steps},
    });
    json::set(&mut set, &["metadata", "annotations", "windlass.io/rollout-policy"], json!("steps"));
    documents([policy, set])
}
