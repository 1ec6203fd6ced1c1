//! Tests each rule of `may_delete` by its effect: sets the cause, attempts a deletion, and looks at the cluster.

use serde_json::Value;
use windlass_engine::{
    DeletionProgress,
    may_delete::{ClusterFacts, RULES},
    neighbours::{Disposal, Obstacle},
    options::OPTIONS_ANNOTATION,
    resume::{Origin, PruneHold, SwapStage},
};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    resource::APPROVE_PRUNE_OPTION,
    status::{SyncStatus, blocker::Reason},
};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::{ApplicationRules, FreezeRules},
};

use crate::{driver::*, rollback::claim};

const LONG: Millis = Millis(120_000);
const CLAIM: &str = "PersistentVolumeClaim";
const FREE: ClusterFacts = ClusterFacts {
    is_data: true,
    has_unknown_receiver: false,
    is_kept_since_upgrade: false,
    neighbours: Ok(Disposal::Delete),
    foreign_contents: None,
};

/// The attempts to delete a claim. Each has more consent than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Automatic,
    Prune,
    Approve,
    ApproveByName,
}

/// Each rule, with the first attempt that prunes the claim, and whether the Application's deletion keeps it.
const EFFECTS: &[(Reason, Option<Attempt>, bool)] = &[
    (Reason::Protected, None, true),
    (Reason::PruneDisabled, Some(Attempt::Prune), false),
    (Reason::KeptAfterRestore, Some(Attempt::Prune), false),
    (Reason::MayBeTakenOver, Some(Attempt::Prune), false),
    (Reason::KeptForRollback, Some(Attempt::Prune), false),
    (Reason::KeptSinceUpgrade, Some(Attempt::Prune), true),
    (Reason::LeftByArgoCd, Some(Attempt::Prune), false),
    (Reason::RestoredData, Some(Attempt::ApproveByName), false),
    (Reason::IncompleteBundle, None, false),
    (Reason::LargePrune, Some(Attempt::ApproveByName), false),
    (Reason::ReplacedClaim, Some(Attempt::ApproveByName), false),
    (Reason::Frozen, Some(Attempt::Prune), true),
    (Reason::UnknownReceiver, Some(Attempt::ApproveByName), true),
    (Reason::BrokenReceiver, Some(Attempt::ApproveByName), false),
    (Reason::Unconfirmed, Some(Attempt::Prune), false),
    (Reason::Confirmation, None, true),
    (Reason::ReceiverLoading, None, true),
    (Reason::KeptContents, None, true),
    (Reason::ForeignContents, Some(Attempt::ApproveByName), false),
];

fn key() -> ResourceKey {
    ResourceKey { group: String::new(), kind: CLAIM.into(), namespace: "default".into(), name: "data".into() }
}

fn others() -> Vec<Value> {
    ["a", "b", "c"].map(|name| config(name, "1")).into()
}

fn deployed(automated: Option<Automated>, data: Value) -> Driver {
    let mut driver = Driver::new(automated);
    driver.release(&[others(), vec![data]].concat());
    driver.sync(|_| {});
    driver.run(LONG);
    driver
}

/// Returns an Application whose newest release lacks its claim, with the cause of one rule.
pub(crate) fn with_cause(reason: Reason) -> Driver {
    let options = match reason {
        Reason::Protected => "Prune=false,Delete=false",
        Reason::Confirmation => "Prune=confirm,Delete=confirm",
        _ => "",
    };
    let automated = Automated { prune: reason != Reason::PruneDisabled, ..ALL };
    let mut driver = deployed(Some(automated), annotated(claim("data", "1Gi"), OPTIONS_ANNOTATION, options));
    let other = NamespacedName::new("argocd", "other");
    let mut stored = driver.reconciler.resume_point();
    let mut manifests = others();
    let mut rules = ApplicationRules::default();
    let mut facts = FREE;
    match reason {
        Reason::KeptAfterRestore => _ = stored.resources.hold(PruneHold::Restore, [&key()]),
        Reason::MayBeTakenOver => stored.resources.note_origin(Origin::MayBeTakenOver, [&key()]),
        Reason::KeptForRollback => rules.keeps_data = true,
        Reason::KeptSinceUpgrade => _ = stored.resources.hold(PruneHold::Upgrade, [&key()]),
        Reason::RestoredData => _ = stored.resources.hold(PruneHold::ClusterRestore, [&key()]),
        Reason::LeftByArgoCd => {
            stored.resources.hold(PruneHold::Leftover, [&key()]);
            let unlabelled = serde_json::json!({"metadata": {"labels": null}});
            driver.cluster.patch(&key(), &unlabelled, "argocd-controller").unwrap();
        }
        Reason::LargePrune => manifests.truncate(1),
        Reason::ReplacedClaim => stored.resources.update(&key(), |it| it.swap = Some(SwapStage::Unapproved)),
        // The freeze begins while the sync waits, because it would otherwise stop the whole sync.
        Reason::UnknownReceiver | Reason::Frozen => rules.has_pending_prune = true,
        Reason::BrokenReceiver => rules.has_delayed_prune = true,
        Reason::ReceiverLoading => facts.neighbours = Err(Obstacle::Loading(other)),
        Reason::KeptContents => facts.neighbours = Err(Obstacle::KeptResource(other, key().into())),
        Reason::ForeignContents => facts.foreign_contents = Some("other claims".to_owned()),
        _ => {}
    }
    let bundle = driver.release(&manifests);
    stored.resources.update(&key(), |it| it.unconfirmed_in = (reason == Reason::Unconfirmed).then_some(bundle));
    driver.disk = Some(stored);
    driver.cluster_facts = Some(facts);
    driver.restart();
    driver.reconciler.handle_rules(rules);
    if reason == Reason::IncompleteBundle {
        let settings = [("resource.exclusions".to_owned(), "[".to_owned())].into();
        let customizations = windlass_engine::Customizations::new(&settings).into();
        driver
            .reconciler
            .handle_environment(windlass_engine::Environment { customizations, ..Default::default() }.into());
    }
    if reason == Reason::Frozen {
        driver.run(Millis(1_000));
        let freeze = FreezeRules { ordinal: driver.assignment.ordinal, ..FreezeRules::default() };
        driver.reconciler.handle_rules(ApplicationRules { freeze: Some(freeze), ..ApplicationRules::default() });
    }
    driver.run(LONG);
    driver
}

fn first_successful_attempt(reason: Reason) -> Option<Attempt> {
    [Attempt::Automatic, Attempt::Prune, Attempt::Approve, Attempt::ApproveByName].into_iter().find(|attempt| {
        let mut driver = with_cause(reason);
        let approves = matches!(attempt, Attempt::Approve | Attempt::ApproveByName);
        if approves {
            driver.assignment.policy.prune_approval =
                driver.assignment.released.as_ref().map(|it| it.digest.to_string());
        }
        if *attempt != Attempt::Automatic {
            driver.sync(|operation| {
                operation.prune = true;
                if approves {
                    operation.sync_options.push(APPROVE_PRUNE_OPTION.to_owned());
                }
                if *attempt == Attempt::ApproveByName {
                    operation.resources = vec![key()];
                }
            });
        }
        driver.run(LONG);
        driver.live(CLAIM, "data").is_none()
    })
}

fn survives_deletion(reason: Reason) -> bool {
    let mut driver = with_cause(reason);
    let facts = driver.cluster_facts.as_mut().unwrap();
    facts.has_unknown_receiver = reason == Reason::UnknownReceiver;
    facts.is_kept_since_upgrade = reason == Reason::KeptSinceUpgrade;
    driver.reconciler.end(Cascade::Background);
    driver.run(LONG);
    driver.live(CLAIM, "data").is_some()
}

#[test]
fn each_rule_keeps_a_claim_until_its_override() {
    assert_eq!(first_successful_attempt(Reason::Unknown), Some(Attempt::Automatic), "without a cause");
    let found = RULES.map(|rule| (rule.reason, first_successful_attempt(rule.reason), survives_deletion(rule.reason)));
    assert_eq!(found, EFFECTS);
}

#[test]
fn an_approval_covers_no_foreign_contents_that_the_status_has_not_shown() {
    let mut driver = with_cause(Reason::LargePrune);
    driver.cluster_facts = Some(ClusterFacts { foreign_contents: Some("other claims".to_owned()), ..FREE });
    for stays in [true, false] {
        driver.sync(|operation| {
            (operation.prune, operation.resources) = (true, vec![key()]);
            operation.sync_options.push(APPROVE_PRUNE_OPTION.to_owned());
        });
        driver.run(LONG);
        let blockers = driver.status().blockers;
        let is_shown = blockers.iter().any(|it| it.reason == Reason::ForeignContents && it.resources.contains(&key()));
        assert_eq!((driver.live(CLAIM, "data").is_some(), is_shown), (stays, stays));
    }
}

#[test]
fn a_resource_of_a_rolled_back_commit_is_not_reported_as_removed_from_git() {
    for added in [config("added", "1"), claim("added", "1Gi")] {
        let mut driver = deployed(None, config("old", "1"));
        let good = driver.assignment.released.clone();
        driver.release(&[others(), vec![config("old", "2"), added]].concat());
        driver.sync(|_| {});
        driver.run(LONG);
        driver.assignment.released.clone_from(&good);
        driver.sync(|operation| operation.bundle = good);
        driver.run(LONG);
        let shown = |driver: &Driver| {
            Vec::from_iter(driver.status().blockers.iter().map(|it| (it.reason, it.command.is_some())))
        };
        assert_eq!(shown(&driver), [(Reason::StillInGit, false)]);

        driver.release(&[others(), vec![config("old", "1")]].concat());
        driver.run(LONG);
        assert_eq!(shown(&driver), [(Reason::PruneDisabled, true)], "after a revert");
    }
}

fn waiting(stays_synced: bool) -> ApplicationRules {
    ApplicationRules { has_pending_prune: true, stays_synced, ..ApplicationRules::default() }
}

#[test]
fn a_prune_that_waits_only_for_a_receiver_leaves_the_application_synced() {
    for (automated, rules, prune, expected) in [
        (Some(ALL), waiting(true), false, SyncStatus::Synced),
        (None, waiting(true), true, SyncStatus::Synced),
        (None, waiting(true), false, SyncStatus::OutOfSync),
        (Some(ALL), ApplicationRules { keeps_data: true, ..waiting(true) }, false, SyncStatus::OutOfSync),
        // An older hub would end the wait.
        (Some(ALL), waiting(false), false, SyncStatus::OutOfSync),
    ] {
        let mut driver = deployed(automated, claim("data", "1Gi"));
        driver.reconciler.handle_rules(rules);
        driver.release(&others());
        driver.sync(|operation| operation.prune = prune);
        driver.run(LONG);
        let status = driver.status();
        assert_eq!(status.sync, expected, "{automated:?} {prune}");
        assert!(status.resources.iter().any(|line| line.name == "data" && line.requires_pruning));
        assert!(status.blockers.iter().any(|it| it.reason == Reason::UnknownReceiver));
        driver.reconciler.handle_rules(waiting(true));
        driver.run(LONG);
        assert_eq!(driver.status().sync == SyncStatus::Synced, automated.is_some() || prune);
        driver.reconciler.handle_rules(ApplicationRules::default());
        driver.run(LONG);
        assert_eq!(driver.live(CLAIM, "data").is_none(), automated.is_some());
        assert_eq!(driver.status().sync == SyncStatus::Synced, automated.is_some());
    }
}

#[test]
fn a_restarted_agent_is_not_synced_before_it_has_read_a_waiting_claim() {
    let mut driver = with_cause(Reason::UnknownReceiver);
    driver.restart();
    driver.reconciler.handle_rules(waiting(true));
    driver.reconciler.handle_kinds(driver.cluster.kinds());
    for digest in driver.reconciler.missing_bundles() {
        let manifests = driver.bundles[&digest].iter().map(windlass_engine::Packed::of).collect();
        driver.reconciler.handle_packed_desired(digest, Ok(manifests));
    }
    while let Some(action) = driver.reconciler.poll_action(driver.now) {
        let outcome = driver.cluster.perform(&action.work);
        if !matches!(&outcome, windlass_engine::Outcome::Observed(found) if found.iter().any(|it| it["kind"] == CLAIM))
        {
            driver.reconciler.handle_outcome(action.id, outcome, driver.now);
        }
    }
    let status = driver.status();
    assert_eq!(Vec::from_iter(status.resources.iter().map(|line| line.status)), [SyncStatus::Synced; 3]);
    assert_eq!(status.sync, SyncStatus::Unknown);
}

#[test]
fn a_manual_sync_awaits_the_evaluation_of_a_receiver_and_then_prunes() {
    let mut driver = deployed(None, config("old", "1"));
    let rules =
        ApplicationRules { has_delayed_prune: true, is_evaluating_receiver: true, ..ApplicationRules::default() };
    driver.reconciler.handle_rules(rules);
    driver.release(&others());
    driver.sync(|operation| operation.prune = true);
    driver.run(Millis(20_000));
    assert!(driver.live("ConfigMap", "old").is_some());
    driver.reconciler.handle_rules(ApplicationRules::default());
    driver.run(LONG);
    assert!(driver.live("ConfigMap", "old").is_none());
}

#[test]
fn a_waiting_deletion_names_only_a_resource_that_still_exists() {
    let mut driver = deployed(Some(ALL), claim("data", "1Gi"));
    driver.cluster_facts = Some(ClusterFacts { has_unknown_receiver: true, ..FREE });
    driver.reconciler.end(Cascade::Background);
    for name in ["a", "b", "c", "data"] {
        driver.run(Millis(5_000));
        let Some(DeletionProgress::Failing(message)) = driver.status().end else {
            panic!("the deletion does not wait")
        };
        let named = windlass_model::older_peers::awaited_move(&message).unwrap();
        assert_eq!(named.name, name);
        driver.cluster.delete(&named, None, windlass_engine::Propagation::Background).unwrap();
    }
    driver.run(LONG);
    assert_eq!(driver.status().end, Some(DeletionProgress::Done));
}

#[test]
fn only_a_deletion_from_an_older_checkpoint_predates_the_upgrade() {
    let mut driver = with_cause(Reason::ReceiverLoading);
    driver.reconciler.end(Cascade::Background);
    driver.run(Millis(5_000));
    for is_older in [false, true] {
        driver.disk.as_mut().unwrap().deletion_follows_hub &= !is_older;
        driver.restart();
        driver.reconciler.end(Cascade::Background);
        assert_eq!(driver.reconciler.is_ending_since_upgrade(), is_older);
    }
}
