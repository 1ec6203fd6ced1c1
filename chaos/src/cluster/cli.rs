//! Arguments and output of `windlass-chaos cluster`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, Command, Subcommand};

use super::{
    bench,
    group::{GroupOptions, Network},
    kill::{KillOptions, kill},
    scenarios::Scenario,
};
use crate::{
    cli::examples,
    host::{Programs, scenario},
};

#[derive(Args, Debug)]
pub struct ClusterArguments {
    /// Random seed for faults and clients; process timing still varies between runs
    #[arg(long, global = true, default_value_t = 1)]
    seed: u64,
    /// List the scenarios and what each one checks
    #[arg(long)]
    list: bool,
    /// Number of hubs to start
    #[arg(long, global = true, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    hubs: u8,
    #[command(subcommand)]
    command: Option<ClusterCommand>,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Kill random hubs under write load and check that no acknowledged write is lost
    ///
    /// Some rounds kill all hubs at once. The history of client operations must also be linearizable.
    #[command(after_help = examples(&[("Run 1,000 rounds with seed 7", "cluster kill --rounds 1000 --seed 7")]))]
    Kill {
        /// Number of rounds; each round kills at least one hub
        #[arg(long, default_value_t = 50)]
        rounds: u64,
        /// Number of concurrent clients
        #[arg(long, default_value_t = 6)]
        clients: usize,
    },
    /// Measure the failover time or write throughput of a hub cluster
    #[command(subcommand)]
    #[command(after_help = examples(&[("Measure the failover time of three hubs", "cluster bench failover")]))]
    Bench(Bench),
    #[command(flatten)]
    Scenario(Scenario),
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum Bench {
    /// Measure the time from killing the leader to the next acknowledged write
    #[command(after_help = examples(&[("Kill the leader 10 times", "cluster bench failover --runs 10")]))]
    Failover {
        /// Number of times to kill the leader
        #[arg(long, default_value_t = 50)]
        runs: u64,
    },
    /// Measure durable writes per second with 1, 16 and 128 clients
    ///
    /// The result is compared with the fsync rate of the disk.
    #[command(after_help = examples(&[
        ("Measure each number of clients for 10 seconds", "cluster bench writes --seconds 10"),
    ]))]
    Writes {
        /// Duration in seconds of the measurement for each number of clients
        #[arg(long, default_value_t = 5)]
        seconds: u64,
    },
}

impl ClusterArguments {
    fn group(&self, network: Network) -> Result<GroupOptions> {
        Ok(GroupOptions {
            programs: Programs::locate()?,
            size: self.hubs.into(),
            seed: self.seed,
            network,
            environment: Vec::new(),
        })
    }
}

/// Runs the selected test and returns a failure exit code if it fails.
pub(crate) fn run(arguments: &ClusterArguments) -> ExitCode {
    match scenario(perform(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED (seed {}): {error:#}", arguments.seed);
            ExitCode::FAILURE
        }
    }
}

#[allow(clippy::print_stdout, reason = "the output of the program")]
async fn perform(arguments: &ClusterArguments) -> Result<()> {
    let Some(command) = &arguments.command else {
        ensure!(arguments.list, "no command given: specify `kill`, `bench` or a scenario (--list shows the scenarios)");
        print!("{}", list());
        return Ok(());
    };
    let text = match command {
        ClusterCommand::Kill { rounds, clients } => {
            let options = KillOptions { group: arguments.group(Network::Direct)?, rounds: *rounds, clients: *clients };
            kill(&options).await?.to_string()
        }
        ClusterCommand::Bench(Bench::Failover { runs }) => {
            bench::failover(&arguments.group(Network::Direct)?, *runs).await?
        }
        ClusterCommand::Bench(Bench::Writes { seconds }) => {
            bench::writes(&arguments.group(Network::Direct)?, Duration::from_secs(*seconds)).await?
        }
        ClusterCommand::Scenario(scenario) => scenario.run(&arguments.group(scenario.network())?).await?,
    };
    println!("{text}");
    Ok(())
}

/// Returns the name and summary of each scenario, one per line.
fn list() -> String {
    let command = Scenario::augment_subcommands(Command::new("scenarios"));
    let lines = command.get_subcommands().map(|scenario| {
        let invariant = scenario.get_about().map(ToString::to_string).unwrap_or_default();
        format!("{:<20} {invariant}\n", scenario.get_name())
    });
    lines.collect()
}
