//! Tests that Synced rests on a working watch or a fresh list, also after the cluster has been restored.

use serde_json::{Value, json};
use windlass_engine::{DryRun, GroupKind, LiveChange, sim::SimulatedCluster};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::{ResourceKey, TRACKING_ANNOTATION},
    resource::APPROVE_PRUNE_OPTION,
    status::{HealthStatus, SyncStatus, blocker::Reason},
};

use crate::{driver::*, exact_writes::deployed, lost_checkpoint::lose_checkpoint, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const CLAIM: &str = "PersistentVolumeClaim";

fn commit(driver: &mut Driver, manifests: &[Value]) {
    driver.release(manifests);
    driver.run(MINUTE);
}

fn has_blocker(driver: &Driver, reason: Reason) -> bool {
    driver.status().blockers.iter().any(|it| it.reason == reason)
}

/// Replaces the cluster, and repeats what the watches do after a restart of the API server.
fn restore(driver: &mut Driver, snapshot: SimulatedCluster) {
    driver.cluster = snapshot;
    for (_, object) in driver.cluster.iter() {
        driver.reconciler.handle_live(LiveChange::Present(object.clone()));
    }
    for (kind, _) in driver.cluster.kinds().iter() {
        driver.reconciler.handle_watch_restart(kind);
    }
    driver.run(MINUTE);
}

#[test]
fn a_kind_without_a_watch_is_listed_instead_or_else_unknown() {
    let mut driver = deployed(&[deployment("web", "web:1"), config("a", "1")]);
    let fail_watch = |driver: &mut Driver| {
        driver.reconciler.handle_watch_failure(&GroupKind::new("apps", "Deployment"), "watching is forbidden");
        driver.run(Millis(13_000));
    };
    fail_watch(&mut driver);
    fail_watch(&mut driver);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    driver.unlistable = Some("Deployment");
    fail_watch(&mut driver);
    driver.assert_state(SyncStatus::Unknown, HealthStatus::Unknown);
    assert_eq!(driver.status().blockers[0].message, "Deployment: listing is forbidden");
    driver.unlistable = None;
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert!(driver.writes().is_empty());
}

#[test]
fn a_list_that_never_returns_does_not_replace_a_watch() {
    let mut driver = deployed(&[config("a", "1")]);
    for expected in [SyncStatus::Synced, SyncStatus::Unknown] {
        driver.reconciler.handle_watch_failure(&GroupKind::new("", "ConfigMap"), "timeout");
        while driver.reconciler.poll_action(driver.now).is_some() {}
        assert_eq!(driver.status().sync, expected);
    }
}

#[test]
fn older_objects_replace_the_cache_after_a_restart_a_refresh_and_a_manual_sync() {
    let triggers: [fn(&mut Driver, SimulatedCluster); 3] = [
        restore,
        |driver, snapshot| {
            driver.cluster = snapshot;
            driver.reconciler.handle_refresh();
        },
        |driver, snapshot| {
            driver.cluster = snapshot;
            driver.sync(|_| {});
        },
    ];
    for (index, trigger) in triggers.into_iter().enumerate() {
        let mut driver = deployed(&[config("a", "old")]);
        let snapshot = driver.cluster.clone();
        commit(&mut driver, &[config("a", "new")]);
        trigger(&mut driver, snapshot);
        driver.run(MINUTE);
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "new", "{index}");
    }
}

#[test]
fn restored_resources_are_pruned_again_but_data_only_by_name() {
    let interruptions: [fn(&mut Driver); 3] = [|_| {}, Driver::restart, |driver| lose_checkpoint(driver, 1, |_| {})];
    for interrupt in interruptions {
        let kept = ["a", "b", "c"].map(|name| config(name, "1"));
        let mut driver = deployed(&[&kept[..], &[deployment("web", "web:1"), claim("data", "1Gi")]].concat());
        let snapshot = driver.cluster.clone();
        commit(&mut driver, &kept);
        assert!(driver.live(CLAIM, "data").is_none());
        interrupt(&mut driver);
        driver.run(MINUTE);
        restore(&mut driver, snapshot);
        assert!(driver.live("Deployment", "web").is_none() && has_blocker(&driver, Reason::RestoredData));
        let key = ResourceKey::of(driver.live(CLAIM, "data").unwrap());
        for named in [vec![], vec![key]] {
            driver.sync(|operation| {
                (operation.prune, operation.resources) = (true, named.clone());
                operation.sync_options.push(APPROVE_PRUNE_OPTION.to_owned());
            });
            driver.run(MINUTE);
            assert_eq!(driver.live(CLAIM, "data").is_some(), named.is_empty());
        }
    }
}

#[test]
fn data_that_was_terminating_when_the_agent_stopped_waits_after_a_restore() {
    let kept = ["a", "b", "c"].map(|name| config(name, "1"));
    let mut driver = deployed(&[&kept[..], &[claim("data", "1Gi")]].concat());
    let key = ResourceKey::of(driver.live(CLAIM, "data").unwrap());
    driver.cluster.patch(&key, &json!({"metadata": {"finalizers": ["example.com/in-use"]}}), "other").unwrap();
    let snapshot = driver.cluster.clone();
    commit(&mut driver, &kept);
    let is_terminating =
        |driver: &Driver| driver.live(CLAIM, "data").unwrap()["metadata"].get("deletionTimestamp").is_some();
    assert!(is_terminating(&driver));
    driver.cluster = snapshot;
    driver.restart();
    driver.run(MINUTE);
    assert!(!is_terminating(&driver) && has_blocker(&driver, Reason::RestoredData));
}

#[test]
fn a_resource_that_argo_cd_has_left_is_listed_and_pruned_only_by_a_user() {
    let mut driver = Driver::new(Some(ALL));
    let mut keys = Vec::new();
    for name in ["a", "old"] {
        let mut object = annotated(config(name, "1"), TRACKING_ANNOTATION, &format!("shop:/ConfigMap:default/{name}"));
        object["metadata"]["namespace"] = json!("default");
        driver.cluster.apply(&object, "argocd-controller", DryRun::No).unwrap();
        keys.push(ResourceKey::of(&object));
    }
    // The simulated list would find it, unlike the agent's list by label.
    driver.reconciler.handle_leftovers(keys);
    commit(&mut driver, &[config("a", "1")]);
    assert!(driver.reconciler.may_have_leftovers());
    lose_checkpoint(&mut driver, 1, |_| {});
    assert!(driver.status().resources.iter().any(|line| line.name == "old" && line.requires_pruning));
    assert!(has_blocker(&driver, Reason::LeftByArgoCd) && driver.status().sync == SyncStatus::Synced);
    driver.sync(|operation| operation.prune = true);
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "old").is_none());
}
