//! Tests that an agent without a checkpoint finds its own resources again, and no others.

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_engine::{DeletionProgress, DryRun};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::Epoch,
    manifest::{ResourceKey, TRACKING_ANNOTATION},
    status::{ResourceOrigin, SyncStatus},
};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::{ApplicationRules, LastReportedStatus, ReportedResources},
};

use crate::{driver::*, rollback::claim};

const LONG: Millis = Millis(600_000);
const CLAIM: &str = "PersistentVolumeClaim";

/// Restarts the agent with nothing but its last status report. `meanwhile` runs while no agent does.
pub(crate) fn lose_checkpoint(driver: &mut Driver, epoch: u64, meanwhile: impl FnOnce(&mut Driver)) {
    lose_checkpoint_with(driver, epoch, meanwhile, |_| {});
}

/// Does the same as [`lose_checkpoint`]. `edit` changes the rules that the new agent gets.
pub(crate) fn lose_checkpoint_with(
    driver: &mut Driver,
    epoch: u64,
    meanwhile: impl FnOnce(&mut Driver),
    edit: impl FnOnce(&mut ApplicationRules),
) {
    let status = driver.status();
    let resources = ReportedResources { comparison: status.comparison, ..ReportedResources::of(&status.resources) };
    let last = LastReportedStatus {
        applied: status.applied,
        target: status.target,
        operation: status.operation,
        resources,
        ..Default::default()
    };
    meanwhile(driver);
    driver.disk = None;
    driver.restart();
    driver.reconciler.handle_epoch(Epoch(epoch));
    let mut rules = ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() };
    edit(&mut rules);
    driver.reconciler.handle_rules(rules);
    driver.writes();
    driver.run(LONG);
}

fn manifest(index: usize) -> Value {
    let name = format!("object-{index}");
    match index % 3 {
        0 => config(&name, "1"),
        1 => claim(&name, "1Gi"),
        _ => deployment(&name, "web:1"),
    }
}

/// The change to one resource while the agent is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stays,
    LeavesGit,
    /// The resource leaves Git, and another Application takes it over.
    Moves,
    /// The resource leaves Git, and a user removes its tracking annotation.
    IsUntracked,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn only_own_resources_that_left_git_are_pruned(
        fates in prop::collection::vec(
            prop::sample::select(vec![Fate::Stays, Fate::LeavesGit, Fate::Moves, Fate::IsUntracked]),
            1..5,
        ),
    ) {
        let mut driver = Driver::new(Some(Automated { allow_empty: true, ..ALL })).without_large_prunes();
        driver.release(&(0..fates.len()).map(manifest).collect::<Vec<_>>());
        driver.run(LONG);
        let key_of = |driver: &Driver, index: usize| -> Option<ResourceKey> {
            let (name, kind) = (format!("object-{index}"), manifest(index)["kind"].clone());
            driver.live(kind.as_str()?, &name).map(|live| ResourceKey::of(live))
        };
        lose_checkpoint(&mut driver, 1, |driver| {
            for (index, fate) in fates.iter().enumerate() {
                let key = key_of(driver, index).unwrap();
                let tracking = match fate {
                    Fate::Stays | Fate::LeavesGit => continue,
                    Fate::Moves => json!(format!("other:{}/{}:default/{}", key.group, key.kind, key.name)),
                    Fate::IsUntracked => Value::Null,
                };
                let patch = json!({"metadata": {"annotations": {TRACKING_ANNOTATION: tracking}}});
                driver.cluster.patch(&key, &patch, "kubectl").unwrap();
            }
            let staying = (0..fates.len()).filter(|index| fates[*index] == Fate::Stays);
            driver.release(&staying.map(manifest).collect::<Vec<_>>());
        });
        for (index, fate) in fates.iter().enumerate() {
            prop_assert_eq!(key_of(&driver, index).is_none(), *fate == Fate::LeavesGit, "{:?}", driver.log);
        }
        prop_assert_eq!(driver.status().sync, SyncStatus::Synced);
    }
}

#[test]
fn a_lost_checkpoint_alone_writes_nothing_and_prunes_no_claim_that_was_kept() {
    let mut driver = Driver::new(Some(ALL));
    let mut leftover = annotated(claim("old", "1Gi"), TRACKING_ANNOTATION, "shop:/PersistentVolumeClaim:default/old");
    leftover["metadata"]["namespace"] = json!("default");
    driver.cluster.apply(&leftover, "argocd-controller", DryRun::No).unwrap();
    driver.release(&[config("a", "1")]);
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, |_| {});
    assert_eq!(driver.writes(), [""; 0]);
    assert!(driver.live(CLAIM, "old").is_some());
}

#[test]
fn a_claim_that_was_kept_after_a_restore_stays_until_a_user_prunes_it() {
    let mut driver = Driver::new(Some(ALL));
    driver.reconciler.handle_epoch(Epoch(1));
    driver.release(&[claim("orders", "1Gi"), config("a", "2")]);
    driver.run(LONG);
    driver.release(&[config("a", "1")]);
    driver.reconciler.handle_epoch(Epoch(2));
    driver.run(LONG);
    for _ in 0..2 {
        lose_checkpoint(&mut driver, 2, |_| {});
        assert!(driver.live(CLAIM, "orders").is_some());
        assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
    }
    driver.sync(|operation| operation.prune = true);
    driver.run(LONG);
    assert!(driver.live(CLAIM, "orders").is_none());
}

#[test]
fn a_hook_that_has_left_git_stays_until_its_application_is_deleted() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), hook("migrate", "PreSync", "ok")]);
    driver.run(LONG);
    driver.release(&[config("a", "2")]);
    driver.run(LONG);
    for _ in 0..2 {
        lose_checkpoint(&mut driver, 1, |_| {});
        assert_eq!(driver.writes(), [""; 0]);
        assert_eq!(driver.status().sync, SyncStatus::Synced);
    }
    assert!(driver.live("Job", "migrate").is_some());
    driver.reconciler.end(Cascade::Foreground);
    driver.run(LONG);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
    assert!(driver.live("Job", "migrate").is_none());
}

/// Restarts the agent without a checkpoint, with this report and rollback target.
fn restart_blank(driver: &mut Driver, last: Option<LastReportedStatus>, is_rolling_out: bool) {
    driver.disk = None;
    driver.restart();
    let rollback_target = driver.assignment.last_good.as_ref().map(|good| good.digest).filter(|_| is_rolling_out);
    driver.reconciler.handle_rules(ApplicationRules {
        rollback_target,
        last: last.map(Box::new),
        ..Default::default()
    });
    driver.run(LONG);
}

fn last_report(driver: &Driver) -> LastReportedStatus {
    let status = driver.reconciler.status();
    let resources = ReportedResources::of(&status.resources);
    LastReportedStatus { applied: status.applied, operation: status.operation, resources, ..Default::default() }
}

#[test]
fn a_rollback_keeps_a_resource_that_was_taken_over_before_the_checkpoint_was_lost() {
    for report in ["current", "outdated", "none"] {
        let mut driver = Driver::new(Some(ALL));
        driver.roll_out(&[config("a", "1")]);
        let mut theirs = config("theirs", "1");
        theirs["metadata"]["namespace"] = json!("default");
        driver.cluster.apply(&theirs, "kubectl-create", DryRun::No).unwrap();
        let outdated = last_report(&driver);
        driver.roll_out(&[config("a", "2"), config("theirs", "1"), config("new", "1")]);
        let last = match report {
            "current" => Some(last_report(&driver)),
            "outdated" => Some(outdated),
            _ => None,
        };
        restart_blank(&mut driver, last, true);
        driver.roll_back();
        assert_eq!(driver.live("ConfigMap", "new").is_none(), report == "current", "{report}");

        // Neither a verified revision nor a second loss ends the protection.
        driver.roll_out(&[config("a", "3")]);
        driver.assignment.last_good.clone_from(&driver.assignment.released);
        let last = last_report(&driver);
        restart_blank(&mut driver, Some(last), false);
        let kept = driver.status().resources.into_iter().find(|it| it.name == "theirs").unwrap();
        assert!(kept.requires_pruning && kept.origin == Some(ResourceOrigin::MayBeTakenOver), "{report}");
        driver.sync(|operation| operation.prune = true);
        driver.run(LONG);
        assert!(driver.live("ConfigMap", "theirs").is_none(), "{report}");
    }
}

#[test]
fn a_list_of_resources_without_a_status_finds_one_that_left_git() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), deployment("web", "web:1")]);
    driver.run(LONG);
    let resources = last_report(&driver).resources;
    driver.release(&[config("a", "1")]);
    restart_blank(&mut driver, Some(LastReportedStatus { resources, ..Default::default() }), false);
    assert!(driver.live("Deployment", "web").is_none());
}
