//! One hub process, one agent process with a simulated cluster, the relay between them, and a Git repository.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::application_status::ApplicationStatus;
use windlass_protocol::bandwidth::BANDWIDTH_ANNOTATION;
use windlass_test_support::Random;

use super::relay::Relay;
use crate::{
    cluster::{
        agent::Join,
        api::ApiResponse,
        fleet::{APPLICATIONS, CLUSTERS, git},
        group::{Group, GroupOptions, Network},
    },
    host::{Process, Programs, START_DEADLINE, WAIT_DEADLINE, free_port, wait_until},
};

const CLUSTER: &str = "site";

/// The binaries and settings of a [`RemoteSite`].
#[derive(Clone, Debug)]
pub struct SiteOptions {
    pub hub: Programs,
    pub agent: Programs,
    /// The interval between the agent's pings, or `None` for its default.
    pub keep_alive_seconds: Option<u64>,
    pub seed: u64,
}

impl SiteOptions {
    /// Returns the options for a hub and an agent of the same build, with default settings.
    #[must_use]
    pub fn new(programs: Programs) -> Self {
        Self { hub: programs.clone(), agent: programs, keep_alive_seconds: None, seed: 1 }
    }
}

/// A cluster whose agent reaches the hub only through a relay.
#[derive(Debug)]
pub struct RemoteSite {
    pub agent: Process,
    pub relay: Relay,
    pub group: Group,
    repository: PathBuf,
}

impl RemoteSite {
    /// Starts the processes on a perfect link, and waits until the agent is connected.
    pub async fn start(options: &SiteOptions) -> Result<Self> {
        let front = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let (programs, seed, network) = (options.hub.clone(), options.seed, Network::AgentsThrough(front));
        let group = Group::start(GroupOptions { programs, size: 1, seed, network, environment: Vec::new() }).await?;
        let hub = group.agents().first().context("the hub has no address")?.parse()?;
        let relay = Relay::start(front, hub, seed).await?;
        let repository = group.folder().join("repository");
        fs::create_dir_all(&repository).context("failed to create the repository directory")?;
        git(&repository, &["init", "--quiet", "--initial-branch=main"])?;

        let join = Join { hubs: vec![front.to_string()], ..group.add_cluster(CLUSTER, &[]).await? };
        let mut command = join.agent_command(options.agent.path("windlass-agent")?, &group.folder().join("agent"));
        command.args(["--cluster", "embedded"]);
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        if let Some(seconds) = options.keep_alive_seconds {
            command.args(["--limit", &format!("keep_alive_seconds={seconds}")]);
        }
        let agent = Process::start("agent", group.folder(), command)?;
        let site = Self { agent, relay, group, repository };
        site.wait_for_phase("Connected", START_DEADLINE).await?;
        Ok(site)
    }

    /// Waits until the Cluster has this `status.phase`.
    pub async fn wait_for_phase(&self, phase: &str, deadline: Duration) -> Result<()> {
        wait_until(deadline, format!("the cluster to be {phase}"), async || {
            let cluster = self.group.api().get(0, &format!("{CLUSTERS}/{CLUSTER}")).await?;
            Ok((json::text(&cluster, &["status", "phase"]) == phase).then_some(()))
        })
        .await
    }

    /// Sets the Cluster's rate limit. Fails if the hub refuses the value.
    pub async fn set_bandwidth(&self, rate: &str) -> Result<()> {
        let path = format!("{CLUSTERS}/{CLUSTER}");
        let mut cluster = self.group.request_until_accepted(Method::GET, &path, None).await?;
        json::set(&mut cluster, &["metadata", "annotations", BANDWIDTH_ANNOTATION], json!(rate));
        wait_until(WAIT_DEADLINE, "the Cluster to be updated", async || {
            let current = self.group.api().get(0, &path).await?;
            let version = json!(json::text(&current, &["metadata", "resourceVersion"]));
            json::set(&mut cluster, &["metadata", "resourceVersion"], version);
            let response = self.group.api().send(0, Method::PUT, &path, Some(&cluster)).await;
            let is_final = matches!(response, ApiResponse::Ok { .. } | ApiResponse::Refused { code: 422, .. });
            Ok(is_final.then(|| response.ok().map(drop)))
        })
        .await?
    }

    /// Writes manifests into the directory of an Application, and commits them.
    pub fn commit(&self, application: &str, manifests: &[Value]) -> Result<()> {
        let directory = self.repository.join(application);
        fs::create_dir_all(&directory).context("failed to create the Application's directory")?;
        for manifest in manifests {
            let name =
                format!("{}-{}.json", json::text(manifest, &["kind"]), json::text(manifest, &["metadata", "name"]));
            fs::write(directory.join(name), manifest.to_string()).context("failed to write a manifest")?;
        }
        git(&self.repository, &["add", "."])?;
        git(&self.repository, &["commit", "--quiet", "-m", application])
    }

    /// Commits `manifests`, creates an Application for them, and waits until it is synced.
    pub async fn deploy(&self, name: &str, manifests: &[Value]) -> Result<()> {
        self.commit(name, manifests)?;
        let url = format!("file://{}", self.repository.display());
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "namespace": "argocd"},
            "spec": {
                "project": "default",
                "source": {"repoURL": url, "path": name, "targetRevision": "main"},
                "destination": {"name": CLUSTER, "namespace": "default"},
                "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
            },
        });
        self.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
        self.wait_for_sync(name, START_DEADLINE).await.map(drop)
    }

    /// Waits until the hub shows that the newest commit was synced successfully, and returns the Application.
    pub async fn wait_for_sync(&self, name: &str, deadline: Duration) -> Result<Value> {
        let head = fs::read_to_string(self.repository.join(".git/refs/heads/main")).context("failed to read main")?;
        wait_until(deadline, format!("Application {name} to be synced"), async || {
            // Fewer requests leave the processor to the hub and the agent.
            tokio::time::sleep(Duration::from_millis(150)).await;
            let application = self.group.api().get(0, &format!("{APPLICATIONS}/{name}")).await?;
            let sync = ApplicationStatus::of(&application).sync();
            let phase = json::text(&application, &["status", "operationState", "phase"]);
            let seen = (sync.revision(), sync.status_text(), phase);
            ensure!(seen == (head.trim(), "Synced", "Succeeded"), "{seen:?}");
            Ok(Some(application))
        })
        .await
    }
}

/// Returns a Deployment with this image tag, and ConfigMaps up to a total of `objects` manifests.
#[must_use]
pub fn workload(name: &str, tag: usize, objects: usize) -> Vec<Value> {
    let container = json!({
        "name": "main", "image": format!("registry.example.com/{name}:1.{tag}"),
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}},
        },
    });
    let others = (1..objects).map(|number| config_map(&format!("{name}-{number}"), &number.to_string()));
    std::iter::once(deployment).chain(others).collect()
}

/// Returns a ConfigMap with a price list of 200 KB. Each `number` has other content, and `version` changes one line.
#[must_use]
pub fn price_list(number: u64, version: usize) -> Value {
    let mut random = Random::new(number);
    let mut text = format!("version {version}\n");
    while text.len() < 200_000 {
        let (article, shelf, cents) = (random.below_u64(1_000_000), random.below_u64(1_000), random.below_u64(10_000));
        text.push_str(&format!("article {article:06} shelf {shelf} cents {cents}\n"));
    }
    config_map(&format!("prices-{number}"), &text)
}

fn config_map(name: &str, content: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"content": content}})
}
