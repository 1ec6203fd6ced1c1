//! The one way in which a test says that it does not run, or not all of it: a line `skipped: TEST: REASON`, which `.ci/test`
//! counts and lists at its end.
//!
//! The tests of crates that must not depend on this harness include the file by its path.

#![allow(dead_code, unreachable_pub, reason = "each test program that includes this file uses a part of it")]

use std::{
    env,
    io::Write as _,
    path::{Path, PathBuf},
    thread,
};

/// `../shared/NAME` beside the checkout: examples that are not ours to publish, which a fresh clone therefore lacks.
pub fn shared(name: &str) -> Option<PathBuf> {
    let crate_folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let checkout = crate_folder.ancestors().find(|folder| folder.join("Cargo.lock").is_file());
    let examples = checkout.and_then(Path::parent).map(|beside| beside.join("shared").join(name));
    let found = examples.filter(|folder| folder.is_dir());
    if found.is_none() {
        skipped(&format!("../shared/{name} is not beside this checkout"));
    }
    found
}

/// The program that an environment variable names, with which a test compares our results.
pub fn peer(variable: &str) -> Option<PathBuf> {
    let program = env::var_os(variable).map(PathBuf::from);
    if program.is_none() {
        without_peer(&format!("{variable} names no program to compare with"));
    }
    program
}

/// A peer is missing. Where `WINDLASS_PEERS=required` says that all of them are installed, as in `.ci/test`, the test fails.
pub fn without_peer(reason: &str) {
    let required = env::var_os("WINDLASS_PEERS").is_some_and(|wish| wish == "required");
    assert!(!required, "WINDLASS_PEERS=required, but {reason}");
    skipped(reason);
}

/// The current test ends early, or leaves a part out.
pub fn skipped(reason: &str) {
    let test = thread::current();
    let line = format!("skipped: {}: {reason}\n", test.name().unwrap_or("a test"));
    // Not with `eprintln`: what a test prints is not shown when it passes. Nobody misses the line where stderr is closed.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Returns `long` in a run of `.ci/test --long`, and `short` otherwise: the size of a slow suite.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if env::var_os("WINDLASS_LONG").is_some_and(|value| value == "1") { long } else { short }
}
