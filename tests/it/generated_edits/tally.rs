//! Counts the failures of all checks, so that one run reports every lost edit.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use windlass_test_support::poll_every;

/// The pause between two reads of all objects.
const PAUSE: Duration = Duration::from_millis(500);
/// The time without progress after which the remaining items count as failures. On a busy machine, a hub needs minutes to
/// plan 300 children, and only then reaches the next commit of their parents.
const STALL_TIME_MAX: Duration = Duration::from_secs(300);
/// The time for a wait that keeps making progress.
const WAIT_TIME_MAX: Duration = Duration::from_secs(900);
/// The number of characters to print of one failure.
const FAILURE_CHARS_MAX: usize = 300;

/// The results of the checks, in the order of their first use.
#[derive(Debug, Default)]
pub(super) struct Tally {
    checks: Vec<CheckResult>,
}

#[derive(Debug, Default)]
struct CheckResult {
    /// The description of a failure, in the plural.
    name: String,
    total: usize,
    failures: usize,
}

impl Tally {
    /// Adds `total` results to a check, and prints its failures.
    pub(super) fn record(&mut self, name: &str, total: usize, failures: impl IntoIterator<Item = String>) {
        if self.checks.iter().all(|check| check.name != name) {
            self.checks.push(CheckResult { name: name.to_owned(), ..CheckResult::default() });
        }
        let check = self.checks.iter_mut().find(|check| check.name == name).unwrap();
        check.total += total;
        for failure in failures {
            check.failures += 1;
            println!("{name}: {}", String::from_iter(failure.chars().take(FAILURE_CHARS_MAX)));
        }
    }

    /// Prints the counts, and fails if a check has failed or had nothing to check.
    pub(super) fn finish(self) -> Result<()> {
        let describe = |check: &CheckResult| format!("{}: {} of {}", check.name, check.failures, check.total);
        self.checks.iter().for_each(|check| println!("measured: {}", describe(check)));
        let failed = Vec::from_iter(self.checks.iter().filter(|it| it.failures > 0 || it.total == 0).map(describe));
        ensure!(failed.is_empty(), "{}", failed.join("\n"));
        Ok(())
    }
}

/// Waits until `remaining` returns no items, or until their number has stopped falling. Returns the last items.
pub(super) async fn until_none<T>(mut remaining: impl AsyncFnMut() -> Result<Vec<T>>) -> Result<Vec<T>> {
    let (mut fewest, mut progress) = (usize::MAX, Instant::now());
    poll_every(PAUSE, WAIT_TIME_MAX, "the remaining items", async || {
        let items = remaining().await?;
        if items.len() < fewest {
            (fewest, progress) = (items.len(), Instant::now());
        }
        Ok((items.is_empty() || progress.elapsed() > STALL_TIME_MAX).then_some(items))
    })
    .await
}
