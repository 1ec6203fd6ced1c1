//! `windlass migrate`: moves a fleet from Argo CD to a hub.

mod check;
pub(crate) mod findings;
pub(crate) mod installation;
pub(crate) mod live;

use std::path::Path;

use anyhow::Result;
use clap::Subcommand;

use self::{installation::Installation, live::ArgoCdFlags};
use crate::{args::Global, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Report which objects of an Argo CD installation work with Windlass
    ///
    /// The command reads a file that `argocd admin export` wrote, or a running Argo CD. It needs no hub and writes
    /// nothing. Each object works, needs an action, or has an unsupported setting.
    ///
    /// The exit code is 1 if a setting is unsupported, and 20 if the installation cannot be read.
    Check(check::Check),
}

pub(crate) async fn run(global: &Global, command: Migrate, output: &mut Output) -> Result<()> {
    match command {
        Migrate::Check(options) => check::run(global, &options, output).await,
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
        Some(file) => Installation::of_file(file, flags.given_namespace(), output),
        None => Box::pin(live::read(flags, global)).await,
    }
}
