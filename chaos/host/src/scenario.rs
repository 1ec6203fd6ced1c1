//! The harness of an end-to-end test: it provides a runtime and prints the logs of all child processes if the test
//! fails.
//!
//! A test's processes are already dropped when it returns its error, so each saves its last log lines here on drop.

use std::{cell::RefCell, future::Future};

use anyhow::{Context as _, Result};
use tokio::{runtime::Builder, task_local};

/// The number of processes whose logs are printed after a failure. A load test can have thousands of processes.
const PRINTED_LOGS_MAX: usize = 64;

task_local! {
    static ENDINGS: RefCell<Vec<LogTail>>;
}

/// The last log lines of a process.
#[derive(Debug)]
struct LogTail {
    name: String,
    tail: String,
}

/// Runs `test` on a new runtime. If it fails or panics, prints the last log lines of each [`Process`](super::Process)
/// that it started.
pub fn scenario<F>(test: F) -> Result<()>
where
    F: Future<Output = Result<()>>,
{
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("failed to start the Tokio runtime")?;
    runtime.block_on(ENDINGS.scope(RefCell::default(), async {
        let result = test.await;
        if let Err(error) = &result {
            // The error comes first too, because CI systems shorten long output.
            eprintln!("---- the test failed ----\n{error:#}");
            ENDINGS.with(|endings| print_newest(&endings.take()));
        }
        result
    }))
}

/// Saves the last log lines of a dropped process. During a panic they are printed immediately, because the harness will
/// not get to print them.
pub(super) fn save_log_tail(name: &str, tail: String) {
    let ending = LogTail { name: name.to_owned(), tail };
    if std::thread::panicking() {
        print(&ending);
    } else {
        // Outside `scenario` nothing reads the lines, so they are discarded.
        let _ = ENDINGS.try_with(|endings| endings.borrow_mut().push(ending));
    }
}

/// Prints the logs of the processes that were dropped last. These include the hubs, which start before their agents.
fn print_newest(endings: &[LogTail]) {
    let omitted = endings.len().saturating_sub(PRINTED_LOGS_MAX);
    if omitted > 0 {
        eprintln!("---- the logs of {omitted} processes are omitted ----");
    }
    endings.iter().skip(omitted).for_each(print);
}

fn print(ending: &LogTail) {
    eprintln!("---- last lines of {} ----\n{}", ending.name, ending.tail);
}
