//! Runs the declarative test cases in `cases/` against one hub and one real API server.
//!
//! Each case has its own repository, project and namespace, so the cases run concurrently. `tests/README.md` explains how to
//! write one. Set `WINDLASS_CASES=one,other` to run only those cases.

mod look;
mod play;
mod script;

use std::{env, fs, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, stream};
use windlass_chaos::cluster::group::FAST_GIT_POLLING;
use windlass_tests::{scenario, workspace_root};

use self::{look::QueryClient, play::CaseRun, script::Script};
use crate::fleet::{AgentOptions, FleetBuilder};

/// The number of cases that run concurrently. They saturate two cores, so more would only bring each closer to its deadlines.
const AT_ONCE: usize = 14;
/// Every commit sends a webhook. Polling each case's repository every second would take most of two cores.
const GIT_POLLING: &str = "[git]\npoll_seconds = 15\njitter_seconds = 5\n";

#[test]
fn declarative_cases_pass() -> Result<()> {
    let scripts = scripts()?;
    scenario(async {
        let hub = FleetBuilder::new().hub_config(|config| Ok(config.replace(FAST_GIT_POLLING, GIT_POLLING)));
        let fleet = hub.start_fleet(["cases"], AgentOptions::default()).await?;
        let look = QueryClient::new(&fleet).await?;
        let started = Instant::now();
        let plays = scripts.iter().map(|script| async {
            let began = Instant::now();
            let played = match CaseRun::new(&fleet, &look, script) {
                Ok(play) => play.run().await,
                Err(error) => Err(error),
            };
            match &played {
                Ok(()) => eprintln!("case {}: ok after {:.1} s", script.name, began.elapsed().as_secs_f64()),
                Err(error) => eprintln!("case {}: FAILED: {}: {error:#}", script.name, script.title),
            }
            (script.name.as_str(), played.is_ok())
        });
        let results: Vec<_> = stream::iter(plays).buffer_unordered(AT_ONCE).collect().await;
        println!("measured: {} cases in {:.1} s", results.len(), started.elapsed().as_secs_f64());
        let failed: Vec<&str> = results.into_iter().filter(|(_, passed)| !passed).map(|(name, _)| name).collect();
        if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
    })
}

/// Returns the cases selected by `WINDLASS_CASES`, or all cases, sorted by name.
fn scripts() -> Result<Vec<Script>> {
    let wanted = env::var("WINDLASS_CASES").unwrap_or_default();
    let wanted: Vec<&str> = wanted.split(',').filter(|name| !name.is_empty()).collect();
    let folder = workspace_root().join("tests/it/cases");
    let mut scripts = Vec::new();
    for entry in fs::read_dir(&folder).with_context(|| format!("list {}", folder.display()))? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).context("the name of a case is not UTF-8")?;
        if path.is_dir() && (wanted.is_empty() || wanted.contains(&name)) {
            scripts.push(Script::read(&path).with_context(|| format!("case {name}"))?);
        }
    }
    scripts.sort_by(|a, b| a.name.cmp(&b.name));
    ensure!(!scripts.is_empty(), "no case is named {}", wanted.join(" or "));
    Ok(scripts)
}
