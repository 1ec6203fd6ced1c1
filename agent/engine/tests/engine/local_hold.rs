//! Tests of the hold that a user at the site places on updates.

use serde_json::json;
use windlass_engine::DeletionProgress;
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{HealthStatus::Healthy, OperationPhase, SyncStatus::Synced},
};
use windlass_protocol::message::{Automated, Cascade};

use super::driver::{ALL, Driver, config, deployment, wave};

const MINUTE: Millis = Millis(60_000);

fn on_hold() -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    driver.reconciler.handle_local_hold(true);
    driver.writes();
    driver
}

#[test]
fn no_sequence_of_updates_writes_during_a_hold() {
    let updates: [fn(&mut Driver); 4] = [
        |driver| _ = driver.release(&[config("a", "2")]),
        |driver| driver.sync(|operation| operation.prune = true),
        |driver| {
            "elsewhere".clone_into(&mut driver.assignment.namespace);
            driver.assign();
        },
        |driver| driver.reconciler.end(Cascade::Foreground),
    ];
    for sequence in 0..64_usize {
        let mut driver = on_hold();
        for update in [sequence % 4, sequence / 4 % 4, sequence / 16] {
            updates[update](&mut driver);
            driver.run(MINUTE);
            assert_eq!(driver.writes(), [""; 0], "sequence {sequence}");
        }
    }
}

#[test]
fn waiting_updates_show_the_hold_and_proceed_when_it_ends() {
    let mut driver = on_hold();
    driver.release(&[config("a", "2")]);
    driver.run(MINUTE);
    assert!(driver.status().conditions().iter().any(|condition| condition.message.contains("windlass-agent resume")));
    driver.reconciler.handle_local_hold(false);
    driver.run(MINUTE);
    driver.assert_state(Synced, Healthy);

    driver.reconciler.handle_local_hold(true);
    driver.reconciler.end(Cascade::Foreground);
    driver.run(MINUTE);
    assert!(matches!(driver.status().end, Some(DeletionProgress::Failing(reason)) if reason.contains("on hold")));
    driver.reconciler.handle_local_hold(false);
    driver.run(MINUTE);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
}

#[test]
fn enabling_pruning_during_a_hold_deletes_nothing_until_it_ends() {
    let mut driver = Driver::new(Some(Automated { prune: false, ..ALL }));
    for manifests in [&[config("a", "1"), config("b", "1")][..], &[config("a", "2")]] {
        driver.release(manifests);
        driver.run(MINUTE);
    }
    driver.reconciler.handle_local_hold(true);
    driver.assignment.policy.automated = Some(ALL);
    driver.assign();
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "b").is_some());
    driver.reconciler.handle_local_hold(false);
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "b").is_none());
}

#[test]
fn drift_is_corrected_during_a_hold() {
    let mut driver = on_hold();
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.patch(&key, &json!({"data": {"value": "drift"}}), "kubectl-edit").unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
}

#[test]
fn a_running_sync_finishes_and_is_not_superseded() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("web", "a"), wave(config("later", "1"), 1)]);
    driver.run(Millis(100));
    assert!(driver.live("ConfigMap", "later").is_none(), "the first wave is still in progress");
    driver.reconciler.handle_local_hold(true);
    driver.release(&[deployment("web", "b"), wave(config("later", "2"), 1)]);
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "later").unwrap()["data"]["value"], "1");
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}
