//! Tests that a rebuilt cluster gets a first sync, and that a new agent on the same cluster repeats nothing.

use serde_json::{Value, json};
use windlass_engine::{DryRun, Propagation, sim::SimulatedCluster};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::BY_STEP_OPTION,
    status::{OperationPhase, SyncStatus},
};
use windlass_protocol::{message::Automated, rules::ApplicationRules};

use crate::{
    driver::*,
    lost_checkpoint::{lose_checkpoint, lose_checkpoint_with},
};

const LONG: Millis = Millis(600_000);
const NO_SELF_HEAL: Automated = Automated { self_heal: false, ..ALL };

fn deployed(automated: Automated, manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(Some(automated));
    driver.release(manifests);
    driver.run(LONG);
    driver
}

/// Replaces the cluster with an empty one that was created now.
fn rebuild(driver: &mut Driver) {
    driver.cluster = SimulatedCluster::new(8, driver.now);
}

/// Replaces the cluster with an empty one from a disk image that is older than every sync.
fn boot_image(driver: &mut Driver) {
    driver.cluster = SimulatedCluster::new(8, Millis(0));
    driver.cluster.advance(driver.now);
}

fn expiring_job() -> Value {
    let mut job = hook("seed", "PreSync", "ok");
    job["metadata"]["annotations"] = json!({});
    job["spec"]["ttlSecondsAfterFinished"] = json!(100);
    job
}

fn vanishing_hook(image: &str) -> Value {
    annotated(hook("migrate", "PreSync", image), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded,HookFailed")
}

#[test]
fn a_rebuilt_cluster_gets_one_sync_with_its_hooks() {
    for automated in [NO_SELF_HEAL, ALL] {
        for replace in [rebuild, boot_image] {
            let mut driver = deployed(automated, &[hook("migrate", "PreSync", "ok"), config("a", "1")]);
            lose_checkpoint(&mut driver, 1, replace);
            assert!(driver.live("Job", "migrate").is_some() && driver.live("ConfigMap", "a").is_some());
            assert_eq!((driver.phase().0, driver.status().sync), (OperationPhase::Succeeded, SyncStatus::Synced));
            lose_checkpoint(&mut driver, 1, |_| {});
            assert_eq!(driver.writes(), [""; 0]);
        }
    }
}

#[test]
fn a_rebuilt_cluster_gets_the_released_bundle_and_not_the_target() {
    let mut driver = deployed(NO_SELF_HEAL, &[config("a", "1")]);
    let (released, ordinal) = (driver.assignment.released.clone(), driver.assignment.ordinal);
    driver.release(&[config("a", "2")]);
    (driver.assignment.released, driver.assignment.ordinal) = (released, ordinal);
    driver.assign();
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, boot_image);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
}

#[test]
fn a_rebuilt_cluster_runs_the_hooks_of_the_last_good_bundle_once() {
    let version = |value: &str| [hook("migrate", "PreSync", "ok"), config("a", value)];
    let migration = "apply batch/Job default/migrate";
    let mut driver = deployed(NO_SELF_HEAL, &version("1"));
    // The second version waits for a later step.
    let (released, ordinal) = (driver.assignment.released.clone(), driver.assignment.ordinal);
    driver.release(&version("2"));
    driver.assignment.last_good.clone_from(&released);
    (driver.assignment.released, driver.assignment.ordinal) = (released, ordinal);
    driver.assign();
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, rebuild);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    assert_eq!(driver.count(migration), 1);

    driver.roll_out(&version("2"));
    driver.writes();
    driver.roll_back();
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    assert_eq!(driver.count(migration), 0);
}

#[test]
fn a_sync_that_left_no_object_runs_again_only_in_a_newer_cluster() {
    for manifests in [vec![expiring_job()], vec![vanishing_hook("bad"), config("a", "1")]] {
        let mut driver = deployed(NO_SELF_HEAL, &manifests);
        assert!(driver.live("Job", "seed").is_none() && driver.live("ConfigMap", "a").is_none());
        lose_checkpoint(&mut driver, 1, |_| {});
        assert_eq!(driver.writes(), [""; 0]);
        lose_checkpoint(&mut driver, 1, rebuild);
        assert_ne!(driver.writes(), [""; 0]);
    }
}

#[test]
fn a_job_that_expires_while_no_agent_runs_is_not_repeated() {
    let mut driver = Driver::new(Some(NO_SELF_HEAL));
    driver.release(&[expiring_job()]);
    driver.run(Millis(60_000));
    assert!(driver.live("Job", "seed").is_some());
    lose_checkpoint(&mut driver, 1, |driver| {
        driver.now = driver.now.plus(LONG);
        driver.cluster.advance(driver.now);
        assert!(driver.live("Job", "seed").is_none());
    });
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_new_agent_does_not_repeat_an_application_that_has_only_hooks() {
    let mut driver = deployed(ALL, &[vanishing_hook("ok")]);
    driver.sync(|_| {});
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, |_| {});
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_new_agent_does_not_restore_resources_that_a_user_has_deleted() {
    let delete = |driver: &mut Driver, name: &str| {
        let key = ResourceKey::of(driver.live("ConfigMap", name).unwrap());
        driver.cluster.delete(&key, None, Propagation::Background).unwrap();
    };
    let mut driver = deployed(NO_SELF_HEAL, &[vanishing_hook("ok"), config("a", "1"), config("b", "1")]);
    lose_checkpoint(&mut driver, 1, |driver| delete(driver, "a"));
    assert_eq!(driver.writes(), [""; 0]);
    delete(&mut driver, "b");
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, |_| {});
    assert_eq!(driver.writes(), [""; 0]);
}

#[test]
fn a_cluster_that_a_backup_tool_has_restored_runs_no_hook() {
    let mut driver = deployed(ALL, &[vanishing_hook("ok"), config("a", "1")]);
    lose_checkpoint(&mut driver, 1, |driver| {
        let mut backup = Value::clone(driver.live("ConfigMap", "a").unwrap());
        for field in ["uid", "resourceVersion", "managedFields", "creationTimestamp"] {
            backup["metadata"].as_object_mut().unwrap().remove(field);
        }
        rebuild(driver);
        driver.cluster.apply(&backup, "velero", DryRun::No).unwrap();
    });
    assert!(driver.writes().iter().all(|write| !write.contains("Job")));
}

const MIGRATION: &str = "apply batch/Job default/migrate";

fn migrated(image: &str, value: &str) -> [Value; 2] {
    [hook("migrate", "PreSync", image), config("a", value)]
}

/// Returns an Application without automated sync, after the sync that a rollout step has requested.
fn synced_by_step(manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(None);
    driver.release(manifests);
    driver.sync(|operation| operation.sync_options = vec![BY_STEP_OPTION.to_owned()]);
    driver.run(LONG);
    driver.assignment.operation = None;
    driver.assign();
    driver
}

fn with_steps(rules: &mut ApplicationRules) {
    rules.last.as_mut().unwrap().is_synced_by_steps = true;
}

#[test]
fn a_rebuilt_cluster_repeats_the_sync_of_its_step_once() {
    let mut driver = synced_by_step(&migrated("ok", "1"));
    // The second version waits for a later step.
    let (released, ordinal) = (driver.assignment.released.clone(), driver.assignment.ordinal);
    driver.release(&migrated("ok", "2"));
    driver.assignment.last_good.clone_from(&released);
    (driver.assignment.released, driver.assignment.ordinal) = (released, ordinal);
    driver.assign();
    driver.run(LONG);
    lose_checkpoint_with(&mut driver, 1, |_| {}, with_steps);
    assert_eq!(driver.writes(), [""; 0]);
    lose_checkpoint_with(&mut driver, 1, rebuild, with_steps);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    assert_eq!(driver.count(MIGRATION), 1);

    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.delete(&key, None, Propagation::Background).unwrap();
    driver.run(LONG);
    assert!(driver.live("ConfigMap", "a").is_none(), "the first sync enables no self-heal");
}

#[test]
fn a_failed_repetition_of_a_step_does_not_start_again() {
    let mut driver = synced_by_step(&migrated("bad", "1"));
    lose_checkpoint_with(&mut driver, 1, rebuild, with_steps);
    driver.run(LONG);
    assert_ne!(driver.writes(), [""; 0]);
    driver.run(LONG);
    assert_eq!((driver.phase().0, driver.writes().len()), (OperationPhase::Failed, 0));
}

#[test]
fn a_rebuilt_cluster_starts_no_sync_that_needs_a_user() {
    let mut manual = synced_by_step(&migrated("ok", "1"));
    lose_checkpoint(&mut manual, 1, rebuild);
    assert_eq!(manual.writes(), [""; 0]);

    let mut unrequested = synced_by_step(&migrated("ok", "1"));
    unrequested.release(&migrated("ok", "2"));
    unrequested.run(LONG);
    lose_checkpoint_with(&mut unrequested, 1, rebuild, with_steps);
    assert_eq!(unrequested.writes(), [""; 0]);

    let mut paused = synced_by_step(&migrated("ok", "1"));
    lose_checkpoint_with(&mut paused, 1, rebuild, |rules| {
        with_steps(rules);
        rules.skip_reconcile = true;
    });
    assert_eq!(paused.writes(), [""; 0]);
    paused.reconciler.handle_rules(ApplicationRules::default());
    paused.run(LONG);
    assert_eq!(paused.count(MIGRATION), 1);
}
