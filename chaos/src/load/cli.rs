//! Arguments and output of `windlass-chaos load`.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand, builder::RangedU64ValueParser};

use super::{
    commit::{self, CommitOptions},
    fleet::{AgentType, FleetOptions},
    reports, rollout,
    sessions::{self, Restart},
    soak,
};
use crate::{
    cli::examples,
    cluster::group::{GroupOptions, Network},
    host::{Programs, scenario},
};

#[derive(Args, Debug)]
pub struct LoadArguments {
    /// Number of agents to connect
    #[arg(long, global = true, default_value_t = 1_000, value_parser = count_parser())]
    agents: usize,
    /// Number of hubs to start
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    hubs: u8,
    #[command(subcommand)]
    command: LoadCommand,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum LoadCommand {
    /// Measure the CPU time, memory and traffic of idle agent sessions
    #[command(after_help = examples(&[("Measure with 5,000 agents", "load --agents 5000 sessions")]))]
    Sessions,
    /// Measure the time and traffic for all agents to reconnect after all hubs restart
    #[command(after_help = examples(&[("Kill three hubs and restart them", "load --hubs 3 reconnect --how kill")]))]
    Reconnect {
        /// How to stop the hubs
        #[arg(long, value_enum, default_value_t = Restart::Ask)]
        how: Restart,
    },
    /// Measure the time and the CPU time for a commit to be Synced on every cluster
    #[command(after_help = examples(&[
        ("Measure with 10,000 light agents", "load --agents 10000 --hubs 3 commit"),
        ("Measure with 1,000 agent processes", "load --hubs 3 commit --agent-type process"),
    ]))]
    Commit {
        /// Implementation of the agents
        #[arg(long, value_enum, default_value_t = AgentType::Light)]
        agent_type: AgentType,
        #[command(flatten)]
        options: CommitOptions,
    },
    /// Measure a three-step rollout and a rollback on simulated clusters
    #[command(after_help = examples(&[("Roll out to 100 clusters", "load --agents 100 rollout")]))]
    Rollout {
        /// Implementation of the agents
        #[arg(long, value_enum, default_value_t = AgentType::Light)]
        agent_type: AgentType,
        /// Number of commits to measure
        #[arg(long, default_value_t = 3)]
        commits: usize,
    },
    /// Show the hubs' memory and disk usage while a commit arrives each minute and 5 % of the agents reconnect
    #[command(after_help = examples(&[("Run 10,000 agents for half an hour", "load --agents 10000 --hubs 3 soak")]))]
    Soak {
        /// Number of commits, which start one minute apart
        #[arg(long, default_value_t = 30, value_parser = count_parser())]
        minutes: usize,
    },
    /// Measure the time for the API to show drift in all Applications of one cluster
    #[command(after_help = examples(&[("Measure with 500 Applications", "load reports --applications 500")]))]
    Reports {
        /// Number of Applications on the cluster
        #[arg(long, default_value_t = 1_000, value_parser = count_parser())]
        applications: usize,
    },
}

/// The largest number of agents, Applications or minutes in a load test.
const COUNT_MAX: u64 = 100_000;

fn count_parser() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=COUNT_MAX)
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
    let (agents, print) = (arguments.agents, &mut |line: String| println!("{line}"));
    match arguments.command {
        LoadCommand::Sessions => sessions::measure_idle(options, agents, print).await,
        LoadCommand::Reconnect { how } => sessions::measure_reconnection(options, agents, how).await.map(print),
        LoadCommand::Commit { agent_type, options: workload } => {
            commit::measure(options, FleetOptions { agents, agent_type }, workload, print).await
        }
        LoadCommand::Rollout { agent_type, commits } => {
            rollout::measure(options, FleetOptions { agents, agent_type }, commits, print).await
        }
        LoadCommand::Soak { minutes } => soak::measure(options, agents, minutes, print).await,
        LoadCommand::Reports { applications } => reports::measure(options, applications).await.map(print),
    }
}
