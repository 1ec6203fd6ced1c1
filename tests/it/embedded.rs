//! An in-process hub and agents with simulated clusters, for tests that need neither binaries nor a real API server.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_agent::{Config as AgentConfig, checks::EndpointConfig, cluster::EmbeddedCluster, limits::Limits};
use windlass_chaos::cluster::agent::Join;
use windlass_formats::{json, time::Millis};
use windlass_hub::{
    config::{Config, Flags},
    init,
    node::Node,
};
use windlass_hub_core::{
    ObjectKey,
    command::{Command, Part, Write},
};
use windlass_model::{
    ids::{Digest, uuid_v4},
    manifest::ResourceKey,
    resource::Kind,
};
use windlass_tests::{WAIT_DEADLINE, free_port, wait_until};

/// An in-process hub and the agents that have joined it.
pub(crate) struct InProcessFleet {
    folder: TempDir,
    pub(crate) node: Node,
    /// The rollout check endpoints to configure on agents that join from now on.
    pub(crate) endpoints: BTreeMap<String, EndpointConfig>,
    /// The limits of those agents.
    pub(crate) agent_limits: Limits,
    agents: TaskTracker,
    shutdown: CancellationToken,
}

/// An agent and its simulated cluster. The cluster keeps its state while the agent is stopped.
pub(crate) struct InProcessAgent {
    pub(crate) cluster: EmbeddedCluster,
    config: AgentConfig,
    running: CancellationToken,
}

impl InProcessFleet {
    /// Starts a hub that polls Git at the given interval.
    pub(crate) async fn start(polling: Duration) -> Result<Self> {
        Self::start_with(|config| config.git_poll = polling).await
    }

    /// Starts a hub with a modified default configuration.
    pub(crate) async fn start_with(change: impl FnOnce(&mut Config)) -> Result<Self> {
        windlass_transport::install_crypto_provider();
        let folder = tempfile::tempdir()?;
        let (any, own) = ("127.0.0.1:0".parse()?, format!("127.0.0.1:{}", free_port()?));
        let flags = Flags {
            data: Some(folder.path().join("hub")),
            operator_key_file: Some(folder.path().join("operator.key")),
            listen_agents: Some(own.parse()?),
            listen_api: Some(any),
            listen_peers: Some(any),
            advertise: vec![own],
            ..Flags::default()
        };
        let mut config = Config { git_jitter: Duration::ZERO, ..Config::load(&flags)? };
        change(&mut config);
        init::init(&config).await?;
        let node = Node::start(&config).await?;
        Ok(Self {
            folder,
            node,
            endpoints: BTreeMap::new(),
            agent_limits: Limits::default(),
            agents: TaskTracker::new(),
            shutdown: CancellationToken::new(),
        })
    }

    /// Returns a temporary directory that is deleted with the fleet.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) async fn write(&self, write: Write) -> Result<()> {
        let command = Command::Write { writes: vec![write] };
        self.node.replica.propose("user:test", "test", Vec::new(), command).await?;
        Ok(())
    }

    pub(crate) async fn create(&self, kind: Kind, object: &Value) -> Result<()> {
        let name = json::text(object, &["metadata", "name"]);
        let namespace = if kind.info().namespaced { "argocd" } else { "" };
        let key = ObjectKey::new(kind, namespace, name);
        let uid = uuid_v4(self.node.replica.random_bytes()?);
        self.write(Write::Create { key, uid, body: object.to_string(), sealed: None }).await
    }

    /// Registers a cluster and starts its agent.
    pub(crate) async fn join(&self, number: u64, name: &str, server: &str) -> Result<InProcessAgent> {
        let metadata = json!({"name": name, "labels": {"env": "test"}});
        let cluster = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": {"servers": [server]},
        });
        self.create(Kind::Cluster, &cluster).await?;
        let token = format!("wlj_{}", URL_SAFE_NO_PAD.encode(self.node.replica.random_bytes::<32>()?));
        let hash = Digest::of(token.as_bytes());
        let expires_at = windlass_transport::clock::system_time().plus(Millis::from_secs(600));
        let command = Command::AddToken { hash, cluster: name.to_owned(), expires_at };
        self.node.replica.propose("test", "test", Vec::new(), command).await?;
        let join = Join { token, pin: self.node.pin.to_string(), hubs: vec![self.node.agents_address.to_string()] };
        let (endpoints, limits) = (self.endpoints.clone(), self.agent_limits.clone());
        let config = AgentConfig { endpoints, limits, ..join.agent_config(self.folder.path().join(name)) };
        let running = self.shutdown.child_token();
        let mut agent = InProcessAgent { cluster: EmbeddedCluster::new(number), config, running };
        self.restart(&mut agent);
        Ok(agent)
    }

    /// Starts a new or stopped agent.
    pub(crate) fn restart(&self, agent: &mut InProcessAgent) {
        agent.running = self.shutdown.child_token();
        let (config, port, running) = (agent.config.clone(), Arc::new(agent.cluster.clone()), agent.running.clone());
        self.agents.spawn(async move { windlass_agent::run_with_cluster(config, port, running).await });
    }

    /// Returns all Applications by name, as stored. Their messages are not translated as they are in the API.
    pub(crate) fn applications(&self) -> BTreeMap<String, Value> {
        let state = self.node.replica.state();
        let applications = state.objects(Kind::Application, None);
        applications.map(|(key, record)| (key.name.name.clone(), record.value())).collect()
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        self.agents.close();
        self.agents.wait().await;
        self.node.stop().await;
    }

    /// Modifies an Application and writes it to the hub's state.
    pub(crate) async fn change(&self, name: &str, change: impl Fn(&mut Value)) -> Result<()> {
        let key = ObjectKey::new(Kind::Application, "argocd", name);
        let mut value = self.node.replica.state().object(&key).context("the Application")?.value();
        change(&mut value);
        self.write(Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None }).await
    }

    /// Waits until an Application passes `check`. The timeout error includes its last status.
    pub(crate) async fn until(&self, name: &str, check: impl Fn(&Value) -> Result<()>) -> Result<Value> {
        wait_until(WAIT_DEADLINE, format!("Application {name}"), async || {
            let application = self.applications().remove(name).context("the Application does not exist")?;
            check(&application).with_context(|| application["status"].to_string())?;
            Ok(Some(application))
        })
        .await
    }
}

impl InProcessAgent {
    pub(crate) fn stop(&self) {
        self.running.cancel();
    }

    /// Returns a ConfigMap from the agent's cluster.
    pub(crate) fn config_map(&self, namespace: &str, name: &str) -> Option<Value> {
        let key = config_map(namespace, name);
        self.cluster.with(|cluster| cluster.get(&key).map(|map| (**map).clone()))
    }
}

pub(crate) fn config_map(namespace: &str, name: &str) -> ResourceKey {
    let (group, kind) = (String::new(), "ConfigMap".to_owned());
    ResourceKey { group, kind, namespace: namespace.to_owned(), name: name.to_owned() }
}
