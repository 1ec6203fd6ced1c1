//! Tests that the older manifests of a restored hub delete no data.

use windlass_formats::time::Millis;
use windlass_model::{ids::Epoch, status::PruneSkipReason};
use windlass_protocol::rules::{ApplicationRules, LastReportedStatus, ReportedResources};

use crate::{driver::*, rollback::claim};

const LONG: Millis = Millis(600_000);
const CLAIM: &str = "PersistentVolumeClaim";

/// Returns a driver whose hub was restored from a backup that predates the claim `new` and the ConfigMap `b`.
fn restored(restarts: bool) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.reconciler.handle_epoch(Epoch(1));
    driver.release(&[claim("old", "1Gi"), claim("new", "1Gi"), config("a", "2"), config("b", "1")]);
    driver.run(LONG);
    driver.release(&[claim("old", "1Gi"), config("a", "1")]);
    if restarts {
        driver.restart();
    }
    driver.reconciler.handle_epoch(Epoch(2));
    driver.run(LONG);
    driver
}

#[test]
fn a_restore_prunes_no_claim_until_a_user_does() {
    for restarts in [false, true] {
        let mut driver = restored(restarts);
        assert!(driver.live("ConfigMap", "b").is_none());
        let skipped = driver.status().sync_result.into_iter().find(|result| result.name == "new").unwrap();
        assert_eq!(skipped.skip_reason, Some(PruneSkipReason::KeptAfterRestore));
        // A later bundle can be older than the claim too, such as that of a rollout in the backup.
        driver.restart();
        driver.release(&[claim("old", "1Gi"), config("a", "3")]);
        driver.run(LONG);
        assert!(driver.live(CLAIM, "new").is_some());
        driver.sync(|operation| operation.prune = true);
        driver.run(LONG);
        assert!(driver.live(CLAIM, "new").is_none());
    }
}

#[test]
fn a_claim_that_the_restored_hub_has_released_is_pruned_normally() {
    let mut driver = restored(false);
    driver.release(&[claim("new", "1Gi"), config("a", "2")]);
    driver.run(LONG);
    assert!(driver.live(CLAIM, "old").is_none() && driver.live(CLAIM, "new").is_some());
    driver.release(&[config("a", "2")]);
    driver.run(LONG);
    assert!(driver.live(CLAIM, "new").is_none());
}

#[test]
fn the_first_epoch_of_an_older_checkpoint_is_not_a_restore() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[claim("data", "1Gi"), config("a", "1")]);
    driver.run(LONG);
    driver.release(&[config("a", "1")]);
    driver.reconciler.handle_epoch(Epoch(7));
    driver.run(LONG);
    assert!(driver.live(CLAIM, "data").is_none());
}

#[test]
fn the_end_of_a_hold_prunes_no_claim_that_the_release_already_lacked() {
    let mut driver = Driver::new(Some(ALL)).without_large_prunes();
    driver.release(&[claim("kept", "1Gi"), claim("reviewed", "1Gi"), config("a", "1")]);
    driver.run(LONG);
    let keeping = ApplicationRules { keeps_data: true, ..ApplicationRules::default() };
    driver.reconciler.handle_rules(keeping.clone());
    driver.release(&[claim("reviewed", "1Gi"), config("a", "2")]);
    driver.run(LONG);
    driver.reconciler.handle_rules(ApplicationRules { is_held: true, ..keeping });
    driver.run(LONG);
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.release(&[config("a", "3")]);
    driver.run(LONG);
    assert!(driver.live(CLAIM, "kept").is_some() && driver.live(CLAIM, "reviewed").is_none());

    let resources = ReportedResources::of(&driver.status().resources);
    let last = LastReportedStatus { resources, ..LastReportedStatus::default() };
    driver.disk = None;
    driver.restart();
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
    driver.run(LONG);
    assert!(driver.live(CLAIM, "kept").is_some(), "a lost checkpoint ends the protection");
}

#[test]
fn an_agent_without_a_checkpoint_keeps_data_if_the_hub_has_no_report_of_it() {
    for last in [None, Some(Box::new(LastReportedStatus::default()))] {
        let mut driver = Driver::new(Some(ALL)).without_large_prunes();
        driver.release(&[claim("old", "1Gi"), claim("new", "1Gi"), config("a", "2")]);
        driver.run(LONG);
        driver.release(&[claim("old", "1Gi"), config("a", "1")]);
        driver.disk = None;
        driver.restart();
        driver.reconciler.handle_rules(ApplicationRules { last, ..ApplicationRules::default() });
        driver.run(LONG);
        assert!(driver.live(CLAIM, "new").is_some());
        driver.restart();
        driver.release(&[config("a", "3")]);
        driver.run(LONG);
        assert!(driver.live(CLAIM, "new").is_some() && driver.live(CLAIM, "old").is_none());
    }
}

#[test]
fn an_agent_without_a_checkpoint_keeps_a_claim_that_a_reverted_hub_has_never_heard_of() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[claim("old", "1Gi"), claim("removed", "1Gi"), config("a", "1")]);
    driver.run(LONG);
    let resources = ReportedResources::of(&driver.status().resources);
    driver.release(&[claim("old", "1Gi"), claim("removed", "1Gi"), claim("new", "1Gi"), config("a", "2")]);
    driver.run(LONG);

    driver.release(&[claim("old", "1Gi"), config("a", "1")]);
    driver.disk = None;
    driver.restart();
    let last = LastReportedStatus { resources, ..LastReportedStatus::default() };
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
    driver.run(LONG);
    assert!(driver.live(CLAIM, "new").is_some() && driver.live(CLAIM, "removed").is_none());
}
