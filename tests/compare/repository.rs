//! The workload: a Git repository with one Kustomize base and one overlay per Application.

use anyhow::Result;
use serde_json::{Value, json};
use windlass_tests::{GitRepo, GitServer, Workdir};

use crate::clusters::{CLUSTER_NAMES, cluster_of};

/// The label selector that matches every object of the workload.
pub(crate) const ALL_OBJECTS: &str = "app.kubernetes.io/part-of=compare";
/// The label selector that matches the objects that commits change: the ConfigMaps and the Deployments.
pub(crate) const CHANGING_OBJECTS: &str = "changes=true";
/// The number of objects in each Application.
pub(crate) const OBJECTS: usize = 5;

/// The Git server and the work tree that pushes to it.
pub(crate) struct Repository {
    pub(crate) git: GitRepo,
    pub(crate) applications: usize,
    /// The number of changes so far, which gives each change a new value.
    changes: usize,
    _server: GitServer,
    _directory: Workdir,
}

/// A commit that has not been pushed yet.
pub(crate) struct Change {
    pub(crate) before: String,
    pub(crate) after: String,
    pub(crate) files: Vec<String>,
    /// The value that the commit sets.
    pub(crate) value: String,
}

impl Change {
    /// Commits files, each given as its path and its text.
    pub(crate) fn commit(git: &GitRepo, files: Vec<(String, String)>, value: &str) -> Result<Self> {
        let before = git.head()?;
        files.iter().try_for_each(|(path, text)| git.write(path, text))?;
        let files = files.into_iter().map(|(path, _)| path).collect();
        Ok(Self { before, after: git.commit("Change the workload")?, files, value: value.to_owned() })
    }
}

/// Returns the name of an Application, which is also the name of its overlay and of its namespace.
pub(crate) fn application_name(number: usize) -> String {
    format!("app-{number:03}")
}

impl Repository {
    pub(crate) async fn create(applications: usize) -> Result<Self> {
        let directory = Workdir::new("repositories")?;
        let server = GitServer::start(directory.path()).await?;
        let git = server.create("compare")?;
        let warm_up = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "warm-up"}});
        let files = [
            ("warm-up/configmap.yaml".to_owned(), warm_up),
            ("warm-up/kustomization.yaml".to_owned(), json!({"resources": ["configmap.yaml"]})),
        ];
        let overlays = (0..applications).flat_map(overlay);
        for (path, content) in files.into_iter().chain(fixed_base()).chain(changing_base("0")).chain(overlays) {
            git.write(&path, &serde_json::to_string_pretty(&content)?)?;
        }
        // Only the kubectl baseline reads these directories, which contain all overlays of one cluster.
        for cluster in CLUSTER_NAMES {
            let numbers = (0..applications).filter(|number| cluster_of(*number) == cluster);
            let paths: Vec<String> = numbers.map(|at| format!("../../overlays/{}", application_name(at))).collect();
            git.write(&format!("clusters/{cluster}/kustomization.yaml"), &json!({"resources": paths}).to_string())?;
        }
        git.commit_and_push("Add the workload")?;
        Ok(Self { git, applications, changes: 0, _server: server, _directory: directory })
    }

    /// Commits a change to the ConfigMap and the Deployment of every Application.
    pub(crate) fn change_base(&mut self) -> Result<Change> {
        self.commit(|value| changing_base(value).to_vec())
    }

    /// Commits a change to the ConfigMap of one Application.
    pub(crate) fn change_overlay(&mut self, number: usize) -> Result<Change> {
        self.commit(|value| vec![overlay_patch(number, value)])
    }

    fn commit(&mut self, files: impl Fn(&str) -> Vec<(String, Value)>) -> Result<Change> {
        self.changes += 1;
        let value = self.changes.to_string();
        let files = files(&value).into_iter().map(|(path, content)| (path, format!("{content:#}")));
        Change::commit(&self.git, files.collect(), &value)
    }

    /// Returns the ApplicationSet that deploys each overlay to the cluster in its `config.json`.
    pub(crate) fn application_set(&self) -> Value {
        let files =
            json!({"repoURL": self.git.url(), "revision": "main", "files": [{"path": "overlays/*/config.json"}]});
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "compare", "namespace": "argocd"},
            "spec": {
                "goTemplate": true, "generators": [{"git": files}],
                "template": {
                    "metadata": {"name": "{{.name}}", "annotations": generate_paths(".;/base")},
                    "spec": application_spec(self.git.url(), "{{.path.path}}", "{{.cluster}}", "{{.name}}"),
                },
            },
        })
    }

    /// Returns an Application that makes a product clone the repository and read a cluster before the measurements.
    pub(crate) fn warm_up_application(&self, cluster: &str) -> Value {
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": format!("warm-up-{cluster}"), "namespace": "argocd", "annotations": generate_paths(".")},
            "spec": application_spec(self.git.url(), "warm-up", cluster, "warm-up"),
        })
    }
}

/// Returns an Application that deploys the directory `name` to the namespace `name`.
pub(crate) fn application(name: &str, url: &str, cluster: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": name, "namespace": "argocd", "annotations": generate_paths(".")},
        "spec": application_spec(url, name, cluster, name),
    })
}

fn application_spec(url: &str, path: &str, cluster: &str, namespace: &str) -> Value {
    json!({
        "project": "default", "source": {"repoURL": url, "targetRevision": "main", "path": path},
        "destination": {"name": cluster, "namespace": namespace},
        "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
    })
}

/// Returns the annotation with which Argo CD skips the Applications that a commit does not affect.
fn generate_paths(paths: &str) -> Value {
    json!({"argocd.argoproj.io/manifest-generate-paths": paths})
}

fn base_file(api_version: &str, kind: &str, changes: bool, (field, content): (&str, Value)) -> (String, Value) {
    let labels = json!({"app.kubernetes.io/part-of": "compare", "changes": changes.to_string()});
    let object =
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web", "labels": labels}, field: content});
    (format!("base/{}.yaml", kind.to_lowercase()), object)
}

fn fixed_base() -> [(String, Value); 4] {
    let service = json!({"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]});
    let policy = json!({
        "podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"], "ingress": [{"ports": [{"port": 8080}]}],
    });
    let files = ["configmap", "deployment", "networkpolicy", "service", "serviceaccount"];
    [
        base_file("v1", "ServiceAccount", false, ("automountServiceAccountToken", json!(false))),
        base_file("v1", "Service", false, ("spec", service)),
        base_file("networking.k8s.io/v1", "NetworkPolicy", false, ("spec", policy)),
        ("base/kustomization.yaml".to_owned(), json!({"resources": files.map(|name| format!("{name}.yaml"))})),
    ]
}

fn changing_base(release: &str) -> [(String, Value); 2] {
    let properties: String = (0..20).map(|line| format!("setting.{line}=value {line}\n")).collect();
    let container = json!({
        "name": "web", "image": "registry.invalid/web:1", "env": [{"name": "RELEASE", "value": release}],
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "64Mi"}},
    });
    let labels = json!({"app": "web"});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"serviceAccountName": "web", "containers": [container]}});
    let deployment = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": pod});
    [
        base_file("v1", "ConfigMap", true, ("data", json!({"release": release, "web.properties": properties}))),
        base_file("apps/v1", "Deployment", true, ("spec", deployment)),
    ]
}

fn overlay(number: usize) -> [(String, Value); 3] {
    let name = application_name(number);
    let kustomization = json!({
        "namespace": name, "resources": ["../../base"], "patches": [{"path": "patch.yaml"}],
        "labels": [{"pairs": {"team": format!("team-{}", number % 7)}}],
        "images": [{"name": "registry.invalid/web", "newTag": format!("1.{number}")}],
    });
    [
        (format!("overlays/{name}/kustomization.yaml"), kustomization),
        (format!("overlays/{name}/config.json"), json!({"name": name, "cluster": cluster_of(number)})),
        overlay_patch(number, "0"),
    ]
}

fn overlay_patch(number: usize, value: &str) -> (String, Value) {
    let patch =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"overlay": value}});
    (format!("overlays/{}/patch.yaml", application_name(number)), patch)
}
