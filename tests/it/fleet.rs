//! A test installation of real processes: one hub, a password-protected Git server, and control planes with one agent
//! each.
//!
//! [`FleetBuilder`] also starts a hub or a hub cluster alone. This module only starts, stops and inspects
//! processes. Assertions belong in the tests.

mod builder;
mod hub;
mod look;
mod site;

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use futures::future::{LocalBoxFuture, join_all, try_join_all};
use serde_json::{Value, json};
use windlass_tests::{Access, Binaries, ControlPlane, GitRepo, GitServer};

pub(crate) use windlass_chaos::cluster::agent::{AgentTask, Join};

pub(crate) use self::{
    builder::{FleetBuilder, group},
    hub::{Hub, automated, wait_until_ready},
    look::{ObjectReader, revision, same},
    site::{AgentOptions, Site, lose_checkpoint},
};

const USER: &str = "deploy";
const PASSWORD: &str = "let me:in%";

/// One hub, one Git server and some clusters. Dropping it stops all their processes.
pub(crate) struct Fleet {
    pub(crate) sites: Vec<Site>,
    pub(crate) hub: Hub,
    pub(crate) git: GitServer,
}

impl Fleet {
    /// Starts the fleet and waits for its agents to connect. Each cluster has the labels `env: test` and `site: NAME`.
    pub(crate) async fn start<const N: usize>(names: [&str; N]) -> Result<Self> {
        Self::start_with(names, AgentOptions::default()).await
    }

    /// As [`Self::start`], with options for the agents.
    pub(crate) async fn start_with<const N: usize>(names: [&str; N], options: AgentOptions) -> Result<Self> {
        FleetBuilder::new().start_fleet(names, options).await
    }

    /// As [`Self::start_with`], with a hub that the caller starts.
    pub(crate) async fn start_around<const N: usize>(
        hub: impl Future<Output = Result<Hub>>,
        names: [&str; N],
        options: AgentOptions,
    ) -> Result<Self> {
        let (planes, hub) = tokio::join!(ControlPlane::start_all(names), Box::pin(hub));
        let (planes, hub) = (planes?, hub?);
        let access = Access::Basic { user: USER.to_owned(), password: PASSWORD.to_owned() };
        let git = GitServer::temporary_with(access).await?;
        hub.apply(&credentials(git.url())).await?;
        let sites = planes.into_iter().map(|plane| Site::join(&hub, plane, &options));
        let sites = try_join_all(sites).await?;
        for site in &sites {
            hub.connected(site.name()).await?;
        }
        Ok(Self { sites, hub, git })
    }

    /// Replaces the hub with an empty one, at which each cluster joins with a new agent.
    pub(crate) async fn replace_hub(&mut self) -> Result<()> {
        let planes: Vec<ControlPlane> = self.sites.drain(..).map(|site| site.plane).collect();
        self.hub = Hub::start().await?;
        self.hub.apply(&credentials(self.git.url())).await?;
        for plane in planes {
            let site = Site::join(&self.hub, plane, &AgentOptions::default()).await?;
            self.hub.connected(site.name()).await?;
            self.sites.push(site);
        }
        Ok(())
    }

    /// Creates an empty repository on the Git server, and returns a work tree that can push to it.
    pub(crate) fn repository(&self, name: &str) -> Result<GitRepo> {
        self.git.create(name)
    }

    /// Returns the first cluster.
    pub(crate) fn first(&self) -> Result<&Site> {
        self.sites.first().context("the fleet has no cluster")
    }

    /// Returns an Application that deploys `path` to the namespace `name` of the first cluster.
    pub(crate) fn application(&self, name: &str, repository: &GitRepo, path: &str, policy: Value) -> Result<Value> {
        Ok(json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "namespace": "argocd"},
            "spec": {
                "project": "default",
                "source": {"repoURL": repository.url(), "path": path, "targetRevision": "main"},
                "destination": {"name": self.first()?.name(), "namespace": name},
                "syncPolicy": policy,
            },
        }))
    }
}

/// Returns the path of the agent binary of the current build.
pub(crate) fn agent_program() -> Result<PathBuf> {
    Binaries::locate()?.path("windlass-agent")
}

/// Runs named parts of a test concurrently, prints the result of each, and fails if any part failed.
pub(crate) async fn parts<'a>(parts: Vec<(&str, LocalBoxFuture<'a, Result<()>>)>) -> Result<()> {
    let results = join_all(parts.into_iter().map(|(name, part)| async move { (name, part.await) })).await;
    let mut failed = Vec::new();
    for (name, result) in results {
        match result {
            Ok(()) => eprintln!("part {name}: ok"),
            Err(error) => {
                eprintln!("part {name}: FAILED: {error:#}");
                failed.push(name);
            }
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    bail!("failed: {}", failed.join(", "))
}

/// Returns a `repo-creds` Secret for all repositories of the Git server.
fn credentials(url: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {
            "name": "git-host", "namespace": "argocd", "labels": {"argocd.argoproj.io/secret-type": "repo-creds"},
        },
        "stringData": {"type": "git", "url": url, "username": USER, "password": PASSWORD},
    })
}
