//! Real agents that run in this process, each on its own simulated cluster, and a Git repository to deploy to them.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_formats::json;
use windlass_model::{application_status::ApplicationStatus, manifest::ResourceKey};

use super::{
    agent::{AgentTask, Join},
    group::Group,
};
use crate::host::{WAIT_DEADLINE, wait_until};

impl Group {
    /// Registers a cluster unless it exists, and creates a join token for its agent.
    pub async fn add_cluster(&self, name: &str, labels: &[(&str, &str)]) -> Result<Join> {
        let mut cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        for (key, value) in labels {
            json::set(&mut cluster, &["metadata", "labels", key], json!(value));
        }
        self.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
        self.join_token(name).await
    }

    /// Creates a join token for a registered cluster. Its agent connects directly to all hubs.
    pub async fn join_token(&self, cluster: &str) -> Result<Join> {
        let path = format!("{CLUSTERS}/{cluster}/token");
        let response = self.request_until_accepted(Method::POST, &path, Some(&json!({}))).await?;
        Ok(Join { hubs: self.agents(), ..Join::from_response(&response)? })
    }

    /// Waits until the object at `path` passes `check`, and returns it. The timeout error includes its last status.
    pub async fn wait_for_object(
        &self,
        deadline: Duration,
        path: &str,
        check: impl Fn(&Value) -> Result<()>,
    ) -> Result<Value> {
        wait_until(deadline, path, async || {
            let object = self.request_until_accepted(Method::GET, path, None).await?;
            check(&object).with_context(|| object.get("status").unwrap_or(&object).to_string())?;
            Ok(Some(object))
        })
        .await
    }
}

/// A simulated Kubernetes cluster and its running agent.
#[derive(Debug)]
pub struct Site {
    name: String,
    cluster: EmbeddedCluster,
    agent: AgentTask,
}

impl Site {
    /// Registers a cluster, starts its agent and waits until it is connected.
    pub async fn join(group: &Group, name: &str) -> Result<Self> {
        let config = group.add_cluster(name, &[]).await?.agent_config(group.folder().join(format!("agent-{name}")));
        let cluster = EmbeddedCluster::new(group.size() as u64);
        let site = Self { name: name.to_owned(), agent: AgentTask::start_on(config, &cluster), cluster };
        site.connected(group, None).await?;
        Ok(site)
    }

    /// Waits until the agent is connected to a hub other than `other`, and returns that hub's zero-based index.
    pub async fn connected(&self, group: &Group, other: Option<usize>) -> Result<usize> {
        wait_until(WAIT_DEADLINE, format!("the agent of cluster {} to connect", self.name), async || {
            let hub = self.session(group, other).await?.context("the agent is not connected")?;
            ensure!(Some(hub) != other, "the agent is still connected to hub {}", hub + 1);
            Ok(Some(hub))
        })
        .await
    }

    /// Returns the index of the hub that the agent is connected to, or an error if it is disconnected.
    pub async fn is_connected(&self, group: &Group) -> Result<usize> {
        self.session(group, None).await?.with_context(|| format!("{} is not connected", self.name))
    }

    /// Returns the index of the hub that the agent is connected to, as reported by a hub other than `other`.
    async fn session(&self, group: &Group, other: Option<usize>) -> Result<Option<usize>> {
        let asked = (0..group.size()).find(|hub| Some(*hub) != other).unwrap_or_default();
        let cluster = group.api().get(asked, &format!("{CLUSTERS}/{}", self.name)).await?;
        let connected = json::text(&cluster, &["status", "phase"]) == "Connected";
        let hub = cluster.pointer("/status/hub").and_then(Value::as_u64).filter(|_| connected);
        Ok(hub.and_then(|hub| usize::try_from(hub).ok()).and_then(|hub| hub.checked_sub(1)))
    }

    /// Deletes the Cluster object through the API of `hub`.
    pub async fn remove(&self, group: &Group, hub: usize) -> Result<()> {
        group.api().send(hub, Method::DELETE, &format!("{CLUSTERS}/{}", self.name), None).await.ok().map(drop)
    }

    /// Returns `data.color` and `metadata.resourceVersion` of the deployed ConfigMap, or `None` if it does not exist.
    #[must_use]
    pub fn settings(&self) -> Option<(String, String)> {
        let key = ResourceKey::of(&settings("any"));
        self.cluster.with(|cluster| {
            let object = cluster.get(&key)?;
            let text = |path: &[&str]| json::text(object, path).to_owned();
            Some((text(&["data", "color"]), text(&["metadata", "resourceVersion"])))
        })
    }

    /// Waits until `data.color` of the deployed ConfigMap equals `color`.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn has_color(&self, color: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the ConfigMap on cluster {} to have color {color}", self.name), async || {
            let (actual, _) = self.settings().context("the ConfigMap does not exist")?;
            ensure!(actual == color, "the color is {actual}");
            Ok(Some(()))
        })
        .await
    }

    #[must_use]
    pub const fn cluster(&self) -> &EmbeddedCluster {
        &self.cluster
    }

    /// Edits the live ConfigMap and returns how long the agent takes to revert the change.
    pub async fn heals(&self) -> Result<Duration> {
        let key = ResourceKey::of(&settings("any"));
        let (color, _) = self.settings().context("the ConfigMap has not been deployed yet")?;
        let edited = Instant::now();
        self.cluster.with(|cluster| cluster.patch(&key, &json!({"data": {"color": "drifted"}}), "kubectl"))?;
        self.has_color(&color).await?;
        Ok(edited.elapsed())
    }

    /// Stops the agent.
    ///
    /// # Errors
    /// Fails if the agent returns an error, panics or does not stop in time.
    pub async fn stop(self) -> Result<()> {
        self.agent.stop().await
    }
}

/// A Git repository with one ConfigMap, which tests deploy through Applications.
#[derive(Debug)]
pub struct Delivery {
    repository: PathBuf,
}

impl Delivery {
    /// Creates the repository in the hub cluster's work directory.
    ///
    /// # Errors
    /// Fails if `git` cannot be run.
    pub fn new(group: &Group, color: &str) -> Result<Self> {
        let delivery = Self { repository: group.folder().join("repository") };
        std::fs::create_dir_all(&delivery.repository).context("failed to create the repository directory")?;
        git(&delivery.repository, &["init", "--quiet", "--initial-branch=main"])?;
        delivery.commit(color)?;
        Ok(delivery)
    }

    /// Commits the ConfigMap with a new `data.color`.
    pub fn commit(&self, color: &str) -> Result<()> {
        std::fs::write(self.repository.join("settings.yaml"), settings(color).to_string())
            .context("failed to write settings.yaml")?;
        git(&self.repository, &["add", "."])?;
        git(&self.repository, &["commit", "--quiet", "--allow-empty", "-m", color])
    }

    /// Adds a manifest to the next commit.
    pub fn add_manifest(&self, name: &str, manifest: &Value) -> Result<()> {
        std::fs::write(self.repository.join(format!("{name}.yaml")), manifest.to_string())
            .context("failed to write a manifest")
    }

    /// Creates an Application for `site` and waits until it is Synced and Healthy with the given color.
    pub async fn deliver(&self, group: &Group, site: &Site, color: &str) -> Result<()> {
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": site.name, "namespace": "argocd"},
            "spec": {
                "project": "default",
                "source": {
                    "repoURL": format!("file://{}", self.repository.display()), "path": ".", "targetRevision": "main",
                },
                "destination": {"name": site.name, "namespace": "default"},
                "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
            },
        });
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
        self.settled(group, site, color).await
    }

    /// Waits until the ConfigMap on `site` has the given color and its Application is Synced and Healthy.
    pub async fn settled(&self, group: &Group, site: &Site, color: &str) -> Result<()> {
        site.has_color(color).await?;
        let path = format!("{APPLICATIONS}/{}", site.name);
        wait_until(WAIT_DEADLINE, format!("Application {}", site.name), async || {
            let application = group.request_until_accepted(Method::GET, &path, None).await?;
            let status = ApplicationStatus::of(&application);
            let (sync, health) = (status.sync().status_text(), status.health().status_text());
            ensure!(sync == "Synced" && health == "Healthy", "{sync}, {health}");
            Ok(Some(()))
        })
        .await
    }

    /// Returns the rendered manifests of the site's Application, as stored on one hub.
    pub async fn manifests(&self, group: &Group, site: &Site, hub: usize) -> Result<Value> {
        let list = group.api().get(hub, &format!("{APPLICATIONS}/{}/manifests", site.name)).await?;
        let items = list.get("items").cloned().unwrap_or_default();
        ensure!(items.as_array().is_some_and(|items| !items.is_empty()), "hub {} returned no manifests", hub + 1);
        Ok(items)
    }
}

pub const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";
pub const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";

fn settings(color: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "default"},
        "data": {"color": color},
    })
}

pub(crate) fn git(folder: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("git");
    command.arg("-C").arg(folder).args(["-c", "user.name=chaos", "-c", "user.email=chaos@localhost"]).args(arguments);
    // Ignore the user's Git configuration.
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_SYSTEM", "/dev/null");
    let output = command.output().context("failed to run git")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`git {}` failed: {stderr}", arguments.join(" "));
    Ok(())
}
