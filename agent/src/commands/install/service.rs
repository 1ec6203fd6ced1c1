//! The paths, the user and the systemd service of an installed agent.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write as _},
    net::SocketAddr,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, de::IgnoredAny};
use tokio::time::{Instant, sleep};
use windlass_airgap::kit::UNIT_FILE;
use windlass_formats::command;

use crate::{config::Config, control, site::create_data_directory};

/// The name of the service and of its user, and the only directory that its unit lets it write to.
pub(super) const SERVICE: &str = "windlass-agent";
const SERVICE_DATA: &str = "/var/lib/windlass-agent";
/// The directory that exists only while systemd manages the host.
const SYSTEMD_DIRECTORY: &str = "/run/systemd/system";
/// The time allowed for the service to accept commands, and the interval at which that is checked.
pub(super) const START_DEADLINE: Duration = Duration::from_secs(60);
pub(super) const START_POLL: Duration = Duration::from_millis(200);

/// The settings in an existing configuration file.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ExistingSettings {
    pub(super) air_gapped: bool,
    pub(super) data: Option<PathBuf>,
    pub(super) kubeconfig: Option<PathBuf>,
    pub(super) listen_registry: Option<SocketAddr>,
    pub(super) checkpoint_key_file: Option<PathBuf>,
    pub(super) registry_certificate_file: Option<PathBuf>,
    #[serde(flatten)]
    pub(super) others: BTreeMap<String, IgnoredAny>,
}

/// The paths of the agent on one host.
pub(super) struct AgentService {
    pub(super) binary: PathBuf,
    pub(super) settings: PathBuf,
    pub(super) kubeconfig: PathBuf,
    pub(super) data: PathBuf,
    /// The path of the unit, or the reason why there is no service.
    pub(super) unit: Result<PathBuf, &'static str>,
}

impl AgentService {
    /// Returns the paths below `prefix`, with the settings that are stored there.
    pub(super) fn locate(prefix: Option<&Path>, config: &Config) -> Result<(Self, ExistingSettings)> {
        let root = std::path::absolute(prefix.unwrap_or_else(|| Path::new("/")))?;
        let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
        ensure!(is_root || prefix.is_some(), "run the command as root, or pass --prefix");
        let unit = match (prefix, Path::new(SYSTEMD_DIRECTORY).is_dir()) {
            (Some(_), _) => Err("--prefix was given"),
            (None, false) => Err("systemd does not manage this host"),
            (None, true) => Ok(root.join("etc/systemd/system").join(UNIT_FILE)),
        };
        let settings = root.join("etc/windlass/agent.toml");
        let (existing, file) = (read_settings(&settings)?, settings.display());
        let requested = (config.data != Path::new(SERVICE_DATA)).then(|| std::path::absolute(&config.data));
        let (requested, stored) = (requested.transpose()?, existing.data.clone().filter(|_| existing.air_gapped));
        if let Some((_, stored)) = requested.as_ref().zip(stored.as_ref()).filter(|(new, old)| new != old) {
            bail!("{file} is for the data directory {}; omit --data, or move that file away", stored.display());
        }
        let data = requested.or(stored).unwrap_or_else(|| root.join(SERVICE_DATA.trim_start_matches('/')));
        ensure!(unit.is_err() || data == Path::new(SERVICE_DATA), "the service can write only to {SERVICE_DATA}");
        let (binary, kubeconfig) = (root.join("usr/local/bin").join(SERVICE), root.join("etc/windlass/cluster.yaml"));
        Ok((Self { binary, settings, kubeconfig, data, unit }, existing))
    }

    /// Returns the line of a dry run about the service.
    pub(super) async fn describe_start(&self, config: &Config, is_changed: bool) -> Result<String> {
        Ok(match (&self.unit, control::is_served(&config.data).await?) {
            (Err(reason), _) => format!("Would neither install nor start a service, because {reason}."),
            (Ok(_), false) => format!("Would enable and start the service {SERVICE}"),
            (Ok(_), true) if is_changed => format!("Would restart the service {SERVICE}"),
            (Ok(_), true) => format!("Would leave the service {SERVICE} running"),
        })
    }

    /// Starts the service if the host has systemd. Otherwise returns the step that the user must take.
    pub(super) async fn start(
        &self,
        config: &Config,
        is_changed: bool,
        done: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let was_running = control::is_served(&config.data).await?;
        if let Err(reason) = &self.unit {
            create_data_directory(config)?;
            done.push(format!("No service was installed or started, because {reason}."));
            let command = command!("{} --config {}", self.binary.display(), self.settings.display());
            return Ok(match (was_running, is_changed) {
                (false, _) => Some(format!("The agent is not running. Start it, now and at each boot: {command}")),
                (true, true) => Some(format!("The running agent has its earlier settings. Restart it: {command}")),
                (true, false) => None,
            });
        }
        ensure!(
            !was_running || run("systemctl", &["is-active", SERVICE]).is_ok(),
            "an agent that systemd has not started uses {SERVICE_DATA}; stop it"
        );
        run("systemctl", &["daemon-reload"])?;
        run("systemctl", &["enable", SERVICE])?;
        done.push(format!("Enabled the service {SERVICE}"));
        if is_changed || !was_running {
            run("systemctl", &["restart", SERVICE])?;
        }
        let deadline = Instant::now() + START_DEADLINE;
        while !control::is_served(&config.data).await? {
            ensure!(
                Instant::now() < deadline,
                "the service does not respond; see `{}`",
                command!("journalctl --unit {}", SERVICE)
            );
            sleep(START_POLL).await;
        }
        done.push(format!("The service {SERVICE} is running"));
        Ok(None)
    }
}

fn read_settings(path: &Path) -> Result<ExistingSettings> {
    let settings: ExistingSettings = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ExistingSettings::default()),
        text => {
            let settings = text.map_err(anyhow::Error::from).and_then(|text| Ok(toml::from_str(&text)?));
            settings.with_context(|| format!("cannot read {}", path.display()))?
        }
    };
    ensure!(
        settings.air_gapped || (settings.others.is_empty() && settings.kubeconfig.is_none()),
        "{} configures an agent that is not air-gapped; stop that agent, and move the file away",
        path.display()
    );
    Ok(settings)
}

/// Returns the ID of the service's user, and creates that user if there is none.
pub(super) fn service_user(done: &mut Vec<String>) -> Result<u32> {
    if run("id", &["-u", SERVICE]).is_err() {
        let flags = ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin", "--home-dir"];
        run("useradd", &[flags.as_slice(), &[SERVICE_DATA, SERVICE]].concat())?;
        done.push(format!("Created the user {SERVICE}"));
    }
    run("id", &["-u", SERVICE])?.trim().parse().context("`id` printed no user ID")
}

/// Runs a command, and returns its output.
pub(super) fn run(command: &str, arguments: &[&str]) -> Result<String> {
    let line = format!("{command} {}", arguments.join(" "));
    let output = Command::new(command).args(arguments).output().with_context(|| format!("cannot run `{line}`"))?;
    ensure!(output.status.success(), "`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Replaces a file atomically. Its mode, and that of a new directory, do not depend on the umask.
pub(super) fn replace_file(path: &Path, content: &[u8], (mode, owner): (u32, Option<u32>)) -> io::Result<()> {
    let (directory, draft) = (path.parent().unwrap_or(path), path.with_added_extension("new"));
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    let write = || {
        // The service's user could have left a link in its data directory.
        let _ = fs::remove_file(&draft);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&draft)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        fchown(&file, owner, None)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        File::open(directory)?.sync_all()
    };
    // A partial file would keep a full disk full.
    write().inspect_err(|_| drop(fs::remove_file(&draft)))
}
