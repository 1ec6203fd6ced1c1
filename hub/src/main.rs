//! The entry point of the `windlass-hub` binary.

use std::process::ExitCode;

use clap::Parser as _;
use windlass_hub::command::{Cli, run};

/// A busy hub frees most allocations on another thread, which costs the system's allocator a quarter of all CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = windlass_interpreter::serve_if_child().or_else(windlass_interpreter::serve_jsonnet_if_child) {
        return code;
    }
    windlass_transport::install_crypto_provider();
    run(Cli::parse())
}
