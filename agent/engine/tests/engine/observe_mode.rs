//! Tests of observe mode, in which the reconciler compares but never writes.

use proptest::prelude::*;
use serde_json::json;
use windlass_engine::{DeletionProgress, Work};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::BY_STEP_OPTION,
    status::{HealthStatus::Healthy, OperationPhase, SyncStatus, conditions::SYNC_PENDING},
};
use windlass_protocol::{message::Cascade, rules::ApplicationRules};

use super::driver::{ALL, Driver, config, deployment, hook, wave};

const MINUTE: Millis = Millis(60_000);

fn set_observing(driver: &mut Driver, observes: bool) {
    driver.reconciler.handle_rules(ApplicationRules { observes, ..ApplicationRules::default() });
}

fn release(driver: &mut Driver, version: &str) {
    driver.release(&[hook("migrate", "PreSync", "job"), config("a", version), wave(deployment("web", version), 1)]);
}

/// Returns a new agent that observes resources which another tool has deployed.
fn observing() -> Driver {
    let mut driver = Driver::new(Some(ALL));
    release(&mut driver, "1");
    driver.run(MINUTE);
    driver.disk = None;
    driver.restart();
    set_observing(&mut driver, true);
    driver.run(MINUTE);
    driver.writes();
    driver
}

fn announces_sync(driver: &Driver) -> bool {
    driver.status().conditions().iter().any(|condition| json!(condition)["type"] == SYNC_PENDING)
}

fn happen(driver: &mut Driver, event: u8) {
    match event {
        0 => release(driver, "1"),
        1 => release(driver, "2"),
        2 => _ = driver.release(&[config("b", "1")]),
        3 => driver.sync(|operation| operation.prune = true),
        4 => driver.sync(|operation| operation.dry_run = true),
        5 => driver.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned())),
        6 => driver.reconciler.end(Cascade::Foreground),
        7 => driver.reconciler.end(Cascade::Orphan),
        8 => {
            driver.restart();
            set_observing(driver, true);
        }
        _ => {
            if let Some(key) = driver.live("ConfigMap", "a").map(|live| ResourceKey::of(live)) {
                driver.cluster.patch(&key, &json!({"data": {"value": "drift"}}), "kubectl-edit").unwrap();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// The mode starts at any moment of a sync.
    #[test]
    fn no_sequence_of_events_writes(start in 0..5_000_u64, events in prop::collection::vec(0..10_u8, 1..8)) {
        let mut driver = Driver::new(Some(ALL));
        release(&mut driver, "1");
        driver.run(Millis(start));
        set_observing(&mut driver, true);
        driver.writes();
        driver.works.clear();
        for event in events {
            happen(&mut driver, event);
            driver.run(MINUTE);
            prop_assert!(!driver.reconciler.is_operating());
        }
        let writes = |work: &Work| matches!(work, Work::Apply(_) | Work::Delete { .. } | Work::Untrack { .. } | Work::LetGo { .. });
        prop_assert!(!driver.works.iter().any(writes), "{:?}", driver.works);
        prop_assert_eq!(driver.writes(), Vec::<String>::new());
    }
}

#[test]
fn taking_over_synced_resources_writes_nothing_and_runs_no_hook() {
    let mut driver = observing();
    driver.assert_state(SyncStatus::Synced, Healthy);
    assert!(!announces_sync(&driver));
    set_observing(&mut driver, false);
    driver.run(MINUTE);
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_difference_is_announced_and_synced_when_the_mode_ends() {
    let mut driver = observing();
    release(&mut driver, "2");
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::OutOfSync, Healthy);
    assert!(announces_sync(&driver));
    set_observing(&mut driver, false);
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, Healthy);
}

#[test]
fn requests_are_answered_and_do_not_run_later() {
    let mut driver = observing();
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Failed);
    happen(&mut driver, 5);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    set_observing(&mut driver, false);
    driver.run(MINUTE);
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_deletion_completes_and_leaves_the_resources() {
    let mut driver = observing();
    driver.reconciler.end(Cascade::Foreground);
    driver.run(MINUTE);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
    assert!(driver.live("ConfigMap", "a").is_some());
}
