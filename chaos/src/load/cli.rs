//! Arguments and output of `windlass-chaos load`.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::{
    deliver,
    measure::{self, Restart},
    rollout,
};
use crate::{
    cli::examples,
    cluster::{
        group::{GroupOptions, Network},
        programs::Programs,
    },
    host::scenario,
};

#[derive(Args, Debug)]
pub struct LoadArguments {
    /// Number of agents to connect
    #[arg(long, global = true, default_value_t = 1_000)]
    agents: usize,
    /// Number of hubs to start
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    hubs: u8,
    #[command(subcommand)]
    command: LoadCommand,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum LoadCommand {
    /// Measure hub memory per idle agent session
    #[command(after_help = examples(&[("Measure with 5,000 agents", "load --agents 5000 sessions")]))]
    Sessions,
    /// Measure the time and traffic for all agents to reconnect after all hubs restart
    #[command(after_help = examples(&[("Kill three hubs and restart them", "load --hubs 3 reconnect --how kill")]))]
    Reconnect {
        /// How to stop the hubs
        #[arg(long, value_enum, default_value_t = Restart::Ask)]
        how: Restart,
    },
    /// Measure the time for a commit to reach every agent, and the hubs' memory use
    #[command(after_help = examples(&[("Measure with 1,000 agents", "load --agents 1000 commit")]))]
    Commit,
    /// Measure a three-step rollout and a rollback on simulated clusters
    #[command(after_help = examples(&[("Roll out to 100 clusters", "load --agents 100 rollout")]))]
    Rollout,
    /// Measure the time for the API to show drift in all Applications of one cluster
    #[command(after_help = examples(&[("Measure with 500 Applications", "load reports --applications 500")]))]
    Reports {
        /// Number of Applications on the cluster
        #[arg(long, default_value_t = 1_000)]
        applications: usize,
    },
}

/// Runs the selected load test and returns a failure exit code if it fails.
#[must_use]
pub(crate) fn run(arguments: &LoadArguments) -> ExitCode {
    match scenario(perform(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[allow(clippy::print_stdout, reason = "the output of the program")]
async fn perform(arguments: &LoadArguments) -> Result<()> {
    let options = GroupOptions {
        programs: Programs::locate()?,
        size: arguments.hubs.into(),
        seed: 1,
        network: Network::Direct,
        environment: Vec::new(),
    };
    let text = match arguments.command {
        LoadCommand::Sessions => measure::sessions(options, arguments.agents).await?,
        LoadCommand::Reconnect { how } => measure::reconnect(options, arguments.agents, how).await?,
        LoadCommand::Commit => deliver::commit(options, arguments.agents).await?,
        LoadCommand::Rollout => rollout::steps(options, arguments.agents).await?,
        LoadCommand::Reports { applications } => deliver::reports(options, applications).await?,
    };
    println!("{text}");
    Ok(())
}
