//! Merges the hub's settings into one validated [`Config`].
//!
//! Flags override environment variables (`WINDLASS_HUB_*`), which override the TOML file, which overrides the defaults.

mod backup;
mod limits;
mod metrics;
mod network;
mod schedule;

use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use serde::Deserialize;
use windlass_hub_metrics::FleetSettings;
use windlass_hub_planner::providers::ProviderSettings;
use windlass_hub_state::trust::TrustConfig;
use windlass_plugin::PluginSettings;
use windlass_source::{Addresses, POLL_JITTER, POLL_PERIOD};

pub(crate) use self::backup::AUTOMATIC_BACKUPS;
pub(crate) use self::network::reachable;
pub use self::{
    backup::{BackupSettings, S3Credentials, S3Settings},
    limits::Limits,
    network::{AgentsTcp, ApiSettings, CertificatePaths},
    schedule::{Schedule, ScheduleError},
};

/// The default port for agent connections (UDP) and for the API (TCP).
pub const DEFAULT_PORT: u16 = 7443;
/// The default port for connections between hubs (UDP).
pub const DEFAULT_PEER_PORT: u16 = 7444;

/// The flags and environment variables that all `windlass-hub` commands accept.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file (TOML).
    #[arg(long, env = "WINDLASS_HUB_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory in which this hub stores its data.
    #[arg(long, env = "WINDLASS_HUB_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address to listen on for agents, UDP and TCP [default: 0.0.0.0:7443].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_AGENTS", value_name = "ADDR")]
    pub listen_agents: Option<SocketAddr>,
    /// Address to listen on for API requests, TCP [default: 0.0.0.0:7443].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_API", value_name = "ADDR")]
    pub listen_api: Option<SocketAddr>,
    /// Address to serve Prometheus metrics on, plain HTTP [default: off].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_METRICS", value_name = "ADDR")]
    pub listen_metrics: Option<SocketAddr>,
    /// Address to serve the API on without TLS, for an Ingress that terminates TLS [default: off].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_HTTP", value_name = "ADDR")]
    pub listen_http: Option<SocketAddr>,
    /// Address or CIDR range of a proxy whose X-Forwarded-For and X-Forwarded-Host are accepted. Can be repeated.
    #[arg(long = "trusted-proxy", env = "WINDLASS_HUB_TRUSTED_PROXIES", value_name = "CIDR", value_delimiter = ',')]
    pub trusted_proxies: Vec<String>,
    /// Address at which agents reach this hub, and users unless --advertise-api is set. Can be repeated.
    #[arg(long, env = "WINDLASS_HUB_ADVERTISE", value_name = "HOST:PORT", value_delimiter = ',')]
    pub advertise: Vec<String>,
    /// Address at which users reach this hub's API. Can be repeated [default: --advertise].
    #[arg(long, env = "WINDLASS_HUB_ADVERTISE_API", value_name = "HOST:PORT", value_delimiter = ',')]
    pub advertise_api: Vec<String>,
    /// Address to listen on for other hubs, UDP [default: 0.0.0.0:7444].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_PEERS", value_name = "ADDR")]
    pub listen_peers: Option<SocketAddr>,
    /// Address at which other hubs reach this hub.
    #[arg(long, env = "WINDLASS_HUB_ADVERTISE_PEERS", value_name = "HOST:PORT")]
    pub advertise_peers: Option<String>,
    /// Refuse to start unless the data directory belongs to this node ID.
    #[arg(long, env = "WINDLASS_HUB_NODE", value_name = "ID")]
    pub node: Option<u64>,
    /// Display name of this hub [default: hub-<node>].
    #[arg(long, env = "WINDLASS_HUB_NAME", value_name = "NAME")]
    pub name: Option<String>,
    /// File with the operator key (64 hex digits), which encrypts Secrets and the root CA key at rest.
    #[arg(long, env = "WINDLASS_HUB_OPERATOR_KEY_FILE", value_name = "FILE")]
    pub operator_key_file: Option<PathBuf>,
    /// File with the shared secret that authenticates GitHub, GitLab and Gitea webhooks.
    #[arg(long, env = "WINDLASS_HUB_WEBHOOK_SECRET_FILE", value_name = "FILE")]
    pub webhook_secret_file: Option<PathBuf>,
    /// File with the password of the `admin` account, or its bcrypt hash. Read only when a hub cluster is created.
    #[arg(long, env = "WINDLASS_HUB_INITIAL_ADMIN_PASSWORD_FILE", value_name = "FILE")]
    pub initial_admin_password_file: Option<PathBuf>,
    /// PEM file with a certificate chain for the API, served to clients that request one of its names.
    #[arg(long, env = "WINDLASS_HUB_TLS_CERTIFICATE_FILE", value_name = "FILE")]
    pub tls_certificate_file: Option<PathBuf>,
    /// PEM file with the private key of --tls-certificate-file.
    #[arg(long, env = "WINDLASS_HUB_TLS_KEY_FILE", value_name = "FILE")]
    pub tls_key_file: Option<PathBuf>,
    /// Format of the logs on stderr: text or json.
    #[arg(long, env = "WINDLASS_HUB_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
}

/// The output format of the logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The contents of the configuration file, before validation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    data: Option<PathBuf>,
    listen_agents: Option<SocketAddr>,
    listen_agents_tcp: Option<String>,
    listen_api: Option<SocketAddr>,
    listen_metrics: Option<SocketAddr>,
    listen_http: Option<SocketAddr>,
    trusted_proxies: Vec<String>,
    advertise: Vec<String>,
    advertise_api: Vec<String>,
    listen_peers: Option<SocketAddr>,
    advertise_peers: Option<String>,
    node: Option<u64>,
    name: Option<String>,
    operator_key_file: Option<PathBuf>,
    webhook_secret_file: Option<PathBuf>,
    dex_server: Option<String>,
    anonymous_access: bool,
    initial_admin_password_file: Option<PathBuf>,
    tls_certificate_file: Option<PathBuf>,
    tls_key_file: Option<PathBuf>,
    client_ca_file: Option<PathBuf>,
    log_format: Option<LogFormat>,
    trust_domain: Option<String>,
    control_namespace: Option<String>,
    agent_certificate_seconds: Option<u64>,
    agent_silence_seconds: Option<u64>,
    git: GitFile,
    raft: RaftFile,
    limits: Limits,
    backup: backup::BackupFile,
    providers: ProviderSettings,
    plugins: PluginSettings,
    outgoing: OutgoingFile,
    key_groups: KeyGroupsFile,
    metrics: metrics::MetricsFile,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct OutgoingFile {
    private_networks: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct KeyGroupsFile {
    confirm_after_restart: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RaftFile {
    heartbeat_milliseconds: Option<u64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct GitFile {
    poll_seconds: Option<u64>,
    jitter_seconds: Option<u64>,
    wait_seconds: Option<u64>,
    local: Option<bool>,
}

/// The validated configuration of a hub.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory in which this hub stores its data.
    pub data: PathBuf,
    /// The UDP address to listen on for agents.
    pub listen_agents: SocketAddr,
    /// The place at which agents that cannot use UDP connect.
    pub listen_agents_tcp: AgentsTcp,
    /// The TCP address to listen on for API requests.
    pub listen_api: SocketAddr,
    /// The TCP address to serve metrics on, or `None` if they are off.
    pub listen_metrics: Option<SocketAddr>,
    pub metrics: FleetSettings,
    /// The `host:port` addresses at which agents reach this hub.
    pub advertise: Vec<String>,
    pub api: ApiSettings,
    /// The UDP address to listen on for other hubs.
    pub listen_peers: SocketAddr,
    /// The `host:port` at which other hubs reach this hub. Defaults to `listen_peers` if that is a specific address,
    /// and otherwise to the first advertised host with the peer port.
    pub advertise_peers: Option<String>,
    /// The node ID that the data directory must belong to. `None` skips the check.
    pub node: Option<u64>,
    /// The display name of this hub.
    pub name: Option<String>,
    /// The path of the operator key file. Defaults to `<data>/operator.key`.
    pub operator_key_file: PathBuf,
    /// The file with the shared secret for GitHub, GitLab and Gitea webhooks. `None` disables webhooks.
    pub webhook_secret_file: Option<PathBuf>,
    /// The URL of the Dex server that the hub serves at `/api/dex`, and uses if `argocd-cm` has no `oidc.config`.
    pub dex_server: Option<String>,
    /// Whether `users.anonymous.enabled` in `argocd-cm` takes effect. Use the same value on all hubs.
    pub anonymous_access: bool,
    /// The file with the password that the `admin` account gets when the hub cluster is created.
    pub initial_admin_password_file: Option<PathBuf>,
    /// The file with the CA certificates and revocation lists for authenticating API clients by certificate.
    pub client_ca_file: Option<PathBuf>,
    pub log_format: LogFormat,
    /// The trust domain name that appears in all certificates. `init` generates one if it is unset.
    pub trust_domain: Option<String>,
    /// The control namespace that `init` gives to a new hub cluster, and the namespace of the admin kubeconfig.
    pub control_namespace: String,
    /// The Raft heartbeat interval (default 100 ms). An election starts after three to six missed heartbeats.
    ///
    /// It must exceed the longest round trip between hubs and the longest fsync, so raise it if the hubs span regions.
    /// Use the same value on all hubs.
    pub heartbeat: Duration,
    /// The polling interval for each Git reference (default 120 s, as in Argo CD).
    pub git_poll: Duration,
    /// The maximum random delay added to `git_poll` (default 60 s). It spreads out the requests to one Git server.
    pub git_jitter: Duration,
    /// How long a requested sync or refresh waits for an unreachable Git server. The default of 30 s outlasts a server
    /// restart.
    pub git_wait: Duration,
    /// Whether `file://` repositories are allowed. Disable this on a multi-tenant hub.
    pub git_local: bool,
    /// Whether only a user's confirmation verifies a member of a key group after a restart. Use the same value on all hubs.
    pub confirm_key_groups: bool,
    /// The settings for ApplicationSet generators that call SCM providers.
    pub providers: ProviderSettings,
    /// The sockets and addresses of config management plugins.
    pub plugins: PluginSettings,
    /// The network addresses that the hub may connect to for repositories, remote files and SCM providers.
    pub addresses: Addresses,
    pub limits: Limits,
    /// The lifetime of an agent certificate, which is renewed after two thirds of it. The default of 24 h limits how
    /// long a stolen certificate is useful.
    pub agent_certificate: Duration,
    /// How long an agent may be disconnected before its Applications become Unknown. The default of 90 s outlasts an
    /// agent restart or a switch to another hub. Only the leader's value applies, so use the same value on all hubs.
    pub agent_silence: Duration,
    /// The settings for scheduled backups, or `None` if no schedule is configured.
    pub backup: Option<BackupSettings>,
    /// The settings for the backups in the data directory, which apply unless a schedule is configured.
    pub automatic_backup: Option<BackupSettings>,
    /// The `[backup.s3]` settings. A restore uses them even if no backups are scheduled.
    pub backup_s3: S3Settings,
    /// The interval of the planner's full pass (10 s), which catches any change whose notification was missed.
    pub plan_period: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The file is not TOML, or has an unknown field or a wrong type.
    #[error("invalid configuration file {}: {message}", path.display())]
    Parse {
        path: PathBuf,
        /// The parser's message, including line and column.
        message: String,
    },
    /// A value is missing or out of range.
    #[error("{name}: {message}")]
    Value {
        /// The key in the configuration file.
        name: &'static str,
        /// The problem and how to fix it.
        message: String,
    },
}

impl Config {
    /// Returns the settings that concern keys and certificates.
    #[must_use]
    pub fn trust(&self) -> TrustConfig {
        TrustConfig {
            data: self.data.clone(),
            operator_key_file: self.operator_key_file.clone(),
            agent_certificate: self.agent_certificate,
        }
    }

    /// Returns the settings of the backups that the leader creates.
    pub(crate) fn active_backup(&self) -> Option<&BackupSettings> {
        self.backup.as_ref().or(self.automatic_backup.as_ref())
    }

    /// Reads the configuration file, if one is specified, and overrides its values with `flags`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed, or if a value is invalid.
    pub fn load(flags: &Flags) -> Result<Self, ConfigError> {
        let file = match &flags.config {
            Some(path) => read(path)?,
            None => File::default(),
        };
        Self::resolve(flags, file)
    }

    /// Returns this hub's addresses for agents, as far as the configuration determines them. The list is empty if
    /// nothing is advertised and the listen address is a wildcard or has port 0.
    #[must_use]
    pub fn agent_addresses(&self) -> Vec<String> {
        match &self.advertise {
            given if !given.is_empty() => given.clone(),
            _ if self.listen_agents.ip().is_unspecified() || self.listen_agents.port() == 0 => Vec::new(),
            _ => vec![self.listen_agents.to_string()],
        }
    }

    fn resolve(flags: &Flags, file: File) -> Result<Self, ConfigError> {
        let network = network::resolve(flags, &file)?;
        let data = flags.data.clone().or(file.data).ok_or_else(|| ConfigError::Value {
            name: "data",
            message: "no data directory is configured: use --data DIR or set WINDLASS_HUB_DATA".to_owned(),
        })?;
        file.limits.check()?;
        file.plugins.check().map_err(|(name, message)| ConfigError::Value { name, message })?;
        let life = file.agent_certificate_seconds.unwrap_or(DAY);
        let agent_certificate = duration("agent_certificate_seconds", life, 60..=365 * DAY)?;
        let silence = file.agent_silence_seconds.unwrap_or(90);
        let agent_silence = duration("agent_silence_seconds", silence, 1..=DAY)?;
        let heartbeat = heartbeat(&file.raft)?;
        let operator_key_file =
            flags.operator_key_file.clone().or(file.operator_key_file).unwrap_or_else(|| data.join("operator.key"));
        let automatic_backup = file.backup.automatic(&data);
        let (backup, backup_s3) = backup::resolve(file.backup)?;
        Ok(Self {
            listen_agents: network.listen_agents,
            listen_agents_tcp: network.listen_agents_tcp,
            listen_api: network.listen_api,
            listen_metrics: flags.listen_metrics.or(file.listen_metrics),
            metrics: file.metrics.resolve()?,
            advertise: network.advertise,
            api: network.api,
            listen_peers: network.listen_peers,
            advertise_peers: network.advertise_peers,
            node: flags.node.or(file.node),
            name: flags.name.clone().or(file.name),
            operator_key_file,
            webhook_secret_file: flags.webhook_secret_file.clone().or(file.webhook_secret_file),
            initial_admin_password_file: flags.initial_admin_password_file.clone().or(file.initial_admin_password_file),
            dex_server: file.dex_server,
            anonymous_access: file.anonymous_access,
            client_ca_file: file.client_ca_file,
            log_format: flags.log_format.or(file.log_format).unwrap_or_default(),
            trust_domain: file.trust_domain,
            control_namespace: control_namespace(file.control_namespace)?,
            heartbeat,
            git_poll: file.git.poll_seconds.map_or(POLL_PERIOD, |seconds| Duration::from_secs(seconds.max(1))),
            git_jitter: file.git.jitter_seconds.map_or(POLL_JITTER, Duration::from_secs),
            git_wait: Duration::from_secs(file.git.wait_seconds.unwrap_or(30).max(1)),
            git_local: file.git.local.unwrap_or(true),
            confirm_key_groups: file.key_groups.confirm_after_restart,
            providers: file.providers,
            plugins: file.plugins,
            addresses: addresses(file.outgoing)?,
            limits: file.limits,
            agent_certificate,
            agent_silence,
            backup,
            automatic_backup,
            backup_s3,
            plan_period: Duration::from_secs(10),
            data,
        })
    }
}

fn control_namespace(name: Option<String>) -> Result<String, ConfigError> {
    use windlass_hub_core::names::{CLUSTER_NAME_RULE, is_cluster_name};

    let name = name.unwrap_or_else(|| windlass_model::resource::CONTROL_NAMESPACE.to_owned());
    let message = format!("{name:?} is not a valid namespace: {CLUSTER_NAME_RULE}");
    is_cluster_name(&name).then_some(name).ok_or(ConfigError::Value { name: "control_namespace", message })
}

fn heartbeat(file: &RaftFile) -> Result<Duration, ConfigError> {
    match file.heartbeat_milliseconds {
        None => Ok(Duration::from_millis(100)),
        Some(milliseconds @ 50..=5_000) => Ok(Duration::from_millis(milliseconds)),
        Some(milliseconds) => {
            let message = format!("{milliseconds} is out of range: use a value from 50 to 5000");
            Err(ConfigError::Value { name: "raft.heartbeat_milliseconds", message })
        }
    }
}

fn addresses(file: OutgoingFile) -> Result<Addresses, ConfigError> {
    let Some(networks) = file.private_networks else { return Ok(Addresses::default()) };
    Ok(Addresses::within(network::networks("outgoing.private_networks", &networks)?))
}

fn duration(name: &'static str, seconds: u64, range: RangeInclusive<u64>) -> Result<Duration, ConfigError> {
    if !range.contains(&seconds) {
        let message = format!("{seconds} is out of range: use a value from {} to {}", range.start(), range.end());
        return Err(ConfigError::Value { name, message });
    }
    Ok(Duration::from_secs(seconds))
}

/// The number of seconds in a day.
const DAY: u64 = 86_400;

fn read(path: &Path) -> Result<File, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    toml::from_str(&text).map_err(|error| {
        let hint = windlass_formats::suggest::serde_hint(error.message());
        ConfigError::Parse { path: path.to_owned(), message: format!("{}{hint}", error.to_string().trim_end()) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(file: &str, flags: &Flags, expect: Result<&str, &str>) {
        let parsed = toml::from_str::<File>(file).map_err(|error| error.to_string());
        let result = parsed.and_then(|file| Config::resolve(flags, file).map_err(|error| error.to_string()));
        match (result, expect) {
            (Ok(config), Ok(expect)) => assert!(format!("{config:?}").contains(expect), "{config:?}"),
            (Err(error), Err(expect)) => assert!(error.contains(expect), "{error}"),
            (result, expect) => panic!("{result:?}, expected {expect:?}"),
        }
    }

    #[test]
    fn flags_win_over_the_file_and_errors_name_the_field() {
        let none = Flags::default();
        check("data = '/x'\nlisten_api = '127.0.0.1:1'", &none, Ok("listen_api: 127.0.0.1:1"));
        let flags = Flags { listen_api: Some(SocketAddr::from(([127, 0, 0, 1], 2))), ..Flags::default() };
        check("data = '/x'\nlisten_api = '127.0.0.1:1'", &flags, Ok("listen_api: 127.0.0.1:2"));
        check("", &none, Err("--data DIR"));
        check("data = '/x'\ndta = 1", &none, Err("unknown field `dta`"));
        check("data = '/x'\nadvertise = ['hub']", &none, Err("host:port"));
        check("data = '/x'\nadvertise = ['https://hub:7443']", &none, Err("without a scheme"));
        check("data = '/x'\nadvertise_peers = 'https://hub:7444'", &none, Err("without a scheme"));
        check("data = '/x'\n[limits]\nwatches = 0", &none, Err("limits.watches"));
        check("data = '/x'\n[limits]\nwatches = 'many'", &none, Err("watches"));
        for (section, expect) in [
            ("directory = '/b'", Err("0 3 * * *")),
            ("schedule = '0 3 * * *'", Err("backup.directory")),
            ("", Ok("/x/automatic-backups")),
            ("automatic = false", Ok("automatic_backup: None")),
            ("schedule = 'nightly'\ndirectory = '/b'", Err("invalid cron")),
            ("every_seconds = 0\ndirectory = '/b'", Err("backup.every_seconds")),
            ("every_seconds = 5\ndirectory = '/b'\nkeep = 0", Err("backup.keep")),
            ("every_seconds = 5\n[backup.s3]\nprefix = 'x'", Err("backup.s3.bucket")),
            ("every_seconds = 5\n[backup.s3]\nbucket = 'b'\nendpoint = 's3'", Err("backup.s3.endpoint")),
            ("every_seconds = 5\n[backup.s3]\nbucket = 'b'\nprefix = '/a/'", Ok("prefix: \"a\"")),
            ("[backup.s3]\nbucket = 'b'\ncredentials = 'instance'", Ok("credentials: Instance")),
            ("[backup.s3]\nbucket = 'b'\ncredentials = 'ec2'", Err("web-identity")),
            (
                "[backup.s3]\nbucket = 'b'\ncredentials = 'instance'\naccess_key_file = 'a'\nsecret_key_file = 's'",
                Err("backup.s3.credentials"),
            ),
            ("schedule = '0 3 * * *'\ndirectory = '/b'", Ok("keep: 30")),
        ] {
            check(&format!("data = '/x'\n[backup]\n{section}"), &none, expect);
        }
        check("data = '/x'\n[raft]\nheartbeat_milliseconds = 1", &none, Err("raft.heartbeat_milliseconds"));
        check("data = '/x'\n[outgoing]\nprivate_networks = ['10.0.0.0/8', '::1']", &none, Ok("10.0.0.0/8"));
        check("data = '/x'\n[outgoing]\nprivate_networks = ['lan']", &none, Err("outgoing.private_networks"));
        check("data = '/x'", &none, Ok("anonymous_access: false"));
        check("data = '/x'\nanonymous_access = true", &none, Ok("anonymous_access: true"));
        check("data = '/x'", &none, Ok("confirm_key_groups: false"));
        check("data = '/x'\n[key_groups]\nconfirm_after_restart = true", &none, Ok("confirm_key_groups: true"));
        check("data = '/x'\nagent_certificate_seconds = 5", &none, Err("agent_certificate_seconds"));
    }

    #[test]
    fn metrics_are_off_by_default_and_their_labels_are_checked() {
        for (settings, expect) in [
            ("", Ok("listen_metrics: None")),
            ("listen_metrics = '127.0.0.1:1'", Ok("listen_metrics: Some(127.0.0.1:1)")),
            ("[metrics]\napplication_labels = ['a.b/c']", Ok("label_a_b_c")),
            ("[metrics]\napplication_labels = ['a.b', 'a-b']", Err("both be exported as label_a_b")),
            ("[metrics]\napplicationset_labels = ['a b']", Err("metrics.applicationset_labels: \"a b\" is not")),
            ("[metrics]\naggregates_only = true\napplication_labels = ['a']", Err("metrics.aggregates_only")),
        ] {
            check(&format!("data = '/x'\n{settings}"), &Flags::default(), expect);
        }
    }
}
