//! Arguments and output of `windlass-chaos sim`.

use std::{
    io::{Error, ErrorKind},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;

use super::{Options, Outcome, recording, simulate};
use crate::{Plant, Trouble};

#[derive(Args, Debug)]
pub(crate) struct SimArguments {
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

#[allow(clippy::print_stdout, clippy::print_stderr, reason = "the output of the program")]
pub(crate) fn run(arguments: &SimArguments) -> ExitCode {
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
