//! Tests that a request does no more than its user has confirmed, and uses its own options.

use serde_json::{Value, json};
use windlass_engine::options::OPTIONS_ANNOTATION;
use windlass_formats::time::Millis;
use windlass_model::{
    confirmed_deletions::ConfirmedDeletions,
    ids::Digest,
    manifest::ResourceKey,
    status::{OperationPhase, SyncStatus, blocker::Reason},
};
use windlass_protocol::message::BundleRef;

use crate::driver::*;

const LONG: Millis = Millis(600_000);

fn key(name: &str) -> ResourceKey {
    ResourceKey::from_selector(&format!(":ConfigMap:default/{name}")).unwrap()
}

fn configs(names: &str) -> Vec<Value> {
    names.split(' ').map(|name| config(name, "1")).collect()
}

fn existing(driver: &Driver) -> String {
    let found = driver.cluster.iter().filter(|(key, _)| key.kind == "ConfigMap");
    Vec::from_iter(found.map(|(key, _)| key.name.as_str())).join(" ")
}

fn deployed(mut driver: Driver, manifests: &[Value]) -> Driver {
    driver.release(manifests);
    driver.sync(|_| {});
    driver.run(LONG);
    driver
}

#[test]
fn a_sync_prunes_only_the_confirmed_resources_at_whatever_action_the_agent_crashes() {
    for (automated, crash) in [None, Some(ALL)].into_iter().flat_map(|it| (0..12).map(move |crash| (it, crash))) {
        let mut driver = deployed(Driver::new(automated), &configs("a b c d"));
        // The user has seen the removal of `c`. A later commit also removes `d`.
        driver.release(&configs("a b"));
        driver.sync(|it| (it.prune, it.confirmed_deletions) = (true, Some(ConfirmedDeletions::of(&[key("c")]))));
        driver.crash_at = Some((driver.actions + crash, crash % 2 == 0));
        driver.run(LONG);
        assert_eq!((existing(&driver).as_str(), driver.phase().0), ("a b d", OperationPhase::Succeeded), "{crash}");
        let blockers = driver.status().blockers;
        let blocker = blockers.iter().find(|it| it.resources == [key("d")]).unwrap();
        assert_eq!(blocker.reason, if automated.is_some() { Reason::Unconfirmed } else { Reason::PruneDisabled });
        assert_eq!(blocker.command.as_deref(), Some("windlass app sync argocd/shop --prune"));
        driver.sync(|it| it.prune = true);
        driver.run(LONG);
        assert_eq!(existing(&driver), "a b");
    }
}

#[test]
fn automated_sync_prunes_what_a_rollback_has_kept_only_for_the_next_revision() {
    let mut driver = deployed(Driver::new(Some(ALL)), &configs("a b"));
    let good = driver.assignment.released.clone();
    driver.release(&configs("a b c"));
    driver.run(LONG);
    driver.assignment.released.clone_from(&good);
    driver.assignment.ordinal = driver.assignment.ordinal.next();
    driver.sync(|it| (it.bundle, it.confirmed_deletions) = (good, Some(ConfirmedDeletions::default())));
    driver.run(LONG);
    driver.restart();
    driver.run(LONG);
    assert_eq!(existing(&driver), "a b c");
    driver.release(&configs("a b e"));
    driver.run(LONG);
    assert_eq!(existing(&driver), "a b e");
}

#[test]
fn a_limited_sync_gives_up_a_moved_resource_and_a_namespace_that_it_needs() {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
    let mut driver = deployed(Driver::new(None), &[configs("a b c d"), vec![namespace]].concat());
    driver.release(&configs("a b c"));
    let limit = ConfirmedDeletions::default().with_moves(&[key("d")]);
    driver.sync(|it| (it.prune, it.confirmed_deletions) = (true, Some(limit)));
    driver.run(LONG);
    assert_eq!((existing(&driver).as_str(), driver.status().sync), ("a b c d", SyncStatus::Synced));
}

#[test]
fn only_a_confirmed_resource_is_recreated() {
    let job = |image| {
        let mut job = hook("migrate", "", image);
        job["metadata"]["annotations"] = json!({OPTIONS_ANNOTATION: "Force=true"});
        job
    };
    let name = ResourceKey::from_selector("batch:Job:default/migrate").unwrap();
    for (confirmed, phase) in [(key("a"), OperationPhase::Failed), (name, OperationPhase::Succeeded)] {
        let mut driver = deployed(Driver::new(None), &[job("migrate:1")]);
        let uid = |driver: &Driver| driver.live("Job", "migrate").unwrap()["metadata"]["uid"].clone();
        let before = uid(&driver);
        driver.release(&[job("migrate:2")]);
        driver.sync(|it| it.confirmed_deletions = Some(ConfirmedDeletions::of(&[confirmed])));
        driver.run(LONG);
        assert_eq!((driver.phase().0, uid(&driver) == before), (phase, phase == OperationPhase::Failed));
    }
}

#[test]
fn the_options_of_a_request_replace_those_of_the_application() {
    let sync = |own: &str, requested: &str| {
        let mut driver = Driver::new(None);
        driver.assignment.policy.sync_options = vec![own.to_owned()];
        driver.assignment.namespace = "new".to_owned();
        driver.release(&configs("a"));
        driver.sync(|it| it.sync_options = vec![requested.to_owned()]);
        driver.run(LONG);
        driver
    };
    assert!(sync("CreateNamespace=true", "Validate=true").live("Namespace", "new").is_some());
    assert!(sync("CreateNamespace=true", "CreateNamespace=false").live("Namespace", "new").is_none());

    for (requested, keeps_entry) in [("Validate=true", false), ("Replace=false", true)] {
        let mut driver = Driver::new(None);
        driver.assignment.policy.sync_options = vec!["Replace=true".to_owned()];
        let mut driver = deployed(driver, &configs("a"));
        driver.cluster.patch(&key("a"), &json!({"data": {"entry": "of a user"}}), "operator").unwrap();
        driver.release(&[config("a", "2")]);
        driver.sync(|it| it.sync_options = vec![requested.to_owned()]);
        driver.run(LONG);
        let data = &driver.live("ConfigMap", "a").unwrap()["data"];
        assert_eq!((&data["value"], data.get("entry").is_some()), (&json!("2"), keeps_entry), "{requested}");
    }
}

#[test]
fn a_request_ends_a_sync_that_waits_for_a_wave_only_if_it_says_so() {
    for ends_running in [false, true] {
        let mut driver = deployed(Driver::new(None), &[deployment("web", "web:1")]);
        driver.release(&[deployment("web", "web:2"), config("a", "1")]);
        let broken = [deployment("web", "bad:1"), wave(config("late", "1"), 1)];
        let bundle = BundleRef::new(Digest::of(b"broken"), "broken".to_owned());
        driver.bundles.insert(bundle.digest, broken.into());
        driver.sync(|it| it.bundle = Some(bundle));
        driver.run(Millis(5_000));
        driver.sync(|it| it.ends_running = ends_running);
        driver.run(Millis(5_000));
        assert_eq!(existing(&driver), if ends_running { "a" } else { "" });
    }
}
