//! Tests `windlass plan` with real hubs, the CLI, a Git server, and agents on simulated clusters.

mod caveats;
mod confinement;
mod edits;
mod equivalence;
mod gates;
mod images;
mod pipeline;
mod reports;

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_chaos::cluster::{fleet::Site, group::Group};
use windlass_tests::{Binaries, GitRepo, GitServer, WAIT_DEADLINE, wait_until};

use crate::fleet::group;

pub(crate) const ARGO: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd";
const CLUSTERS: [&str; 2] = ["east", "west"];
const FINALIZER: &str = "resources-finalizer.argocd.argoproj.io";

/// Hubs, two clusters, and a repository whose directory `apps` an app-of-apps deploys.
pub(crate) struct Fixture {
    pub(crate) group: Group,
    sites: Vec<Site>,
    git: GitServer,
    pub(crate) repository: GitRepo,
}

impl Fixture {
    pub(crate) async fn start(hubs: usize) -> Result<Self> {
        let (group, git) = (group(hubs).await?, GitServer::temporary().await?);
        let mut sites = Vec::new();
        for name in CLUSTERS {
            sites.push(Site::join(&group, name).await?);
        }
        Ok(Self { repository: git.create("fleet")?, group, sites, git })
    }

    pub(crate) fn write(&self, path: &str, object: &Value) -> Result<()> {
        self.repository.write(path, &object.to_string())
    }

    fn source(&self, path: &str) -> Value {
        json!({"repoURL": self.repository.url(), "path": path, "targetRevision": "main"})
    }

    /// Returns an Application that deploys the directory `name` to the namespace `name` of the cluster `east`.
    pub(crate) fn application(&self, name: &str) -> Value {
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "finalizers": [FINALIZER]},
            "spec": {
                "project": "default", "source": self.source(name), "destination": {"name": "east", "namespace": name},
                "syncPolicy": crate::fleet::automated(true, true),
            },
        })
    }

    /// Returns an ApplicationSet that deploys each directory of `services` to each cluster.
    fn set(&self) -> Value {
        let git =
            json!({"repoURL": self.repository.url(), "revision": "HEAD", "directories": [{"path": "services/*"}]});
        let mut spec = self.application("{{path.basename}}")["spec"].take();
        (spec["source"], spec["destination"]["name"]) = (self.source("{{path}}"), json!("{{name}}"));
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "services"},
            "spec": {
                "generators": [{"matrix": {"generators": [{"git": git}, {"clusters": {}}]}}],
                "template": {"metadata": {"name": "{{path.basename}}-{{name}}"}, "spec": spec},
            },
        })
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<()> {
        self.group.request_until_accepted(Method::POST, path, Some(object)).await.map(drop)
    }

    pub(crate) async fn create_root(&self) -> Result<()> {
        let mut root = self.application("apps");
        root["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
        root["spec"]["syncPolicy"] = json!({"automated": {"prune": true}});
        self.create(&format!("{ARGO}/applications"), &root).await
    }

    /// Commits the working tree and pushes it to a branch.
    pub(crate) fn push(&self, branch: &str) -> Result<String> {
        self.repository.git(&["add", "--all"])?;
        self.repository.git(&["commit", "--quiet", "--allow-empty", "--message", branch])?;
        self.merge(branch)
    }

    /// Moves a branch to the checked-out commit.
    fn merge(&self, branch: &str) -> Result<String> {
        self.repository.git(&["push", "--quiet", "--force", "origin", &format!("HEAD:refs/heads/{branch}")])?;
        self.repository.head()
    }

    /// Pushes the working tree to the branch `change`, and returns to the head of `main`.
    pub(crate) fn propose(&self) -> Result<()> {
        self.push("change")?;
        self.repository.git(&["reset", "--quiet", "--hard", "origin/main"]).map(drop)
    }

    async fn applications(&self) -> Result<Vec<Value>> {
        let mut list = self.group.api().get(0, &format!("{ARGO}/applications")).await?;
        Ok(serde_json::from_value(list["items"].take())?)
    }

    /// Waits until there are exactly `count` Applications, and all are synced to `commit`.
    pub(crate) async fn settle(&self, commit: &str, count: usize) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("{count} Applications at {commit}"), async || {
            let applications = self.applications().await?;
            ensure!(applications.len() == count, "there are {}", applications.len());
            for application in &applications {
                let status = &application["status"];
                let revisions = json!([status["sync"]["revision"], status["sync"]["revisions"]]).to_string();
                let is_done = status["sync"]["status"] == "Synced" && status["operationState"]["phase"] == "Succeeded";
                ensure!(is_done && revisions.contains(commit), "{}: {status}", application["metadata"]["name"]);
            }
            Ok(Some(()))
        })
        .await
    }

    /// Runs the CLI, and returns its exit code, standard output and standard error.
    async fn windlass(&self, arguments: &[&str]) -> Result<(i32, String, String)> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(arguments).env("WINDLASS_KUBECONFIG", self.group.data(0).join("admin.kubeconfig"));
        let output = timeout(WAIT_DEADLINE, command.stdin(Stdio::null()).kill_on_drop(true).output()).await??;
        Ok((
            output.status.code().context("killed")?,
            String::from_utf8(output.stdout)?,
            String::from_utf8(output.stderr)?,
        ))
    }

    async fn run_plan(&self, arguments: &[&str]) -> Result<(i32, String, String)> {
        self.windlass(&[&["plan", "--repo", self.repository.url()], arguments].concat()).await
    }

    /// Returns the exit code and the status of a plan.
    pub(crate) async fn plan(&self, arguments: &[&str]) -> Result<(i32, Value)> {
        let (code, output, errors) = self.run_plan(&[arguments, &["-o", "json"]].concat()).await?;
        let mut plan: Value = serde_json::from_str(&output).with_context(|| format!("exit code {code}: {errors}"))?;
        Ok((code, plan["status"].take()))
    }
}

pub(crate) fn config_map(name: &str, value: impl ToString) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value.to_string()}})
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Fails unless the plan has a problem of this type for the object, whose message contains `text`.
pub(crate) fn has_problem(plan: &Value, kind: &str, object: &str, text: &str) -> Result<()> {
    let is_it = |problem: &Value| {
        problem["type"] == kind
            && items(&problem["objects"]).any(|it| it.as_str().unwrap().ends_with(&format!("/{object}")))
            && problem["message"].as_str().unwrap().contains(text)
    };
    ensure!(items(&plan["problems"]).any(is_it), "no {kind} for {object} with {text:?}: {:#}", plan["problems"]);
    Ok(())
}
