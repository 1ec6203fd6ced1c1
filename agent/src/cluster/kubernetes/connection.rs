//! Creates the Kubernetes client from a kubeconfig file or from the Pod's ServiceAccount.

mod plugin;
mod renewal;

use std::path::PathBuf;

use kube::{
    Client, Config as KubeConfig,
    config::{KubeConfigOptions, Kubeconfig, KubeconfigError, LoadDataError},
};
use windlass_transport::proxy;

use self::plugin::PluginError;
use super::KubernetesCluster;
use crate::{config::ClusterConfig, limits::Limits};

/// An error in creating the Kubernetes client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The kubeconfig cannot be used.
    #[error("cannot use kubeconfig {path}: {reason}; check --kubeconfig and --context")]
    Kubeconfig {
        /// The path of the kubeconfig, or a description of the default locations.
        path: String,
        reason: String,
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
    config.root_cert = config.root_cert.or_else(windlass_transport::servers::fallback_roots);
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

pub(super) async fn from_file(path: Option<&PathBuf>, context: Option<String>) -> Result<KubeConfig, ConnectError> {
    let shown = path.map_or_else(|| "from $KUBECONFIG or ~/.kube/config".to_owned(), |path| path.display().to_string());
    let failed = |error: KubeconfigError| ConnectError::Kubeconfig { path: shown.clone(), reason: describe(&error) };
    let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let kubeconfig = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from).map_err(failed)?;
    let configured = proxy_url(&kubeconfig, options.context.as_ref()).unwrap_or_default();
    let config = KubeConfig::from_custom_kubeconfig(kubeconfig, &options).await;
    let mut config = config.map_err(failed)?;
    config.proxy_url = proxy::to(&config.cluster_url, &configured)?;
    Ok(config)
}

/// Returns why a kubeconfig cannot be used. kube's messages include their causes, but format paths with `Debug`.
fn describe(error: &KubeconfigError) -> String {
    match error {
        KubeconfigError::ReadConfig(cause, _) => cause.to_string(),
        KubeconfigError::LoadCertificateAuthority(LoadDataError::ReadFile(cause, path))
        | KubeconfigError::LoadClientCertificate(LoadDataError::ReadFile(cause, path))
        | KubeconfigError::LoadClientKey(LoadDataError::ReadFile(cause, path)) => {
            format!("cannot read {}: {cause}", path.display())
        }
        other => other.to_string(),
    }
}

fn proxy_url(kubeconfig: &Kubeconfig, context: Option<&String>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_ref())?;
    let context = kubeconfig.contexts.iter().find(|one| one.name == *name)?.context.as_ref()?;
    kubeconfig.clusters.iter().find(|one| one.name == context.cluster)?.cluster.as_ref()?.proxy_url.clone()
}

const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_kubeconfig_is_reported_once_with_the_flag() {
        let error = from_file(Some(&PathBuf::from("no-such-file")), None).await.unwrap_err();
        let message = format!("{:#}", anyhow::Error::from(error));
        for part in ["no-such-file", "os error", "--kubeconfig"] {
            assert_eq!(message.matches(part).count(), 1, "{message}");
        }
    }
}
