//! The load test setup: a local Git repository, the hubs that read it, and complete agents on simulated clusters.

use std::{path::Path, process::Command, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};
use windlass_agent::{Config, cluster::EmbeddedCluster, config::Token, run_with_cluster};

use crate::cluster::group::{Group, GroupOptions};

/// The shared secret that authenticates webhooks.
const SECRET: &str = "load";
const SETS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets";
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// A hub cluster and the Git repository that it deploys.
pub(super) struct LoadFixture {
    pub(super) group: Group,
    url: String,
}

impl LoadFixture {
    pub(super) async fn start(mut options: GroupOptions) -> Result<Self> {
        let secret = tempfile::NamedTempFile::new()?;
        std::fs::write(secret.path(), SECRET)?;
        options.environment.push(("WINDLASS_HUB_WEBHOOK_SECRET_FILE".to_owned(), secret.path().into()));
        let group = Group::start(options).await?;
        let folder = group.folder().join("repository");
        std::fs::create_dir_all(&folder)?;
        git(&folder, &["init", "--quiet", "--initial-branch=main"])?;
        Ok(Self { url: format!("file://{}", folder.display()), group })
    }

    /// Commits `manifest` as the repository's only file and returns the commit ID.
    pub(super) fn commit(&self, manifest: &Value) -> Result<String> {
        let folder = self.group.folder().join("repository");
        std::fs::write(folder.join("load.yaml"), serde_json::to_vec(manifest)?)?;
        git(&folder, &["add", "."])?;
        git(&folder, &["-c", "user.name=load", "-c", "user.email=load@localhost", "commit", "--quiet", "-m", "load"])?;
        git(&folder, &["rev-parse", "HEAD"])
    }

    /// Sends a GitLab push webhook to the first hub.
    pub(super) async fn announce(&self) -> Result<()> {
        let push = json!({"ref": "refs/heads/main", "project": {"git_http_url": self.url}});
        let headers = [("X-Gitlab-Event", "Push Hook"), ("X-Gitlab-Token", SECRET)];
        self.group.api().deliver(0, &headers, &push).await
    }

    /// Creates the ApplicationSet `load`, which deploys the repository. `annotations` are set on the ApplicationSet
    /// itself.
    pub(super) async fn create_set(
        &self,
        annotations: Value,
        generator: Value,
        [name, cluster, namespace]: [&str; 3],
    ) -> Result<()> {
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "load", "annotations": annotations},
            "spec": {"generators": [generator], "template": {"metadata": {"name": name}, "spec": {
                "project": "default", "source": {"repoURL": self.url, "path": ".", "targetRevision": "main"},
                "destination": {"name": cluster, "namespace": namespace},
                "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
            }}},
        });
        self.group.request_until_accepted(Method::POST, SETS, Some(&set)).await.map(drop)
    }

    /// Starts a complete agent on a simulated cluster. The agent stops when the returned guard is dropped.
    pub(super) async fn embedded(&self, name: &str, labels: Value, seed: u64) -> Result<(EmbeddedCluster, DropGuard)> {
        let metadata = json!({"name": name, "labels": labels});
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata});
        self.group.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
        let token = self
            .group
            .request_until_accepted(Method::POST, &format!("{CLUSTERS}/{name}/token"), Some(&json!({})))
            .await?;
        let text = |pointer: &str| {
            token.pointer(pointer).and_then(Value::as_str).context("the join token response lacks a required field")
        };
        let (join, pin) = (Token::new(text("/status/token")?), text("/status/rootPin")?.to_owned());
        let folder = self.group.folder().join("agents").join(name);
        let config = Config::embedded(folder, self.group.agents(), Some(join), Some(pin));
        let (cluster, shutdown) = (EmbeddedCluster::new(seed), CancellationToken::new());
        tokio::spawn(run_with_cluster(config, Arc::new(cluster.clone()), shutdown.clone()));
        Ok((cluster, shutdown.drop_guard()))
    }
}

fn git(folder: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new("git").current_dir(folder).args(arguments).output().context("failed to run git")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`git {}` failed: {stderr}", arguments.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
