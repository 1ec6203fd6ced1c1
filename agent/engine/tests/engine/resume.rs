//! Tests that the agent resumes after a crash at any action, without repeating hooks or operations.

use std::collections::BTreeSet;

use windlass_engine::{options::OPTIONS_ANNOTATION, tracking};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::{ApplicationRules, LastReportedStatus},
};

use crate::driver::*;

fn scenario(driver: &mut Driver) {
    // This hook is deleted as soon as it finishes.
    let mut vanishing = hook("vanishing", "PreSync", "ok");
    vanishing["spec"]["ttlSecondsAfterFinished"] = serde_json::json!(0);
    driver.release(&[
        vanishing.clone(),
        hook("before", "PreSync", "ok"),
        annotated(hook("after", "PostSync", "ok"), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded"),
        config("a", "1"),
        wave(deployment("web", "web:1"), 1),
        config("old", "1"),
    ]);
    driver.run(Millis(20_000));
    driver.release(&[
        vanishing,
        hook("before", "PreSync", "ok"),
        annotated(hook("after", "PostSync", "ok"), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded"),
        config("a", "2"),
        wave(deployment("web", "web:2"), 1),
    ]);
    driver.run(Millis(20_000));
}

#[test]
fn a_crash_at_any_action_changes_nothing() {
    let mut smooth = Driver::new(Some(ALL));
    scenario(&mut smooth);
    let (expected, actions) = (smooth.managed(), smooth.actions);
    assert_eq!(smooth.status().operation.unwrap().phase, OperationPhase::Succeeded);
    assert!(actions > 20, "{actions}");
    for at in 1..=actions {
        for after in [false, true] {
            let mut driver = Driver::new(Some(ALL));
            driver.crash_at = Some((at, after));
            scenario(&mut driver);
            assert_eq!(driver.managed(), expected, "crash at action {at}, performed: {after}");
            driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
            let point = driver.disk.clone().unwrap();
            assert_eq!(point.sequence, 2, "two operations, crash at {at}, performed: {after}");
            assert_eq!(point.running, None);
        }
    }
}

#[test]
fn each_hook_object_is_made_once_per_operation() {
    let mut smooth = Driver::new(Some(ALL));
    scenario(&mut smooth);
    for at in 1..=smooth.actions {
        for after in [false, true] {
            let mut driver = Driver::new(Some(ALL));
            driver.crash_at = Some((at, after));
            scenario(&mut driver);
            // A create that was performed before the crash is adopted afterwards, so each hook is written once per operation.
            for name in ["vanishing", "before", "after"] {
                let created =
                    driver.log.iter().filter(|line| **line == format!("apply batch/Job default/{name}")).count();
                assert_eq!(created, 2, "{name}: crash at action {at}, performed: {after}: {:?}", driver.log);
            }
        }
    }
}

#[test]
fn a_requested_operation_runs_once_despite_a_crash() {
    let script = |driver: &mut Driver| {
        driver.release(&[hook("before", "PreSync", "ok"), config("a", "1")]);
        driver.sync(|_| {});
        driver.run(Millis(20_000));
        driver.restart();
        driver.run(Millis(20_000));
    };
    let mut smooth = Driver::new(None);
    script(&mut smooth);
    for at in 1..=smooth.actions {
        let mut driver = Driver::new(None);
        driver.crash_at = Some((at, true));
        script(&mut driver);
        let hooks = driver.log.iter().filter(|line| line.contains("batch/Job")).count();
        assert_eq!(hooks, 1, "crash at {at}: {:?}", driver.log);
        assert_eq!(driver.status().operation.unwrap().phase, OperationPhase::Succeeded);
        driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    }
}

#[test]
fn a_deletion_continues_after_a_crash() {
    let script = |driver: &mut Driver| {
        driver.release(&[config("a", "1"), wave(deployment("web", "web:1"), 1)]);
        driver.run(Millis(20_000));
        driver.reconciler.end(Cascade::Foreground);
        driver.run(Millis(20_000));
    };
    let mut smooth = Driver::new(Some(ALL));
    script(&mut smooth);
    for at in 1..=smooth.actions {
        let mut driver = Driver::new(Some(ALL));
        driver.crash_at = Some((at, true));
        script(&mut driver);
        // After a restart, the agent passes the deletion to the reconciler again.
        driver.reconciler.end(Cascade::Foreground);
        driver.run(Millis(20_000));
        assert!(driver.managed().is_empty(), "crash at {at}");
        assert_eq!(driver.status().end, Some(windlass_engine::DeletionProgress::Done), "crash at {at}");
    }
}

#[test]
fn without_its_disk_an_agent_finds_its_objects_again() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(Millis(5_000));
    driver.disk = None;
    driver.restart();
    driver.writes();
    driver.run(Millis(5_000));
    assert!(driver.writes().is_empty(), "everything is as desired");
    let names: BTreeSet<String> =
        driver.reconciler.resume_point().inventory.iter().map(|item| item.key.name.clone()).collect();
    assert_eq!(names, BTreeSet::from(["a".to_owned(), "b".to_owned()]));
    driver.release(&[config("a", "1")]);
    driver.run(Millis(5_000));
    assert!(driver.live("ConfigMap", "b").is_none());
}

#[test]
fn hooks_from_before_a_lost_disk_are_not_reused() {
    let mut driver = Driver::new(Some(ALL));
    let bundle = |value: &str| [hook("migrate", "PreSync", "ok"), config("a", value)];
    driver.release(&bundle("1"));
    driver.run(Millis(60_000));
    let first = driver.live("Job", "migrate").map(|job| tracking::uid(job).to_owned()).unwrap();
    driver.disk = None;
    driver.restart();
    driver.run(Millis(60_000));
    let kept = driver.live("Job", "migrate").map(|job| tracking::uid(job).to_owned()).unwrap();
    assert_eq!(kept, first, "nothing has changed");
    driver.release(&bundle("2"));
    driver.run(Millis(60_000));
    let second = driver.live("Job", "migrate").map(|job| tracking::uid(job).to_owned()).unwrap();
    assert_ne!(second, first, "a new revision must create a new hook");
}

/// Simulates a lost disk: restarts the agent with only the hub's last status report.
fn forget(driver: &mut Driver) {
    forget_under(driver, ApplicationRules::default());
}

fn forget_under(driver: &mut Driver, rules: ApplicationRules) {
    let status = driver.status();
    let last = LastReportedStatus { applied: status.applied, operation: status.operation, ..Default::default() };
    driver.disk = None;
    driver.restart();
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..rules });
}

fn uid_of(driver: &Driver, name: &str) -> String {
    driver.live("Job", name).map(|job| tracking::uid(job).to_owned()).unwrap()
}

#[test]
fn a_finished_operation_is_not_repeated_after_a_lost_disk() {
    let mut driver = Driver::new(Some(Automated { prune: true, self_heal: false, allow_empty: false }));
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    driver.run(Millis(60_000));
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.patch(&key, &serde_json::json!({"data": {"value": "by hand"}}), "kubectl").unwrap();
    driver.run(Millis(5_000));
    let job = uid_of(&driver, "migrate");
    forget(&mut driver);
    driver.writes();
    driver.run(Millis(60_000));
    assert!(driver.writes().is_empty(), "no new operation was requested");
    assert_eq!(uid_of(&driver, "migrate"), job);
    assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
}

#[test]
fn a_running_operation_continues_after_a_lost_disk() {
    for automated in [None, Some(ALL)] {
        let mut driver = Driver::new(automated);
        driver.cluster.delays.job = Millis(30_000);
        driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
        if automated.is_none() {
            driver.sync(|_| {});
        }
        driver.run(Millis(10_000));
        let job = uid_of(&driver, "migrate");
        forget(&mut driver);
        driver.run(Millis(60_000));
        assert_eq!((uid_of(&driver, "migrate"), driver.phase().0), (job, OperationPhase::Succeeded));
    }
}

#[test]
fn a_recovered_operation_does_not_apply_newer_manifests() {
    let mut driver = Driver::new(None);
    driver.cluster.delays.job = Millis(30_000);
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1"), config("b", "1")]);
    driver.sync(|operation| operation.prune = true);
    driver.run(Millis(10_000));
    driver.release(&[config("a", "2")]);
    driver.run(Millis(1_000));
    forget(&mut driver);
    driver.run(Millis(60_000));
    assert!(driver.live("ConfigMap", "a").is_none());
    let (phase, message) = driver.phase();
    assert_eq!(phase, OperationPhase::Error);
    assert!(message.contains("sync again"), "{message}");
}

#[test]
fn a_confirmation_from_before_a_lost_disk_prunes_nothing() {
    let approved = || ApplicationRules { deletion_approved: Some(Millis(1_000)), ..ApplicationRules::default() };
    let mut driver = Driver::new(None);
    let precious = annotated(config("precious", "1"), OPTIONS_ANNOTATION, "Prune=confirm");
    driver.release(&[precious, config("kept", "1")]);
    driver.sync(|_| {});
    driver.run(Millis(60_000));
    driver.reconciler.handle_rules(approved());
    driver.release(&[config("kept", "1")]);
    driver.sync(|operation| operation.prune = true);
    driver.run(Millis(60_000));
    assert_eq!(driver.phase().0, OperationPhase::Running);
    forget_under(&mut driver, approved());
    driver.run(Millis(60_000));
    assert!(driver.live("ConfigMap", "precious").is_some());
    assert_eq!(driver.phase().0, OperationPhase::Running);
}

#[test]
fn the_results_of_the_last_sync_outlive_the_process() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(Millis(60_000));
    driver.restart();
    driver.run(Millis(60_000));
    assert_eq!(driver.status().sync_result.iter().map(|it| &it.message).collect::<Vec<_>>(), ["configmap/a created"]);
}
