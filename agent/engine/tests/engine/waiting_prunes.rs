//! Tests of the prunes that a sync leaves out, and of the ways in which their wait ends.

use serde_json::Value;
use windlass_engine::FailureReason;
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::APPROVE_PRUNE_OPTION,
    status::{OperationPhase, SyncStatus, blocker::Reason, conditions},
};
use windlass_protocol::{
    message::{Automated, RetryPolicy},
    rules::ApplicationRules,
};

use crate::{driver::*, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const HOUR: Millis = Millis(3_600_000);

pub(crate) fn synced(automated: Automated, manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(Some(automated));
    driver.release(manifests);
    driver.run(MINUTE);
    driver.writes();
    driver
}

/// Returns the names of the deleted objects. Self-heal can repeat a request before the watch shows the first one.
pub(crate) fn deletions(driver: &mut Driver) -> Vec<String> {
    let name = |line: &String| Some(line.strip_prefix("delete ")?.rsplit('/').next()?.to_owned());
    let mut names: Vec<String> = driver.writes().iter().filter_map(name).collect();
    names.dedup();
    names
}

fn messages(driver: &Driver, kind: &str) -> Vec<String> {
    driver.status().conditions().into_iter().filter(|it| it.kind == kind).map(|it| it.message).collect()
}

pub(crate) fn key(kind: &str, name: &str) -> ResourceKey {
    ResourceKey { group: String::new(), kind: kind.into(), namespace: "default".into(), name: name.into() }
}

pub(crate) fn approve(driver: &mut Driver, resources: Vec<ResourceKey>) {
    driver.assignment.policy.prune_approval = driver.assignment.released.as_ref().map(|it| it.digest.to_string());
    driver.sync(|operation| {
        (operation.prune, operation.resources) = (true, resources);
        operation.sync_options.push(APPROVE_PRUNE_OPTION.to_owned());
    });
    driver.run(MINUTE);
}

pub(crate) fn configs(prefix: &str, count: usize) -> Vec<Value> {
    (0..count).map(|number| config(&format!("{prefix}{number}"), "1")).collect()
}

#[test]
fn a_blocked_prune_fails_nothing_and_happens_when_its_cause_has_ended() {
    for self_heal in [false, true] {
        let mut driver = synced(Automated { self_heal, ..ALL }, &[config("a", "1"), config("old", "1")]);
        driver.refuses = Some(("old", FailureReason::Blocked));
        driver.release(&[config("a", "2"), hook("done", "PostSync", "ok")]);
        driver.run(Millis(120_000));
        assert_eq!(driver.phase().0, OperationPhase::Succeeded);
        assert!(driver.live("Job", "done").is_some());
        assert_eq!(messages(&driver, conditions::PRUNE_BLOCKED).len(), 1);
        let sequence = driver.reconciler.resume_point().sequence;
        driver.run(HOUR);
        assert_eq!(driver.reconciler.resume_point().sequence, sequence, "no operation repeats the prune");
        driver.restart();
        driver.run(MINUTE);
        assert_eq!(Vec::from_iter(driver.reconciler.blocked_prunes().map(|(key, _)| key)), [&key("ConfigMap", "old")]);
        driver.refuses = None;
        driver.reconciler.unblock_prune(&key("ConfigMap", "old"));
        driver.run(MINUTE);
        assert!(driver.live("ConfigMap", "old").is_none());
        assert_eq!((driver.status().sync, driver.status().conditions()), (SyncStatus::Synced, Vec::new()));
    }
}

#[test]
fn an_unapproved_prune_prints_its_command_until_git_has_the_resource_again() {
    let mut driver = synced(ALL, &[config("a", "1"), config("old", "1")]);
    driver.refuses = Some(("old", FailureReason::Unapproved));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    let shown = messages(&driver, conditions::PRUNE_BLOCKED).join("");
    assert!(shown.contains("`windlass app sync argocd/shop --prune --approve-prune`"), "{shown}");
    driver.sync(|operation| (operation.prune, operation.dry_run) = (true, true));
    driver.run(MINUTE);
    let tried = format!("{:?}", driver.status().sync_result);
    assert!(tried.contains("not pruned"), "{tried}");
    driver.release(&[config("a", "2"), config("old", "1")]);
    driver.run(MINUTE);
    assert_eq!(driver.status().conditions(), []);
}

#[test]
fn a_delayed_prune_does_not_delay_its_sync() {
    let mut driver = synced(Automated { self_heal: false, ..ALL }, &[config("a", "1"), config("old", "1")]);
    driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "2")]);
    driver.run(Millis(1_000));
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    driver.run(HOUR);
    assert_eq!(driver.writes(), ["apply ConfigMap default/a"]);
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), ["old"]);
}

#[test]
fn a_claim_that_waits_for_a_repair_delays_no_sync() {
    let kept = configs("kept", 3);
    let mut driver = synced(ALL, &[kept.clone(), vec![claim("data", "1Gi")]].concat());
    let rules = ApplicationRules { has_pending_prune: true, awaits_repair: true, ..ApplicationRules::default() };
    driver.reconciler.handle_rules(rules);
    driver.release(&kept);
    driver.run(Millis(2_000));
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    driver.sync(|operation| operation.prune = true);
    driver.run(Millis(2_000));
    assert_eq!((driver.phase().0, deletions(&mut driver).len()), (OperationPhase::Succeeded, 0));
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), ["data"]);
}

#[test]
fn an_approval_ends_the_wait_of_data_only_if_it_names_the_resource() {
    let kept = configs("kept", 3);
    let mut driver = synced(ALL, &[kept.clone(), vec![config("old", "1"), claim("data", "1Gi")]].concat());
    let rules = ApplicationRules { has_pending_prune: true, has_delayed_prune: true, ..ApplicationRules::default() };
    driver.reconciler.handle_rules(rules);
    driver.release(&kept);
    driver.run(MINUTE);
    assert!(deletions(&mut driver).is_empty());
    approve(&mut driver, Vec::new());
    assert_eq!(deletions(&mut driver), ["old"]);
    approve(&mut driver, vec![key("PersistentVolumeClaim", "data")]);
    assert_eq!(deletions(&mut driver), ["data"]);
}

#[test]
fn the_message_of_a_sync_stays_the_same_while_several_prunes_wait() {
    let kept = configs("kept", 3);
    let mut driver =
        synced(ALL, &[kept.clone(), vec![claim("one", "1Gi"), claim("two", "1Gi"), claim("three", "1Gi")]].concat());
    driver.reconciler.handle_rules(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
    driver.release(&kept);
    driver.run(Millis(2_000));
    let first = driver.phase();
    assert!(first.1.contains("may have moved"), "{first:?}");
    for _ in 0..80 {
        driver.run(Millis(250));
        assert_eq!(driver.phase(), first);
    }
}

fn deployments(count: usize) -> Vec<Value> {
    (0..count).map(|number| deployment(&format!("new{number}"), "ok:1")).collect()
}

#[test]
fn a_rename_needs_no_approval_even_if_its_prunes_wait() {
    for is_delayed in [false, true] {
        let mut driver = synced(ALL, &configs("old", 7));
        driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: is_delayed, ..Default::default() });
        driver.release(&configs("new", 6));
        driver.run(MINUTE);
        driver.restart();
        driver.run(MINUTE);
        assert_eq!(deletions(&mut driver).len(), 7, "{is_delayed}");
        assert_eq!(driver.status().conditions(), []);
    }
}

#[test]
fn a_large_prune_needs_an_approval_that_stops_no_later_prune() {
    let mut driver = synced(ALL, &configs("old", 7));
    driver.release(&deployments(7));
    driver.run(MINUTE);
    driver.restart();
    driver.run(HOUR);
    assert!(deletions(&mut driver).is_empty());
    assert_eq!(messages(&driver, conditions::SYNC_ERROR).len(), 1);
    let digest = driver.release(&deployments(6));
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), ["new6"]);
    driver.assignment.policy.prune_approval = Some(digest.to_string());
    driver.assign();
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver).len(), 7);
}

#[test]
fn approving_one_resource_does_not_approve_the_rest_of_a_large_prune() {
    let mut driver = synced(ALL, &configs("old", 7));
    driver.release(&configs("old", 1));
    driver.run(MINUTE);
    approve(&mut driver, vec![key("ConfigMap", "old1")]);
    driver.sync(|_| {});
    driver.run(HOUR);
    assert_eq!(deletions(&mut driver), ["old1"]);
    approve(&mut driver, Vec::new());
    assert_eq!(deletions(&mut driver).len(), 5);
}

#[test]
fn replaced_generated_resources_need_no_approval() {
    let generated = |hash: &str| Vec::from_iter((0..7).map(|number| config(&format!("map{number}-{hash}"), "1")));
    let mut driver = synced(ALL, &generated("5k8hd2b6fm"));
    driver.release(&generated("t7c94gmk2d"));
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver).len(), 7);
}

#[test]
fn a_claim_needs_an_approval_if_most_of_a_small_application_would_go() {
    let mut driver = synced(ALL, &[claim("data", "1Gi"), config("a", "1"), config("b", "1")]);
    driver.release(&[config("a", "1")]);
    driver.run(HOUR);
    assert!(deletions(&mut driver).is_empty());
    approve(&mut driver, Vec::new());
    driver.run(HOUR);
    assert_eq!(deletions(&mut driver), ["b"]);
    let command = driver.status().blockers[0].command.clone().unwrap();
    assert!(command.ends_with("--approve-prune --resource :PersistentVolumeClaim:default/data"), "{command}");
    approve(&mut driver, vec![key("PersistentVolumeClaim", "data")]);
    assert_eq!(deletions(&mut driver), ["data"]);
}

#[test]
fn one_command_names_more_resources_than_a_blocker_lists() {
    let claims = Vec::from_iter((0..30).map(|number| claim(&format!("data{number}"), "1Gi")));
    let mut driver = synced(ALL, &[claims, configs("kept", 1)].concat());
    driver.release(&configs("kept", 1));
    driver.run(MINUTE);
    let blocker = driver.status().blockers.remove(0);
    assert_eq!((blocker.resources.len(), blocker.command.unwrap().matches("--resource").count()), (20, 30));
}

#[test]
fn an_upgrade_releases_no_prune_that_only_the_last_release_made_wait() {
    for is_older in [false, true] {
        let mut driver = synced(ALL, &[configs("kept", 2), vec![config("old", "1")]].concat());
        driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: true, ..ApplicationRules::default() });
        driver.release(&configs("kept", 2));
        driver.run(MINUTE);
        driver.disk.as_mut().unwrap().has_kept_waiting_prunes = !is_older;
        // The wait for data now leaves out this kind, as it does Certificates.
        driver.stored_rules = Some(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
        driver.restart();
        driver.run(HOUR);
        assert_eq!(driver.live("ConfigMap", "old").is_some(), is_older);
        assert_eq!(driver.status().blockers.iter().any(|it| it.reason == Reason::KeptSinceUpgrade), is_older);
    }
}

#[test]
fn an_upgrade_releases_no_prune_that_was_waiting() {
    let mut driver = synced(ALL, &[configs("kept", 2), vec![config("old", "1")]].concat());
    driver.refuses = Some(("old", FailureReason::Blocked));
    driver.release(&configs("kept", 2));
    driver.run(MINUTE);
    let stored = driver.disk.as_mut().unwrap();
    stored.resources = Default::default();
    driver.refuses = None;
    driver.restart();
    driver.run(HOUR);
    assert_eq!(messages(&driver, conditions::PRUNE_BLOCKED).len(), 1);
    driver.release(&configs("kept", 1));
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "old").is_some() && driver.live("ConfigMap", "kept1").is_none());
    driver.sync(|operation| operation.prune = true);
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "old").is_none());
    assert_eq!(driver.status().conditions(), []);
}

#[test]
fn each_cause_is_one_blocker_whose_command_ends_it() {
    let kept = configs("kept", 6);
    let mut driver = synced(ALL, &[kept.clone(), configs("old", 2), vec![claim("data", "1Gi")]].concat());
    let rules = ApplicationRules { has_pending_prune: true, has_delayed_prune: true, ..ApplicationRules::default() };
    driver.reconciler.handle_rules(rules);
    driver.release(&kept);
    driver.run(MINUTE);
    let blockers = driver.status().blockers;
    let found = Vec::from_iter(blockers.iter().map(|it| (it.reason, it.resources.len())));
    assert_eq!(found, [(Reason::BrokenReceiver, 3), (Reason::UnknownReceiver, 1)]);
    let command = blockers[1].command.as_deref().unwrap();
    assert!(command.ends_with("--prune --approve-prune --resource :PersistentVolumeClaim:default/data"), "{command}");
    driver.run(HOUR);
    assert_eq!(driver.status().blockers, blockers, "the start of the wait stays");
    approve(&mut driver, blockers[0].resources.clone());
    assert_eq!((driver.status().sync, driver.status().blockers), (SyncStatus::Synced, Vec::new()));
}

#[test]
fn a_dry_run_shows_a_prune_that_waits() {
    let mut driver = synced(ALL, &[config("a", "1"), config("old", "1")]);
    driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver.sync(|operation| (operation.prune, operation.dry_run) = (true, true));
    driver.run(MINUTE);
    let results = driver.status().sync_result.to_vec();
    assert_eq!(results.iter().find(|it| it.name == "old").unwrap().status, "PruneSkipped");
}

#[test]
fn a_dry_run_skips_a_claim_only_if_it_waits_for_a_repair() {
    for (awaits_repair, expected) in [(false, "Pruned"), (true, "PruneSkipped")] {
        let mut driver = synced(Automated { prune: false, ..ALL }, &[config("a", "1"), claim("data", "1Gi")]);
        let rules = ApplicationRules { has_pending_prune: true, awaits_repair, ..ApplicationRules::default() };
        driver.reconciler.handle_rules(rules);
        driver.release(&[config("a", "1")]);
        driver.run(MINUTE);
        driver.sync(|operation| (operation.prune, operation.dry_run) = (true, true));
        driver.run(MINUTE);
        let results = driver.status().sync_result.to_vec();
        assert_eq!(results.iter().find(|it| it.name == "data").unwrap().status, expected);
        assert!(driver.live("PersistentVolumeClaim", "data").is_some());
    }
}

#[test]
fn a_write_that_needs_a_waiting_prune_waits_with_it() {
    let mut driver = synced(ALL, &[config("a", "1"), config("old", "1")]);
    driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: true, ..ApplicationRules::default() });
    driver.conflicts = Some(("new", "old"));
    driver.release(&[config("a", "1"), config("new", "1")]);
    driver.run(Millis(600_000));
    let (phase, message) = driver.phase();
    let code = driver.status().operation.unwrap().code;
    assert_eq!(
        (phase, code),
        (OperationPhase::Running, Some(windlass_model::status::OperationReason::BlockedPrune)),
        "{message}"
    );
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(MINUTE);
    assert_eq!((driver.phase().0, driver.status().sync), (OperationPhase::Succeeded, SyncStatus::Synced));
}

#[test]
fn the_rest_of_a_large_prune_needs_no_approval() {
    let mut driver = synced(ALL, &configs("old", 7));
    driver.release(&deployments(7));
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), [""; 0]);
    driver.release(&[deployments(7), configs("old", 6)].concat());
    driver.run(MINUTE);
    assert_eq!(deletions(&mut driver), ["old6"]);
}

#[test]
fn a_retried_sync_is_an_error() {
    let mut driver = synced(ALL, &[config("a", "1")]);
    driver.assignment.policy.retry = RetryPolicy { limit: 5, ..RetryPolicy::default() };
    driver.release(&[hook("migrate", "PreSync", "bad"), config("a", "2")]);
    driver.run(Millis(10_000));
    let blockers = driver.status().blockers;
    assert!(blockers.iter().any(|it| it.reason == Reason::SyncRetrying && it.error), "{blockers:?}");
}
