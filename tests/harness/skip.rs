//! Reports skipped tests as `skipped: TEST: REASON` lines, which `.ci/test` counts and lists.
//!
//! Crates that must not depend on this harness include the file with `#[path]`.

#![allow(dead_code, unreachable_pub, reason = "each test binary that includes this file uses only part of it")]

use std::{
    env,
    io::Write as _,
    path::{Path, PathBuf},
    thread,
};

/// Returns the directory `$WINDLASS_TEST_INPUTS/NAME`, or reports a skip if it is missing.
///
/// It contains external examples that the project may not publish, so a clone lacks it.
pub fn shared(name: &str) -> Option<PathBuf> {
    let examples = env::var_os("WINDLASS_TEST_INPUTS").map(|inputs| Path::new(&inputs).join(name));
    let found = examples.filter(|folder| folder.is_dir());
    if found.is_none() {
        skipped(&format!("WINDLASS_TEST_INPUTS does not name a directory that contains {name}"));
    }
    found
}

/// Returns the path in an environment variable that names an external tool, or reports a skip if it is not set.
pub fn peer(variable: &str) -> Option<PathBuf> {
    let program = env::var_os(variable).map(PathBuf::from);
    if program.is_none() {
        without_peer(&format!("{variable} is not set to the path of the required tool"));
    }
    program
}

/// Returns whether a program is on the search path, and reports a skip if it is not.
pub fn has_program(name: &str) -> bool {
    let is_found = is_installed(name);
    if !is_found {
        without_peer(&format!("{name} is not installed"));
    }
    is_found
}

/// Returns whether a program is on the search path.
pub fn is_installed(name: &str) -> bool {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|folder| folder.join(name).is_file())
}

/// Reports a skip because an external tool is missing. Panics instead if `WINDLASS_PEERS=required`, as in `.ci/test`.
pub fn without_peer(reason: &str) {
    let required = env::var_os("WINDLASS_PEERS").is_some_and(|wish| wish == "required");
    assert!(!required, "WINDLASS_PEERS=required, but {reason}");
    skipped(reason);
}

/// Reports that the current test is skipped, in whole or in part.
pub fn skipped(reason: &str) {
    let test = thread::current();
    let line = format!("skipped: {}: {reason}\n", test.name().unwrap_or("a test"));
    // Write directly, because the test runner hides `eprintln` output of passing tests. A closed stderr is ignored.
    let _ = std::io::stderr().write_all(line.as_bytes());
}
