//! Tests that Jobs and hooks run once for each change, and that no result is reported which the agent has not seen.

use serde_json::{Value, json};
use windlass_engine::{
    LiveChange, Propagation,
    helm::{
        ReleaseRecord,
        hooks::{self, Change},
        record::Revision,
    },
};
use windlass_formats::time::Millis;
use windlass_model::{
    helm_release::Query,
    ids::Digest,
    manifest::ResourceKey,
    resource::APPLY_ONLY_OPTION,
    status::{
        HealthStatus::{Healthy, Missing},
        OperationPhase,
        SyncStatus::{OutOfSync, Synced},
    },
};

use crate::{driver::*, lost_checkpoint::lose_checkpoint};

const LONG: Millis = Millis(600_000);
/// A time after which a new Job is still running.
const MOMENT: Millis = Millis(100);
const SEED: &str = "apply batch/Job default/seed";
const MIGRATE: &str = "apply batch/Job default/migrate";

type Event = fn(&mut Driver);

fn seed(image: &str) -> Value {
    let mut job = hook("seed", "", image);
    job["metadata"]["annotations"] = json!({});
    job["spec"]["ttlSecondsAfterFinished"] = json!(1);
    job
}

fn deployed(manifests: &[Value], duration: Millis) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(manifests);
    driver.run(duration);
    driver
}

/// Lets the cluster run without its agent, which gets no event of that time.
fn skip_events(driver: &mut Driver) {
    for _ in 0..3 {
        driver.now = driver.now.plus(LONG);
        driver.cluster.advance(driver.now);
    }
    while driver.cluster.poll_change().is_some() {}
}

fn delete(driver: &mut Driver, kind: &str, name: &str) {
    let key = ResourceKey::of(driver.live(kind, name).unwrap());
    driver.cluster.delete(&key, None, Propagation::Background).unwrap();
}

fn sync(driver: &mut Driver, option: Option<&str>) {
    driver.sync(|operation| operation.sync_options.extend(option.map(str::to_owned)));
    driver.run(LONG);
}

#[test]
fn a_commit_during_the_replacement_of_the_pod_runs_only_what_it_changes() {
    for (image, runs) in [("ok", 0), ("ok2", 1)] {
        let mut driver = deployed(&[seed("ok"), config("a", "1")], LONG);
        lose_checkpoint(&mut driver, 1, |driver| {
            driver.release(&[seed(image), config("a", "2")]);
        });
        assert_eq!(driver.count(SEED), runs);
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
        driver.assert_state(Synced, Healthy);
    }
    let mut driver = deployed(&[hook("migrate", "PreSync", "ok"), config("a", "1")], LONG);
    lose_checkpoint(&mut driver, 1, |driver| {
        driver.release(&[hook("migrate", "PreSync", "ok2"), config("a", "1")]);
    });
    assert_eq!(driver.count(MIGRATE), 1);
}

#[test]
fn a_job_that_expires_during_a_sync_is_not_created_again() {
    let driver = deployed(&[seed("ok"), wave(config("a", "1"), 1)], LONG);
    assert_eq!((driver.count(SEED), driver.phase().0), (1, OperationPhase::Succeeded));

    let driver = deployed(&[seed("bad"), wave(config("a", "1"), 1)], LONG);
    assert_eq!((driver.count(SEED), driver.phase().0), (1, OperationPhase::Failed));

    // The Job exists when the second sync is planned, and is gone after its first wave.
    let mut driver = deployed(&[seed("ok"), wave(config("a", "1"), 0)], MOMENT);
    driver.release(&[seed("ok"), wave(config("a", "2"), -1)]);
    driver.run(LONG);
    assert_eq!((driver.count(SEED), driver.phase().0), (1, OperationPhase::Succeeded));
}

#[test]
fn an_unseen_result_is_no_success_until_a_user_or_a_commit_continues() {
    let interruptions: [Event; 3] = [
        |driver| lose_checkpoint(driver, 1, skip_events),
        |driver| {
            skip_events(driver);
            driver.restart();
        },
        |driver| {
            let job = driver.live("Job", "seed").unwrap();
            let (key, uid) = (ResourceKey::of(job), job["metadata"]["uid"].as_str().unwrap().to_owned());
            skip_events(driver);
            driver.reconciler.handle_live(LiveChange::Vanished { key, uid });
        },
    ];
    let ways_out: [(Event, usize); 3] = [
        (|driver| driver.sync(|_| {}), 0),
        (|driver| _ = driver.release(&[seed("ok"), config("a", "2")]), 0),
        (|driver| driver.sync(|operation| operation.resources = vec![seed_key()]), 1),
    ];
    for interrupt in interruptions {
        for (way_out, runs) in ways_out {
            let mut driver = deployed(&[seed("ok"), config("a", "1")], MOMENT);
            driver.writes();
            interrupt(&mut driver);
            driver.run(LONG);
            driver.assert_state(OutOfSync, Missing);
            assert_eq!(driver.count(SEED), 0);
            way_out(&mut driver);
            driver.run(LONG);
            assert_eq!(driver.count(SEED), runs);
            lose_checkpoint(&mut driver, 1, |_| {});
            driver.assert_state(Synced, Healthy);
        }
    }
}

fn seed_key() -> ResourceKey {
    ResourceKey { namespace: "default".to_owned(), ..ResourceKey::of(&seed("ok")) }
}

#[test]
fn a_later_wave_does_not_follow_an_unseen_result() {
    let mut driver = deployed(&[seed("ok"), wave(config("a", "1"), 1)], MOMENT);
    assert!(driver.live("Job", "seed").is_some());
    lose_checkpoint(&mut driver, 1, skip_events);
    assert_eq!((driver.count(SEED), driver.phase().0), (0, OperationPhase::Failed));
    assert!(driver.live("ConfigMap", "a").is_none());
    sync(&mut driver, None);
    assert_eq!(driver.count(SEED), 0);
    driver.assert_state(Synced, Healthy);
}

#[test]
fn a_job_runs_again_after_its_interruption_and_in_another_namespace() {
    let mut driver = deployed(&[seed("ok")], MOMENT);
    delete(&mut driver, "Job", "seed");
    driver.run(LONG);
    assert_eq!(driver.count(SEED), 2);
    driver.assert_state(Synced, Healthy);

    driver.assignment.policy.sync_options.push("CreateNamespace=true".to_owned());
    driver.assignment.policy.parameters += 1;
    (driver.assignment.namespace, driver.assignment.ordinal) = ("other".to_owned(), driver.assignment.ordinal.next());
    driver.assign();
    driver.run(LONG);
    assert_eq!(driver.count("apply batch/Job other/seed"), 1);
}

#[test]
fn a_sync_without_hooks_leaves_a_changed_hook_due() {
    let mut driver = Driver::new(None);
    driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
    sync(&mut driver, None);
    driver.release(&[hook("migrate", "PreSync", "ok2"), config("a", "2")]);
    sync(&mut driver, Some(APPLY_ONLY_OPTION));
    assert_eq!((driver.count(MIGRATE), driver.status().sync), (1, OutOfSync));
    lose_checkpoint(&mut driver, 1, |_| {});
    assert_eq!(driver.status().sync, OutOfSync);
    sync(&mut driver, None);
    assert_eq!((driver.count(MIGRATE), driver.status().sync), (1, Synced));
}

const RECORD: &str = "windlass-release.shop";

/// Releases an upgrade of a chart with these hooks, as the agent has rendered it.
fn release_chart(driver: &mut Driver, own: &[Value]) {
    let as_helm_hook = |hook: &Value| {
        let mut hook = hook.clone();
        hook["metadata"]["annotations"] = json!({"helm.sh/hook": "pre-upgrade"});
        hook
    };
    let mut manifests = hooks::for_change(own.iter().map(as_helm_hook).collect(), Change::Upgrade);
    let record = ReleaseRecord { seed: Digest::of(b"seed"), deployed: None, pending: None };
    let revision = Revision::new(Digest::of(Value::from(own).to_string().as_bytes()), 2, true, 0);
    let hooks = record.hooks(&Query::new(["v1", "Secret", "default", RECORD]), &revision).unwrap();
    let (key, follows) = (ResourceKey::of(&hooks[0]), driver.reconciler.last_synced());
    manifests.extend(hooks.into_iter().chain([config("a", "1")]));
    let digest = driver.release(&manifests);
    driver.reconciler.handle_desired(digest, Ok(manifests));
    driver.reconciler.handle_rendered_charts(digest, follows, Vec::new(), vec![key]);
}

#[test]
fn a_retry_repeats_only_the_helm_hooks_that_have_not_completed() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry.limit = 2;
    release_chart(&mut driver, &[config("input", "1"), hook("migrate", "", "ok"), hook("verify", "", "bad")]);
    driver.run(Millis(3_000));
    assert_eq!((driver.count(MIGRATE), driver.phase().0), (1, OperationPhase::Running));
    lose_checkpoint(&mut driver, 1, |_| {});
    assert_eq!((driver.count(MIGRATE), driver.phase().0), (0, OperationPhase::Failed));
    assert_eq!(driver.count("apply batch/Job default/verify"), 2);
}

#[test]
fn a_revision_with_a_skipped_hook_stays_pending() {
    let mut driver = Driver::new(None);
    release_chart(&mut driver, &[hook("migrate", "", "ok")]);
    sync(&mut driver, None);
    release_chart(&mut driver, &[hook("migrate", "", "ok2")]);
    let is_pending =
        |driver: &Driver| ReleaseRecord::of(driver.live("Secret", RECORD).unwrap(), RECORD).unwrap().pending.is_some();
    sync(&mut driver, Some(APPLY_ONLY_OPTION));
    assert_eq!((driver.count(MIGRATE), driver.status().sync, is_pending(&driver)), (1, OutOfSync, true));
    sync(&mut driver, None);
    assert_eq!((driver.count(MIGRATE), driver.status().sync, is_pending(&driver)), (2, Synced, false));
}

#[test]
fn the_record_of_a_release_is_never_absent_for_long() {
    let mut driver = Driver::new(None);
    release_chart(&mut driver, &[hook("migrate", "", "ok")]);
    sync(&mut driver, None);
    assert!(driver.writes().iter().all(|write| !write.starts_with("delete")));
    let before = driver.live("Secret", RECORD).unwrap()["data"].clone();
    driver.reconciler.handle_local_hold(true);
    delete(&mut driver, "Secret", RECORD);
    driver.run(LONG);
    driver.reconciler.handle_local_hold(false);
    for _ in 0..2 {
        driver.run(LONG);
        assert_eq!(driver.live("Secret", RECORD).unwrap()["data"], before);
        delete(&mut driver, "Secret", RECORD);
    }
    assert_eq!(driver.count(MIGRATE), 0);
}
