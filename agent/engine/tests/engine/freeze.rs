//! Tests of the syncs, prunes and deletions of a frozen Application.

use std::sync::Arc;

use serde_json::json;
use windlass_engine::DeletionProgress;
use windlass_formats::time::Millis;
use windlass_model::{
    ids::OperationId,
    manifest::{ResourceKey, TRACKING_ANNOTATION},
    status::OperationPhase,
};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::{ApplicationRules, FreezeRules},
};

use super::driver::{ALL, Driver, annotated, config, deployment, wave};

const MINUTE: Millis = Millis(60_000);

fn running(automated: Automated) -> Driver {
    let mut driver = Driver::new(Some(automated));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    driver.writes();
    driver
}

/// Freezes the Application at its current release and operation, and returns the rules.
fn freeze(driver: &mut Driver) -> FreezeRules {
    let operation = driver.assignment.operation.as_ref().map_or(OperationId::ZERO, |operation| operation.id);
    let freeze = FreezeRules { ordinal: driver.assignment.ordinal, operation, ..FreezeRules::default() };
    set_rules(driver, Some(freeze));
    freeze
}

fn set_rules(driver: &mut Driver, freeze: Option<FreezeRules>) {
    driver.reconciler.handle_rules(ApplicationRules { freeze, ..ApplicationRules::default() });
}

fn value(driver: &Driver, name: &str) -> Option<String> {
    Some(driver.live("ConfigMap", name)?["data"]["value"].as_str()?.to_owned())
}

#[test]
fn nothing_from_before_a_freeze_starts() {
    let updates: [fn(&mut Driver); 4] = [
        |driver| _ = driver.release(&[config("a", "2")]),
        |driver| driver.sync(|operation| operation.prune = true),
        |driver| {
            "elsewhere".clone_into(&mut driver.assignment.namespace);
            driver.release(&[config("a", "1"), config("b", "1")]);
        },
        |driver| driver.reconciler.end(Cascade::Foreground),
    ];
    for sequence in 0..64_usize {
        let mut driver = running(ALL);
        for update in [sequence % 4, sequence / 4 % 4, sequence / 16] {
            updates[update](&mut driver);
        }
        freeze(&mut driver);
        driver.run(MINUTE);
        assert_eq!(driver.writes(), [""; 0], "sequence {sequence}");
    }
}

#[test]
fn the_applied_release_is_healed_while_a_newer_one_waits() {
    let mut driver = running(ALL);
    driver.release(&[config("a", "2")]);
    freeze(&mut driver);
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.patch(&key, &json!({"data": {"value": "drift"}}), "kubectl-edit").unwrap();
    driver.run(MINUTE);
    assert_eq!([value(&driver, "a").unwrap(), value(&driver, "b").unwrap()], ["1", "1"]);
    assert!(driver.status().conditions().iter().any(|condition| condition.message.contains("frozen")));
    set_rules(&mut driver, None);
    driver.run(MINUTE);
    assert_eq!((value(&driver, "a").as_deref(), value(&driver, "b")), (Some("2"), None));
}

#[test]
fn a_takeover_waits_for_the_freeze_of_the_owner() {
    let mut driver = running(ALL);
    let mut theirs = config("c", "1");
    theirs["metadata"]["namespace"] = json!("default");
    let tracking = ResourceKey::of(&theirs).tracking_id("other");
    let theirs = annotated(theirs, TRACKING_ANNOTATION, &tracking);
    driver.cluster.apply(&theirs, "other", windlass_engine::DryRun::No).unwrap();
    let frozen_owners = Arc::new(["other".to_owned()].into());
    driver.reconciler.handle_rules(ApplicationRules { frozen_owners, ..ApplicationRules::default() });
    driver.release(&[config("a", "1"), config("b", "1"), config("c", "2")]);
    driver.run(MINUTE);
    assert_eq!(value(&driver, "c").as_deref(), Some("1"));
    assert!(
        driver.status().conditions().iter().any(|condition| condition.message.contains("frozen Application other"))
    );
    set_rules(&mut driver, None);
    driver.run(MINUTE);
    assert_eq!(value(&driver, "c").as_deref(), Some("2"));
}

#[test]
fn a_running_sync_finishes_and_its_prune_follows_the_freeze() {
    for self_heal in [true, false] {
        let mut driver = Driver::new(Some(Automated { self_heal, ..ALL }));
        driver.release(&[config("a", "1"), wave(config("old", "1"), 1)]);
        driver.run(MINUTE);
        driver.release(&[deployment("web", "a"), wave(config("a", "2"), 1)]);
        driver.run(Millis(100));
        assert!(value(&driver, "old").is_some(), "the first wave is still in progress");
        freeze(&mut driver);
        driver.run(Millis(5 * MINUTE.0));
        assert_eq!((driver.phase().0, value(&driver, "a").as_deref()), (OperationPhase::Succeeded, Some("2")));
        assert!(value(&driver, "old").is_some());
        set_rules(&mut driver, None);
        driver.run(MINUTE);
        assert_eq!(value(&driver, "old"), None, "self_heal: {self_heal}");
    }
}

#[test]
fn a_release_a_sync_and_a_deletion_that_the_hub_permits_run() {
    let mut driver = running(ALL);
    let rules = freeze(&mut driver);
    driver.release(&[config("a", "0")]);
    driver.run(MINUTE);
    assert_eq!((value(&driver, "a").as_deref(), value(&driver, "b")), (Some("0"), None));

    let mut driver = running(ALL);
    driver.release(&[config("a", "2")]);
    freeze(&mut driver);
    driver.sync(|operation| operation.prune = true);
    driver.run(MINUTE);
    assert_eq!((value(&driver, "a").as_deref(), value(&driver, "b")), (Some("2"), None));

    driver.reconciler.end(Cascade::Foreground);
    driver.run(MINUTE);
    assert!(matches!(driver.status().end, Some(DeletionProgress::Failing(reason)) if reason.contains("frozen")));
    set_rules(&mut driver, Some(FreezeRules { permits_deletion: true, ..rules }));
    driver.run(MINUTE);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
}
