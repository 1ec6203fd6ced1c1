//! Creates the Kubernetes client from a kubeconfig file or from the Pod's ServiceAccount.

mod plugin;
mod renewal;

use std::path::PathBuf;

use kube::{
    Client, Config as KubeConfig,
    config::{KubeConfigOptions, Kubeconfig},
};
use windlass_transport::proxy;

use self::plugin::PluginError;
use super::KubernetesCluster;
use crate::{config::ClusterConfig, limits::Limits};

/// An error in creating the Kubernetes client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The kubeconfig cannot be used.
    #[error("cannot use kubeconfig {path}")]
    Kubeconfig {
        /// The path of the kubeconfig, or a description of the default locations.
        path: String,
        #[source]
        source: Box<kube::config::KubeconfigError>,
    },
    /// The process does not run in a Pod with a ServiceAccount.
    #[error("cannot use the ServiceAccount of this Pod")]
    InCluster(#[source] Box<kube::config::InClusterError>),
    #[error(transparent)]
    Proxy(#[from] proxy::ProxyError),
    /// The client cannot be built.
    #[error("cannot create a client for the API server")]
    Client(#[source] Box<kube::Error>),
    /// The exec credential plugin of the kubeconfig cannot be started.
    #[error(transparent)]
    Plugin(#[from] PluginError),
    /// The configuration selects the simulated cluster.
    #[error(
        "cannot connect to a Kubernetes cluster, because the configuration selects the embedded (simulated) cluster"
    )]
    Embedded,
}

/// Returns a client for the configured cluster, without contacting the API server.
///
/// # Errors
/// Fails if the credentials are missing or unusable. The message names the kubeconfig.
pub async fn connect(cluster: &ClusterConfig, limits: &Limits) -> Result<KubernetesCluster, ConnectError> {
    let mut config = match cluster {
        ClusterConfig::Embedded => return Err(ConnectError::Embedded),
        ClusterConfig::InCluster => {
            KubeConfig::incluster().map_err(|error| ConnectError::InCluster(Box::new(error)))?
        }
        ClusterConfig::Kubeconfig { path, context } => from_file(path.as_ref(), context.clone()).await?,
    };
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    // A watch can be idle for minutes, and has its own timeout.
    config.read_timeout = None;
    // The executor retries after reading the current state. Retries in the client would only add hidden delay.
    config.default_retry = false;
    let plugin = plugin::take(&mut config.auth_info);
    // Build the client even if a plugin replaces it, so that other mistakes in the kubeconfig fail at startup.
    let mut client = Client::try_from(config.clone()).map_err(|error| ConnectError::Client(Box::new(error)))?;
    if let Some(plugin) = plugin {
        client = renewal::client(config, plugin, renewal::RERUN_PAUSE).await?;
    }
    Ok(KubernetesCluster::new(client, limits))
}

async fn from_file(path: Option<&PathBuf>, context: Option<String>) -> Result<KubeConfig, ConnectError> {
    let shown = path.map_or_else(|| "from $KUBECONFIG or ~/.kube/config".to_owned(), |path| path.display().to_string());
    let failed = |source| ConnectError::Kubeconfig { path: shown.clone(), source: Box::new(source) };
    let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let kubeconfig = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from).map_err(failed)?;
    let configured = proxy_url(&kubeconfig, options.context.as_ref()).unwrap_or_default();
    let config = KubeConfig::from_custom_kubeconfig(kubeconfig, &options).await;
    let mut config = config.map_err(failed)?;
    config.proxy_url = proxy::to(&config.cluster_url, &configured)?;
    Ok(config)
}

fn proxy_url(kubeconfig: &Kubeconfig, context: Option<&String>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_ref())?;
    let context = kubeconfig.contexts.iter().find(|one| one.name == *name)?.context.as_ref()?;
    kubeconfig.clusters.iter().find(|one| one.name == context.cluster)?.cluster.as_ref()?.proxy_url.clone()
}

const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
