//! Tests that only self-heal continues while the resume point cannot be saved, and that the rest follows promptly.

use windlass_engine::{DeletionProgress, FailureReason, Propagation};
use windlass_formats::time::Millis;
use windlass_model::{manifest::ResourceKey, status::OperationPhase};
use windlass_protocol::message::Cascade;

use crate::driver::*;

const LONG: Millis = Millis(600_000);
const SOON: Millis = Millis(2_000);
const WAITING: &str = "waiting for the agent's disk: no space";

/// Returns a driver that has synced the ConfigMap `a`, and whose writes to the disk now fail.
fn failing(reason: FailureReason) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(LONG);
    driver.writes();
    driver.save_failure = Some(reason);
    driver
}

fn delete(driver: &mut Driver) {
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.delete(&key, None, Propagation::Background).unwrap();
}

#[test]
fn drift_is_healed_and_the_progress_is_saved_once_there_is_space() {
    let mut driver = failing(FailureReason::Disk);
    for _ in 0..3 {
        delete(&mut driver);
        driver.run(SOON);
        assert!(driver.live("ConfigMap", "a").is_some());
        driver.run(LONG);
    }
    driver.save_failure = None;
    driver.run(SOON);
    assert_eq!(driver.disk, Some(driver.reconciler.resume_point()));
}

/// A hub refuses the progress of an app-of-apps parent after it has lost its leadership.
#[test]
fn a_refused_save_stops_self_heal_too() {
    let mut driver = failing(FailureReason::Rejected);
    delete(&mut driver);
    driver.run(LONG);
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_sync_waits_for_the_disk_and_reports_that() {
    let mut driver = failing(FailureReason::Disk);
    driver.release(&[config("a", "2")]);
    driver.run(LONG);
    assert_eq!(driver.writes(), [""; 0]);
    assert_eq!(driver.phase(), (OperationPhase::Running, WAITING.to_owned()));
    driver.save_failure = None;
    driver.run(SOON);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}

#[test]
fn a_deletion_waits_for_the_disk_and_reports_that() {
    let mut driver = failing(FailureReason::Disk);
    driver.reconciler.end(Cascade::Background);
    driver.run(LONG);
    assert_eq!(driver.writes(), [""; 0]);
    assert_eq!(driver.status().end, Some(DeletionProgress::Failing(WAITING.to_owned())));
    driver.save_failure = None;
    driver.run(SOON);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
}
