//! Tests delivery from Git to real clusters: sync, self-heal, pruning, invalid input and deletion.

mod bad_input;
mod broken;
mod busy_cluster;
mod deletion;
mod drift;
mod in_cluster;
mod late_poll;
mod manual;
mod multi_cluster;
mod prune;
mod rules;

use anyhow::Result;
use windlass_tests::scenario;

use crate::fleet::{Fleet, parts};

/// Runs the parts that measure time sequentially, and the rest concurrently.
#[test]
fn a_commit_reaches_every_cluster() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east", "west"]).await?;
        multi_cluster::check(&fleet).await?;
        drift::check(&fleet).await?;
        // All Applications share a project, so one that is skipped, fails or waits for its wave postpones the others'
        // deletions of data.
        let skipping = Box::pin(rules::check_skipping(&fleet));
        parts(vec![("manual", Box::pin(manual::check(&fleet))), ("skipping", skipping)]).await?;
        parts(vec![
            ("prune", Box::pin(prune::check(&fleet))),
            ("consent", Box::pin(rules::check_consent(&fleet))),
            ("deletion", Box::pin(deletion::check_applications(&fleet))),
        ])
        .await?;
        late_poll::check_unsynced_children(&fleet).await?;
        Box::pin(late_poll::check_remote_bases(&fleet)).await?;
        parts(vec![
            ("failing receiver", Box::pin(late_poll::check_failing_receiver(&fleet))),
            ("unsynced parent", Box::pin(late_poll::check_unsynced_parent(&fleet))),
        ])
        .await?;
        parts(vec![
            ("late poll", Box::pin(late_poll::check(&fleet))),
            ("late poll of a sibling", Box::pin(late_poll::check_removed_child(&fleet))),
            ("late poll beside an ApplicationSet", Box::pin(late_poll::check_dropped_application(&fleet))),
            ("new namespace", Box::pin(late_poll::check_new_namespace(&fleet))),
        ])
        .await?;
        parts(vec![("broken", Box::pin(broken::check(&fleet))), ("bad input", Box::pin(bad_input::check(&fleet)))])
            .await?;
        fleet.sites.iter().try_for_each(|site| site.print_memory())?;
        deletion::check_cluster(&mut fleet).await
    })
}

#[test]
fn data_does_not_wait_for_unrelated_changes_after_its_removal() -> Result<()> {
    scenario(async { busy_cluster::check(&Fleet::start(["east"]).await?).await })
}

#[test]
fn the_agent_manifest_grants_enough_permissions() -> Result<()> {
    scenario(in_cluster::check())
}
