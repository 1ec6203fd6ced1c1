//! Tests of the cause that each deletion has, and of prunes that wait for the hub.

use windlass_engine::{DeletionProgress, Work};
use windlass_formats::time::Millis;
use windlass_model::{
    deletion_cause::{DeletionCause, DeletionOrigin, DeletionReason, StepApproval},
    status::{OperationPhase, PruneSkipReason},
};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::{ApplicationRules, ApprovedRelease},
};

use crate::{driver::*, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const OPTIONS: &str = "argocd.argoproj.io/sync-options";

fn requested(driver: &Driver) -> Vec<DeletionCause> {
    driver.works.iter().filter_map(Work::deletion_cause).cloned().collect()
}

fn shown(driver: &Driver) -> Vec<DeletionCause> {
    driver.status().sync_result.into_iter().filter_map(|result| Some(*result.deletion_cause?)).collect()
}

#[test]
fn a_prune_names_the_commit_and_only_the_approval_of_that_commit() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1"), config("c", "1")]);
    driver.run(MINUTE);
    let bundle = driver.release(&[config("a", "1"), config("b", "1")]);
    let approval = StepApproval { user: "alice".into(), rollout: "shop-2".into(), step: "production".into() };
    let approved_release = Some(Box::new(ApprovedRelease { bundle, approval: approval.clone() }));
    driver.reconciler.handle_rules(ApplicationRules { approved_release, ..ApplicationRules::default() });
    driver.run(MINUTE);
    let origin = DeletionOrigin { revision: bundle.short(), approval: Some(approval), ..DeletionOrigin::default() };
    let expected = vec![DeletionCause::new(DeletionReason::Prune, origin)];
    assert_eq!((requested(&driver), shown(&driver)), (expected.clone(), expected));
    let next = driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    assert_eq!(shown(&driver)[0].origin, DeletionOrigin { revision: next.short(), ..DeletionOrigin::default() });
}

#[test]
fn a_manual_sync_names_its_user_for_every_kind_of_deletion() {
    let cleaned = annotated(hook("once", "PostSync", "ok"), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded");
    let forced = annotated(config("forced", "1"), OPTIONS, "Replace=true,Force=true");
    let mut manifests = vec![hook("again", "PreSync", "ok"), forced, cleaned, config("old", "1")];
    let mut driver = Driver::new(None);
    for _ in 0..2 {
        driver.release(&manifests);
        driver.sync(|operation| operation.prune = true);
        driver.run(MINUTE);
        manifests.pop();
    }
    let reasons: Vec<_> = shown(&driver).iter().map(|cause| cause.reason).collect();
    assert_eq!(
        reasons,
        [DeletionReason::HookReplacement, DeletionReason::Prune, DeletionReason::Recreate, DeletionReason::HookCleanup]
    );
    assert!(requested(&driver).iter().all(|cause| cause.origin.user == "test"));
}

#[test]
fn a_refused_prune_shows_no_cause() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    driver.cluster.faults.fail_temporarily("ConfigMap", "b");
    driver.release(&[config("a", "1")]);
    driver.run(Millis(20_000));
    assert!(!requested(&driver).is_empty() && shown(&driver).is_empty());
}

#[test]
fn a_rollback_is_the_cause_of_what_it_deletes() {
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&[config("a", "1")]);
    driver.roll_out(&[config("a", "1"), config("b", "1")]);
    driver.roll_back();
    assert_eq!(requested(&driver).iter().map(|cause| cause.reason).collect::<Vec<_>>(), [DeletionReason::Rollback]);
}

#[test]
fn the_deletion_of_an_application_names_its_user_and_confirmation() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[annotated(config("a", "1"), OPTIONS, "Delete=confirm")]);
    driver.run(MINUTE);
    let (origin, at) = (DeletionOrigin { user: "bob".to_owned(), ..DeletionOrigin::default() }, Millis(7_000));
    driver.reconciler.handle_rules(ApplicationRules {
        deletion_origin: Some(Box::new(origin.clone())),
        deletion_approved: Some(at),
        ..ApplicationRules::default()
    });
    driver.reconciler.end(Cascade::Background);
    driver.run(MINUTE);
    let cause = DeletionCause::new(DeletionReason::ApplicationDeletion, origin);
    assert_eq!(requested(&driver), [DeletionCause { confirmed_at: at.rfc3339(), ..cause }]);
}

#[test]
fn a_deletion_that_continues_after_a_restart_does_not_wait_for_a_removed_sync_hook() {
    let removed = annotated(hook("once", "PreSync", "ok"), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded");
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[removed, config("a", "1")]);
    driver.run(MINUTE);
    driver.restart();
    driver.reconciler.end(Cascade::Background);
    driver.run(MINUTE);
    assert_eq!((driver.status().end, driver.managed()), (Some(DeletionProgress::Done), Vec::new()));
}

#[test]
fn data_is_pruned_only_a_while_after_the_hub_has_evaluated_the_other_applications() {
    let mut driver = Driver::new(Some(ALL)).without_large_prunes();
    driver.release(&[claim("data", "1Gi"), config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    driver.reconciler.handle_rules(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "2")]);
    driver.writes();
    driver.run(Millis(9_900));
    assert_eq!(driver.writes(), ["delete ConfigMap default/b", "apply ConfigMap default/a"]);
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(Millis(4_000));
    assert!(driver.writes().is_empty());
    driver.run(MINUTE);
    assert_eq!(driver.writes(), ["delete PersistentVolumeClaim default/data"]);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}

#[test]
fn a_prune_behind_an_unfinished_wave_names_the_pending_prune_only_while_it_lasts() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[claim("data", "1Gi"), config("a", "1")]);
    driver.run(MINUTE);
    driver.reconciler.handle_rules(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "1"), deployment("web", "bad:1")]);
    driver.run(Millis(10_000));
    let is_named = |driver: &Driver| driver.status().sync_result.iter().any(|it| it.message.contains("PrunePending"));
    assert!(is_named(&driver));
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(Millis(10_000));
    assert_eq!((driver.phase().0, requested(&driver)), (OperationPhase::Running, Vec::new()));
    assert!(!is_named(&driver));
}

#[test]
fn an_automated_sync_finishes_without_a_prune_that_waits_long_and_prunes_later() {
    for self_heal in [false, true] {
        let mut driver = Driver::new(Some(Automated { self_heal, ..ALL }));
        driver.release(&[claim("data", "1Gi"), config("a", "1")]);
        driver.run(MINUTE);
        driver.reconciler.handle_rules(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
        driver.release(&[config("a", "2")]);
        driver.writes();
        driver.run(Millis(600_000));
        assert_eq!(driver.phase().0, OperationPhase::Succeeded);
        assert_eq!(driver.writes(), ["apply ConfigMap default/a"]);
        driver.reconciler.handle_rules(ApplicationRules::default());
        driver.run(Millis(4_000));
        assert!(driver.writes().is_empty());
        driver.run(MINUTE);
        assert_eq!(driver.writes(), ["delete PersistentVolumeClaim default/data"]);
    }
}

#[test]
fn a_manual_sync_reports_the_data_that_it_kept_because_it_may_have_moved() {
    let mut driver = Driver::new(None);
    driver.release(&[claim("data", "1Gi"), config("a", "1")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.reconciler.handle_rules(ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "1")]);
    driver.sync(|operation| operation.prune = true);
    driver.run(Millis(600_000));
    assert_eq!((driver.phase().0, requested(&driver)), (OperationPhase::Succeeded, Vec::new()));
    let reasons: Vec<_> = driver.status().sync_result.iter().filter_map(|result| result.skip_reason).collect();
    assert_eq!(reasons, [PruneSkipReason::MayHaveMoved]);
}

#[test]
fn a_delayed_prune_names_the_commit_that_removed_the_resource() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1"), config("old", "1")]);
    driver.run(MINUTE);
    driver.reconciler.handle_rules(ApplicationRules { has_delayed_prune: true, ..ApplicationRules::default() });
    let removal = driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(MINUTE);
    driver.release(&[config("a", "2"), config("b", "1")]);
    driver.run(MINUTE);
    assert_eq!(requested(&driver), []);
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(MINUTE);
    assert_eq!(Vec::from_iter(requested(&driver).into_iter().map(|cause| cause.origin.revision)), [removal.short()]);
}
