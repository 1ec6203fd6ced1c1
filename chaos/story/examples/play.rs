//! Runs `windlass-chaos story` without building the product's crates.

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
struct Play {
    #[command(flatten)]
    arguments: windlass_story::Arguments,
}

fn main() -> ExitCode {
    windlass_story::run(&Play::parse().arguments)
}
