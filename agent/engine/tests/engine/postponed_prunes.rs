//! Tests that a postponed prune stays due exactly as long as the sync's result announces it.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::{PruneSkipReason, SyncStatus},
};
use windlass_protocol::message::{Automated, BundleRef};

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);

/// Returns a parent whose target lacks `child`, and the bundle that contains it and is still released.
fn with_unreleased_removal(automated: Option<Automated>) -> (Driver, Option<BundleRef>) {
    let mut driver = Driver::new(automated);
    driver.release(&[config("kept", "1"), config("child", "1")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    let (released, digest) = (driver.assignment.released.clone(), Digest::of(b"without the child"));
    driver.bundles.insert(digest, vec![config("kept", "1")]);
    driver.assignment.target = Some(BundleRef::new(digest, "r2".to_owned()));
    driver.postpones = true;
    driver.assign();
    (driver, released)
}

fn prune_child(driver: &mut Driver, bundle: Option<BundleRef>) {
    let child = ResourceKey::of(driver.live("ConfigMap", "child").unwrap());
    driver.sync(|sync| (sync.bundle, sync.prune, sync.resources) = (bundle, true, vec![child]));
    driver.run(MINUTE);
}

/// Returns the reason in the sync's result, and whether the hub would prune once the gate opens.
fn outcome(driver: &Driver) -> (Option<PruneSkipReason>, bool) {
    let mut prunes = driver.reconciler.postponed_prunes();
    let is_due = prunes.any(|prune| driver.reconciler.permit_postponed_prune(prune, driver.now).is_some());
    (driver.status().sync_result.iter().find_map(|result| result.skip_reason), is_due)
}

#[test]
fn a_selected_prune_stays_due_unless_self_heal_would_undo_it() {
    for (automated, expected) in [
        (None, (Some(PruneSkipReason::Postponed), true)),
        (Some(Automated { self_heal: false, ..ALL }), (Some(PruneSkipReason::Postponed), true)),
        (Some(ALL), (Some(PruneSkipReason::Cancelled), false)),
    ] {
        let (mut driver, _) = with_unreleased_removal(automated);
        let target = driver.assignment.target.clone();
        prune_child(&mut driver, target);
        assert_eq!((outcome(&driver), driver.status().sync), (expected, SyncStatus::OutOfSync), "{automated:?}");
        driver.restart();
        driver.run(MINUTE);
        assert_eq!(outcome(&driver), expected, "{automated:?} after a restart");
    }
}

#[test]
fn a_commit_or_a_sync_that_has_the_resource_cancels_the_prune() {
    for is_by_commit in [true, false] {
        let (mut driver, released) = with_unreleased_removal(None);
        let target = driver.assignment.target.clone();
        prune_child(&mut driver, target);
        if is_by_commit {
            driver.assignment.target = released;
            driver.assign();
        } else {
            driver.sync(|sync| sync.bundle = released);
        }
        driver.run(MINUTE);
        assert_eq!(outcome(&driver), (is_by_commit.then_some(PruneSkipReason::Cancelled), false));
        assert!(driver.reconciler.postponed_prunes().next().is_none());
    }
}
