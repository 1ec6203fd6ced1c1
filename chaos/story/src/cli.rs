//! Arguments and output of `windlass-chaos story`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Result;
use clap::{
    Args,
    builder::{PossibleValuesParser, RangedU64ValueParser},
};
use windlass_test_host::Programs;

use crate::{Options, Report, actions, play, promises::PROMISES};

#[derive(Args, Debug)]
pub struct Arguments {
    /// Random seed that determines the layouts and actions
    #[arg(long)]
    seed: u64,
    /// Number of seconds after which no further action starts
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// Play only this episode of the seed
    #[arg(long, conflicts_with = "seconds")]
    episode: Option<usize>,
    /// Directory with windlass, windlass-hub and windlass-agent [default: WINDLASS_BIN_DIR, or that of this binary]
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
    /// Number of hubs
    #[arg(long, default_value_t = 1, value_parser = RangedU64ValueParser::<usize>::new().range(1..=7))]
    hubs: usize,
    /// Continue after a broken promise, instead of stopping
    #[arg(long)]
    keep_going: bool,
    /// Play only these kinds of actions (comma-separated), in addition to commits of good images and approvals
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(actions::kinds().map(|it| it.name)))]
    kinds: Vec<String>,
    /// Do not check these promises (comma-separated)
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(PROMISES.iter().map(|it| it.name)))]
    ignore: Vec<String>,
    /// Print every event
    #[arg(long, short)]
    verbose: bool,
}

/// Plays a story, and returns a failure exit code if it breaks a promise or cannot finish.
#[allow(clippy::print_stdout, reason = "the output of the program")]
pub fn run(arguments: &Arguments) -> ExitCode {
    match perform(arguments) {
        Ok(report) => {
            println!("{report}");
            if report.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(arguments: &Arguments) -> Result<Report> {
    play(&Options {
        programs: arguments.binaries.clone().map_or_else(Programs::locate, |folder| Ok(Programs::within(folder)))?,
        seed: arguments.seed,
        duration: Duration::from_secs(arguments.seconds),
        episode: arguments.episode,
        hubs: arguments.hubs,
        keeps_going: arguments.keep_going,
        kinds: arguments.kinds.clone(),
        ignored: arguments.ignore.clone(),
        is_verbose: arguments.verbose,
    })
}
