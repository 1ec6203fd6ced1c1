//! Plays `windlass-chaos story`: random user actions and failures against a hub, agents and simulated clusters.
//!
//! A failure prints the history of the affected Applications, and the command that repeats its episode.

use std::time::Duration;

use anyhow::{Result, ensure};
use windlass_story::{Options, play};
use windlass_test_support::short_or_long;
use windlass_tests::Binaries;

#[test]
fn random_play_breaks_no_promise() -> Result<()> {
    let report = play(&Options {
        programs: Binaries::locate()?.programs(),
        seed: 1,
        duration: Duration::from_secs(short_or_long(180, 720)),
        episode: None,
        hubs: 1,
        keeps_going: false,
        kinds: Vec::new(),
        ignored: Vec::new(),
        is_verbose: false,
    })?;
    println!("{report}");
    ensure!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    Ok(())
}
