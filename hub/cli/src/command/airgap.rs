//! `windlass airgap`: exchanges files with clusters that have no link to the hub.

pub(crate) mod export;
mod images;
mod import;
mod kit;
mod status;
mod warnings;

use anyhow::Result;
use clap::Subcommand;

use super::revocations::Revocations;
use crate::{client::Client, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum AirgapCommand {
    /// Write the desired state of air-gapped clusters to a directory
    ///
    /// The export is signed, and contains each cluster's whole desired state, as far as it is rolled out. It omits
    /// only data that the site's last report confirmed, so a newer export always replaces a lost one. Secrets are
    /// encrypted to each site's agent.
    Export(Box<export::Export>),
    /// Import the reports of air-gapped sites
    ///
    /// A report updates the statuses of the site's Applications, and lets rollouts continue. The first report of a site
    /// enrols its agent. Importing a report twice, or after a newer one, changes nothing.
    Import(import::Import),
    /// Write a kit, which installs the agent and the first workloads at a new air-gapped site
    ///
    /// The kit has the agent's binary, its systemd unit, temporary keys, and a full export with its images.
    /// The command prints a checksum and a passphrase, which must travel separately from the drive.
    Kit(Box<kit::CreateKit>),
    /// Revoke the newest kit of a cluster, and mark its key groups for rotation
    ///
    /// No agent can enrol with the kit afterwards. An agent that has already enrolled keeps working.
    RevokeKit(kit::RevokeKit),
    /// Show which air-gapped clusters need an export, and the age of their reports
    Status(status::Status),
}

pub(crate) async fn run(client: &Client, command: AirgapCommand, output: &mut Output) -> Result<()> {
    if !matches!(command, AirgapCommand::RevokeKit(_)) {
        Revocations::of_user().check_kits(client).await?;
    }
    match command {
        AirgapCommand::Import(options) => import::run(client, &options, output).await,
        AirgapCommand::Export(options) => export::run(client, *options, output).await,
        AirgapCommand::Kit(options) => Box::pin(kit::create(client, *options, output)).await,
        AirgapCommand::RevokeKit(options) => kit::revoke(client, &options, output).await,
        AirgapCommand::Status(options) => status::run(client, options, output).await,
    }
}
