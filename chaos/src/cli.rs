//! The `windlass-chaos` command line: arguments, output and exit code.

use std::{
    io::{Error, ErrorKind},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Parser, Subcommand};

use crate::{
    Options, Outcome, Plant, Trouble,
    cluster::cli::{self, ClusterArguments},
    load::{self, cli::LoadArguments},
    recording, simulate,
    slow_links::{self, cli::LinksArguments},
};

/// Test Windlass with seeded simulations, injected faults and load
#[derive(Debug, Parser)]
#[command(name = "windlass-chaos", version)]
#[command(after_help = examples(&[("Simulate a fleet with seed 7", "sim --seed 7")]))]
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
    Sim(SimArguments),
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
    Story(windlass_story::Arguments),
}

#[derive(Args, Debug)]
struct SimArguments {
    /// First random seed to simulate; the seed determines every event
    #[arg(long)]
    seed: u64,
    /// Number of consecutive seeds to simulate
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Number of events to simulate with faults, before checking that the fleet converges
    #[arg(long, default_value_t = Options::STEPS)]
    steps: u64,
    /// Deliberate bug to inject, to test that an invariant detects it
    #[arg(long, value_enum)]
    plant: Option<Plant>,
    /// Misbehaviour to simulate for the whole run, in addition to the random faults
    #[arg(long, value_enum)]
    trouble: Option<Trouble>,
    /// Print every event
    #[arg(long, short)]
    verbose: bool,
    /// Write each seed's Raft log to `seed-N.log` in this directory, for replay tests of later Windlass versions
    #[arg(long, value_name = "FOLDER")]
    record: Option<PathBuf>,
}

/// Runs the selected command and returns a failure exit code if it finds a violation or cannot finish.
#[must_use]
pub fn run(arguments: &Arguments) -> ExitCode {
    match &arguments.command {
        Command::Sim(arguments) => run_simulations(arguments),
        Command::Cluster(arguments) => cli::run(arguments),
        Command::Load(arguments) => load::cli::run(arguments),
        Command::Links(arguments) => slow_links::cli::run(arguments),
        Command::Story(arguments) => windlass_story::run(arguments),
    }
}

#[allow(clippy::print_stdout, clippy::print_stderr, reason = "the output of the program")]
fn run_simulations(arguments: &SimArguments) -> ExitCode {
    let mut failed = 0_u64;
    for seed in arguments.seed..arguments.seed.saturating_add(arguments.seeds) {
        let SimArguments { steps, plant, trouble, verbose: print, .. } = *arguments;
        let options = Options { seed, steps, plant, trouble, print };
        let outcome = simulate(&options);
        println!("{}", describe(&options, &outcome));
        failed += u64::from(outcome.failure.is_some());
        if let Some(Err(error)) = arguments.record.as_deref().map(|folder| record(folder, seed, &outcome)) {
            eprintln!("error: failed to write the recorded log of seed {seed}: {error}");
            return ExitCode::FAILURE;
        }
    }
    if arguments.seeds > 1 {
        println!("{} seeds, {failed} failed", arguments.seeds);
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn record(folder: &Path, seed: u64, outcome: &Outcome) -> Result<(), Error> {
    let bytes = recording(&outcome.log).map_err(|error| Error::new(ErrorKind::InvalidData, error.to_string()))?;
    std::fs::write(folder.join(format!("seed-{seed}.log")), bytes)
}

/// Formats the outcome of a seed: one line if it passed, otherwise the violation, the last events and the command that
/// reproduces it.
#[must_use]
pub fn describe(options: &Options, outcome: &Outcome) -> String {
    let seed = options.seed;
    let Some(failure) = &outcome.failure else {
        return format!("seed {seed}: ok, {}, trace {:016x}", outcome.coverage, outcome.trace);
    };
    let mut text = format!(
        "seed {seed}: FAILED at {} ms: {}\n  {}\n  rule: {}\nlast events:\n",
        failure.at.0, failure.invariant, failure.message, failure.rule
    );
    for line in &failure.last {
        text.push_str("  ");
        text.push_str(line);
        text.push('\n');
    }
    let mut reproduce = format!("windlass-chaos sim --seed {seed}");
    if options.steps != Options::STEPS {
        reproduce.push_str(&format!(" --steps {}", options.steps));
    }
    if let Some(trouble) = options.trouble {
        reproduce.push_str(&format!(" --trouble {}", trouble.name()));
    }
    if let Some(plant) = options.plant {
        reproduce.push_str(&format!(" --plant {}", plant.name()));
    }
    format!("{text}covered: {}\nreproduce: {reproduce} -v", outcome.coverage)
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
