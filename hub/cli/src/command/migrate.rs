//! `windlass migrate`: moves a fleet from Argo CD to a hub. [`windlass_migrate`] makes the decisions.

mod charts;
mod check;
mod compare;
mod cutover;
pub(crate) mod file;
pub(crate) mod live;
mod selection;

use std::path::Path;

use anyhow::Result;
use clap::Subcommand;
use windlass_migrate::installation::Installation;
use windlass_model::resource::ClusterMode;

use self::live::ArgoCdFlags;
use crate::{args::Global, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Report which objects of an Argo CD installation work with Windlass
    ///
    /// The command reads a file that `argocd admin export` wrote, or a running Argo CD. It needs no hub and writes
    /// nothing. Each object works, needs an action, or has an unsupported setting. Only --render-charts renders Applications.
    ///
    /// The exit code is 1 if Windlass is known to deploy differently or to grant other access, and 20 if the installation
    /// cannot be read.
    Check(check::Check),
    /// List the Applications whose manifests or status differ from a running Argo CD's
    ///
    /// Without a cluster name or a selector, the command compares all Applications. It changes nothing. Both servers
    /// mask Secrets, so only their keys are compared.
    ///
    /// The exit code is 1 if an Application differs, and 20 if a server cannot be read.
    Compare(compare::Compare),
    /// End the observe mode of clusters, so that Windlass manages them instead of Argo CD
    ///
    /// The command first checks that Argo CD no longer reconciles the clusters, and that their agents would start no
    /// sync. No Pod restarts and no hook runs. If one check fails, no cluster is changed.
    Cutover(cutover::Cutover),
    /// Put clusters back in observe mode, so that Argo CD can manage them again
    ///
    /// The command returns when the agents have confirmed that they no longer write.
    Revert(cutover::Revert),
    /// Print the ClusterRole of an agent that `windlass cluster add` installed
    ///
    /// An agent that was installed in observe mode can only read. Apply this role before the cutover.
    Permissions {
        /// Print the role for observe mode
        #[arg(long)]
        read_only: bool,
    },
}

pub(crate) async fn run(global: &Global, command: Migrate, output: &mut Output) -> Result<()> {
    match command {
        Migrate::Check(options) => check::run(global, &options, output).await,
        Migrate::Compare(options) => Box::pin(compare::run(global, &options, output)).await,
        Migrate::Cutover(options) => Box::pin(cutover::cut_over(global, &options, output)).await,
        Migrate::Revert(options) => Box::pin(cutover::revert(global, &options, output)).await,
        Migrate::Permissions { read_only } => {
            let mode = if read_only { ClusterMode::Observe } else { ClusterMode::Manage };
            output.raw(&super::cluster::join::cluster_role(mode))
        }
    }
}

/// Reads the objects in an export file, or those of the running Argo CD if there is no file.
pub(crate) async fn read(
    global: &Global,
    file: Option<&Path>,
    flags: &ArgoCdFlags,
    output: &mut Output,
) -> Result<Installation> {
    match file {
        Some(file) => file::read(file, flags.given_namespace(), output),
        None => Box::pin(live::read(flags, global)).await,
    }
}
