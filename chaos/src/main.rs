//! The entry point of the `windlass-chaos` binary. All logic is in the library.

use std::process::ExitCode;

use clap::Parser as _;
use windlass_chaos::cli::{self, Arguments};

/// Light agents share the cores with the hubs that they measure, so they should use little CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = windlass_interpreter::serve_if_child().or_else(windlass_interpreter::serve_chart_if_child) {
        return code;
    }
    cli::run(&Arguments::parse())
}
