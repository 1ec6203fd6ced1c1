//! The validated configuration of an agent, which [`crate::flags`] loads. The join token never appears in `Debug` output.

pub(crate) mod endpoint;

use std::{collections::BTreeMap, fmt, net::SocketAddr, path::PathBuf};

use clap::ValueEnum;
use serde::Deserialize;
use windlass_protocol::message::FLEET_TOKEN_PREFIX;

pub use self::endpoint::{Cloud, EndpointConfig, EndpointConfigError};
use crate::limits::Limits;

/// The default namespace of the Lease and of the identity Secret.
pub(crate) const NAMESPACE_DEFAULT: &str = "windlass-system";

/// The validated configuration of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The addresses (`host:port`) of the hubs to connect to. The agent also uses the addresses that a hub sends it.
    pub hubs: Vec<String>,
    /// Whether the agent never connects to a hub, and gets its desired state only from imports.
    pub air_gapped: bool,
    /// The join token, which is required until the agent has enrolled.
    pub token: Option<Token>,
    /// The path of the configured token file, if it does not exist. That is an error only if the agent still has to
    /// enrol.
    pub missing_token: Option<PathBuf>,
    /// The name of the Cluster that a fleet token registers.
    pub cluster_name: Option<String>,
    /// The labels to request for the Cluster that a fleet token registers.
    pub labels: BTreeMap<String, String>,
    /// The pin of the hub's root certificate (`sha256:<hex>`), which is required until the agent has enrolled.
    pub root_pin: Option<String>,
    /// The directory for the agent's identity and checkpoint.
    pub data: PathBuf,
    /// File with the key that encrypts the manifests in the checkpoint; `None` for a key that the agent creates itself.
    pub checkpoint_key_file: Option<PathBuf>,
    /// The cluster that the agent manages.
    pub cluster: ClusterConfig,
    /// The storage for the agent's private key and certificate.
    pub identity: IdentityStore,
    /// The namespace of the Lease that elects the active agent replica.
    pub namespace: String,
    /// The identifier of this Pod's template, which makes the agent take part in rolling updates.
    pub pod_template_hash: Option<String>,
    /// The format of the log on standard error.
    pub log_format: LogFormat,
    /// The TCP address to serve metrics on, or `None` if they are off.
    pub listen_metrics: Option<SocketAddr>,
    /// The TCP address to serve imported images on, or `None` if the built-in registry is off.
    pub listen_registry: Option<SocketAddr>,
    /// The PEM file with the certificate chain of the built-in registry, or `None` for plain HTTP.
    pub registry_certificate_file: Option<PathBuf>,
    /// The PEM file with the private key of that certificate.
    pub registry_key_file: Option<PathBuf>,
    /// Whether the built-in registry may serve plain HTTP on a network address.
    pub registry_allow_plaintext: bool,
    /// The HTTP endpoints that rollout checks may query, by name.
    pub endpoints: BTreeMap<String, EndpointConfig>,
    /// Whether users of the hub may open terminals in the Pods of Applications.
    pub allow_exec: bool,
    pub limits: Limits,
}

/// The cluster that the agent manages, and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterConfig {
    /// A simulated cluster inside the agent process.
    Embedded,
    /// A cluster from a kubeconfig file. Without a path, `$KUBECONFIG` or `~/.kube/config` is used.
    Kubeconfig {
        path: Option<PathBuf>,
        /// The kubeconfig context, or `None` for the current context.
        context: Option<String>,
    },
    /// The cluster that the agent runs in, accessed with the Pod's ServiceAccount.
    InCluster,
}

/// The storage for the agent's private key and certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityStore {
    /// A file in the data directory.
    Folder,
    /// The Secret `windlass-agent-identity`, so that the identity survives when the Pod moves to another node.
    Secret {
        /// The namespace of the Secret.
        namespace: String,
    },
}

/// The format of the agent's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// A join token; `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Token(String);

impl Token {
    /// Creates a token from a string, trimming a byte order mark and surrounding whitespace.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.trim_start_matches('\u{feff}').trim().to_owned())
    }

    /// Returns whether this is a reusable fleet token, which registers a new Cluster.
    #[must_use]
    pub fn is_fleet_token(&self) -> bool {
        self.0.starts_with(FLEET_TOKEN_PREFIX)
    }

    /// Returns the secret value of the token.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(hidden)")
    }
}

impl std::str::FromStr for Token {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self::new(text))
    }
}

impl Config {
    /// Returns a default configuration for callers that supply their own cluster, such as the demo and tests.
    #[must_use]
    pub fn embedded(data: PathBuf, hubs: Vec<String>, token: Option<Token>, root_pin: Option<String>) -> Self {
        Self {
            hubs,
            air_gapped: false,
            token,
            missing_token: None,
            cluster_name: None,
            labels: BTreeMap::new(),
            root_pin,
            data,
            checkpoint_key_file: None,
            cluster: ClusterConfig::Embedded,
            identity: IdentityStore::Folder,
            namespace: NAMESPACE_DEFAULT.to_owned(),
            pod_template_hash: None,
            log_format: LogFormat::default(),
            listen_metrics: None,
            listen_registry: None,
            registry_certificate_file: None,
            registry_key_file: None,
            registry_allow_plaintext: false,
            endpoints: BTreeMap::new(),
            allow_exec: false,
            limits: Limits::default(),
        }
    }
}
