//! The data of one agent, as the handlers of the [control channel](crate::control) use it.

pub(crate) mod actions;
pub(crate) mod diagnostics;
mod hold;
pub(crate) mod import;
pub(crate) mod registry;
pub(crate) mod report;
pub(crate) mod rollback;
pub(crate) mod status;
mod storage;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use windlass_encryption::AgeKey;
use windlass_formats::time::Millis;
use windlass_transport::identity::KeyMaterial;

pub(crate) use self::storage::{create_data_directory, open_checkpoint, remember_storage};
use crate::{
    checkpoint::Checkpoint,
    cluster::{self, ClusterError, ClusterPort, ResourceType, SecretStore, Target},
    config::{Config, IdentityStore},
    executor::Command,
    hold::HoldKeeper,
    identity::{IdentityRecord, IdentityStorage},
    metrics::AgentExporter,
    term::Term,
    uplink::UplinkPause,
    writer::SharedWriter,
};

/// The time for which a request waits until the process is the active agent. It exceeds the duration of the Lease.
const ACTIVE_DEADLINE: Duration = Duration::from_secs(30);
/// The timeout for the request that checks the API server, and the length to which its error is cut.
const PROBE_DEADLINE: Duration = Duration::from_secs(10);
const ERROR_CHARS_MAX: usize = 400;

/// The data of one agent, opened by the running agent or by a subcommand.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) config: Config,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) identity: Arc<IdentityStorage>,
    pub(crate) hold: HoldKeeper,
    pub(crate) staged: import::StagedIndex,
    /// `None` if a subcommand has opened the data, because no agent is running.
    pub(crate) running: Option<RunningAgent>,
}

/// The handles to the components of a running agent.
#[derive(Debug)]
pub(crate) struct RunningAgent {
    pub(crate) port: Arc<dyn ClusterPort>,
    pub(crate) writer: SharedWriter,
    pub(crate) terms: watch::Sender<Option<Term>>,
    pub(crate) uplink: UplinkPause,
    pub(crate) metrics: Arc<AgentExporter>,
    /// The time at which the credential that this process has loaded expires.
    pub(crate) credential_expiry: Option<Millis>,
}

/// The keys and names with which a site identifies itself in a report.
#[derive(Debug)]
pub(crate) struct SigningIdentity {
    pub(crate) key: KeyMaterial,
    /// The public age key.
    pub(crate) recipient: String,
    pub(crate) cluster: String,
    /// `None` until the first import.
    pub(crate) cluster_uid: Option<String>,
}

impl Site {
    /// Opens the data of an agent that is not running.
    pub(crate) async fn open(config: Config) -> anyhow::Result<Self> {
        storage::check_access(&config)?;
        let identity = match &config.identity {
            IdentityStore::Folder => IdentityStorage::Folder(config.data.clone()),
            IdentityStore::Secret { namespace } => {
                let kubernetes = cluster::connect(&config.cluster, &config.limits).await;
                let kubernetes = kubernetes.context("cannot set up access to the Kubernetes cluster")?;
                IdentityStorage::Secret(SecretStore::new(kubernetes, namespace.clone()))
            }
        };
        let checkpoint = open_checkpoint(&config, &identity).await?;
        Ok(Self {
            config,
            checkpoint,
            hold: HoldKeeper::new(&identity),
            identity: Arc::new(identity),
            staged: import::StagedIndex::default(),
            running: None,
        })
    }

    /// Returns the current term, or `None` if this process is not the active agent.
    pub(crate) fn term(&self) -> Option<Term> {
        self.running.as_ref().and_then(|running| running.terms.borrow().clone())
    }

    /// Returns the current term, and waits for it if the agent has just started.
    pub(crate) async fn active_term(&self) -> anyhow::Result<Term> {
        let Some(running) = &self.running else {
            bail!(
                "this command needs a running agent, but no agent is running with the data directory {}; check --data, \
                 or start the agent, for example with `systemctl start windlass-agent`, and run the command again",
                self.config.data.display()
            );
        };
        let _ = timeout(ACTIVE_DEADLINE, running.terms.subscribe().wait_for(Option::is_some)).await;
        let Some(term) = self.term() else {
            let unknown = "it is a standby, has not enrolled, was revoked, or cannot reach its Lease; see its log";
            bail!("this process is not the active agent: {}", self.cluster_error().await.as_deref().unwrap_or(unknown));
        };
        Ok(term)
    }

    /// Returns the current term, the reason why the agent cannot use its API server, or both. No term starts during an outage.
    async fn observe(&self) -> anyhow::Result<(Option<Term>, Option<String>)> {
        if let Some(error) = self.cluster_error().await {
            return Ok((self.term(), Some(error)));
        }
        let term = self.active_term().await?;
        let outage = term.shared.cluster_outage.borrow().clone();
        Ok((Some(term), outage))
    }

    /// Reads one object, which needs the API server, its storage and a valid credential, and returns the failure.
    async fn cluster_error(&self) -> Option<String> {
        let [version, kind, plural, name] = ["v1", "Namespace", "namespaces", "default"].map(str::to_owned);
        let resource = ResourceType { version, kind, plural, ..ResourceType::default() };
        let target = Target { resource, namespace: String::new(), name };
        let read = timeout(PROBE_DEADLINE, self.running.as_ref()?.port.get(&target)).await;
        let error = read.unwrap_or(Err(ClusterError::Timeout(PROBE_DEADLINE.as_secs()))).err()?;
        let message = match error.code() {
            0 => error.to_string(),
            code @ (401 | 500..) => format!("the API server responds with status {code}: {error}"),
            _ => return None,
        };
        Some(message.chars().take(ERROR_CHARS_MAX).collect())
    }

    /// Sends a command to the executor, and returns its reply.
    async fn ask_executor<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> anyhow::Result<T> {
        const STOPPED: &str = "the agent stopped being the active agent; run the command again";
        let (term, (reply, response)) = (self.active_term().await?, oneshot::channel());
        term.commands.send(command(reply)).await.ok().context(STOPPED)?;
        response.await.context(STOPPED)
    }

    /// Returns the stored identity. The agent's key is created on first use.
    pub(crate) async fn record(&self) -> anyhow::Result<IdentityRecord> {
        Ok(self.identity.load_or_create().await?)
    }

    /// Returns the identity with which reports are signed. Until the agent has enrolled, stores the name of its Cluster
    /// and the root pin, if they are given or configured.
    pub(crate) async fn signing_identity(
        &self,
        cluster: Option<String>,
        root_pin: Option<String>,
    ) -> anyhow::Result<SigningIdentity> {
        let mut record = self.record().await?;
        let (key, recipient) = (record.key()?, self.age_key().await?.recipient().to_string());
        if let Some(enrolled) = record.enrolled {
            if let Some(cluster) = cluster.filter(|cluster| *cluster != enrolled.cluster) {
                bail!("this agent has enrolled as cluster {}, not as {cluster}", enrolled.cluster);
            }
            return Ok(SigningIdentity {
                key,
                recipient,
                cluster: enrolled.cluster,
                cluster_uid: Some(enrolled.cluster_uid),
            });
        }
        let cluster = cluster.or_else(|| self.config.cluster_name.clone()).or_else(|| record.requested_cluster.take());
        let root_pin = root_pin.or_else(|| self.config.root_pin.clone()).or_else(|| record.root_pin.take());
        let (cluster, root_pin) = cluster.zip(root_pin).context(
            "this agent has not enrolled: pass --cluster and --root-pin with the values from `windlass cluster add \
             NAME --air-gapped`",
        )?;
        (record.requested_cluster, record.root_pin) = (Some(cluster.clone()), Some(root_pin));
        self.identity.write(&record).await?;
        Ok(SigningIdentity { key, recipient, cluster, cluster_uid: None })
    }

    /// Returns the agent's age key, which is created on first use.
    pub(crate) async fn age_key(&self) -> anyhow::Result<AgeKey> {
        Ok(self.identity.age_key().await?)
    }
}
