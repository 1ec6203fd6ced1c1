//! Puts the parts of an agent together and takes them apart again.

use std::{future::pending, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use windlass_engine::writer::Writer;
use windlass_transport::endpoint::{Dialer, Tuning};

use crate::{
    checkpoint::{self, Checkpoint},
    clock::SharedTime,
    cluster::{self, ClusterPort, EmbeddedCluster, SecretStore},
    config::{ClusterConfig, Config, IdentityStore},
    identity::IdentityPlace,
    limits::Limits,
    term::TermRunner,
    uplink::Uplink,
    writer::{GatedCluster, LeaseKeeper, SharedWriter, holder_name, readiness},
};

/// At shutdown, the hub is given this long to learn that the session has ended.
const GOODBYE: Duration = Duration::from_millis(500);

/// Runs the agent of the configured cluster until `shutdown`.
///
/// # Errors
/// The data folder cannot be used, or there are no credentials for the cluster. That the cluster or the hub cannot be
/// reached is not an error: the agent waits for them.
pub async fn run(config: Config, shutdown: CancellationToken) -> anyhow::Result<()> {
    if config.cluster == ClusterConfig::Embedded {
        let port = Arc::new(EmbeddedCluster::new(0));
        return run_with_cluster(config, port, shutdown).await;
    }
    let kubernetes = cluster::connect(&config.cluster, &config.limits).await.context("no access to the cluster")?;
    let place = match &config.identity {
        IdentityStore::Folder => IdentityPlace::Folder(config.data.clone()),
        IdentityStore::Secret { namespace } => {
            IdentityPlace::Secret(SecretStore::new(kubernetes.clone(), namespace.clone()))
        }
    };
    let lease_port = Arc::new(kubernetes.with_own_limits(&config.limits));
    Box::pin(assemble(config, place, Arc::new(kubernetes), Some(lease_port), shutdown)).await
}

/// Runs an agent against a cluster of the caller, its identity in the data folder. For the demo, chaos and tests: many may
/// run in one process, each with a data folder of its own. It uses no Lease, so the hub alone selects the active agent.
///
/// # Errors
/// The data folder cannot be used.
pub async fn run_with_cluster(
    config: Config,
    port: Arc<dyn ClusterPort>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let place = IdentityPlace::Folder(config.data.clone());
    Box::pin(assemble(config, place, port, None, shutdown)).await
}

async fn assemble(
    config: Config,
    place: IdentityPlace,
    port: Arc<dyn ClusterPort>,
    lease_port: Option<Arc<dyn ClusterPort>>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let (folder, cache) = (config.data.clone(), config.limits.checkpoint_cache_bytes);
    let secret = match &place {
        IdentityPlace::Secret(secret) => Some(secret),
        IdentityPlace::Folder(_) => None,
    };
    let loading = checkpoint::external_key(config.checkpoint_key_file.as_deref(), secret);
    let Some(key) = shutdown.run_until_cancelled(loading).await.transpose()? else { return Ok(()) };
    let (checkpoint, position) = tokio::task::spawn_blocking(move || {
        let checkpoint = Checkpoint::open_with_key(&folder, cache, key)?;
        let restored = checkpoint.restore()?;
        let position = (restored.position.epoch, restored.position.generation);
        anyhow::Ok((checkpoint, (!restored.is_empty()).then_some(position)))
    })
    .await
    .context("the checkpoint could not be read")?
    .context("the checkpoint could not be read")?;
    let name = lease_port.is_some().then(|| holder_name(&config.data)).transpose()?;
    let writer = SharedWriter::new(Writer::new(name, position));
    let mut lease = lease_port.map(|port| LeaseKeeper::new(port, config.namespace.clone(), writer.clone()));
    // From here on, only the Lease and the identity are written without passing the gate.
    let port: Arc<dyn ClusterPort> = Arc::new(GatedCluster::new(port, writer.clone()));
    let dialer = Dialer::bind(Tuning::pinging_after(Limits::seconds(config.limits.keep_alive_seconds)))?;
    let uplink = Uplink::new(config.clone(), place, Arc::clone(&port), checkpoint.clone(), writer.clone());
    let (time, current) = (SharedTime::start(), watch::Sender::default());
    let terms = TermRunner { config, port, checkpoint, writer: writer.clone(), time, current };
    let keep_lease = async {
        match &mut lease {
            Some(lease) => lease.run().await,
            None => pending().await,
        }
    };
    // One task drives all parts, so none of them runs again before it has seen a decision of another.
    let result = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        never = keep_lease => match never {},
        Err(error) = terms.run() => Err(error),
        Err(error) = uplink.run(&dialer, terms.current.subscribe()) => Err(error),
        never = readiness::publish(&terms.config.data, &writer) => match never {},
    };
    if let Some(lease) = &lease {
        lease.release().await;
    }
    let _ = timeout(GOODBYE, dialer.wait_idle()).await;
    tracing::info!("stopped");
    result
}
