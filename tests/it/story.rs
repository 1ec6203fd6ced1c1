//! Plays `windlass-chaos story`: random user actions and failures against a hub, agents and simulated clusters.
//!
//! A failure prints the history of the affected Applications, and the command that repeats its episode.

mod audit;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use windlass_story::{Options, Report, fortnight, play};
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, scenario, skip};

/// The kinds of actions that get an episode of their own, because a short story ends before it would choose them.
const LATE_KINDS: [&str; 10] = [
    "site-release",
    "late-drive",
    "late-report",
    "rollback-at-site",
    "reinstall-site",
    "rotate-site-key",
    "rotate-root",
    "trespass",
    "trespass-by-object",
    "trespass-by-parent",
];
/// A seed with which each of those kinds has something to do in its first turn.
const LATE_SEED: u64 = 2;

fn seed() -> Result<u64> {
    std::env::var("WINDLASS_STORY_SEED").map_or(Ok(1), |seed| seed.parse()).context("WINDLASS_STORY_SEED")
}

fn play_story(seed: u64, kinds: &[&str], duration: Duration) -> Result<Report> {
    let report = play(&Options {
        programs: Binaries::locate()?.programs(),
        seed,
        duration,
        episode: None,
        hubs: 1,
        keeps_going: false,
        kinds: kinds.iter().map(|&name| name.to_owned()).collect(),
        ignored: Vec::new(),
        is_verbose: false,
    })?;
    println!("{report}");
    for (kind, reason) in &report.unplayed {
        skip::skipped(&format!("the action {kind} was not played: {reason}"));
    }
    ensure!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    Ok(report)
}

#[test]
fn random_play_breaks_no_promise() -> Result<()> {
    play_story(seed()?, &[], Duration::from_secs(short_or_long(60, 720))).map(drop)
}

#[test]
fn sites_and_tenants_keep_their_promises_in_a_story() -> Result<()> {
    let played = play_story(LATE_SEED, &LATE_KINDS, Duration::ZERO)?.played;
    ensure!(LATE_KINDS.iter().all(|kind| played.contains(kind)), "the episode played only {played:?}");
    Ok(())
}

#[test]
fn cluster_values_reach_their_cluster_in_a_story() -> Result<()> {
    ensure!(play_story(1, &["cluster-value"], Duration::ZERO)?.played.contains("cluster-value"));
    Ok(())
}

#[test]
fn an_unsigned_chart_is_never_deployed_in_a_story() -> Result<()> {
    ensure!(play_story(1, &["unsigned-chart"], Duration::ZERO)?.played.contains("unsigned-chart"));
    Ok(())
}

#[test]
fn a_tenant_gets_only_the_secrets_that_allow_it_in_a_story() -> Result<()> {
    ensure!(play_story(1, &["trespass-by-reference"], Duration::ZERO)?.played.contains("trespass-by-reference"));
    Ok(())
}

#[test]
fn good_releases_and_fixes_arrive_in_a_story() -> Result<()> {
    let kinds = ["autoscaler", "flaky-cronjob", "api-server-outage", "paused-canary", "partial-fix"];
    let played = play_story(1, &kinds, Duration::ZERO)?.played;
    ensure!(kinds.iter().all(|kind| played.contains(kind)), "the episode played only {played:?}");
    Ok(())
}

#[test]
fn a_fortnight_needs_one_intervention_in_a_story() -> Result<()> {
    scenario(async {
        let interventions = Box::pin(fortnight(&Binaries::locate()?.programs(), seed()?)).await?;
        ensure!(interventions.len() == 1, "{interventions:#?}");
        Ok(())
    })
}
