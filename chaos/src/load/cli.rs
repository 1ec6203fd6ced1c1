//! Arguments and output of `windlass-chaos load`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Result;
use clap::{Args, Subcommand, builder::RangedU64ValueParser};

use super::{
    benchmark::{Benchmark, Figures},
    breadth::{self, BreadthOptions},
    churn,
    commit::{self, CommitOptions},
    fleet::{AgentType, FleetOptions},
    idle,
    objects::{self, ObjectOptions},
    reports, rollout,
    sessions::{self, Restart},
    soak,
};
use crate::{
    cli::examples,
    cluster::group::GroupOptions,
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
    /// Directory with other binaries, such as the last release. The ratios to them are printed
    #[arg(long, global = true, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Number of runs, whose values are pooled. With --baseline, the builds take turns, so a drift of the machine affects both
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Time for which idle processes are measured. The default covers each of a session's timers once
    #[arg(long, global = true, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    idle_seconds: u64,
    #[command(subcommand)]
    command: LoadCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum LoadCommand {
    /// Measure the CPU time and the wake-ups of idle hubs with one agent and one Application
    #[command(after_help = examples(&[("Measure one hub for two minutes", "load idle --idle-seconds 120")]))]
    Idle,
    /// Measure the time for agents that all connect at the same moment
    #[command(after_help = examples(&[("Connect 10,000 agents", "load --agents 10000 --hubs 3 connect")]))]
    Connect,
    /// Measure the longest idle pass and the start of hubs with many Applications, on clusters without agents
    #[command(after_help = examples(&[("Measure with 100,000 Applications", "load --agents 10000 applications")]))]
    Applications {
        /// Number of Applications per cluster
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1_000))]
        applications: u16,
        /// Time for which the idle hubs are watched. The default covers one check of all Applications
        #[arg(long, default_value_t = 330, value_parser = clap::value_parser!(u64).range(1..=3_600))]
        seconds: u64,
    },
    /// Measure the live heap of one agent process per object, and its CPU time for one changed object
    #[command(after_help = examples(&[("Change one of 2,000 objects", "load objects --objects 2000")]))]
    Objects(ObjectOptions),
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
        ("Compare overlays with other binaries", "load --hubs 3 --baseline released commit --workload overlay"),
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
        /// Number of light agents that are offline during the measurements
        #[arg(long, default_value_t = 0, conflicts_with = "agent_type")]
        offline: usize,
    },
    /// Show the hubs' memory and disk usage while a commit arrives each minute and 5 % of the agents reconnect
    #[command(after_help = examples(&[("Run 10,000 agents for half an hour", "load --agents 10000 --hubs 3 soak")]))]
    Soak {
        /// Number of commits, which start one minute apart
        #[arg(long, default_value_t = 30, value_parser = count_parser())]
        minutes: usize,
    },
    /// Show the memory and disk usage of a hub with two clusters, a commit every second, and Applications that come and go
    #[command(after_help = examples(&[("Run for ten minutes", "load churn --minutes 10")]))]
    Churn {
        /// Duration of the run
        #[arg(long, default_value_t = 60, value_parser = count_parser())]
        minutes: usize,
    },
    /// Measure the CPU time and the peak memory of many operations at two sizes, of which one is ten times the other
    #[command(after_help = examples(&[
        ("Measure every operation", "load breadth"),
        ("Measure the diffs at a fifth of their sizes", "load breadth --rows diff --scale 20"),
    ]))]
    Breadth(BreadthOptions),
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
    let (programs, print) = (Programs::locate()?, &mut |line: String| println!("{line}"));
    programs.path("windlass-hub")?;
    let (mut figures, mut baseline) = (Figures::default(), Figures::default());
    for round in 0..arguments.rounds {
        for is_baseline in [round % 2 == 0, round % 2 == 1] {
            let (programs, pool) = match (&arguments.baseline, is_baseline) {
                (None, true) => continue,
                (None, false) => (programs.clone(), &mut figures),
                (Some(folder), true) => {
                    print(format!("baseline, with the binaries in {}:", folder.display()));
                    (Programs::within(folder.clone()), &mut baseline)
                }
                (Some(_), false) => {
                    print("binaries under test:".to_owned());
                    (programs.clone(), &mut figures)
                }
            };
            pool.append(Box::pin(measure(arguments, programs, print)).await?);
            print(String::new());
        }
    }
    // The table of a single breadth run already has all its figures.
    if arguments.rounds > 1 || arguments.baseline.is_some() || !matches!(arguments.command, LoadCommand::Breadth(_)) {
        print(figures.table(arguments.baseline.is_some().then_some(&baseline)));
    }
    Ok(())
}

async fn measure(arguments: &LoadArguments, programs: Programs, print: &mut dyn FnMut(String)) -> Result<Figures> {
    let (hubs, agents) = (GroupOptions::direct(programs, arguments.hubs.into()), arguments.agents);
    let mut benchmark = Benchmark::new(Duration::from_secs(arguments.idle_seconds), print);
    let run = &mut benchmark;
    match arguments.command.clone() {
        LoadCommand::Idle => Box::pin(idle::measure_wakeups(hubs, run)).await,
        LoadCommand::Connect => Box::pin(sessions::measure_burst(hubs, agents, run)).await,
        LoadCommand::Applications { applications, seconds } => {
            Box::pin(idle::measure_applications(hubs, (agents, applications), Duration::from_secs(seconds), run)).await
        }
        LoadCommand::Objects(options) => Box::pin(objects::measure(hubs, &options, run)).await,
        LoadCommand::Sessions => Box::pin(sessions::measure_idle(hubs, agents, run)).await,
        LoadCommand::Reconnect { how } => Box::pin(sessions::measure_reconnection(hubs, agents, how, run)).await,
        LoadCommand::Commit { agent_type, options } => {
            Box::pin(commit::measure(hubs, FleetOptions { agents, agent_type }, options, run)).await
        }
        LoadCommand::Rollout { agent_type, commits, offline } => {
            Box::pin(rollout::measure(hubs, FleetOptions { agents, agent_type }, (commits, offline), run)).await
        }
        LoadCommand::Soak { minutes } => Box::pin(soak::measure(hubs, agents, minutes, run)).await,
        LoadCommand::Churn { minutes } => Box::pin(churn::measure(hubs, minutes, run)).await,
        LoadCommand::Breadth(options) => Box::pin(breadth::measure(hubs, &options, run)).await,
        LoadCommand::Reports { applications } => Box::pin(reports::measure(hubs, applications, run)).await,
    }?;
    Ok(benchmark.finish())
}
