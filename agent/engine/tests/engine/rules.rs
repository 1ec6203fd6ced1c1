//! Tests of the hub's per-Application rules: `skip-reconcile`, deletion confirmations and sync windows.

use serde_json::{Value, json};
use windlass_engine::{DeletionProgress, options::OPTIONS_ANNOTATION};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::{BY_STEP_OPTION, DELETION_APPROVED_ANNOTATION},
    status::{HealthStatus::Healthy, OperationPhase, SyncStatus::Synced},
    windows::{BlockedPeriod, SyncWindowSchedule},
};
use windlass_protocol::{message::Cascade, rules::ApplicationRules};

use super::driver::{ALL, Driver, annotated, config, deployment};

const MINUTE: Millis = Millis(60_000);

fn skipped(skip_reconcile: bool) -> ApplicationRules {
    ApplicationRules { skip_reconcile, ..ApplicationRules::default() }
}

fn approved(seconds: u64) -> ApplicationRules {
    ApplicationRules { deletion_approved: Some(Millis::from_secs(seconds)), ..ApplicationRules::default() }
}

fn edit(driver: &mut Driver, name: &str, patch: &Value) {
    let key = ResourceKey::of(driver.live("ConfigMap", name).unwrap());
    driver.cluster.patch(&key, patch, "kubectl-edit").unwrap();
}

impl Driver {
    fn say(&mut self, rules: ApplicationRules) {
        self.reconciler.handle_rules(rules);
    }
}

#[test]
fn no_new_bundle_is_applied_while_a_signature_is_unverified() {
    let unverified = |unverified: bool| ApplicationRules { unverified, ..ApplicationRules::default() };
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver.reconciler.handle_rules(unverified(true));
    driver.release(&[config("a", "2")]);
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    driver.reconciler.handle_rules(unverified(false));
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
}

#[test]
fn the_verification_of_the_next_bundle_frees_no_other_and_self_heal_continues() {
    let verified = |verified_release| ApplicationRules { verified_release, ..ApplicationRules::default() };
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver.say(verified(Some(windlass_model::ids::Digest::of(b"the next bundle"))));
    driver.release(&[config("a", "2")]);
    driver.run(MINUTE);
    edit(&mut driver, "a", &json!({"data": {"value": "drift"}}));
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    let released = driver.assignment.released.as_ref().map(|bundle| bundle.digest);
    driver.say(verified(released));
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
}

#[test]
fn a_running_sync_begins_no_wave_and_no_retry_without_its_verification() {
    let unverified = ApplicationRules { unverified: true, ..ApplicationRules::default() };
    for is_retry in [false, true] {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.retry.limit = -1;
        if is_retry {
            driver.cluster.faults.reject("ConfigMap", "later", "denied");
        }
        driver.release(&[deployment("web", "a"), annotated(config("later", "1"), "argocd.argoproj.io/sync-wave", "1")]);
        driver.run(Millis(100));
        driver.say(unverified.clone());
        driver.cluster.faults.accept("ConfigMap", "later");
        driver.run(MINUTE);
        assert!(driver.live("ConfigMap", "later").is_none());
        assert!(driver.phase().1.contains("is not verified"), "{:?}", driver.phase());

        let verified_release = Some(driver.release(&[deployment("web", "a"), config("signed", "1")]));
        driver.say(ApplicationRules { verified_release, ..ApplicationRules::default() });
        driver.run(MINUTE);
        driver.assert_state(Synced, Healthy);
        assert!(driver.live("ConfigMap", "later").is_none());
    }
}

/// Another Application may have taken over its resources in the meantime.
#[test]
fn a_deleted_application_that_can_be_restored_is_not_synced_automatically() {
    let held = |held: bool| ApplicationRules { is_in_undelete_period: held, ..ApplicationRules::default() };
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver.assignment.policy.retry.limit = -1;
    driver.cluster.faults.reject("ConfigMap", "a", "denied");
    driver.release(&[config("a", "2")]);
    driver.run(Millis(1_000));
    driver.writes();
    driver.say(held(true));
    driver.cluster.faults.accept("ConfigMap", "a");
    edit(&mut driver, "a", &json!({"data": {"value": "of its successor"}}));
    driver.run(MINUTE);
    assert_eq!((driver.writes(), driver.phase().0), (Vec::new(), OperationPhase::Failed));
    driver.say(held(false));
    driver.release(&[config("a", "3")]);
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "3");
}

#[test]
fn a_skipped_application_is_not_reconciled() {
    let mut driver = Driver::new(Some(ALL));
    driver.say(skipped(true));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    assert_eq!(driver.writes(), [""; 0], "no sync may start");

    driver.say(skipped(false));
    driver.run(MINUTE);
    driver.assert_state(Synced, Healthy);
    driver.writes();

    // Commits, drift, manual syncs and deletion all cause no writes.
    driver.say(skipped(true));
    edit(&mut driver, "a", &json!({"data": {"value": "drift"}}));
    driver.release(&[config("a", "2")]);
    driver.sync(|operation| operation.prune = true);
    driver.run(MINUTE);
    driver.reconciler.end(Cascade::Foreground);
    driver.run(MINUTE);
    assert_eq!(driver.writes(), [""; 0]);
    assert!(
        matches!(driver.status().end, Some(DeletionProgress::Failing(reason)) if reason.contains("skip-reconcile"))
    );

    driver.say(skipped(false));
    driver.run(MINUTE);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
    assert_eq!(driver.managed(), [""; 0]);
}

#[test]
fn an_operation_resumes_when_the_application_is_no_longer_skipped() {
    let mut driver = Driver::new(Some(ALL));
    let later = annotated(config("later", "1"), "argocd.argoproj.io/sync-wave", "1");
    driver.release(&[deployment("web", "a"), later]);
    driver.run(Millis(100));
    assert!(driver.live("ConfigMap", "later").is_none(), "the first wave is still in progress");
    driver.say(skipped(true));
    driver.run(MINUTE);
    assert!(driver.live("ConfigMap", "later").is_none());
    driver.say(skipped(false));
    driver.run(MINUTE);
    driver.assert_state(Synced, Healthy);
}

#[test]
fn pruning_needs_a_confirmation_newer_than_the_operation() {
    for automated in [None, Some(ALL)] {
        let mut driver = Driver::new(automated);
        let precious = annotated(config("precious", "1"), OPTIONS_ANNOTATION, "Prune=confirm");
        driver.release(&[precious, config("kept", "1"), config("plain", "1")]);
        driver.sync(|_| {});
        driver.run(MINUTE);
        driver.say(approved(1));
        driver.release(&[config("kept", "1")]);
        driver.sync(|operation| operation.prune = true);
        driver.run(MINUTE);
        assert!(driver.live("ConfigMap", "precious").is_some(), "the confirmation is older than this operation");
        let operation = driver.status().operation.unwrap();
        assert_eq!(operation.phase, OperationPhase::Running);
        assert_eq!(operation.message, "Waiting for pruning confirmation of v1/ConfigMap/precious");

        driver.say(approved(2));
        driver.run(MINUTE);
        driver.assert_state(Synced, Healthy);
        assert_eq!(driver.managed().len(), 1);
    }
}

#[test]
fn a_deletion_removes_nothing_until_it_is_confirmed() {
    for consent_of_object in [false, true] {
        let mut driver = Driver::new(Some(ALL));
        let precious = annotated(config("precious", "1"), OPTIONS_ANNOTATION, "Delete=confirm");
        driver.release(&[precious, deployment("web", "a")]);
        driver.run(MINUTE);
        driver.reconciler.end(Cascade::Background);
        driver.run(MINUTE);
        assert_eq!(driver.managed().len(), 2);
        let waits = driver.status().end;
        assert!(
            matches!(&waits, Some(DeletionProgress::Failing(text)) if text.contains("app confirm-deletion argocd/shop")),
            "{waits:?}"
        );
        if consent_of_object {
            let consent = json!({DELETION_APPROVED_ANNOTATION: "2026-01-01T00:00:00Z"});
            edit(&mut driver, "precious", &json!({"metadata": {"annotations": consent}}));
        } else {
            driver.say(approved(1));
        }
        driver.run(MINUTE);
        assert_eq!((driver.status().end, driver.managed().len()), (Some(DeletionProgress::Done), 0));
    }
}

const HOUR: Millis = Millis::from_secs(3600);

/// A sync window timetable that is closed for the next hour and then open for a day.
fn closed_for_an_hour(now: Millis, by_hand: bool, may_end: bool) -> ApplicationRules {
    let closed = vec![BlockedPeriod { from: now, until: now.plus(HOUR), by_hand, may_end }];
    let windows = Some(SyncWindowSchedule {
        closed,
        until: now.plus(Millis::from_secs(86_400)),
        ..SyncWindowSchedule::default()
    });
    ApplicationRules { windows, ..ApplicationRules::default() }
}

#[test]
fn a_closed_window_blocks_automatic_syncs() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver.writes();
    driver.say(closed_for_an_hour(driver.now, false, false));
    edit(&mut driver, "a", &json!({"data": {"value": "drift"}}));
    driver.run(MINUTE);
    driver.release(&[config("a", "2"), config("b", "2")]);
    driver.run(MINUTE);
    assert_eq!(driver.writes(), [""; 0]);
    let message = driver.status().message;
    assert!(message.starts_with("blocked by sync window until "), "{message}");

    // The window opens without a message from the hub.
    driver.run(HOUR);
    driver.assert_state(Synced, Healthy);
    assert!(driver.live("ConfigMap", "b").is_some());
}

#[test]
fn a_closed_window_blocks_rollout_steps_but_not_manual_syncs() {
    for (by_step, deployed) in [(true, false), (false, true)] {
        let mut driver = Driver::new(None);
        driver.say(closed_for_an_hour(driver.now, true, false));
        driver.release(&[config("a", "1")]);
        driver.sync(|operation| operation.sync_options.extend(by_step.then(|| BY_STEP_OPTION.to_owned())));
        driver.run(MINUTE);
        assert_eq!(driver.live("ConfigMap", "a").is_some(), deployed);
        driver.run(HOUR);
        driver.assert_state(Synced, Healthy);
    }
}

#[test]
fn a_window_treats_a_users_rollback_as_a_manual_sync() {
    for (automated, by_hand, is_by_user) in
        [Some(ALL), None].into_iter().flat_map(|it| [(it, true, true), (it, true, false), (it, false, true)])
    {
        let mut driver = Driver::new(automated);
        driver.roll_out(&[config("a", "1")]);
        driver.roll_out(&[config("a", "2")]);
        let rollback_target = driver.assignment.last_good.as_ref().map(|good| good.digest);
        let user_rollback = rollback_target.filter(|_| is_by_user);
        driver.say(ApplicationRules {
            rollback_target,
            user_rollback,
            ..closed_for_an_hour(driver.now, by_hand, false)
        });
        driver.release(&[config("a", "1")]);
        if automated.is_none() {
            driver.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
        driver.run(MINUTE);
        let expected = if by_hand && is_by_user { "1" } else { "2" };
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], expected);

        // The window still blocks self-heal and the next release.
        driver.writes();
        edit(&mut driver, "a", &json!({"data": {"value": "drift"}}));
        driver.run(MINUTE);
        driver.release(&[config("a", "3")]);
        driver.run(MINUTE);
        assert_eq!(driver.writes(), [""; 0]);
    }
}

#[test]
fn without_a_hub_a_timetable_ends_closed() {
    let mut driver = Driver::new(Some(ALL));
    let windows = Some(SyncWindowSchedule { until: driver.now.plus(HOUR), ..SyncWindowSchedule::default() });
    driver.say(ApplicationRules { windows, ..ApplicationRules::default() });
    driver.release(&[config("a", "1")]);
    driver.run(HOUR);
    driver.assert_state(Synced, Healthy);
    driver.run(MINUTE);
    driver.writes();
    driver.release(&[config("a", "2")]);
    driver.run(HOUR);
    assert_eq!(driver.writes(), [""; 0]);
    let status = driver.status();
    let pending = status.conditions().into_iter().find(|condition| condition.kind == "SyncPending");
    assert!(pending.is_some_and(|condition| condition.message.contains("no hub")), "{status:?}");
    assert_eq!((status.health, status.message.as_str()), (Healthy, ""), "a pending sync is not a health problem");
}
