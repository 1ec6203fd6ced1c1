//! Loads and validates the agent's configuration. Flags override the environment (`WINDLASS_AGENT_*`), which overrides
//! the TOML file and the defaults.
//!
//! No other module parses flags or `WINDLASS_AGENT_*` variables.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use clap::{Parser, ValueEnum};
use serde::Deserialize;

use crate::{
    commands::Subcommand,
    config::{ClusterConfig, Config, EndpointConfig, IdentityStore, LogFormat, NAMESPACE_DEFAULT, Token},
    limits::{LimitError, Limits},
};

/// The default directory for the agent's identity and checkpoint.
pub const DATA_DEFAULT: &str = "/var/lib/windlass-agent";

/// An error in the agent's configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is not valid. The message includes the line and column.
    #[error("cannot parse the configuration file {path}: {message}")]
    Parse { path: PathBuf, message: String },
    /// A limit is unknown or out of range.
    #[error(transparent)]
    Limit(#[from] LimitError),
    /// A setting has an invalid value.
    #[error("{0}")]
    Invalid(String),
}

/// The examples at the end of `--help`. Each command is on one line, so that a test can parse it.
const EXAMPLES: &str = "\
Examples:
  # Enrol the cluster of the current kubeconfig context, with values from `windlass cluster add`
  windlass-agent --hub hub.example.com:7443 --token TOKEN --root-pin sha256:HEX --data ./agent

  # Restart an agent that has already enrolled
  windlass-agent --hub hub.example.com:7443 --data ./agent

  # Run in a Pod and manage the Pod's own cluster
  windlass-agent --in-cluster --hub hub:7443 --token-file /join/token --root-pin sha256:HEX

  # Register a new Cluster with a token from `windlass cluster fleet-token create`
  windlass-agent --hub hub:7443 --token-file fleet-token --root-pin sha256:HEX --cluster-name store-17

  # Allow rollout checks to query Prometheus
  windlass-agent --config agent.toml --endpoint prometheus=http://prometheus.monitoring:9090

  # Run at a site that has no link to a hub
  windlass-agent --air-gapped --root-pin sha256:HEX --data ./agent

  # Check whether the agent is ready
  windlass-agent --check-ready --data ./agent";

/// The command-line flags and environment variables of `windlass-agent`.
#[derive(Clone, Debug, Default, Parser)]
#[command(
    name = "windlass-agent",
    version,
    about = "Sync a Kubernetes cluster with the Applications from a Windlass hub"
)]
#[command(after_help = EXAMPLES)]
pub struct Flags {
    /// The subcommand to run instead of the agent.
    #[command(subcommand)]
    pub command: Option<Subcommand>,
    /// Read settings from this TOML file; flags and environment variables override it.
    #[arg(long, global = true, env = "WINDLASS_AGENT_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address of a hub to connect to, over UDP or else TCP (repeatable).
    #[arg(long = "hub", env = "WINDLASS_AGENT_HUBS", value_name = "HOST:PORT", value_delimiter = ',')]
    pub hubs: Vec<String>,
    /// Never connect to a hub; the desired state comes from `windlass-agent import`.
    #[arg(long, env = "WINDLASS_AGENT_AIR_GAPPED")]
    pub air_gapped: bool,
    /// Reach the agent of a subcommand through this command line, such as "kubectl exec -i POD --".
    #[arg(long, global = true, env = "WINDLASS_AGENT_VIA", value_name = "COMMAND")]
    pub via: Option<String>,
    /// Join token from `windlass cluster add` or `windlass cluster token`, or a fleet token; needed only to enrol.
    #[arg(long, env = "WINDLASS_AGENT_TOKEN", hide_env_values = true, conflicts_with = "token_file")]
    pub token: Option<Token>,
    /// Join token from the variable that `windlass` uses for a user's token. It is read because agent manifests set it,
    /// and is ignored if --token or --token-file is given.
    #[arg(long = "windlass-token", env = "WINDLASS_TOKEN", hide = true, hide_env_values = true)]
    pub shared_token: Option<Token>,
    /// Read the join token from this file.
    #[arg(long, env = "WINDLASS_AGENT_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Name of the Cluster to register; required with a fleet token.
    #[arg(long, env = "WINDLASS_AGENT_CLUSTER_NAME", value_name = "NAME")]
    pub cluster_name: Option<String>,
    /// Label for the Cluster that a fleet token registers; the token must allow it (repeatable).
    #[arg(long = "label", env = "WINDLASS_AGENT_LABELS", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Hash that identifies the hub's root certificate; it is printed with the join token.
    #[arg(long, global = true, env = "WINDLASS_AGENT_ROOT_PIN", value_name = "sha256:HEX")]
    pub root_pin: Option<String>,
    /// Directory for the agent's identity and its local copy of the desired state (default: /var/lib/windlass-agent).
    #[arg(long, global = true, env = "WINDLASS_AGENT_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// File with at least 32 random bytes, used to derive the key that encrypts the manifests in the data directory.
    #[arg(long, global = true, env = "WINDLASS_AGENT_CHECKPOINT_KEY_FILE", value_name = "FILE")]
    pub checkpoint_key_file: Option<PathBuf>,
    /// Type of cluster to manage (default: kubernetes).
    #[arg(long, env = "WINDLASS_AGENT_CLUSTER")]
    pub cluster: Option<ClusterChoice>,
    /// Kubeconfig of the cluster to manage (default: $KUBECONFIG or ~/.kube/config).
    #[arg(long, env = "WINDLASS_AGENT_KUBECONFIG", value_name = "FILE", conflicts_with = "in_cluster")]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use (default: the current context).
    #[arg(long, env = "WINDLASS_AGENT_CONTEXT")]
    pub context: Option<String>,
    /// Manage the cluster that this Pod runs in, and store the agent's identity in a Secret.
    #[arg(long, env = "WINDLASS_AGENT_IN_CLUSTER")]
    pub in_cluster: bool,
    /// Namespace of the agent's Lease and, with --in-cluster, of its identity Secret (default: windlass-system).
    #[arg(long, env = "WINDLASS_AGENT_NAMESPACE", value_name = "NAME")]
    pub namespace: Option<String>,
    /// Value of the Pod's label `pod-template-hash`; a Pod with a new value is ready only after it has worked as the active agent.
    #[arg(long, env = "WINDLASS_AGENT_POD_TEMPLATE_HASH", value_name = "HASH")]
    pub pod_template_hash: Option<String>,
    /// Format of the log on standard error (default: text).
    #[arg(long, env = "WINDLASS_AGENT_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Address to serve Prometheus metrics on, over plain HTTP (default: off).
    #[arg(long, env = "WINDLASS_AGENT_LISTEN_METRICS", value_name = "ADDR")]
    pub listen_metrics: Option<SocketAddr>,
    /// Address to serve imported container images on, only with a password (default: off).
    #[arg(long, env = "WINDLASS_AGENT_LISTEN_REGISTRY", value_name = "ADDR")]
    pub listen_registry: Option<SocketAddr>,
    /// PEM file with a certificate chain, with which the images are served over TLS (default: plain HTTP).
    #[arg(long, env = "WINDLASS_AGENT_REGISTRY_CERTIFICATE_FILE", value_name = "FILE")]
    pub registry_certificate_file: Option<PathBuf>,
    /// PEM file with the private key of that certificate.
    #[arg(long, env = "WINDLASS_AGENT_REGISTRY_KEY_FILE", value_name = "FILE")]
    pub registry_key_file: Option<PathBuf>,
    /// Serve the images without TLS on an address other than loopback.
    #[arg(long, env = "WINDLASS_AGENT_REGISTRY_ALLOW_PLAINTEXT")]
    pub registry_allow_plaintext: bool,
    /// HTTP endpoint that rollout checks may query, such as a Prometheus server (repeatable).
    #[arg(long = "endpoint", env = "WINDLASS_AGENT_ENDPOINTS", value_name = "NAME=URL", value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// Allow authorized users of the hub to open terminals in the Pods of Applications.
    #[arg(long, env = "WINDLASS_AGENT_ALLOW_EXEC")]
    pub allow_exec: bool,
    /// Override one of the agent's limits, such as `api_requests=32` (repeatable).
    #[arg(long = "limit", env = "WINDLASS_AGENT_LIMITS", value_name = "NAME=NUMBER", value_delimiter = ',')]
    pub limits: Vec<String>,
    /// Exit with status 0 if the agent that uses the data directory is ready; intended for a readiness probe.
    #[arg(long)]
    pub check_ready: bool,
    /// Exit with status 1 if the agent that uses the data directory hangs; intended for a liveness probe.
    #[arg(long, conflicts_with = "check_ready")]
    pub check_alive: bool,
}

/// The values of the `--cluster` flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ClusterChoice {
    /// A simulated cluster inside the agent process, for demos and tests.
    Embedded,
    /// A real Kubernetes cluster.
    Kubernetes,
}

/// The contents of the agent's TOML configuration file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    hubs: Vec<String>,
    air_gapped: bool,
    token: Option<Token>,
    token_file: Option<PathBuf>,
    cluster_name: Option<String>,
    labels: BTreeMap<String, String>,
    root_pin: Option<String>,
    data: Option<PathBuf>,
    checkpoint_key_file: Option<PathBuf>,
    cluster: Option<ClusterChoice>,
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
    in_cluster: bool,
    namespace: Option<String>,
    log_format: Option<LogFormat>,
    listen_metrics: Option<SocketAddr>,
    listen_registry: Option<SocketAddr>,
    registry_certificate_file: Option<PathBuf>,
    registry_key_file: Option<PathBuf>,
    registry_allow_plaintext: bool,
    endpoints: BTreeMap<String, EndpointConfig>,
    allow_exec: bool,
    limits: BTreeMap<String, u64>,
}

impl Config {
    /// Merges the flags with the configuration and token files, and validates the result.
    ///
    /// # Errors
    /// Fails on an unreadable file, an unknown field or an invalid value. The message names it.
    pub fn load(flags: Flags) -> Result<Self, ConfigError> {
        let file = match &flags.config {
            Some(path) => parse_file(path)?,
            None => File::default(),
        };
        let shared_token = flags.shared_token.filter(|_| flags.token_file.is_none());
        let mut missing_token = None;
        let token = match (flags.token.or(shared_token), flags.token_file.or(file.token_file)) {
            (Some(token), _) => Some(token),
            (None, Some(path)) if path.try_exists().is_ok_and(|exists| !exists) => {
                missing_token = Some(path);
                None
            }
            (None, Some(path)) => {
                Some(Token::new(&read(&path).inspect(|_| windlass_transport::secret_files::protect(&path))?))
            }
            (None, None) => file.token,
        };
        let mut limits = Limits::default();
        limits.apply(&file.limits)?;
        for entry in &flags.limits {
            let (name, value) = parse_limit(entry)?;
            limits.set(name, value)?;
        }
        let endpoints = merge_endpoints(file.endpoints, &flags.endpoints)?;
        let in_cluster = flags.in_cluster || (file.in_cluster && flags.kubeconfig.is_none());
        let namespace = flags.namespace.or(file.namespace).unwrap_or_else(|| NAMESPACE_DEFAULT.to_owned());
        let config = Self {
            hubs: if flags.hubs.is_empty() { file.hubs } else { flags.hubs },
            air_gapped: flags.air_gapped || file.air_gapped,
            token: token.filter(|token| !token.reveal().is_empty()),
            missing_token,
            cluster_name: flags.cluster_name.or(file.cluster_name).filter(|name| !name.is_empty()),
            labels: merge_labels(file.labels, &flags.labels)?,
            root_pin: flags.root_pin.or(file.root_pin),
            data: flags.data.or(file.data).unwrap_or_else(|| PathBuf::from(DATA_DEFAULT)),
            checkpoint_key_file: flags.checkpoint_key_file.or(file.checkpoint_key_file),
            cluster: match (flags.cluster.or(file.cluster), in_cluster) {
                (Some(ClusterChoice::Embedded), true) => {
                    return Err(ConfigError::Invalid("--in-cluster cannot be combined with --cluster embedded".into()));
                }
                (Some(ClusterChoice::Embedded), false) => ClusterConfig::Embedded,
                (_, true) => ClusterConfig::InCluster,
                (_, false) => ClusterConfig::Kubeconfig {
                    path: flags.kubeconfig.or(file.kubeconfig),
                    context: flags.context.or(file.context),
                },
            },
            identity: if in_cluster {
                IdentityStore::Secret { namespace: namespace.clone() }
            } else {
                IdentityStore::Folder
            },
            namespace,
            pod_template_hash: flags.pod_template_hash.filter(|hash| !hash.is_empty()),
            log_format: flags.log_format.or(file.log_format).unwrap_or_default(),
            listen_metrics: flags.listen_metrics.or(file.listen_metrics),
            listen_registry: flags.listen_registry.or(file.listen_registry),
            registry_certificate_file: flags.registry_certificate_file.or(file.registry_certificate_file),
            registry_key_file: flags.registry_key_file.or(file.registry_key_file),
            registry_allow_plaintext: flags.registry_allow_plaintext || file.registry_allow_plaintext,
            endpoints,
            allow_exec: flags.allow_exec || file.allow_exec,
            limits,
        };
        config.validate().map(|()| config)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        if self.registry_certificate_file.is_some() != self.registry_key_file.is_some() {
            return Err(ConfigError::Invalid(
                "set both registry_certificate_file and registry_key_file, or neither".into(),
            ));
        }
        for hub in &self.hubs {
            let port = hub.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
            if hub.contains('/') || !matches!(port, Some(Ok(1..))) {
                return Err(ConfigError::Invalid(format!(
                    "invalid hub address {hub:?}: expected HOST:PORT without a scheme or path, such as \
                     hub.example.com:7443"
                )));
            }
        }
        if self.air_gapped && self.pod_template_hash.is_some() {
            return Err(ConfigError::Invalid(
                "--air-gapped cannot be combined with --pod-template-hash, because a rolling update needs a hub".into(),
            ));
        }
        if self.air_gapped && self.allow_exec {
            return Err(ConfigError::Invalid(
                "--air-gapped cannot be combined with --allow-exec, because a terminal needs a hub".into(),
            ));
        }
        for (name, endpoint) in &self.endpoints {
            endpoint.validate().map_err(|why| ConfigError::Invalid(format!("endpoint {name}: {why}")))?;
        }
        if let Some(pin) = &self.root_pin {
            let digits = pin.strip_prefix("sha256:").unwrap_or_default();
            if digits.len() != 64 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Err(ConfigError::Invalid(format!(
                    "invalid root pin {pin:?}: expected 'sha256:' followed by 64 hexadecimal digits"
                )));
            }
        }
        Ok(())
    }
}

fn parse_file(path: &PathBuf) -> Result<File, ConfigError> {
    toml::from_str(&read(path)?).map_err(|error| {
        let hint = windlass_formats::suggest::serde_hint(error.message());
        ConfigError::Parse { path: path.clone(), message: format!("{}{hint}", error.to_string().trim_end()) }
    })
}

fn read(path: &PathBuf) -> Result<String, ConfigError> {
    std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.clone(), source })
}

/// Returns the file's endpoints, with the URLs of the `NAME=URL` flags.
fn merge_endpoints(
    mut endpoints: BTreeMap<String, EndpointConfig>,
    flags: &[String],
) -> Result<BTreeMap<String, EndpointConfig>, ConfigError> {
    for entry in flags {
        let named = entry.split_once('=').filter(|(name, _)| !name.trim().is_empty());
        let invalid = || ConfigError::Invalid(format!("invalid endpoint {entry:?}: expected NAME=URL"));
        let (name, url) = named.ok_or_else(invalid)?;
        endpoints.entry(name.trim().to_owned()).or_default().url = url.trim().to_owned();
    }
    Ok(endpoints)
}

fn merge_labels(
    mut labels: BTreeMap<String, String>,
    flags: &[String],
) -> Result<BTreeMap<String, String>, ConfigError> {
    for entry in flags.iter().filter(|entry| !entry.is_empty()) {
        let invalid = || ConfigError::Invalid(format!("invalid label {entry:?}: expected KEY=VALUE"));
        let (key, value) = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty()).ok_or_else(invalid)?;
        labels.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    Ok(labels)
}

fn parse_limit(entry: &str) -> Result<(&str, u64), ConfigError> {
    let invalid = || ConfigError::Invalid(format!("invalid limit {entry:?}: expected NAME=NUMBER"));
    let (name, value) = entry.split_once('=').ok_or_else(invalid)?;
    Ok((name.trim(), value.trim().parse().map_err(|_| invalid())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(file: &str, flags: Flags) -> Result<Config, ConfigError> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.toml");
        std::fs::write(&path, file).unwrap();
        Config::load(Flags { config: Some(path), ..flags })
    }

    #[test]
    fn flags_override_the_file() {
        let file = "hubs = ['a:1']\ndata = '/d'\nlog_format = 'json'\ncluster = 'embedded'\n[limits]\nlist_page = 50\n";
        let flags = Flags { hubs: vec!["b:2".into()], limits: vec!["api_requests=4".into()], ..Flags::default() };
        let config = load(file, flags).unwrap();
        assert_eq!(config.hubs, ["b:2"]);
        assert_eq!(config.data, PathBuf::from("/d"));
        assert_eq!(config.cluster, ClusterConfig::Embedded);
        assert_eq!((config.limits.list_page, config.limits.api_requests), (50, 4));
        assert_eq!(config.log_format, LogFormat::Json);
    }

    #[test]
    fn label_flags_add_to_the_labels_of_the_file() {
        let with =
            |label: &str| load("[labels]\na = '1'\nb = '2'", Flags { labels: vec![label.into()], ..Flags::default() });
        assert_eq!(with("b=3").unwrap().labels, [("a".into(), "1".into()), ("b".into(), "3".into())].into());
        assert!(with("b").unwrap_err().to_string().contains("KEY=VALUE"));
    }

    #[test]
    fn wrong_settings_are_named() {
        let check = |file: &str, expected: &str| {
            let error = load(file, Flags::default()).unwrap_err();
            let text = format!("{:#}", anyhow::Error::from(error));
            assert!(text.contains(expected), "{text:?} lacks {expected:?}");
        };
        check("hubs = ['nowhere']", "HOST:PORT");
        check("root_pin = 'sha256:12'", "64 hexadecimal digits");
        check("hub = 'x'", "unknown field `hub`");
        check("hub = 'x'", "did you mean \"hubs\"?");
        check("[limits]\nlist_pag = 50", "did you mean \"list_page\"?");
        check("[endpoints.a]\nurl = 'a:9090'", "endpoint a: url is not an HTTP or HTTPS URL");
        check("[limits]\nlist_page = 1", "limit list_page must be between");
        check("in_cluster = true\ncluster = 'embedded'", "--in-cluster");
    }

    #[test]
    fn debug_output_hides_the_token() {
        let config = load("token = ' s3cret\\n'", Flags::default());
        assert!(config.is_ok());
        let config = load("token = \"s3cret\"", Flags::default()).unwrap();
        assert_eq!(config.token.as_ref().map(Token::reveal), Some("s3cret"));
        assert!(!format!("{config:?}").contains("s3cret"));
    }

    #[test]
    fn windlass_token_is_used_only_if_no_flag_sets_a_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, "from a file\n").unwrap();
        let shared = || Flags { shared_token: Some(Token::new("shared")), ..Flags::default() };
        let check = |flags: Flags, expected: &str| {
            let config = load("token = 'configured'", flags).unwrap();
            assert_eq!(config.token.as_ref().map(Token::reveal), Some(expected));
        };
        check(Flags::default(), "configured");
        check(shared(), "shared");
        check(Flags { token_file: Some(path), ..shared() }, "from a file");
        check(Flags { token: Some(Token::new("own")), ..shared() }, "own");
    }

    #[test]
    fn a_token_may_be_saved_by_a_windows_editor() {
        assert_eq!(Token::new("\u{feff}wlf_abc\r\n").reveal(), "wlf_abc");
    }

    #[test]
    fn a_missing_token_file_is_not_a_configuration_error() {
        let config = load("token_file = '/nowhere/token'", Flags::default()).unwrap();
        assert_eq!((config.token, config.missing_token), (None, Some("/nowhere/token".into())));
    }

    #[test]
    fn the_flags_are_consistent() {
        use clap::CommandFactory as _;
        Flags::command().debug_assert();
    }

    #[test]
    fn a_hub_address_written_as_a_url_is_rejected() {
        let with_hub = |hub: &str| load("", Flags { hubs: vec![hub.to_owned()], ..Flags::default() });
        for hub in ["https://hub.example.com:7443", "https://hub.example.com", "hub.example.com:7443/"] {
            let error = with_hub(hub).unwrap_err().to_string();
            assert!(error.contains(hub) && error.contains("HOST:PORT"), "{error}");
        }
        for hub in ["hub.example.com:7443", "10.0.0.1:7443", "[::1]:7443"] {
            assert_eq!(with_hub(hub).unwrap().hubs, [hub]);
        }
    }

    #[test]
    fn every_example_in_the_help_is_valid() {
        use clap::CommandFactory as _;
        let mut command = Flags::command();
        let mut all = EXAMPLES.to_owned();
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            let help = subcommand.get_after_help().expect("a subcommand needs its own examples");
            all.push_str(&format!("\n{help}"));
        }
        assert!(command.render_long_help().to_string().contains("Examples:"));
        let lines = all.lines().map(str::trim).filter(|line| *line != "Examples:");
        let examples: Vec<&str> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        assert!(!examples.is_empty());
        for example in examples {
            assert!(example.starts_with("windlass-agent "), "{example}");
            let filled_in = example.replace("HEX", &"0".repeat(64));
            let flags = Flags::try_parse_from(shlex::split(&filled_in).unwrap()).expect(example);
            // The files that the examples name do not exist here.
            load("", Flags { token_file: None, ..flags }).expect(example);
        }
    }
}
