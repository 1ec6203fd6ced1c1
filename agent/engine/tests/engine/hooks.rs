//! Tests of running hooks during newer revisions, rollbacks and terminations, and of their cleanup.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_engine::{Environment, Extension};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::APPLY_ONLY_OPTION,
    status::{Health, HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::{
    message::{BundleRef, RetryPolicy},
    retry::OperationRetry,
};

use crate::driver::*;

const SECOND: Millis = Millis(1_000);
const MINUTE: Millis = Millis(60_000);

fn policy(manifest: Value, policy: &str) -> Value {
    annotated(manifest, "argocd.argoproj.io/hook-delete-policy", policy)
}

fn uid(driver: &Driver, kind: &str, name: &str) -> Option<String> {
    Some(driver.live(kind, name)?["metadata"]["uid"].as_str()?.to_owned())
}

/// Returns a driver whose Jobs take a long time to finish.
fn slow() -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.cluster.delays.job = Millis(20_000);
    driver
}

#[test]
fn a_running_hook_ends_before_a_newer_release_is_taken() {
    for phase in ["PreSync", "Sync", "PostSync"] {
        let mut driver = slow();
        let bundle = |value: &str| [hook("migrate", phase, "ok"), config("a", value)];
        driver.release(&bundle("1"));
        driver.run(Millis(5_000));
        let first = uid(&driver, "Job", "migrate").unwrap();
        driver.release(&bundle("2"));
        driver.run(Millis(14_000));
        assert_eq!(uid(&driver, "Job", "migrate").unwrap(), first, "{phase}: interrupted");
        driver.run(MINUTE);
        assert_eq!(driver.count("apply batch/Job default/migrate"), 2, "{phase}: once for each release");
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
        assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    }
}

#[test]
fn a_sync_of_one_wave_waits_only_for_its_hook() {
    let mut paused = deployment("web", "web:1");
    paused["spec"]["paused"] = json!(true);
    for (other_wave, phase) in [(0, OperationPhase::Succeeded), (-1, OperationPhase::Running)] {
        let mut driver = slow();
        driver.assignment.namespace = "fresh".to_owned();
        driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
        driver.release(&[wave(config("a", "1"), other_wave), hook("migrate", "Sync", "ok"), paused.clone()]);
        driver.run(Millis(10_000));
        assert_eq!(driver.phase().0, OperationPhase::Running, "the hook has not finished");
        driver.run(MINUTE);
        assert_eq!(driver.phase().0, phase, "{other_wave}: {:?}", driver.phase());
    }
}

#[test]
fn a_hook_that_runs_again_is_not_shown_as_it_was() {
    let mut driver = slow();
    for value in ["1", "2"] {
        driver.release(&[hook("migrate", "PreSync", "ok"), config("a", value)]);
        let mut runs = 0;
        for _ in 0..500 {
            driver.run(Millis(10));
            let status = driver.status();
            let is_running = status.sync_result.iter().any(|line| line.hook_phase == "Running");
            let job = status.resources.iter().find(|resource| resource.kind == "Job");
            let health = job.and_then(|job| job.health.as_ref()).map(|health| health.status);
            assert!(!is_running || health != Some(HealthStatus::Healthy), "{value}: {:?}", job);
            runs += usize::from(is_running);
        }
        assert!(runs > 100, "{runs}");
        driver.run(MINUTE);
    }
}

#[test]
fn a_fixed_hook_runs_although_nothing_else_has_changed() {
    for (phase, limit) in [("PreSync", 5), ("PostSync", 5), ("PostSync", 0)] {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.retry.limit = limit;
        driver.release(&[config("a", "1"), hook("tell", phase, "bad")]);
        driver.run(Millis(8_000));
        assert_eq!(driver.phase().0, if limit == 0 { OperationPhase::Failed } else { OperationPhase::Running });
        driver.release(&[config("a", "1"), hook("tell", phase, "ok")]);
        driver.run(MINUTE);
        assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{phase}: {:?}", driver.phase());
        let begun = driver.count("apply batch/Job default/tell");
        driver.release(&[config("a", "1"), hook("tell", phase, "other")]);
        driver.run(MINUTE);
        assert_eq!(driver.count("apply batch/Job default/tell"), begun + 1, "{phase}");
    }
}

#[test]
fn a_restart_interrupts_no_hook_for_a_newer_release() {
    for phase in ["PreSync", "Sync", "PostSync"] {
        let mut driver = slow();
        let bundle = |value: &str| [hook("migrate", phase, "ok"), deployment("web", value)];
        driver.release(&bundle("web:1"));
        driver.run(Millis(8_000));
        let first = uid(&driver, "Job", "migrate").unwrap();
        driver.release(&bundle("web:2"));
        driver.run(SECOND);
        driver.restart_slowly();
        driver.run(Millis(5_000));
        assert_eq!(uid(&driver, "Job", "migrate").unwrap(), first, "{phase}: interrupted");
        driver.run(MINUTE);
        assert_eq!(driver.count("apply batch/Job default/migrate"), 2, "{phase}: once for each release");
        assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    }
}

#[test]
fn a_hook_with_a_wrong_image_does_not_block_its_fix() {
    // With automated sync, and with manual syncs.
    for automated in [Some(ALL), None] {
        let mut driver = Driver::new(automated);
        let ask = |driver: &mut Driver| {
            if automated.is_none() {
                driver.sync(|_| {});
            }
        };
        driver.release(&[hook("migrate", "PreSync", "missing"), config("a", "1")]);
        ask(&mut driver);
        driver.run(MINUTE);
        assert_eq!(driver.phase().1, "waiting for completion of hook batch/Job/migrate, which cannot start");
        driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
        ask(&mut driver);
        driver.run(Millis(10_000));
        assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
        driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    }
}

#[test]
fn a_rollback_waits_for_no_hook() {
    let before = [config("a", "1")];
    let after = [hook("migrate", "PreSync", "ok"), config("a", "2")];
    // A Git revert or a rollout's rollback returns to the previously applied bundle.
    let mut driver = slow();
    driver.release(&before);
    driver.run(SECOND);
    driver.release(&after);
    driver.run(SECOND);
    assert!(driver.live("Job", "migrate").is_some());
    driver.release(&before);
    driver.run(SECOND);
    assert!(driver.live("Job", "migrate").is_none(), "the hook of the reverted revision is still running");
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    // A user syncs an older revision.
    let mut driver = slow();
    let older = driver.release(&[config("a", "0")]);
    driver.run(SECOND);
    driver.release(&before);
    driver.run(SECOND);
    driver.release(&after);
    driver.run(SECOND);
    driver.assignment.policy.automated = None;
    driver.sync(|operation| operation.bundle = Some(BundleRef::new(older, older.short())));
    driver.run(Millis(100));
    assert!(driver.live("Job", "migrate").is_none());
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "0");
}

#[test]
fn terminating_an_operation_deletes_its_running_hooks() {
    let run = |automated, restarts: bool| {
        let mut driver = Driver::new(automated);
        driver.cluster.delays.job = Millis(20_000);
        let done = policy(hook("done", "PreSync", "ok"), "HookSucceeded");
        driver.release(&[wave(done, -1), hook("migrate", "PreSync", "ok"), config("a", "1")]);
        driver.sync(|_| {});
        driver.run(Millis(30_000));
        assert!(driver.live("Job", "migrate").is_some());
        driver.sync(|operation| operation.terminate = true);
        if restarts {
            driver.crash_at = Some((driver.actions + 2, true));
        }
        driver.run(SECOND);
        assert_eq!(driver.phase(), (OperationPhase::Failed, "Operation terminated".to_owned()));
        assert!(driver.live("Job", "migrate").is_none(), "the hook is still running");
        assert!(driver.live("Job", "done").is_none(), "the delete policy must still apply");
        driver.run(MINUTE);
        assert!(driver.live("ConfigMap", "a").is_none(), "the terminated sync was restarted automatically");
        let result = driver.status().sync_result;
        if !restarts {
            let line = result.iter().find(|line| line.name == "migrate").unwrap();
            assert_eq!((line.hook_phase.as_str(), line.message.as_str()), ("Failed", "Terminated"));
        }
    };
    run(None, false);
    run(None, true);
    run(Some(ALL), false);
}

#[test]
fn delete_policies_apply_after_success_and_failure() {
    let left = |hooks: &[Value]| {
        let mut driver = Driver::new(Some(ALL));
        let mut all = vec![config("a", "1")];
        all.extend_from_slice(hooks);
        driver.release(&all);
        driver.run(MINUTE);
        driver.cluster.iter().filter(|(key, _)| key.name.starts_with("hook")).count()
    };
    let job = |phase: &str, image: &str, text: &str| policy(hook("hook", phase, image), text);
    assert_eq!(left(&[job("PreSync", "ok", "HookSucceeded")]), 0);
    assert_eq!(left(&[job("PreSync", "ok", "HookFailed")]), 1);
    assert_eq!(left(&[job("PostSync", "ok", "HookSucceeded,HookFailed")]), 0);
    assert_eq!(left(&[job("Sync", "bad", "HookFailed")]), 0);
    assert_eq!(left(&[job("Sync", "bad", "HookSucceeded")]), 1);
    assert_eq!(left(&[hook("hook", "PreSync", "ok")]), 1);
    // If another task fails, each hook's own result selects its policy.
    let bad = hook("bad", "PreSync", "bad");
    assert_eq!(left(&[bad.clone(), job("SyncFail", "ok", "HookSucceeded,HookFailed")]), 0);
    assert_eq!(left(&[bad.clone(), job("SyncFail", "ok", "HookSucceeded")]), 0);
    assert_eq!(left(&[bad.clone(), job("SyncFail", "bad", "HookFailed")]), 0);
    assert_eq!(left(&[bad, wave(job("PreSync", "ok", "HookSucceeded"), -1)]), 0);
    // A bare Pod with a generated name, in two phases.
    let mut nameless = job("PreSync,PostSync", "ok", "HookSucceeded");
    nameless["metadata"].as_object_mut().unwrap().remove("name");
    nameless["metadata"]["generateName"] = json!("hook-");
    assert_eq!(left(&[nameless]), 0);
    let pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "hook", "annotations": {"argocd.argoproj.io/hook": "PreSync"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "ok"}]}});
    assert_eq!(left(&[policy(pod.clone(), "HookSucceeded")]), 0);
    assert_eq!(left(&[pod]), 1);
}

#[test]
fn hook_cleanup_is_retried_after_a_rejection() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[policy(hook("hook", "PostSync", "ok"), "HookSucceeded"), config("a", "1")]);
    driver.run(Millis(2_100));
    assert!(driver.live("Job", "hook").is_some());
    driver.cluster.faults.reject("Job", "hook", "the webhook is being replaced");
    driver.run(Millis(2_000));
    assert_eq!(driver.phase().0, OperationPhase::Running, "{:?}", driver.phase());
    driver.cluster.faults.accept("Job", "hook");
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    assert!(driver.live("Job", "hook").is_none());
}

#[test]
fn a_hook_with_a_ttl_keeps_its_result() {
    for (image, expected) in [("ok", OperationPhase::Succeeded), ("bad", OperationPhase::Failed)] {
        let mut driver = Driver::new(Some(ALL));
        let mut hook = hook("migrate", "PreSync", image);
        hook["spec"]["ttlSecondsAfterFinished"] = json!(0);
        driver.release(&[hook, config("a", "1")]);
        driver.run(Millis(10_000));
        assert_eq!(driver.phase().0, expected, "{:?}", driver.phase());
        assert_eq!(driver.count("apply batch/Job default/migrate"), 1);
        assert!(driver.live("Job", "migrate").is_none(), "the hook finalizer must be removed");
    }
}

#[test]
fn a_hook_that_a_user_deletes_has_failed() {
    let mut driver = slow();
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    driver.run(SECOND);
    let key = ResourceKey::of(driver.live("Job", "migrate").unwrap());
    driver.cluster.delete(&key, None, windlass_engine::Propagation::Background).unwrap();
    driver.run(SECOND);
    let (phase, message) = driver.phase();
    assert_eq!(phase, OperationPhase::Failed);
    assert!(message.contains("hook batch/Job default/migrate was deleted before it finished"), "{message}");
    assert!(driver.live("Job", "migrate").is_none(), "the hook finalizer was not removed");
}

#[test]
fn between_retries_a_newer_release_takes_over() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry = RetryPolicy { limit: 5, initial: MINUTE, max: MINUTE, ..RetryPolicy::default() };
    driver.release(&[hook("migrate", "PreSync", "bad"), config("a", "1")]);
    driver.run(SECOND);
    assert!(driver.phase().1.ends_with("Retrying attempt #1 in 60s."), "{:?}", driver.phase());
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    driver.run(Millis(5_000));
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    // With a limit of 0 there is no retry.
    driver.assignment.policy.retry.limit = 0;
    driver.release(&[hook("migrate", "PreSync", "bad"), config("a", "2")]);
    driver.run(SECOND);
    assert_eq!(driver.phase().0, OperationPhase::Failed);
    assert_eq!(driver.status().operation.unwrap().retries, 0);
}

#[test]
fn a_git_revert_runs_hooks_and_a_rollback_does_not() {
    let before = [hook("migrate", "PreSync", "ok"), config("a", "1")];
    let after = [hook("migrate", "PreSync", "ok"), config("a", "2"), hook("test", "PostSync", "bad")];
    let migrations = |by_commit: bool| {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.retry.limit = 5;
        driver.release(&before);
        let good = driver.assignment.released.clone();
        driver.run(MINUTE);
        driver.release(&after);
        driver.run(Millis(8_000));
        assert_eq!(driver.phase().0, OperationPhase::Running, "the sync is retried");
        let begun = driver.count("apply batch/Job default/migrate");
        driver.assignment.last_good.clone_from(&good);
        if by_commit {
            driver.release(&before);
        } else {
            driver.assignment.released = good;
            driver.assignment.ordinal = driver.assignment.ordinal.next();
            driver.assign();
        }
        driver.run(MINUTE);
        assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
        driver.count("apply batch/Job default/migrate") - begun
    };
    assert_eq!((migrations(true), migrations(false)), (1, 0));
}

#[test]
fn an_operation_may_leave_hooks_out() {
    let mut driver = Driver::new(None);
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    driver.sync(|operation| operation.sync_options.push(APPLY_ONLY_OPTION.to_owned()));
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    assert!(driver.live("ConfigMap", "a").is_some() && driver.live("Job", "migrate").is_none());
}

#[test]
fn a_demanded_sync_runs_its_hooks_once_and_is_applied_only_afterwards() {
    let mut driver = slow();
    driver.assignment.policy.sync_options.push(windlass_model::resource::RESYNC_OPTION.to_owned());
    let bundle = driver.release(&[hook("migrate", "PreSync", "ok")]);
    for attempt in 1..=2 {
        driver.run(Millis(5_000));
        assert_eq!(driver.status().applied, None, "attempt {attempt}");
        driver.run(MINUTE);
        assert_eq!((driver.status().applied, driver.count("apply batch/Job default/migrate")), (Some(bundle), attempt));
        driver.assignment.policy.parameters += 1;
        driver.assign();
    }
}

#[test]
fn a_hook_without_a_health_message_reports_its_creation() {
    let mut driver = slow();
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    for (duration, phase) in [(SECOND, "Running"), (MINUTE, "Succeeded")] {
        driver.run(duration);
        let result = driver.status().sync_result.iter().find(|line| line.name == "migrate").cloned().unwrap();
        assert_eq!((result.hook_phase.as_str(), result.message.as_str()), (phase, "job.batch/migrate created"));
    }
}

/// A health check that waits until a Job is deleted.
#[derive(Debug)]
struct AwaitsDeletion;

impl Extension for AwaitsDeletion {
    fn health(&self, live: &Value) -> Option<Health> {
        let is_deleted = live["metadata"]["deletionTimestamp"].is_string();
        let status = if is_deleted { HealthStatus::Healthy } else { HealthStatus::Progressing };
        (live["kind"] == "Job").then(|| Health::new(status, ""))
    }

    fn paths(&self, _: &str, _: &Value) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }
}

#[test]
fn a_custom_health_check_can_accept_the_deletion_of_a_hook() {
    let mut driver = slow();
    let extension = Arc::new(AwaitsDeletion);
    driver.reconciler.handle_environment(Arc::new(Environment { extension, ..Environment::default() }));
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Running);
    let key = ResourceKey::of(driver.live("Job", "migrate").unwrap());
    driver.cluster.delete(&key, None, windlass_engine::Propagation::Background).unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    assert!(driver.live("Job", "migrate").is_none() && driver.live("ConfigMap", "a").is_some());
}

#[test]
fn a_retry_with_refresh_takes_a_new_revision_but_not_new_sources() {
    for (parameters, is_deployed) in [(0, true), (1, false)] {
        let mut driver = Driver::new(None);
        driver.assignment.policy.parameters = 0;
        driver.release(&[hook("migrate", "PreSync", "bad"), config("a", "1")]);
        let policy = RetryPolicy { limit: 5, initial: MINUTE, max: MINUTE, ..RetryPolicy::default() };
        driver.sync(|operation| operation.sync_options.push(OperationRetry { policy, refresh: true }.to_option()));
        driver.run(Millis(10_000));
        driver.assignment.policy.parameters = parameters;
        driver.release(&[config("b", "1")]);
        driver.run(Millis(90_000));
        assert!(driver.status().operation.unwrap().retries > 0);
        assert_eq!(driver.live("ConfigMap", "b").is_some(), is_deployed, "{:?}", driver.phase());
    }
}
