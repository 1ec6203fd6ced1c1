//! Tests that an operation fails only on the health of resources that it changed, and only if a later task waits for
//! them.

use serde_json::{Value, json};
use windlass_engine::{GroupKind, Scope};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::message::{Automated, RetryPolicy};

use crate::driver::*;

const SECOND: Millis = Millis(1_000);
const MINUTE: Millis = Millis(60_000);

/// Returns `others` together with a Deployment that becomes Degraded.
fn with_sick_neighbour(others: &[Value]) -> Vec<Value> {
    let mut all = vec![deployment("sick", "bad:1")];
    all.extend_from_slice(others);
    all
}

#[test]
fn a_degraded_neighbour_fails_nothing_and_repeats_no_migration() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry = RetryPolicy { limit: 3, ..RetryPolicy::default() };
    let migration = || hook("migrate", "PreSync", "ok");
    driver.release(&with_sick_neighbour(&[config("a", "1"), migration()]));
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Degraded);
    driver.writes();
    driver.release(&with_sick_neighbour(&[config("a", "2"), migration()]));
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    assert_eq!(driver.count("apply batch/Job default/migrate"), 1);
}

#[test]
fn an_unchanged_degraded_resource_blocks_no_later_wave_or_hook() {
    let check = |first: Vec<Value>, second: Vec<Value>, last: &str| {
        let mut driver = Driver::new(Some(Automated { self_heal: false, ..ALL }));
        driver.release(&first);
        driver.run(Millis(90_000));
        driver.writes();
        driver.release(&second);
        driver.run(MINUTE);
        assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
        assert_eq!(driver.count(last), 1, "{:?}", driver.log);
    };
    // The Degraded resource is in an earlier wave, at which the first sync failed.
    let wave_before = |value: &str| vec![wave(deployment("sick", "bad:1"), -1), config("a", value)];
    check(wave_before("1"), wave_before("2"), "apply ConfigMap default/a");
    // It is in the same wave, followed by a PostSync hook.
    let with_hook = |value: &str| with_sick_neighbour(&[config("a", value), hook("after", "PostSync", "ok")]);
    check(with_hook("1"), with_hook("2"), "apply batch/Job default/after");
    // It has a different kind.
    let mut job = hook("sick", "", "bad");
    job["metadata"].as_object_mut().unwrap().remove("annotations");
    let other_kind = |value: &str| vec![job.clone(), wave(config("a", value), 1)];
    check(other_kind("1"), other_kind("2"), "apply ConfigMap default/a");
}

#[test]
fn a_changed_degraded_resource_also_fails_retries_and_resumed_operations() {
    for restarts in [false, true] {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.retry = RetryPolicy { limit: 2, initial: SECOND, ..RetryPolicy::default() };
        driver.release(&[deployment("web", "bad:1"), wave(config("late", "1"), 1)]);
        driver.run(Millis(20_000));
        if restarts {
            driver.restart();
        }
        driver.run(MINUTE);
        let (phase, message) = driver.phase();
        assert_eq!(phase, OperationPhase::Failed, "{message}");
        assert!(message.ends_with("(retried 2 times)."), "{message}");
        assert!(message.contains("Deployment \"web\" exceeded"), "{message}");
        assert!(driver.live("ConfigMap", "late").is_none());
    }
}

#[test]
fn the_last_wave_waits_only_for_its_hooks() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), wave(deployment("web", "bad:1"), 1)]);
    driver.run(Millis(5_000));
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), wave(hook("beside", "Sync", "ok"), 1), wave(deployment("web", "bad:1"), 1)]);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Failed, "a wave with a hook waits for the health of its resources");
}

#[test]
fn health_is_evaluated_only_after_the_wave_delay() {
    // Right after the write, the status still describes the previous spec.
    let mut driver = Driver::new(Some(ALL));
    let app = |revision: &str| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "child"},
            "spec": {"source": {"targetRevision": revision}}})
    };
    let kind = GroupKind::new("argoproj.io", "Application");
    driver.cluster.serve(kind, Scope::Namespaced, "v1alpha1");
    driver.release(&[app("bad"), wave(config("late", "1"), 1)]);
    driver.run(Millis(100));
    let key = ResourceKey::of(driver.live("Application", "child").unwrap());
    let status = |health: &str| json!({"status": {"health": {"status": health}}});
    driver.cluster.patch(&key, &status("Degraded"), "controller").unwrap();
    driver.run(Millis(5_000));
    assert_eq!(driver.phase().0, OperationPhase::Failed);
    driver.release(&[app("good"), wave(config("late", "1"), 1)]);
    driver.run(Millis(500));
    assert_eq!(driver.phase().0, OperationPhase::Running, "{:?}", driver.phase());
    driver.cluster.patch(&key, &status("Healthy"), "controller").unwrap();
    driver.run(Millis(10_000));
    assert!(driver.live("ConfigMap", "late").is_some(), "{:?}", driver.phase());
}

#[test]
fn a_renamed_application_is_pruned_after_the_new_one_is_reconciled() {
    let mut driver = Driver::new(Some(ALL));
    let app = |name: &str| {
        let source = json!({"targetRevision": "main"});
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name}, "spec": {"source": source}})
    };
    driver.cluster.serve(GroupKind::new("argoproj.io", "Application"), Scope::Namespaced, "v1alpha1");
    driver.release(&[app("old")]);
    driver.run(Millis(5_000));
    driver.release(&[app("new"), deployment("web", "bad:1")]);
    driver.run(MINUTE);
    assert!(driver.live("Application", "old").is_some(), "the new Application has not been reconciled yet");
    let key = ResourceKey::of(driver.live("Application", "new").unwrap());
    let status = json!({"status": {"sync": {"status": "Synced"}, "health": {"status": "Progressing", "message": "a claim waits"}}});
    driver.cluster.patch(&key, &status, "controller").unwrap();
    driver.run(Millis(10_000));
    assert!(driver.live("Application", "old").is_none(), "{:?}", driver.phase());
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}

#[test]
fn a_secret_whose_values_are_no_map_keeps_those_that_it_has() {
    let secret =
        |values| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": values});
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[secret(json!({"password": "a"}))]);
    driver.run(Millis(60_000));
    for values in [json!("password:b"), json!([{"password": "b"}])] {
        driver.release(&[secret(values)]);
        driver.run(Millis(600_000));
        assert!(driver.phase().1.contains("stringData of the Secret 'db' is not a map"), "{:?}", driver.phase());
        assert_eq!(driver.live("Secret", "db").unwrap()["data"]["password"], "YQ==");
    }
}

#[test]
fn a_briefly_postponed_prune_does_not_wait_for_healthy_resources() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("old", "1"), config("kept", "1")]);
    driver.run(Millis(10_000));
    driver.cluster.faults.fail_temporarily("ConfigMap", "old");
    driver.release(&[config("kept", "1"), deployment("web", "bad:1")]);
    driver.run(Millis(2_000));
    assert!(driver.live("ConfigMap", "old").is_some());
    driver.cluster.faults.accept("ConfigMap", "old");
    driver.run(Millis(10_000));
    assert!(driver.live("ConfigMap", "old").is_none(), "{:?}", driver.phase());
}

#[test]
fn a_resource_is_not_applied_if_its_ignore_expression_fails() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1")]);
    driver.sync(|_| {});
    driver.run(Millis(60_000));
    driver.writes();
    // This environment has no interpreter, so every expression fails.
    let rule = json!({"kind": "ConfigMap", "jqPathExpressions": [".data.value"]});
    driver.assignment.policy.ignore_differences = vec![windlass_formats::json::Json(rule)];
    driver.release(&[config("a", "2")]);
    driver.sync(|_| {});
    driver.run(Millis(60_000));
    assert_eq!((driver.phase().0, driver.writes()), (OperationPhase::Failed, Vec::new()));
}
