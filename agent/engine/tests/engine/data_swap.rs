//! Tests of the syncs that would replace data with an empty copy.

use serde_json::{Value, json};
use windlass_engine::{DryRun, options::OPTIONS_ANNOTATION};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::{REPLACES_ANNOTATION, ResourceKey},
    status::{OperationPhase, SyncStatus, blocker::Reason},
};
use windlass_protocol::{
    message::Automated,
    rules::{ApplicationRules, ApprovedSwap},
};

use crate::{
    driver::*,
    rollback::claim,
    waiting_prunes::{approve, configs, deletions, key, synced},
};

const MINUTE: Millis = Millis(60_000);
const CLAIM: &str = "PersistentVolumeClaim";

fn shop(data: Value) -> Vec<Value> {
    [configs("settings", 4), vec![data]].concat()
}

fn stateful_set(name: &str, templates: &[Value]) -> Value {
    let mut set = deployment(name, "ok:1");
    set["kind"] = json!("StatefulSet");
    set["spec"]["volumeClaimTemplates"] = json!(templates);
    set
}

/// Returns the resources that the approval of the swap must name.
fn awaited(driver: &Driver) -> Vec<ResourceKey> {
    driver
        .status()
        .blockers
        .into_iter()
        .filter(|it| it.reason == Reason::DataSwap)
        .flat_map(|it| it.resources)
        .collect()
}

#[test]
fn nothing_is_written_until_one_approval_names_the_old_resources() {
    let template = [claim("data", "1Gi")];
    for (old, new) in [
        (claim("old", "1Gi"), claim("new", "1Gi")),
        (stateful_set("old", &template), stateful_set("new", &template)),
        (claim("old", "1Gi"), stateful_set("new", &template)),
    ] {
        let mut driver = synced(ALL, &shop(old));
        driver.release(&[shop(new), vec![hook("migrate", "PreSync", "ok")]].concat());
        driver.run(MINUTE);
        driver.restart();
        driver.run(MINUTE);
        let named = awaited(&driver);
        assert_eq!((named.len(), driver.status().blockers.len()), (1, 1));
        approve(&mut driver, Vec::new());
        let (phase, message) = driver.phase();
        assert!(phase == OperationPhase::Failed && message.contains("--approve-prune --resource"), "{message}");
        assert_eq!(driver.writes(), [""; 0]);
        assert!(driver.status().conditions().iter().all(|it| !it.message.contains("Failed last sync")));
        approve(&mut driver, named);
        driver.run(MINUTE);
        assert!(driver.live("Job", "migrate").is_some());
        assert_eq!(deletions(&mut driver), ["old"]);
        assert_eq!((driver.status().sync, driver.status().blockers), (SyncStatus::Synced, Vec::new()));
    }
}

#[test]
fn a_workload_without_claim_templates_is_renamed_freely() {
    let mut driver = synced(ALL, &shop(stateful_set("old", &[])));
    driver.release(&shop(stateful_set("new", &[])));
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), ["old"]);
}

#[test]
fn the_old_revision_is_healed_during_the_wait_and_a_revert_ends_it() {
    let mut driver = synced(ALL, &shop(claim("old", "1Gi")));
    driver.release(&shop(claim("new", "1Gi")));
    driver.run(MINUTE);
    driver.cluster.patch(&key("ConfigMap", "settings0"), &json!({"data": {"value": "drift"}}), "kubectl").unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.writes(), ["apply ConfigMap default/settings0"]);
    driver.release(&[shop(claim("old", "1Gi")), configs("more", 1)].concat());
    driver.run(MINUTE);
    assert_eq!((driver.status().sync, driver.status().blockers), (SyncStatus::Synced, Vec::new()));
}

#[test]
fn creating_the_new_claim_to_copy_the_data_does_not_end_the_wait() {
    let mut driver = synced(ALL, &shop(claim("old", "1Gi")));
    driver.release(&shop(claim("new", "1Gi")));
    driver.run(MINUTE);
    let mut copy = claim("new", "1Gi");
    copy["metadata"]["namespace"] = json!("default");
    driver.cluster.apply(&copy, "kubectl", DryRun::No).unwrap();
    driver.restart();
    driver.run(MINUTE);
    assert_eq!((awaited(&driver), driver.writes()), (vec![key(CLAIM, "old")], Vec::new()));
}

#[test]
fn an_approved_swap_deletes_nothing_if_its_sync_fails() {
    let mut driver = synced(ALL, &shop(claim("old", "1Gi")));
    driver.release(&[shop(claim("new", "1Gi")), vec![hook("migrate", "PreSync", "bad")]].concat());
    driver.run(MINUTE);
    approve(&mut driver, vec![key(CLAIM, "old")]);
    assert_eq!(driver.phase().0, OperationPhase::Failed);
    assert!(driver.live(CLAIM, "old").is_some());
}

#[test]
fn a_claim_that_is_not_pruned_is_swapped_once_and_stops_no_later_claim() {
    for (prune, options) in [(true, "Prune=false"), (false, "")] {
        let old = annotated(claim("old", "1Gi"), OPTIONS_ANNOTATION, options);
        let retired = annotated(claim("retired", "1Gi"), OPTIONS_ANNOTATION, options);
        let mut driver = synced(Automated { prune, ..ALL }, &[shop(old.clone()), vec![retired]].concat());
        driver.release(&shop(old));
        driver.run(MINUTE);
        driver.release(&shop(claim("new", "1Gi")));
        driver.run(MINUTE);
        assert_eq!(awaited(&driver), [key(CLAIM, "old")]);
        approve(&mut driver, vec![key(CLAIM, "old")]);
        driver.release(&[shop(claim("new", "1Gi")), vec![claim("more", "1Gi")]].concat());
        driver.run(MINUTE);
        assert!(["old", "retired", "new", "more"].iter().all(|name| driver.live(CLAIM, name).is_some()));
    }
}

#[test]
fn an_application_without_automated_sync_shows_the_wait_and_syncs_after_the_approval() {
    let mut driver = Driver::new(None);
    driver.release(&shop(claim("old", "1Gi")));
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.release(&shop(claim("new", "1Gi")));
    driver.run(MINUTE);
    let named = awaited(&driver);
    approve(&mut driver, named);
    assert!(driver.live(CLAIM, "old").is_some() && driver.live(CLAIM, "new").is_none());
    driver.sync(|operation| operation.prune = true);
    driver.run(MINUTE);
    assert!(driver.live(CLAIM, "old").is_none() && driver.live(CLAIM, "new").is_some());
}

#[test]
fn a_new_namespace_waits_even_without_a_new_release() {
    let mut driver = synced(ALL, &shop(claim("data", "1Gi")));
    driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
    "other".clone_into(&mut driver.assignment.namespace);
    driver.assign();
    driver.run(MINUTE);
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!((awaited(&driver), driver.writes()), (vec![key(CLAIM, "data")], Vec::new()));
    approve(&mut driver, vec![key(CLAIM, "data")]);
    assert!(driver.cluster.iter().all(|(key, _)| key.namespace != "default"));
    assert_eq!((driver.status().sync, driver.status().blockers), (SyncStatus::Synced, Vec::new()));
}

/// Gives the agent the rules of a rollout in which a user has approved these selectors for the released bundle.
fn approve_rollout(driver: &mut Driver, selectors: &[&str]) {
    let bundles = driver.assignment.released.iter().map(|bundle| bundle.digest).collect();
    let approval = ApprovedSwap { bundles, resources: selectors.iter().map(|it| (*it).to_owned()).collect() };
    driver
        .reconciler
        .handle_rules(ApplicationRules { approved_swap: Some(Box::new(approval)), ..ApplicationRules::default() });
}

#[test]
fn the_approval_of_a_rollout_must_name_every_old_resource_for_the_released_bundle() {
    let claims = |suffix: &str| [claim(&format!("a{suffix}"), "1Gi"), claim(&format!("b{suffix}"), "1Gi")].to_vec();
    let unapproved = |driver: &Driver| driver.status().release.and_then(|release| release.unapproved_swap);
    let mut driver = synced(ALL, &[configs("settings", 6), claims("")].concat());
    approve_rollout(&mut driver, &[":PersistentVolumeClaim:a", ":PersistentVolumeClaim:b"]);
    driver.release(&[configs("settings", 6), claims("2")].concat());
    driver.run(MINUTE);
    assert_eq!(unapproved(&driver).unwrap().len(), 2);
    approve_rollout(&mut driver, &[":PersistentVolumeClaim:a", ":PersistentVolumeClaim:other/b"]);
    driver.run(MINUTE);
    assert_eq!(
        (unapproved(&driver).unwrap(), driver.writes()),
        (vec![":PersistentVolumeClaim:default/b".to_owned()], Vec::new())
    );
    approve_rollout(&mut driver, &[":PersistentVolumeClaim:a", ":PersistentVolumeClaim:default/b"]);
    driver.run(MINUTE);
    assert_eq!((deletions(&mut driver).len(), unapproved(&driver)), (2, None));
}

#[test]
fn an_annotation_on_the_new_resource_approves_only_the_swap_that_it_names() {
    for (names, is_approved) in
        [("old", true), ("other, :PersistentVolumeClaim:old", true), ("older", false), (":Secret:old", false)]
    {
        let mut driver = synced(ALL, &shop(claim("old", "1Gi")));
        driver.release(&shop(annotated(claim("new", "1Gi"), REPLACES_ANNOTATION, names)));
        driver.run(MINUTE);
        assert_eq!(
            (deletions(&mut driver) == ["old"], awaited(&driver).is_empty()),
            (is_approved, is_approved),
            "{names}"
        );
    }
}

#[test]
fn repeating_an_approval_keeps_the_data_that_a_rollback_needs() {
    let mut driver = synced(ALL, &shop(claim("old", "1Gi")));
    let rollback_target = driver.assignment.released.as_ref().map(|bundle| bundle.digest);
    driver.reconciler.handle_rules(ApplicationRules {
        rollback_target,
        keeps_data: true,
        ..ApplicationRules::default()
    });
    driver.release(&shop(claim("new", "1Gi")));
    driver.run(MINUTE);
    for _ in 0..2 {
        approve(&mut driver, vec![key(CLAIM, "old")]);
        assert!(driver.live(CLAIM, "new").is_some() && driver.live(CLAIM, "old").is_some());
    }
}
