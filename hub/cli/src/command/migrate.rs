//! `windlass migrate`: moves a fleet from Argo CD to a hub.

use anyhow::Result;
use clap::Subcommand;

use crate::{args::Global, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {}

pub(crate) async fn run(_global: &Global, command: Migrate, _output: &mut Output) -> Result<()> {
    match command {}
}
