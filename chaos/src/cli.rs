//! The `windlass-chaos` command line: arguments, output and exit code.

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::{
    cluster::cli::{self, ClusterArguments},
    load::{self, cli::LoadArguments},
    slow_links::{self, cli::LinksArguments},
};

/// Test Windlass with seeded simulations, injected faults and load
#[derive(Debug, Parser)]
#[command(name = "windlass-chaos", version)]
#[command(after_help = examples(&[("Measure a commit to 1,000 clusters", "load commit")]))]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Simulate a fleet in virtual time and check its invariants
    ///
    /// The same seed always produces the same trace.
    #[command(after_help = examples(&[
        ("Simulate seeds 1 to 100", "sim --seed 1 --seeds 100"),
        ("Print every event of a run with a misbehaving agent", "sim --seed 7 --trouble bad-agent -v"),
    ]))]
    #[cfg(feature = "simulation")]
    Sim(crate::sim::cli::SimArguments),
    /// Inject faults into a cluster of real hub processes
    ///
    /// The seed does not make a run fully reproducible, because process timing varies.
    #[command(after_help = examples(&[
        ("List the fault scenarios", "cluster --list"),
        ("Kill the leader of five hubs", "cluster --hubs 5 leader-killed"),
    ]))]
    Cluster(ClusterArguments),
    /// Measure real hub processes under the load of many agents
    #[command(after_help = examples(&[
        ("Measure how fast 1,000 agents reconnect to three hubs", "load --agents 1000 --hubs 3 reconnect"),
    ]))]
    Load(LoadArguments),
    /// Measure the traffic and delivery times of an agent on a slow link
    #[command(after_help = examples(&[
        ("Measure every row, which takes about an hour", "links"),
        ("Measure the bytes for a new image tag", "links image-tag"),
    ]))]
    Links(LinksArguments),
    /// Play random user actions and failures against real processes, and check what reaches the clusters
    ///
    /// The seed determines the actions, but process timing still varies between runs.
    #[command(after_help = examples(&[
        ("Play seed 7 for 45 minutes, and report every broken promise", "story --seed 7 --seconds 2700 --keep-going"),
        ("Repeat one episode and print its history", "story --seed 7 --episode 3 -v"),
    ]))]
    #[cfg(feature = "simulation")]
    Story(windlass_story::Arguments),
}

/// Runs the selected command and returns a failure exit code if it finds a violation or cannot finish.
pub fn run(arguments: &Arguments) -> ExitCode {
    match &arguments.command {
        #[cfg(feature = "simulation")]
        Command::Sim(arguments) => crate::sim::cli::run(arguments),
        Command::Cluster(arguments) => cli::run(arguments),
        Command::Load(arguments) => load::cli::run(arguments),
        Command::Links(arguments) => slow_links::cli::run(arguments),
        #[cfg(feature = "simulation")]
        Command::Story(arguments) => windlass_story::run(arguments),
    }
}

/// Formats the "Examples:" section of a command's help from pairs of a description and the arguments.
pub(crate) fn examples(examples: &[(&str, &str)]) -> String {
    let entries =
        examples.iter().map(|(description, arguments)| format!("  # {description}\n  windlass-chaos {arguments}"));
    format!("Examples:\n{}", entries.collect::<Vec<_>>().join("\n\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Arguments;

    /// Checks that `command` and its subcommands each have a summary and examples that invoke them.
    fn check_help(command: &clap::Command, path: &[&str]) {
        let name = path.join(" ");
        let summary = command.get_about().map(ToString::to_string).unwrap_or_default();
        assert!(!summary.is_empty() && !summary.contains('\n'), "{name} needs a one-line summary");
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.starts_with("Examples:\n"), "{name} has no examples");
        let examples: Vec<&str> =
            help.lines().skip(1).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        assert!(!examples.is_empty(), "{name} has no examples");
        for example in examples {
            let matches = Arguments::command().try_get_matches_from(example.split(' ')).unwrap();
            let subcommands = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
            let invoked: Vec<&str> = example.split(' ').take(1).chain(subcommands.map(|(name, _)| name)).collect();
            assert!(invoked.starts_with(path), "`{example}` does not invoke {name}");
        }
        for subcommand in command.get_subcommands() {
            check_help(subcommand, &[path, &[subcommand.get_name()]].concat());
        }
    }

    #[test]
    fn every_command_has_a_summary_and_examples_that_parse() {
        check_help(&Arguments::command(), &["windlass-chaos"]);
    }
}
