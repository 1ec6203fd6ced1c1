//! The files, the user and the systemd service of an installed agent.
//!
//! Invariant: a kit never replaces the binary, the unit or the settings of an agent that has enrolled, because that agent may
//! have been upgraded or configured since. Only a binary that predates kits is replaced, because it could not enrol.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::{Instant, sleep};
use windlass_airgap::kit::{Kit, KitSecrets, UNIT_FILE, knows_kits};
use windlass_images::RegistryListener;

use super::InstallArgs;
use crate::{config::Config, control, identity::IdentityStorage, site::create_data_directory};

/// The name of the service and of its user, and the only directory that its unit lets it write to.
const SERVICE: &str = "windlass-agent";
const SERVICE_DATA: &str = "/var/lib/windlass-agent";
/// The directory that exists only while systemd manages the host.
const SYSTEMD_DIRECTORY: &str = "/run/systemd/system";
const REGISTRY_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7445);
/// The time allowed for the service to accept commands, and the interval at which that is checked.
const START_DEADLINE: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(200);

/// The settings in an existing configuration file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ExistingSettings {
    air_gapped: bool,
    data: Option<PathBuf>,
    kubeconfig: Option<PathBuf>,
    listen_registry: Option<SocketAddr>,
    checkpoint_key_file: Option<PathBuf>,
    registry_certificate_file: Option<PathBuf>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

/// The plan for one host.
pub(super) struct Host {
    pub(super) binary: PathBuf,
    pub(super) settings: PathBuf,
    /// The configuration with which the command reaches the agent's data.
    pub(super) config: Config,
    /// The path and the content of the agent's kubeconfig.
    kubeconfig: (PathBuf, String),
    /// The path of the unit, or the reason why there is no service.
    unit: Result<PathBuf, &'static str>,
    is_enrolled: bool,
    keeps_settings: bool,
}

impl Host {
    /// Checks that the kit can be installed on this host. It changes nothing.
    pub(super) async fn inspect(
        args: &InstallArgs,
        config: Config,
        kit: &KitSecrets,
        kubeconfig: String,
    ) -> Result<Self> {
        let root = std::path::absolute(args.prefix.as_deref().unwrap_or_else(|| Path::new("/")))?;
        let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
        ensure!(is_root || args.prefix.is_some(), "run the command as root, or pass --prefix");
        let unit = match (&args.prefix, Path::new(SYSTEMD_DIRECTORY).is_dir()) {
            (Some(_), _) => Err("--prefix was given"),
            (None, false) => Err("systemd does not manage this host"),
            (None, true) => Ok(root.join("etc/systemd/system").join(UNIT_FILE)),
        };
        let settings = root.join("etc/windlass/agent.toml");
        let (existing, file) = (read_settings(&settings)?, settings.display());
        let requested = (config.data != Path::new(SERVICE_DATA)).then(|| std::path::absolute(&config.data));
        let (requested, stored) = (requested.transpose()?, existing.data.filter(|_| existing.air_gapped));
        if let Some((_, stored)) = requested.as_ref().zip(stored.as_ref()).filter(|(new, old)| new != old) {
            bail!("{file} is for the data directory {}; omit --data, or move that file away", stored.display());
        }
        let data = requested.or(stored).unwrap_or_else(|| root.join(SERVICE_DATA.trim_start_matches('/')));
        ensure!(unit.is_err() || data == Path::new(SERVICE_DATA), "the service can write only to {SERVICE_DATA}");
        let enrolment = IdentityStorage::Folder(data.clone()).enrolment().await?;
        if let Some(other) = enrolment.as_ref().filter(|enrolled| enrolled.cluster_uid != kit.cluster_uid) {
            let own = format!("{} (UID {})", kit.cluster, kit.cluster_uid);
            let other = format!("{} (UID {})", other.cluster, other.cluster_uid);
            bail!("the kit is for the Cluster {own}, but {} belongs to the agent of {other}", data.display());
        }
        // A certificate comes with its key, which is among the other settings.
        let keeps_settings = existing.air_gapped && (enrolment.is_some() || !existing.others.is_empty());
        let registry_certificate_file = existing.registry_certificate_file.filter(|_| keeps_settings);
        ensure!(
            config.registry_certificate_file.is_none() || config.registry_certificate_file == registry_certificate_file,
            "to serve the images over TLS, set registry_certificate_file and registry_key_file in {file} after the \
             installation"
        );
        let (mut listen_registry, copy) = (existing.listen_registry, root.join("etc/windlass/cluster.yaml"));
        if keeps_settings {
            let is_same = args.listen_registry.is_none_or(|address| Some(address) == listen_registry);
            ensure!(is_same, "to change the registry's address, edit listen_registry in {file} and restart the agent");
            let is_own = existing.kubeconfig.as_ref() == Some(&copy);
            ensure!(is_own, "{file} does not name the kubeconfig {}; change it, or move it away", copy.display());
        } else {
            listen_registry = args.images.is_unset().then(|| args.listen_registry.unwrap_or(REGISTRY_DEFAULT));
        }
        if !control::is_served(&data).await? {
            listen_registry.map(RegistryListener::bind).transpose().context("pass another --listen-registry")?;
        }
        let key_file =
            existing.checkpoint_key_file.or_else(|| config.checkpoint_key_file.clone().filter(|_| !keeps_settings));
        let (checkpoint_key_file, root_pin) =
            (key_file.map(std::path::absolute).transpose()?, Some(kit.root_pin.clone()));
        Ok(Self {
            binary: root.join("usr/local/bin").join(SERVICE),
            settings,
            config: Config {
                air_gapped: true,
                root_pin,
                data,
                listen_registry,
                checkpoint_key_file,
                registry_certificate_file,
                ..config
            },
            kubeconfig: (copy, kubeconfig),
            unit,
            is_enrolled: enrolment.is_some(),
            keeps_settings,
        })
    }

    /// Creates the service's user and writes the files, except in a dry run. Returns whether a file differs.
    pub(super) fn write_files(&self, kit: &Kit, is_dry_run: bool, done: &mut Vec<String>) -> Result<bool> {
        let user = (self.unit.is_ok() && !is_dry_run).then(|| service_user(done)).transpose()?;
        let (kubeconfig, credentials) = &self.kubeconfig;
        let mut settings =
            format!("air_gapped = true\ndata = {}\nkubeconfig = {}\n", quoted(&self.config.data), quoted(kubeconfig));
        settings.extend(self.config.listen_registry.map(|address| format!("listen_registry = \"{address}\"\n")));
        settings.extend(
            self.config.checkpoint_key_file.iter().map(|file| format!("checkpoint_key_file = {}\n", quoted(file))),
        );
        let is_outdated = fs::read(&self.binary).is_ok_and(|installed| predates_kit(&installed, &kit.binary));
        let mut files = vec![
            (&self.binary, kit.binary.as_slice(), (0o755, None), self.is_enrolled && !is_outdated),
            (kubeconfig, credentials.as_bytes(), (0o600, user), false),
            (&self.settings, settings.as_bytes(), (0o644, None), self.keeps_settings),
        ];
        files.extend(self.unit.as_ref().ok().map(|unit| (unit, kit.unit.as_bytes(), (0o644, None), self.is_enrolled)));
        let mut is_changed = false;
        for (path, content, access, is_kept) in files {
            if (is_kept && path.exists()) || fs::read(path).is_ok_and(|stored| stored == content) {
                done.push(format!("{} {}", if is_dry_run { "Would keep" } else { "Kept" }, path.display()));
            } else if is_dry_run {
                done.push(format!("Would write {}", path.display()));
                is_changed = true;
            } else {
                replace_file(path, content, access).with_context(|| format!("cannot write {}", path.display()))?;
                done.push(format!("Wrote {}", path.display()));
                is_changed = true;
            }
        }
        if !is_dry_run {
            // The kubeconfig may be from an installation without systemd.
            chown(kubeconfig, user, None)
                .with_context(|| format!("cannot change the owner of {}", kubeconfig.display()))?;
        }
        Ok(is_changed)
    }

    /// Returns the line of a dry run about the service.
    pub(super) async fn describe_start(&self, is_changed: bool) -> Result<String> {
        Ok(match (&self.unit, control::is_served(&self.config.data).await?) {
            (Err(reason), _) => format!("Would neither install nor start a service, because {reason}."),
            (Ok(_), false) => format!("Would enable and start the service {SERVICE}"),
            (Ok(_), true) if is_changed => format!("Would restart the service {SERVICE}"),
            (Ok(_), true) => format!("Would leave the service {SERVICE} running"),
        })
    }

    /// Starts the service if the host has systemd. Otherwise returns the step that the user must take.
    pub(super) async fn start(&self, is_changed: bool, done: &mut Vec<String>) -> Result<Option<String>> {
        let was_running = control::is_served(&self.config.data).await?;
        if let Err(reason) = &self.unit {
            create_data_directory(&self.config)?;
            done.push(format!("No service was installed or started, because {reason}."));
            let command = format!("{} --config {}", self.binary.display(), self.settings.display());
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
        while !control::is_served(&self.config.data).await? {
            ensure!(Instant::now() < deadline, "the service does not respond; see `journalctl --unit {SERVICE}`");
            sleep(START_POLL).await;
        }
        done.push(format!("The service {SERVICE} is running"));
        Ok(None)
    }
}

/// Returns whether the installed binary knows no kits, although the kit's does.
fn predates_kit(installed: &[u8], offered: &[u8]) -> bool {
    installed != offered && !knows_kits(installed) && knows_kits(offered)
}

/// Returns a path as a TOML string, which has the syntax of one in JSON.
fn quoted(path: &Path) -> String {
    json!(path.to_string_lossy()).to_string()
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
fn service_user(done: &mut Vec<String>) -> Result<u32> {
    if run("id", &["-u", SERVICE]).is_err() {
        let flags = ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin", "--home-dir"];
        run("useradd", &[flags.as_slice(), &[SERVICE_DATA, SERVICE]].concat())?;
        done.push(format!("Created the user {SERVICE}"));
    }
    run("id", &["-u", SERVICE])?.trim().parse().context("`id` printed no user ID")
}

/// Runs a command, and returns its output.
fn run(command: &str, arguments: &[&str]) -> Result<String> {
    let line = format!("{command} {}", arguments.join(" "));
    let output = Command::new(command).args(arguments).output().with_context(|| format!("cannot run `{line}`"))?;
    ensure!(output.status.success(), "`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Replaces a file atomically. Its mode, and that of a new directory, do not depend on the umask.
fn replace_file(path: &Path, content: &[u8], (mode, owner): (u32, Option<u32>)) -> io::Result<()> {
    let (directory, draft) = (path.parent().unwrap_or(path), path.with_added_extension("new"));
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    let write = || {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        chown(&draft, owner, None)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        File::open(directory)?.sync_all()
    };
    // A partial file would keep a full disk full.
    write().inspect_err(|_| drop(fs::remove_file(&draft)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_binary_that_knows_no_kits_is_outdated() {
        let current = b"1 WINDLASS_AGENT_LISTEN_REGISTRY";
        assert!(predates_kit(b"WINDLASS_AGENT_LISTEN_METRICS", current));
        assert!(!predates_kit(b"2 WINDLASS_AGENT_LISTEN_REGISTRY", current) && !predates_kit(current, b"another"));
    }
}
