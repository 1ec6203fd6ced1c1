//! The subcommands of `windlass-agent`, which a user runs at the site. They reach the agent through [`crate::control`].

mod hold;
mod images;
mod import;
mod install;
mod registry;
mod report;
mod rollback;
mod status;
mod support_bundle;
mod sync;

use crate::{
    config::Config,
    control::{self, Client, Request},
    site,
};

const RECIPIENT_EXAMPLES: &str = "\
Examples:
  # Print the key, to compare it with the Cluster's status.recipient
  windlass-agent recipient --data ./agent";

/// A subcommand of `windlass-agent`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Subcommand {
    /// Import an export from `windlass airgap export`, either completely or not at all.
    Import(import::ImportArgs),
    /// Install the agent on this host from a kit, and deploy the Applications that the kit contains.
    ///
    /// With systemd, the agent runs as the service windlass-agent. You can repeat the command.
    Install(Box<install::InstallArgs>),
    /// Replace the installed agent with the signed binary in an export.
    ///
    /// If the new agent fails during its trial, the earlier one returns with its own copy of the data. Otherwise the
    /// earlier binary is kept for --rollback.
    Upgrade(install::upgrade::UpgradeArgs),
    /// Replace the installed agent's Kubernetes credential with a ServiceAccount that does not expire.
    ServiceAccount(install::kubeconfig::ServiceAccountArgs),
    /// Print the settings with which nodes pull images from the agent's built-in registry.
    #[command(after_help = registry::EXAMPLES)]
    Registry,
    /// Pause updates at this site until `resume` is run.
    ///
    /// Syncs and deletions wait, and imports are refused. Self-heal continues.
    Hold(hold::HoldArgs),
    /// End a hold, so that updates at this site continue.
    #[command(after_help = hold::RESUME_EXAMPLES)]
    Resume,
    /// Print the public age key to which Secrets for this agent are encrypted.
    #[command(after_help = RECIPIENT_EXAMPLES)]
    Recipient,
    /// Write the status of an air-gapped site to a signed file, which `windlass airgap import` reads.
    Report(report::ReportArgs),
    /// Roll back Applications at an air-gapped site to the last version that was healthy there.
    Rollback(rollback::RollbackArgs),
    /// Show the revisions, health, holds and waiting deletions of this site's Applications.
    #[command(after_help = status::EXAMPLES)]
    Status,
    /// Write one archive with this site's versions, settings, status, recent log and metrics, without secrets.
    ///
    /// The command needs no hub. If the agent is not running, the archive has only the versions and settings.
    SupportBundle(support_bundle::SupportBundleArgs),
    /// Sync an Application at an air-gapped site to the revision that the hub has released.
    Sync(sync::SyncArgs),
    /// Confirm the prunes that a sync at an air-gapped site waits for because of `Prune=confirm`.
    ConfirmPrune(sync::ConfirmArgs),
    /// Serve the subcommand of another host on standard input and output; --via runs this.
    #[command(hide = true)]
    Relay,
}

/// Runs a subcommand, and returns the text for standard output. `via` is the value of `--via`.
///
/// # Errors
/// Fails if the agent's data cannot be reached, or the agent refuses the request.
pub async fn run(command: Subcommand, config: Config, via: Option<&str>) -> anyhow::Result<String> {
    // Only the report that requests enrolment creates a data directory. Other commands would act on a mistyped path.
    if matches!(command, Subcommand::Report(_)) && config.root_pin.is_some() && via.is_none() {
        site::create_data_directory(&config)?;
    }
    let control = async || Client::open(config.clone(), via).await;
    match command {
        Subcommand::Import(args) => import::run(args, &config, &mut control().await?).await,
        Subcommand::Install(_) | Subcommand::Upgrade(_) | Subcommand::ServiceAccount(_) if via.is_some() => {
            anyhow::bail!("this command changes the host that it runs on, so it cannot be combined with --via")
        }
        Subcommand::Install(args) => Box::pin(install::run(*args, config.clone())).await,
        Subcommand::Upgrade(args) => Box::pin(install::upgrade::run(args, config.clone())).await,
        Subcommand::ServiceAccount(args) => Box::pin(install::kubeconfig::convert(args, config.clone())).await,
        Subcommand::Registry => registry::node_settings(&mut control().await?).await,
        Subcommand::Hold(args) => hold::hold(args, &mut control().await?).await,
        Subcommand::Resume => hold::resume(&mut control().await?).await,
        Subcommand::Recipient => control().await?.call(Request::Recipient).await,
        Subcommand::Report(args) => report::run(args, config.root_pin.clone(), &mut control().await?).await,
        Subcommand::Rollback(args) => rollback::run(args, &mut control().await?).await,
        Subcommand::Status => status::run(&mut control().await?).await,
        Subcommand::SupportBundle(args) => Box::pin(support_bundle::run(args, &config, via)).await,
        Subcommand::Sync(args) => sync::sync(args, &mut control().await?).await,
        Subcommand::ConfirmPrune(args) => sync::confirm(args, &mut control().await?).await,
        Subcommand::Relay => control::relay(config.clone()).await.map(|()| String::new()),
    }
}
