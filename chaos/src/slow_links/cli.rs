//! Arguments and output of `windlass-chaos links`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Result;
use clap::{Args, ValueEnum as _};

use super::{measure::Row, site::SiteOptions};
use crate::host::{Programs, scenario};

#[derive(Args, Debug)]
pub struct LinksArguments {
    /// Rows to measure (default: all)
    #[arg(value_enum)]
    rows: Vec<Row>,
    /// Period in seconds from which the traffic of a day is extrapolated
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(30..=86_400))]
    seconds: u64,
    /// Released `windlass-hub` to compare with; `windlass-agent` must be in the same directory
    #[arg(long, env = "WINDLASS_RELEASED_HUB", value_name = "FILE")]
    released_hub: Option<PathBuf>,
    /// Random seed for packet loss
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Prints the selected rows as a Markdown table, and returns a failure exit code if one cannot be measured.
pub(crate) fn run(arguments: &LinksArguments) -> ExitCode {
    match scenario(Box::pin(print_table(arguments))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[allow(clippy::print_stdout, reason = "the output of the program")]
async fn print_table(arguments: &LinksArguments) -> Result<()> {
    let options = |programs| SiteOptions { seed: arguments.seed, ..SiteOptions::new(programs) };
    let current = options(Programs::locate()?);
    let directory = arguments.released_hub.as_deref().and_then(Path::parent);
    let released = directory.map(|directory| options(Programs::within(directory.to_owned())));
    let period = Duration::from_secs(arguments.seconds);
    let rows = if arguments.rows.is_empty() { Row::value_variants() } else { arguments.rows.as_slice() };
    println!("| measurement | released | this build | target |\n|---|--:|--:|--:|");
    for row in rows {
        let measure_released = async {
            match &released {
                Some(released) => Box::pin(row.measure(released, period)).await,
                None => Ok("not measured".to_owned()),
            }
        };
        let (before, now) = tokio::try_join!(measure_released, Box::pin(row.measure(&current, period)))?;
        let (name, target) = row.labels();
        println!("| {name} | {before} | {now} | {target} |");
    }
    Ok(())
}
