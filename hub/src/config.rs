//! File, environment and flags become one validated [`Config`]; every default says why. Later wins: default, file (TOML),
//! environment (`WINDLASS_HUB_*`), flag.

mod backup;
mod limits;
mod schedule;

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use ipnet::IpNet;
use serde::Deserialize;
use windlass_hub_planner::providers::ProviderSettings;
use windlass_hub_state::trust::TrustConfig;
use windlass_source::{Addresses, POLL_JITTER, POLL_PERIOD};

pub use self::{
    backup::{BackupSettings, S3Settings},
    limits::Limits,
    schedule::{Schedule, ScheduleError},
};

/// Port of agents (UDP) and of the API (TCP).
pub const DEFAULT_PORT: u16 = 7443;
/// Port of the other hubs (UDP).
pub const DEFAULT_PEER_PORT: u16 = 7444;

/// What `windlass-hub init` and `serve` take from the command line and the environment.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file (TOML).
    #[arg(long, env = "WINDLASS_HUB_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory of everything that this node keeps.
    #[arg(long, env = "WINDLASS_HUB_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address for agents, UDP [default: 0.0.0.0:7443].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_AGENTS", value_name = "ADDR")]
    pub listen_agents: Option<SocketAddr>,
    /// Address of the API, TCP [default: 0.0.0.0:7443].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_API", value_name = "ADDR")]
    pub listen_api: Option<SocketAddr>,
    /// `host:port` under which agents and users reach this hub; may be repeated.
    #[arg(long, env = "WINDLASS_HUB_ADVERTISE", value_name = "HOST:PORT", value_delimiter = ',')]
    pub advertise: Vec<String>,
    /// Address for the other hubs, UDP [default: 0.0.0.0:7444].
    #[arg(long, env = "WINDLASS_HUB_LISTEN_PEERS", value_name = "ADDR")]
    pub listen_peers: Option<SocketAddr>,
    /// `host:port` under which the other hubs reach this hub.
    #[arg(long, env = "WINDLASS_HUB_ADVERTISE_PEERS", value_name = "HOST:PORT")]
    pub advertise_peers: Option<String>,
    /// Refuse a data directory that is not this node's.
    #[arg(long, env = "WINDLASS_HUB_NODE", value_name = "ID")]
    pub node: Option<u64>,
    /// Name of this hub for people [default: hub-<node>].
    #[arg(long, env = "WINDLASS_HUB_NAME", value_name = "NAME")]
    pub name: Option<String>,
    /// File with the operator key (64 hex digits): seals secrets and the root key at rest.
    #[arg(long, env = "WINDLASS_HUB_OPERATOR_KEY_FILE", value_name = "FILE")]
    pub operator_key_file: Option<PathBuf>,
    /// File with the secret of webhooks (GitHub, GitLab, Gitea).
    #[arg(long, env = "WINDLASS_HUB_WEBHOOK_SECRET_FILE", value_name = "FILE")]
    pub webhook_secret_file: Option<PathBuf>,
    /// Form of the logs on stderr: text or json.
    #[arg(long, env = "WINDLASS_HUB_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
}

/// Form of the logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// For machines.
    Json,
}

/// The file, before anything is checked.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    data: Option<PathBuf>,
    listen_agents: Option<SocketAddr>,
    listen_api: Option<SocketAddr>,
    advertise: Vec<String>,
    listen_peers: Option<SocketAddr>,
    advertise_peers: Option<String>,
    node: Option<u64>,
    name: Option<String>,
    operator_key_file: Option<PathBuf>,
    webhook_secret_file: Option<PathBuf>,
    client_ca_file: Option<PathBuf>,
    log_format: Option<LogFormat>,
    trust_domain: Option<String>,
    agent_certificate_seconds: Option<u64>,
    agent_silence_seconds: Option<u64>,
    git: GitFile,
    raft: RaftFile,
    limits: Limits,
    backup: backup::BackupFile,
    providers: ProviderSettings,
    outgoing: OutgoingFile,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct OutgoingFile {
    private_networks: Option<Vec<String>>,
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
    /// Directory of everything that this node keeps.
    pub data: PathBuf,
    /// Address for agents, UDP.
    pub listen_agents: SocketAddr,
    /// Address of the API, TCP.
    pub listen_api: SocketAddr,
    /// `host:port` under which agents and users reach this hub.
    pub advertise: Vec<String>,
    /// Address for the other hubs, UDP.
    pub listen_peers: SocketAddr,
    /// `host:port` under which the other hubs reach this hub; without it, where it listens, if that is one address.
    pub advertise_peers: Option<String>,
    /// The node whose data directory this must be, if that is to be checked.
    pub node: Option<u64>,
    /// Name of this hub for people.
    pub name: Option<String>,
    /// File of the operator key; `<data>/operator.key` unless it is kept elsewhere.
    pub operator_key_file: PathBuf,
    /// File with the secret of webhooks (GitHub, GitLab, Gitea); without it the webhook is closed.
    pub webhook_secret_file: Option<PathBuf>,
    /// File with the authorities whose certificates sign clients of the API in, and their revocation lists.
    pub client_ca_file: Option<PathBuf>,
    /// Form of the logs.
    pub log_format: LogFormat,
    /// Name in all certificates; made at `init` when unset.
    pub trust_domain: Option<String>,
    /// Between two heartbeats of the leader, 100 ms; an election begins after three to six of them without one. It must exceed
    /// the longest round trip between hubs and the longest sync: raise it where hubs are in several regions. The same on all.
    pub heartbeat: Duration,
    /// Between two polls of a repository's ref, 120 s as Argo CD.
    pub git_poll: Duration,
    /// Random addition to it, up to 60 s: refs of one server are not asked at once.
    pub git_jitter: Duration,
    /// How long somebody who asks for a sync or a comparison waits for Git that cannot be reached, 30 s: longer than a host restarts.
    pub git_wait: Duration,
    /// Whether `file://` repositories may be read; a hub for many tenants says no.
    pub git_local: bool,
    /// What generators may ask of forges.
    pub providers: ProviderSettings,
    /// Servers that repositories, files and forges may be at.
    pub addresses: Addresses,
    pub limits: Limits,
    /// Life of an agent's certificate, 24 h: a lost disk is worth a day. Renewed at two thirds.
    pub agent_certificate: Duration,
    /// An agent that says nothing for so long, 90 s, leaves its Applications Unknown: a restart or a change of hubs is shorter. The same
    /// on all hubs, as the leader's counts.
    pub agent_silence: Duration,
    /// Scheduled backups, if any.
    pub backup: Option<BackupSettings>,
    /// The S3 of `[backup.s3]`, for a restore too.
    pub backup_s3: S3Settings,
    /// Between two looks at everything, 10 s, besides the signals: what a signal missed is found then.
    pub plan_period: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("configuration file {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The file is not TOML, or has an unknown field or a wrong type.
    #[error("configuration file {}: {message}", path.display())]
    Parse {
        path: PathBuf,
        /// With line and column.
        message: String,
    },
    /// A value is missing or out of range.
    #[error("{name}: {message}")]
    Value {
        /// Name in the file.
        name: &'static str,
        /// What is wrong and what to do.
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

    /// Reads the file, if one is named, and puts environment and flags over it.
    ///
    /// # Errors
    /// [`ConfigError`] naming file, line or value.
    pub fn load(flags: &Flags) -> Result<Self, ConfigError> {
        let file = match &flags.config {
            Some(path) => read(path)?,
            None => File::default(),
        };
        Self::resolve(flags, file)
    }

    /// Where agents and users are told to find this hub, once it is known where it listens; before, as far as the
    /// configuration says.
    #[must_use]
    pub fn agent_addresses(&self) -> Vec<String> {
        match &self.advertise {
            given if !given.is_empty() => given.clone(),
            _ if self.listen_agents.ip().is_unspecified() || self.listen_agents.port() == 0 => Vec::new(),
            _ => vec![self.listen_agents.to_string()],
        }
    }

    fn resolve(flags: &Flags, file: File) -> Result<Self, ConfigError> {
        let data = flags.data.clone().or(file.data).ok_or_else(|| ConfigError::Value {
            name: "data",
            message: "the directory of this node is not given: use --data DIR or WINDLASS_HUB_DATA".to_owned(),
        })?;
        let any = |port| SocketAddr::from(([0, 0, 0, 0], port));
        let listen_agents = flags.listen_agents.or(file.listen_agents).unwrap_or_else(|| any(DEFAULT_PORT));
        let listen_api = flags.listen_api.or(file.listen_api).unwrap_or_else(|| any(DEFAULT_PORT));
        let advertise = if flags.advertise.is_empty() { file.advertise } else { flags.advertise.clone() };
        let listen_peers = flags.listen_peers.or(file.listen_peers).unwrap_or_else(|| any(DEFAULT_PEER_PORT));
        let advertise_peers = flags.advertise_peers.clone().or(file.advertise_peers).or_else(|| {
            let fixed = !listen_peers.ip().is_unspecified() && listen_peers.port() != 0;
            let beside = advertise.first().and_then(|address| address.rsplit_once(':'));
            match beside {
                _ if fixed => Some(listen_peers.to_string()),
                Some((host, _)) if listen_peers.port() != 0 => Some(format!("{host}:{}", listen_peers.port())),
                _ => None,
            }
        });
        check_addresses("advertise", &advertise)?;
        check_addresses("advertise_peers", advertise_peers.as_slice())?;
        file.limits.check()?;
        let life = file.agent_certificate_seconds.unwrap_or(DAY);
        let agent_certificate = duration("agent_certificate_seconds", life, 60..=365 * DAY)?;
        let silence = file.agent_silence_seconds.unwrap_or(90);
        let agent_silence = duration("agent_silence_seconds", silence, 1..=DAY)?;
        let heartbeat = match file.raft.heartbeat_milliseconds {
            None => Duration::from_millis(100),
            Some(milliseconds @ 50..=5_000) => Duration::from_millis(milliseconds),
            Some(milliseconds) => {
                let message = format!("{milliseconds} is out of range: 50 to 5000");
                return Err(ConfigError::Value { name: "raft.heartbeat_milliseconds", message });
            }
        };
        let operator_key_file =
            flags.operator_key_file.clone().or(file.operator_key_file).unwrap_or_else(|| data.join("operator.key"));
        let (backup, backup_s3) = backup::resolve(file.backup)?;
        Ok(Self {
            listen_agents,
            listen_api,
            advertise,
            listen_peers,
            advertise_peers,
            node: flags.node.or(file.node),
            name: flags.name.clone().or(file.name),
            operator_key_file,
            webhook_secret_file: flags.webhook_secret_file.clone().or(file.webhook_secret_file),
            client_ca_file: file.client_ca_file,
            log_format: flags.log_format.or(file.log_format).unwrap_or_default(),
            trust_domain: file.trust_domain,
            heartbeat,
            git_poll: file.git.poll_seconds.map_or(POLL_PERIOD, |seconds| Duration::from_secs(seconds.max(1))),
            git_jitter: file.git.jitter_seconds.map_or(POLL_JITTER, Duration::from_secs),
            git_wait: Duration::from_secs(file.git.wait_seconds.unwrap_or(30).max(1)),
            git_local: file.git.local.unwrap_or(true),
            providers: file.providers,
            addresses: addresses(file.outgoing)?,
            limits: file.limits,
            agent_certificate,
            agent_silence,
            backup,
            backup_s3,
            plan_period: Duration::from_secs(10),
            data,
        })
    }
}

fn addresses(file: OutgoingFile) -> Result<Addresses, ConfigError> {
    let Some(networks) = file.private_networks else { return Ok(Addresses::default()) };
    let read = |network: &String| {
        let one = network.parse::<IpAddr>().map(IpNet::from);
        network.parse().or(one).map_err(|_| ConfigError::Value {
            name: "outgoing.private_networks",
            message: format!("{network:?} is no network, such as 10.20.0.0/16 or fd12::/64"),
        })
    };
    Ok(Addresses::within(networks.iter().map(read).collect::<Result<_, _>>()?))
}

fn duration(name: &'static str, seconds: u64, range: RangeInclusive<u64>) -> Result<Duration, ConfigError> {
    if !range.contains(&seconds) {
        let message = format!("{seconds} is out of range: {} to {}", range.start(), range.end());
        return Err(ConfigError::Value { name, message });
    }
    Ok(Duration::from_secs(seconds))
}

/// Seconds of a day.
const DAY: u64 = 86_400;

fn read(path: &Path) -> Result<File, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    toml::from_str(&text).map_err(|error| {
        let hint = windlass_protocol::suggest::serde_hint(error.message());
        ConfigError::Parse { path: path.to_owned(), message: format!("{}{hint}", error.to_string().trim_end()) }
    })
}

fn check_addresses(name: &'static str, addresses: &[String]) -> Result<(), ConfigError> {
    for address in addresses {
        let port = address.rsplit_once(':').and_then(|(host, port)| (!host.is_empty()).then_some(port));
        if address.contains('/') || port.is_none_or(|port| port.parse::<u16>().is_err()) {
            let message = format!(
                "expected host:port without a scheme or path, such as hub.example.com:7443, but got {address:?}"
            );
            return Err(ConfigError::Value { name, message });
        }
    }
    Ok(())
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
            ("schedule = 'nightly'\ndirectory = '/b'", Err("no cron pattern")),
            ("every_seconds = 0\ndirectory = '/b'", Err("backup.every_seconds")),
            ("every_seconds = 5\ndirectory = '/b'\nkeep = 0", Err("backup.keep")),
            ("every_seconds = 5\n[backup.s3]\nprefix = 'x'", Err("backup.s3.bucket")),
            ("every_seconds = 5\n[backup.s3]\nbucket = 'b'\nendpoint = 's3'", Err("backup.s3.endpoint")),
            ("every_seconds = 5\n[backup.s3]\nbucket = 'b'\nprefix = '/a/'", Ok("prefix: \"a\"")),
            ("schedule = '0 3 * * *'\ndirectory = '/b'", Ok("keep: 30")),
        ] {
            check(&format!("data = '/x'\n[backup]\n{section}"), &none, expect);
        }
        check("data = '/x'\n[raft]\nheartbeat_milliseconds = 1", &none, Err("raft.heartbeat_milliseconds"));
        check("data = '/x'\n[outgoing]\nprivate_networks = ['10.0.0.0/8', '::1']", &none, Ok("10.0.0.0/8"));
        check("data = '/x'\n[outgoing]\nprivate_networks = ['lan']", &none, Err("outgoing.private_networks"));
        check("data = '/x'\nagent_certificate_seconds = 5", &none, Err("agent_certificate_seconds"));
    }
}
