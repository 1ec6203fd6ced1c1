//! Starts the components of an agent, runs them, and shuts them down.

use std::{future::pending, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use windlass_engine::writer::Writer;
use windlass_metrics::MetricsListener;
use windlass_transport::endpoint::{Dialer, TcpFallback, Tuning};

use crate::{
    checkpoint::{Checkpoint, CheckpointError, DISK_RETRY},
    clock::SharedTime,
    cluster::{self, ClusterPort, EmbeddedCluster, SecretStore},
    config::{ClusterConfig, Config, IdentityStore},
    control,
    hold::HoldKeeper,
    identity::IdentityStorage,
    limits::Limits,
    liveness,
    metrics::AgentExporter,
    site::{RunningAgent, Site, import::StagedIndex, open_checkpoint, registry::BuiltInRegistry, remember_storage},
    term::TermRunner,
    uplink::{Uplink, UplinkPause},
    writer::{GatedCluster, LeaseKeeper, SharedWriter, holder_name, readiness},
};

/// The time allowed at shutdown for notifying the hub that the connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the agent for the configured cluster until `shutdown` is cancelled.
///
/// # Errors
/// Fails if the data directory is unusable, the cluster credentials are missing, or the first enrolment is rejected. An
/// unreachable cluster or hub is not an error; the agent waits for it.
pub async fn run(config: Config, shutdown: CancellationToken) -> anyhow::Result<()> {
    let data = config.data.clone();
    // The heartbeat shares a task with the components, so that it stops if one of them blocks that task.
    tokio::select! {
        result = Box::pin(connect_and_run(config, shutdown)) => result,
        never = liveness::beat(&data) => match never {},
    }
}

async fn connect_and_run(config: Config, shutdown: CancellationToken) -> anyhow::Result<()> {
    if config.cluster == ClusterConfig::Embedded {
        let port = Arc::new(EmbeddedCluster::new(0));
        return run_with_cluster(config, port, shutdown).await;
    }
    let kubernetes = cluster::connect(&config.cluster, &config.limits)
        .await
        .context("cannot set up access to the Kubernetes cluster")?;
    let place = match &config.identity {
        IdentityStore::Folder => IdentityStorage::Folder(config.data.clone()),
        IdentityStore::Secret { namespace } => {
            IdentityStorage::Secret(SecretStore::new(kubernetes.clone(), namespace.clone()))
        }
    };
    let lease_port = Arc::new(kubernetes.with_own_limits(&config.limits));
    Box::pin(assemble(config, place, Arc::new(kubernetes), Some(lease_port), shutdown)).await
}

/// Runs an agent against the given cluster, with its identity in the data directory. The demo and tests use it to run
/// many agents in one process, each with its own data directory. It uses no Lease, so the hub alone selects the active
/// agent.
///
/// # Errors
/// Fails if the data directory is unusable, or the first enrolment is rejected.
pub async fn run_with_cluster(
    config: Config,
    port: Arc<dyn ClusterPort>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let place = IdentityStorage::Folder(config.data.clone());
    Box::pin(assemble(config, place, port, None, shutdown)).await
}

async fn assemble(
    config: Config,
    place: IdentityStorage,
    port: Arc<dyn ClusterPort>,
    lease_port: Option<Arc<dyn ClusterPort>>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let listener = config.listen_metrics.map(MetricsListener::bind).transpose()?;
    let Some(checkpoint) = shutdown.run_until_cancelled(open_with_space(&config, &place)).await.transpose()? else {
        return Ok(());
    };
    remember_storage(&config);
    let registry = BuiltInRegistry::bind(&config)?;
    let place = Arc::new(place);
    let writer = initial_writer(&config, &checkpoint, lease_port.is_some()).await?;
    let mut lease = lease_port.map(|port| LeaseKeeper::new(port, config.namespace.clone(), writer.clone()));
    let ungated = Arc::clone(&port);
    // From here on, every write except to the Lease and the identity Secret requires a write permit.
    let port: Arc<dyn ClusterPort> = Arc::new(GatedCluster::new(port, writer.clone()));
    let dialer = Dialer::bind(Tuning::pinging_after(Limits::seconds(config.limits.keep_alive_seconds)))?
        .with_tcp_fallback(TcpFallback::default());
    let hold = HoldKeeper::new(&place);
    let uplink = Uplink::new(config.clone(), Arc::clone(&place), Arc::clone(&port), checkpoint.clone(), writer.clone());
    let (time, current) = (SharedTime::start(), watch::Sender::default());
    let pause = UplinkPause::default();
    let connection = (!config.air_gapped).then(|| uplink.metrics());
    let (limits, term, disk_error) = (config.limits.clone(), current.subscribe(), checkpoint.disk_error());
    let metrics = AgentExporter { limits, port: ungated, uplink: connection, term, disk_error };
    let running = RunningAgent {
        port: Arc::clone(&port),
        writer: writer.clone(),
        terms: current.clone(),
        uplink: pause.clone(),
        metrics: Arc::new(metrics.clone()),
        credential_expiry: Box::pin(cluster::credential_expiry(&config.cluster)).await,
    };
    let site = Site {
        config: config.clone(),
        checkpoint: checkpoint.clone(),
        identity: Arc::clone(&place),
        hold: hold.clone(),
        staged: StagedIndex::default(),
        running: Some(running),
    };
    let terms = TermRunner { config, port, checkpoint, identity: place, writer: writer.clone(), time, hold, current };
    let keep_lease = async {
        match &mut lease {
            Some(lease) => lease.run().await,
            None => pending().await,
        }
    };
    // One task polls all components, so each sees the state changes of the others before it runs again.
    let result = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        never = keep_lease => match never {},
        Err(error) = terms.run() => Err(error),
        Err(error) = uplink.run_unless_paused(&dialer, terms.current.subscribe(), &pause) => Err(error),
        Err(error) = terms.checkpoint.keep_writable() => Err(error.into()),
        never = control::serve(&site) => match never {},
        never = readiness::publish(&terms.config.data, &writer, terms.checkpoint.disk_error()) => match never {},
        never = Box::pin(registry.serve()) => match never {},
        never = metrics.serve(listener) => match never {},
    };
    if let Some(lease) = &lease {
        lease.release().await;
    }
    let _ = timeout(CLOSE_TIMEOUT, dialer.wait_idle()).await;
    tracing::info!("agent stopped");
    result
}

/// Opens the checkpoint, and waits while the disk is too full for that. If the agent exited instead, its supervisor
/// could delay the next attempt by minutes.
async fn open_with_space(config: &Config, place: &IdentityStorage) -> anyhow::Result<Checkpoint> {
    let mut is_logged = false;
    loop {
        match open_checkpoint(config, place).await {
            Err(error) if error.downcast_ref().is_some_and(CheckpointError::is_disk_full) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::error!(error = format!("{error:#}"), "the agent's disk is full; waiting for free space");
                }
                sleep(DISK_RETRY).await;
            }
            opened => return opened,
        }
    }
}

/// Returns the writer state of a process that starts with this checkpoint.
async fn initial_writer(config: &Config, checkpoint: &Checkpoint, has_lease: bool) -> anyhow::Result<SharedWriter> {
    let restored = checkpoint.run(Checkpoint::restore).await;
    let restored = restored.context("cannot load the agent's checkpoint (the desired state on its disk)")?;
    let newest = restored.newest_position();
    // An import that no agent has worked from continues no earlier work, just as one into a running agent with an empty disk.
    let is_new = restored.is_empty() || (config.air_gapped && restored.resume.is_empty());
    let position = (!is_new).then_some((newest.epoch, newest.generation));
    let mut writer = Writer::new(has_lease.then(|| holder_name(&config.data)).transpose()?, position);
    writer.handle_stamp(restored.stamp);
    writer.set_air_gapped(config.air_gapped);
    Ok(SharedWriter::new(match config.pod_template_hash.clone() {
        Some(template) => writer.with_pod_template(template),
        None => writer,
    }))
}
