//! Tests each guard against each action by its effect on the cluster. The expectations do not use the table of `may_release`.

use serde_json::{Value, json};
use windlass_engine::{FailureReason, sync::SiteRequest};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::BY_STEP_OPTION,
    windows::{BlockedPeriod, SyncWindowSchedule},
};
use windlass_protocol::{
    dependencies::DependencyRules,
    message::Automated,
    rules::{ApplicationRules, FreezeRules, SiteRules},
};

use self::Obstacle::*;
use crate::{driver::*, job_checks};

const MINUTE: Millis = Millis(60_000);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Obstacle {
    /// The control, with which every action must have its effect.
    Nothing,
    Pause,
    Undelete,
    Observe,
    Window,
    Hold,
    LocalHold,
    Signature,
    Freeze,
    Dependency,
    Withdrawal,
}

/// Asserts that exactly the `expected` obstacles keep an attempt from having its effect.
#[track_caller]
fn check(expected: &[Obstacle], has_effect: impl Fn(Obstacle) -> bool) {
    let all = [Nothing, Pause, Undelete, Observe, Window, Hold, LocalHold, Signature, Freeze, Dependency, Withdrawal];
    let stopping: Vec<Obstacle> = all.into_iter().filter(|obstacle| !has_effect(*obstacle)).collect();
    assert_eq!(stopping, expected);
}

/// Supplies `rules` with the obstacle, which applies to the releases and requests so far.
fn impose(driver: &mut Driver, obstacle: Obstacle, mut rules: ApplicationRules) {
    let assignment = &driver.assignment;
    match obstacle {
        Nothing => {}
        Pause => rules.skip_reconcile = true,
        Undelete => rules.is_in_undelete_period = true,
        Observe => rules.observes = true,
        Window => {
            let until = driver.now.plus(Millis::from_secs(86_400));
            let closed = vec![BlockedPeriod { from: driver.now, until, by_hand: false, may_end: true }];
            rules.windows = Some(SyncWindowSchedule { closed, until, ..SyncWindowSchedule::default() });
        }
        Hold => rules.is_held = true,
        LocalHold => driver.reconciler.handle_local_hold(true),
        Signature => rules.unverified = true,
        Freeze => {
            let operation = assignment.operation.as_ref().map(|operation| operation.id).unwrap_or_default();
            rules.freeze = Some(FreezeRules { ordinal: assignment.ordinal, operation, ..FreezeRules::default() });
        }
        Dependency => {
            let blocked = "argocd/operator does not exist".to_owned();
            rules.dependencies = Some(Box::new(DependencyRules { blocked, ..DependencyRules::default() }));
        }
        Withdrawal => rules.withdrawn.push(assignment.released.as_ref().unwrap().digest),
    }
    driver.reconciler.handle_rules(rules);
}

fn run_with(driver: &mut Driver, obstacle: Obstacle) {
    impose(driver, obstacle, ApplicationRules::default());
    driver.run(MINUTE);
}

fn deployed(automated: Option<Automated>, manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(automated);
    driver.release(manifests);
    if automated.is_none() {
        driver.sync(|_| {});
    }
    driver.run(MINUTE);
    driver
}

/// Returns an Application that runs version 1, and has just been sent version 2.
fn with_update(automated: Option<Automated>) -> Driver {
    let mut driver = deployed(automated, &[config("a", "1")]);
    driver.assignment.last_good = driver.assignment.released.clone();
    driver.release(&[config("a", "2")]);
    driver
}

fn rollback_rules(driver: &Driver) -> ApplicationRules {
    let rollback_target = driver.assignment.last_good.as_ref().map(|bundle| bundle.digest);
    ApplicationRules { rollback_target, ..ApplicationRules::default() }
}

fn site_rules() -> ApplicationRules {
    ApplicationRules { site: Some(SiteRules::default()), ..ApplicationRules::default() }
}

fn has_value(driver: &Driver, value: &str) -> bool {
    driver.live("ConfigMap", "a").is_some_and(|live| live["data"]["value"] == value)
}

fn drift(driver: &mut Driver) {
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.patch(&key, &json!({"data": {"value": "drift"}}), "kubectl-edit").unwrap();
}

#[test]
fn guards_of_an_automatic_sync() {
    check(&[Pause, Undelete, Observe, Window, LocalHold, Signature, Freeze, Dependency], |obstacle| {
        let mut driver = with_update(Some(ALL));
        run_with(&mut driver, obstacle);
        has_value(&driver, "2")
    });
}

#[test]
fn guards_of_a_users_sync() {
    check(&[Pause, Observe, LocalHold, Signature, Freeze, Dependency], |obstacle| {
        let mut driver = with_update(None);
        driver.sync(|_| {});
        run_with(&mut driver, obstacle);
        has_value(&driver, "2")
    });
}

#[test]
fn guards_of_a_rollout_steps_sync() {
    check(&[Pause, Observe, Window, LocalHold, Signature, Freeze, Dependency], |obstacle| {
        let mut driver = with_update(None);
        driver.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        run_with(&mut driver, obstacle);
        has_value(&driver, "2")
    });
}

#[test]
fn guards_of_a_dry_run() {
    check(&[Pause, Observe, Signature], |obstacle| {
        let mut driver = deployed(None, &[config("a", "1")]);
        driver.release(&[config("a", "1"), config("new", "1")]);
        driver.sync(|operation| operation.dry_run = true);
        run_with(&mut driver, obstacle);
        driver.tried.iter().any(|request| request.ends_with("/new"))
    });
}

#[test]
fn guards_of_a_rollback() {
    check(&[Pause, Undelete, Observe, Window, LocalHold], |obstacle| {
        let mut driver = with_update(Some(ALL));
        driver.run(MINUTE);
        let rules = rollback_rules(&driver);
        impose(&mut driver, obstacle, rules);
        driver.release(&[config("a", "1")]);
        driver.run(MINUTE);
        has_value(&driver, "1")
    });
}

#[test]
fn guards_of_self_heal() {
    check(&[Pause, Undelete, Observe, Window], |obstacle| {
        let mut driver = deployed(Some(ALL), &[config("a", "1")]);
        drift(&mut driver);
        run_with(&mut driver, obstacle);
        has_value(&driver, "1")
    });
}

#[test]
fn guards_of_a_delayed_prune() {
    for self_heal in [false, true] {
        check(&[Pause, Undelete, Observe, Window, LocalHold, Freeze], |obstacle| {
            let mut driver = deployed(Some(Automated { self_heal, ..ALL }), &[config("a", "1"), config("old", "1")]);
            driver.refuses = Some(("old", FailureReason::Blocked));
            driver.release(&[config("a", "2")]);
            driver.run(MINUTE.plus(MINUTE));
            let old = ResourceKey::of(driver.live("ConfigMap", "old").unwrap());
            driver.refuses = None;
            driver.reconciler.unblock_prune(&old);
            run_with(&mut driver, obstacle);
            driver.live("ConfigMap", "old").is_none()
        });
    }
}

#[test]
fn guards_of_a_job_check() {
    check(&[Pause, Undelete, Observe, Hold, LocalHold, Freeze], |obstacle| {
        let mut driver = deployed(Some(ALL), &job_checks::manifests("ok:1", "ok:1"));
        let rules = job_checks::rules(&driver, "first");
        impose(&mut driver, obstacle, rules);
        driver.run(MINUTE);
        driver.cluster.iter().any(|(key, _)| key.kind == "Job")
    });
}

#[test]
fn guards_of_a_sync_at_the_site() {
    check(
        &[Pause, Undelete, Observe, Window, Hold, LocalHold, Signature, Freeze, Dependency, Withdrawal],
        |obstacle| {
            let mut driver = with_update(None);
            impose(&mut driver, obstacle, site_rules());
            let request = SiteRequest::Sync { prune: false, approve_prune: false };
            let is_accepted = driver.reconciler.handle_site_request(&request, driver.now).is_ok();
            driver.run(MINUTE);
            assert_eq!(has_value(&driver, "2"), is_accepted, "{obstacle:?}");
            is_accepted
        },
    );
}

#[test]
fn guards_of_a_confirmation_at_the_site() {
    // The signature does not refuse the confirmation, but stops the running sync.
    check(&[Pause, Undelete, Observe, Hold, LocalHold, Signature, Freeze], |obstacle| {
        let marked = annotated(config("marked", "1"), "argocd.argoproj.io/sync-options", "Prune=confirm");
        let mut driver = deployed(Some(ALL), &[config("a", "1"), marked]);
        driver.release(&[config("a", "2")]);
        driver.run(MINUTE);
        impose(&mut driver, obstacle, site_rules());
        drop(driver.reconciler.handle_site_request(&SiteRequest::ConfirmPrune, driver.now));
        driver.run(MINUTE);
        driver.live("ConfigMap", "marked").is_none()
    });
}

#[test]
fn guards_of_superseding_a_sync() {
    check(&[Pause, LocalHold, Signature, Freeze], |obstacle| {
        let mut driver = Driver::new(Some(ALL));
        driver.release(&[deployment("web", "a"), wave(config("a", "1"), 1)]);
        driver.run(Millis(100));
        driver.release(&[deployment("web", "b"), wave(config("a", "2"), 1)]);
        run_with(&mut driver, obstacle);
        // Under a local hold, only a sync that has survived can still apply its second wave.
        run_with(&mut driver, LocalHold);
        !has_value(&driver, "1")
    });
}

/// No sync could apply such a release. Without the guard, the agent would wait for it and heal nothing.
#[test]
fn an_undecryptable_release_or_rollback_leaves_the_applied_bundle_healed() {
    for next in ["3", "1"] {
        for is_decryptable in [true, false] {
            let mut driver = with_update(Some(ALL));
            driver.run(MINUTE);
            driver.reconciler.handle_rules(rollback_rules(&driver));
            let digest = driver.release(&[config("a", next)]);
            if !is_decryptable {
                driver.reconciler.handle_undecryptable(digest, Vec::new(), "no key".to_owned());
            }
            drift(&mut driver);
            driver.run(MINUTE);
            assert!(has_value(&driver, if is_decryptable { next } else { "2" }), "{next}, {is_decryptable}");
        }
    }
}
