//! The entry point of the `windlass-hub` binary.

use std::{ffi::c_long, process::ExitCode};

use clap::Parser as _;
use mimalloc::sys;
use windlass_hub::command::{Cli, run};

/// A busy hub frees most allocations on another thread, which costs the system's allocator a quarter of all CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The allocator's options that differ from its defaults, each with the environment variable that overrides it.
///
/// Raft applies entries on changing threads. By default, each of them keeps its pages while it is idle, so that no other
/// thread can reuse the memory that is freed in them.
const ALLOCATOR_OPTIONS: [(&str, sys::mi_option_t, c_long); 3] = [
    ("MIMALLOC_PAGE_FULL_RETAIN", sys::mi_option_page_full_retain, 0),
    ("MIMALLOC_PAGE_MAX_RECLAIM", sys::mi_option_page_max_reclaim, 0),
    ("MIMALLOC_GENERIC_COLLECT", sys::mi_option_generic_collect, 1_000),
];

fn main() -> ExitCode {
    if let Some(code) = windlass_interpreter::serve_if_child().or_else(windlass_interpreter::serve_jsonnet_if_child) {
        return code;
    }
    for (variable, option, value) in ALLOCATOR_OPTIONS {
        if std::env::var_os(variable).is_none() {
            mimalloc::option_set(option, value);
        }
    }
    windlass_transport::install_crypto_provider();
    run(Cli::parse())
}
