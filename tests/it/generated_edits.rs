//! Tests that every edit of a field in Git arrives, with generated edits and an API server as the oracle.
//!
//! Each edit has its own copy of its object, so that one commit carries hundreds. The expected objects are the results
//! of plain server-side applies. No expectation comes from the product's comparison.

mod cluster;
mod diffs;
mod exceptions;
mod hub_objects;
mod oracle;
mod repository;
mod samples;
mod server;
mod tally;

use anyhow::Result;
use windlass_test_support::short_or_long;
use windlass_tests::{scenario, skip};

use self::tally::Tally;

/// The number of edits for one hub and cluster. The diffs of more would exceed the hub's size limits.
const ROUND_EDITS_MAX: usize = 1_000;

#[test]
fn every_edit_reaches_the_cluster() -> Result<()> {
    scenario(async {
        let mut tally = Tally::default();
        Box::pin(cluster::check(samples::of_cluster()?, &mut tally)).await?;
        tally.finish()
    })
}

#[test]
fn every_edit_of_public_charts_reaches_the_cluster() -> Result<()> {
    if !short_or_long(false, true) {
        skip::skipped("the edits of public charts need WINDLASS_LONG=1");
        return Ok(());
    }
    let Some(charts) = skip::shared("conformance/helm") else { return Ok(()) };
    scenario(async {
        let mut tally = Tally::default();
        for edits in samples::of_charts(&charts)?.chunks(ROUND_EDITS_MAX) {
            Box::pin(cluster::check(edits.to_vec(), &mut tally)).await?;
        }
        tally.finish()
    })
}

#[test]
fn every_edit_reaches_children_and_generated_applications() -> Result<()> {
    scenario(async {
        let mut tally = Tally::default();
        Box::pin(hub_objects::check(&mut tally)).await?;
        tally.finish()
    })
}

#[test]
fn the_dry_run_of_an_import_shows_every_edit() -> Result<()> {
    scenario(async {
        let mut tally = Tally::default();
        Box::pin(diffs::check_import(samples::of_cluster()?, &mut tally)).await?;
        tally.finish()
    })
}
