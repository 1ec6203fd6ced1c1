//! `windlass-agent upgrade`: replaces the installed agent with the binary in an export.
//!
//! The command verifies the export itself, with the roots in the agent's identity, so it also replaces an agent that cannot run.
//!
//! Invariant: from before the binary is replaced until the new agent has passed its trial, the earlier binary and a complete
//! copy of its data are on disk. A repeated command continues an interrupted one with that copy.
//!
//! After the trial, only the earlier binary is kept. `--rollback` installs it like any other, on the current data: the copy
//! would bring back an older desired state, used report numbers and retired keys.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};
use windlass_airgap::{
    export::{Anchor, Export, Site, SiteIndex},
    kit::read_binary,
};
use windlass_formats::{command, semver::Version};
use windlass_transport::identity::TrustBundle;

use super::service::{self, AgentService, SERVICE, START_DEADLINE, START_POLL, replace_file};
use crate::{
    config::Config,
    control::{self, Client, Request},
    identity::IdentityStorage,
};

/// The directory in the data directory with the earlier agent's copy.
const BACKUP: &str = "before-upgrade";
/// The entries of the data directory that are not copied. The images are large, and only an import or a report changes them.
const NOT_COPIED: [&str; 4] = [BACKUP, "registry", "control.sock", "lost+found"];
/// The default and the longest time for which the new agent must keep running. A minute covers its first syncs.
const TRIAL_SECONDS: u64 = 60;
const TRIAL_SECONDS_MAX: u64 = 3600;
/// The interval at which the trial requests the site's status, so that a crash ends the trial early.
const TRIAL_POLL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  # Install the agent that `windlass airgap export --agent-binary` has added to an export
  windlass-agent upgrade /media/usb/out

  # Return to the agent from before the last upgrade
  windlass-agent upgrade --rollback";

/// The arguments of `windlass-agent upgrade`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct UpgradeArgs {
    /// Directory of an export that was created with --agent-binary.
    #[arg(value_name = "DIR", required_unless_present = "rollback")]
    directory: Option<PathBuf>,
    /// Install the agent from before the last upgrade again. The site keeps its current data.
    #[arg(long, conflicts_with = "directory")]
    rollback: bool,
    /// Time for which the agent must keep running before it is accepted.
    #[arg(long, value_name = "SECONDS", default_value_t = TRIAL_SECONDS)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=TRIAL_SECONDS_MAX))]
    trial_seconds: u64,
    /// Accept an older version, and keep a new agent that runs but reports a problem.
    #[arg(long)]
    force: bool,
    /// The --prefix with which the agent was installed.
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
}

/// The part of a site's status that agents of all versions return.
#[derive(Deserialize)]
struct TrialStatus {
    problems: Vec<String>,
}

/// The upgrade of one host.
struct HostUpgrade {
    service: AgentService,
    config: Config,
    /// The path of the replaced binary during the trial. It exists only while its copy of the data is complete.
    previous: PathBuf,
    /// The path of the binary that the last successful upgrade replaced.
    earlier: PathBuf,
    args: UpgradeArgs,
}

pub(in crate::commands) async fn run(args: UpgradeArgs, config: Config) -> Result<String> {
    let (service, _) = AgentService::locate(args.prefix.as_deref(), &config)?;
    let path = service.binary.display().to_string();
    let absent =
        || format!("`windlass-agent install` has put no agent at {path}; check --prefix, or upgrade it manually");
    let lock = File::open(&service.settings).with_context(absent)?;
    lock.try_lock().context("another upgrade is running")?;
    let [previous, earlier] = ["previous", "earlier"].map(|extension| service.binary.with_added_extension(extension));
    let (binary, origin) = match &args.directory {
        Some(directory) => (read_verified(directory, &service.data).await, "the export's agent"),
        None => (read_earlier(&earlier, &previous), "the earlier agent"),
    };
    let binary = binary.context("nothing was changed")?;
    let is_installed = fs::read(&service.binary).with_context(absent)? == binary;
    if is_installed && !previous.exists() {
        return Ok(format!("{path} is already {origin}."));
    }
    ensure!(
        is_installed || !previous.exists() || fs::read(&previous)? == fs::read(&service.binary)?,
        "an earlier upgrade was interrupted; repeat its command, or delete {path}.previous to keep its agent"
    );
    let config = Config { data: service.data.clone(), ..config };
    let upgrade = HostUpgrade { service, config, previous, earlier, args };
    let version = Box::pin(upgrade.check_version(&binary)).await.context("nothing was changed")?;
    upgrade.stop().await?;
    if !is_installed && let Err(error) = upgrade.replace(&binary) {
        return Err(error.context(format!("the agent was not upgraded ({})", upgrade.finish().await?)));
    }
    let _ = writeln!(
        io::stderr(),
        "Trying version {version} for {} seconds. If this is interrupted, repeat the command with {path}.previous",
        upgrade.args.trial_seconds
    );
    if let Err(error) = Box::pin(upgrade.try_agent()).await {
        let restored = upgrade.restore().await;
        restored.with_context(|| format!("{origin} failed ({error:#}); repeat the command with {path}.previous"))?;
        let next = upgrade.finish().await?;
        bail!("{origin} does not work: {error:#}. The replaced agent and its data were restored. {next}");
    }
    if upgrade.args.rollback {
        let next = upgrade.finish().await?;
        // A repeated rollback must not return to the agent that the user has rejected.
        remove(&upgrade.earlier)?;
        return Ok(format!("Rolled back {path} to version {version}. {next}"));
    }
    fs::rename(&upgrade.previous, &upgrade.earlier)?;
    Ok(format!(
        "Upgraded {path} to version {version}. This command does not import the export. {}\n\
         To return to the earlier agent, run: {path}.earlier upgrade --rollback",
        upgrade.finish().await?
    ))
}

/// Returns the binary that the last upgrade replaced. Only root can write its directory, so it needs no signature.
fn read_earlier(earlier: &Path, previous: &Path) -> Result<Vec<u8>> {
    match fs::read(earlier) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && previous.exists() => {
            bail!("the last upgrade was interrupted; repeat it with its export, and then roll it back")
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => bail!(
            "there is no earlier agent at {}; export that version with --agent-binary, and install it with --force",
            earlier.display()
        ),
        read => read.with_context(|| format!("cannot read {}", earlier.display())),
    }
}

/// Returns the export's binary, if the site's own hubs have signed it for this Cluster.
async fn read_verified(directory: &Path, data: &Path) -> Result<Vec<u8>> {
    let enrolment = IdentityStorage::Folder(data.to_owned()).enrolment().await?;
    let enrolment = enrolment.context("the agent has not enrolled; install a kit instead")?;
    let (export, name) = (Export::open(directory)?, enrolment.cluster.as_str());
    let roots = TrustBundle::from_pem(&enrolment.roots)?;
    let site = Site {
        anchor: Anchor::Roots(&roots),
        agent_key: export.key_of(name).with_context(|| format!("the export is not for cluster {name}"))?,
        cluster: Some(name),
        cluster_uid: Some(&enrolment.cluster_uid),
        imported: None,
        desired: Default::default(),
    };
    let index = SiteIndex::authenticate(&export.index_for(&site.agent_key, site.cluster)?, &site)?;
    let digest =
        index.agent_binary.context("the export has no agent; run `windlass airgap export` with --agent-binary")?;
    Ok(read_binary(directory, digest)?)
}

impl HostUpgrade {
    /// Returns a command that runs as the agent's user.
    fn command(&self, binary: &Path) -> Result<Command> {
        let (owner, mut command) = (fs::metadata(&self.config.data)?, Command::new(binary));
        if rustix::process::geteuid().as_raw() != owner.uid() {
            command.uid(owner.uid()).gid(owner.gid());
        }
        command.stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }

    async fn version(&self, binary: &Path) -> Result<Version> {
        let output = timeout(START_DEADLINE, self.command(binary)?.arg("--version").output()).await??;
        ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
        Ok(Version::parse(String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1).unwrap_or_default())?)
    }

    /// Checks that the binary runs on this host, and that an old drive does not downgrade the agent.
    async fn check_version(&self, binary: &[u8]) -> Result<Version> {
        let trial = self.service.binary.with_added_extension("trial");
        replace_file(&trial, binary, (0o755, None)).with_context(|| format!("cannot write {}", trial.display()))?;
        let new = self.version(&trial).await;
        fs::remove_file(&trial)?;
        let new =
            new.context("the export's agent does not run on this host; export the binary for its architecture")?;
        if let Ok(old) = self.version(&self.service.binary).await {
            let is_allowed = self.args.force || self.args.rollback || new.precedence(&old).is_ge();
            ensure!(
                is_allowed,
                "the export's agent {new} is older than the installed {old}; to downgrade, pass --force"
            );
        }
        Ok(new)
    }

    async fn stop(&self) -> Result<()> {
        if self.service.unit.is_ok() {
            service::run("systemctl", &["stop", SERVICE])?;
        }
        let is_running = control::is_served(&self.config.data).await?;
        ensure!(
            !is_running,
            "the agent is running, and systemd does not manage it; stop it, and run the command again"
        );
        Ok(())
    }

    fn replace(&self, binary: &[u8]) -> Result<()> {
        self.remove_backup()?;
        fs::create_dir(self.config.data.join(BACKUP))?;
        copy_data(&self.config.data, &self.config.data.join(BACKUP))?;
        fs::hard_link(&self.service.binary, &self.previous)?;
        Ok(replace_file(&self.service.binary, binary, (0o755, None))?)
    }

    async fn restore(&self) -> Result<()> {
        self.stop().await?;
        copy_data(&self.config.data.join(BACKUP), &self.config.data)?;
        Ok(fs::rename(&self.previous, &self.service.binary)?)
    }

    fn remove_backup(&self) -> io::Result<()> {
        remove(&self.previous).and_then(|()| remove(&self.config.data.join(BACKUP)))
    }

    /// Deletes the copy and starts the installed agent. Returns the service's state, or the user's next step.
    async fn finish(&self) -> Result<String> {
        self.remove_backup()?;
        if self.service.unit.is_ok() {
            // systemd refuses to start a service that has failed too often.
            let _ = service::run("systemctl", &["reset-failed", SERVICE]);
        }
        let next = self.service.start(&self.config, false, &mut Vec::new()).await?;
        Ok(next.unwrap_or_else(|| format!("The service {SERVICE} is running")))
    }

    /// Starts the new agent and checks it. Without systemd, it runs only for that check.
    async fn try_agent(&self) -> Result<()> {
        if self.service.unit.is_ok() {
            service::run("systemctl", &["start", SERVICE])?;
            return self
                .watch()
                .await
                .map_err(|error| anyhow!("{error:#}; see `{}`", command!("journalctl --unit {}", SERVICE)));
        }
        let mut agent = self.command(&self.service.binary)?.arg("--config").arg(&self.service.settings).spawn()?;
        let result = tokio::select! {
            status = agent.wait() => bail!("it ended with {}", status?),
            result = self.watch() => result,
        };
        if let Some(pid) = agent.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            kill_process(pid, Signal::TERM)?;
        }
        if timeout(START_DEADLINE, agent.wait()).await.is_err() {
            agent.kill().await?;
        }
        result
    }

    /// Checks that one process returns the site's status throughout the trial. A restart closes the connection.
    async fn watch(&self) -> Result<()> {
        let connect = async {
            while !control::is_served(&self.config.data).await? {
                sleep(START_POLL).await;
            }
            Box::pin(Client::open(self.config.clone(), None)).await
        };
        let mut control = before_deadline(Box::pin(connect)).await?;
        let status = async move || control.call(Request::Status).await;
        let TrialStatus { problems } = Box::pin(observe(self.args.trial_seconds, status)).await?;
        ensure!(self.args.force || problems.is_empty(), "{} (--force accepts this)", problems.join("; "));
        Ok(())
    }
}

/// Requests the status until `seconds` have passed since the first response, and returns the last one.
async fn observe(seconds: u64, mut status: impl AsyncFnMut() -> Result<TrialStatus>) -> Result<TrialStatus> {
    let mut last = before_deadline(status()).await?;
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        sleep(TRIAL_POLL).await;
        last = before_deadline(status()).await?;
    }
    Ok(last)
}

async fn before_deadline<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(START_DEADLINE, request).await.map_err(|_| anyhow!("no response within {START_DEADLINE:?}"))?
}

/// Durably replaces the entries of `to` with those of `from`, including their owners and modes.
fn copy_data(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if !NOT_COPIED.iter().any(|skipped| name == *skipped) {
            remove(&to.join(&name))?;
            service::run("cp", &["-a", &from.join(&name).to_string_lossy(), &to.to_string_lossy()])?;
        }
    }
    service::run("sync", &["-f", &to.to_string_lossy()]).map(drop)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        args: UpgradeArgs,
    }

    /// Returns whether an agent that crashes after this time passes the default trial.
    async fn passes_default_trial(lifetime: Duration) -> bool {
        let (args, start) = (CommandLine::parse_from(["upgrade", "out"]).args, Instant::now());
        let status = async || {
            ensure!(start.elapsed() < lifetime, "the connection was closed");
            Ok(TrialStatus { problems: Vec::new() })
        };
        observe(args.trial_seconds, status).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_default_trial_notices_a_crash_within_a_minute() {
        assert!(!passes_default_trial(Duration::from_secs(20)).await);
        assert!(!passes_default_trial(Duration::from_secs(59)).await);
        assert!(passes_default_trial(Duration::from_secs(70)).await);
    }

    #[test]
    fn the_command_needs_either_an_export_or_a_rollback() {
        let parses = |line: &str| CommandLine::try_parse_from(line.split(' ')).is_ok();
        assert!(parses("upgrade out") && parses("upgrade --rollback"));
        assert!(!parses("upgrade") && !parses("upgrade out --rollback") && !parses("upgrade out --trial-seconds 0"));
    }
}
