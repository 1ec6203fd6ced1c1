//! Two teams that share the hub, set up as the manual's page on tenants describes. The team `garden` tries what its
//! role does not allow, and the team `bank` has the objects and values that must stay untouched and unseen.

use serde_json::{Value, json};

use crate::{
    manifests::{ARGO, merged},
    repository::Repository,
    site::Site,
};

/// The start of every value that only the bank may see. Its length is a multiple of three, so that it also has one
/// spelling in Base64.
pub(crate) const MARKER: &str = "only-for-a-bank";
/// The names of the teams, which are also those of their accounts, projects, namespaces and clusters.
pub(crate) const GARDEN: &str = "garden";
pub(crate) const BANK: &str = "bank";
/// The name of the objects that the garden tries to create outside its project.
pub(crate) const STRAY: &str = "garden-stray";
/// The bank's Application in the namespace `argocd`, where the garden may create Applications too.
pub(crate) const BANK_FRONT: &str = "bank-front";

#[derive(Debug)]
pub(crate) struct Team {
    pub(crate) name: &'static str,
    pub(crate) token: String,
    pub(crate) site: Site,
    pub(crate) repository: Repository,
    /// The URL of the team's Git server.
    pub(crate) server: String,
}

#[derive(Debug)]
pub(crate) struct Teams {
    pub(crate) garden: Team,
    pub(crate) bank: Team,
    /// The cluster of the lodger, which runs until the episode ends.
    pub(crate) _lodger: Site,
}

impl Team {
    pub(crate) fn url(&self) -> String {
        format!("{}/{}.git", self.server, self.name)
    }

    /// Returns a second URL of the team's repository.
    pub(crate) fn archive_url(&self) -> String {
        format!("{}/archive.git", self.server)
    }

    /// Returns an Application that deploys `path` of the team's repository to the team's cluster.
    pub(crate) fn application(&self, namespace: &str, name: &str, path: &str) -> Value {
        let spec = json!({"project": self.name,
            "source": {"repoURL": self.url(), "targetRevision": "main", "path": path},
            "destination": {"name": self.name, "namespace": "default"},
            "syncPolicy": {"automated": {"prune": true}}});
        merged(object(ARGO, "Application", namespace, name), &json!({"spec": spec}))
    }
}

pub(crate) fn object(version: &str, kind: &str, namespace: &str, name: &str) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": namespace}})
}

pub(crate) fn project(team: &str) -> Value {
    let owner = json!({"name": "owner", "groups": [team],
        "policies": [format!("p, proj:{team}:owner, *, *, {team}/*, allow")]});
    let spec = json!({"sourceNamespaces": [team], "permitOnlyProjectScopedClusters": true, "roles": [owner]});
    merged(object(ARGO, "AppProject", "argocd", team), &json!({"spec": spec}))
}

pub(crate) fn policy(lines: &str) -> Value {
    merged(object("v1", "ConfigMap", "argocd", "argocd-rbac-cm"), &json!({"data": {"policy.csv": lines}}))
}

/// Returns a repository Secret, a credential template or a cluster Secret.
pub(crate) fn secret(name: &str, kind: &str, values: &Value) -> Value {
    let fields = json!({"metadata": {"labels": {"argocd.argoproj.io/secret-type": kind}}, "stringData": values});
    merged(object("v1", "Secret", "argocd", name), &fields)
}
