//! Tests of enrolling many clusters: `windlass cluster add` with kubeconfig contexts, and fleet tokens.

mod fleet_tokens;
mod install;
mod many_contexts;

use anyhow::{Result, ensure};

use crate::fleet::Hub;

/// Runs `windlass cluster` with space-separated arguments, checks its exit code and returns its stdout.
async fn cluster(hub: &Hub, arguments: &str, expected_code: i32) -> Result<String> {
    let words: Vec<&str> = ["cluster"].into_iter().chain(arguments.split_whitespace()).collect();
    let (code, printed) = hub.windlass(&words).await?;
    ensure!(code == expected_code, "windlass cluster {arguments} exited with {code}:\n{printed}");
    Ok(printed)
}

/// Returns the number of rows in the table of `windlass cluster add` that have this result.
fn count_results(table: &str, result: &str) -> usize {
    table.lines().filter(|row| row.split_whitespace().take(3).any(|cell| cell == result)).count()
}
