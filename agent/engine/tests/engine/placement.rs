//! Tests of releases that change only the destination namespace or its metadata, and of the `keeps_data` rule.

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::{
    resource::BY_STEP_OPTION,
    status::{HealthStatus, OperationPhase},
};
use windlass_protocol::{
    message::{Assignment, Automated},
    rules::{ApplicationRules, LastReportedStatus},
};

use crate::{driver::*, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const NO_SELF_HEAL: Automated = Automated { self_heal: false, ..ALL };

/// Returns a driver whose Application runs these manifests in the namespace `one`.
fn deployed(automated: Option<Automated>, manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(automated).without_large_prunes();
    driver.assignment.namespace = "one".to_owned();
    driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
    driver.roll_out(manifests);
    driver.assignment.last_good.clone_from(&driver.assignment.released);
    driver
}

impl Driver {
    /// Releases the same bundle with another placement. `keeps_data` is false for a rollback.
    fn place(&mut self, keeps_data: bool, change: impl FnOnce(&mut Assignment)) {
        let rollback_target = self.assignment.last_good.as_ref().map(|good| good.digest);
        self.reconciler.handle_rules(ApplicationRules { rollback_target, keeps_data, ..ApplicationRules::default() });
        change(&mut self.assignment);
        self.assignment.ordinal = self.assignment.ordinal.next();
        self.assign();
        if self.assignment.policy.automated.is_none() {
            self.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
    }

    fn approve_old_claim(&mut self) {
        let old = crate::waiting_prunes::key("PersistentVolumeClaim", "data");
        crate::waiting_prunes::approve(
            self,
            vec![windlass_model::manifest::ResourceKey { namespace: "one".into(), ..old }],
        );
        if self.assignment.policy.automated.is_none() {
            self.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
    }

    fn namespaces_with(&self, kind: &str) -> Vec<&str> {
        self.cluster.iter().filter(|(key, _)| key.kind == kind).map(|(key, _)| key.namespace.as_str()).collect()
    }

    /// Returns whether the hub would take the current status as verification of the release.
    fn is_verified(&self) -> bool {
        let status = self.status();
        status.applied == self.assignment.released.as_ref().map(|it| it.digest)
            && status.health == HealthStatus::Healthy
    }
}

fn namespace(name: &'static str) -> impl FnOnce(&mut Assignment) {
    move |assignment| name.clone_into(&mut assignment.namespace)
}

fn add_label(assignment: &mut Assignment) {
    assignment.policy.namespace_labels = vec![("level".to_owned(), "restricted".to_owned())];
}

#[test]
fn a_claim_in_the_old_namespace_needs_an_approval_and_outlives_the_rollout() {
    for automated in [NO_SELF_HEAL, ALL] {
        let mut driver = deployed(Some(automated), &[claim("data", "1Gi"), config("a", "1")]);
        driver.place(true, namespace("two"));
        driver.run(Millis(600_000));
        assert_eq!(driver.namespaces_with("ConfigMap"), ["one"]);
        driver.approve_old_claim();
        driver.run(Millis(600_000));
        assert!(driver.is_verified(), "{:#?}", driver.status());
        assert_eq!(driver.namespaces_with("ConfigMap"), ["two"]);
        assert_eq!(driver.namespaces_with("PersistentVolumeClaim"), ["one", "two"]);
        driver.reconciler.handle_rules(ApplicationRules::default());
        driver.run(Millis(600_000));
        assert_eq!(driver.namespaces_with("PersistentVolumeClaim"), ["two"]);
    }
}

#[test]
fn only_a_user_prunes_data_while_it_is_kept() {
    let mut driver = deployed(None, &[claim("data", "1Gi"), config("a", "1")]);
    driver.reconciler.handle_rules(ApplicationRules { keeps_data: true, ..ApplicationRules::default() });
    driver.release(&[config("a", "2")]);
    for (options, is_kept) in [(vec![BY_STEP_OPTION.to_owned()], true), (Vec::new(), false)] {
        driver.sync(|operation| (operation.prune, operation.sync_options) = (true, options));
        driver.run(MINUTE);
        assert_eq!(driver.live("PersistentVolumeClaim", "data").is_some(), is_kept);
    }
}

#[test]
fn a_rollback_of_the_namespace_removes_the_new_resources_and_keeps_data() {
    for automated in [None, Some(NO_SELF_HEAL), Some(Automated { prune: false, ..ALL })] {
        let mut driver = deployed(automated, &[claim("data", "1Gi"), config("a", "1")]);
        driver.place(true, namespace("two"));
        driver.run(MINUTE);
        driver.approve_old_claim();
        driver.run(MINUTE);
        driver.place(false, namespace("one"));
        driver.run(Millis(600_000));
        assert!(driver.is_verified(), "{:#?}", driver.status());
        assert_eq!(driver.namespaces_with("ConfigMap"), ["one"], "{automated:?}");
        assert_eq!(driver.namespaces_with("PersistentVolumeClaim"), ["one", "two"]);
    }
}

#[test]
fn namespace_labels_are_applied_and_rolled_back_without_hooks() {
    for automated in [None, Some(NO_SELF_HEAL)] {
        let mut driver = deployed(automated, &[config("a", "1"), hook("migrate", "PreSync", "ok")]);
        driver.writes();
        for is_rollback in [false, true] {
            if is_rollback {
                driver.place(false, |assignment| assignment.policy.namespace_labels.clear());
            } else {
                driver.place(true, add_label);
            }
            assert!(!driver.is_verified());
            driver.run(Millis(100));
            assert!(driver.is_verified(), "{:#?}", driver.status());
            assert_eq!(driver.live("Namespace", "one").unwrap()["metadata"]["labels"]["level"].is_null(), is_rollback);
        }
        assert_eq!(driver.count("apply batch/Job one/migrate"), 0);
    }
}

#[test]
fn a_placement_that_fails_is_not_verified_and_its_rollback_is() {
    for restarts in [false, true] {
        let mut driver = deployed(Some(NO_SELF_HEAL), &[config("a", "1")]);
        driver.cluster.faults.reject("Namespace", "one", "denied");
        driver.place(true, add_label);
        if restarts {
            driver.restart();
        }
        driver.run(MINUTE);
        assert_eq!((driver.is_verified(), driver.phase().0), (false, OperationPhase::Failed));
        driver.place(false, |assignment| assignment.policy.namespace_labels.clear());
        assert_eq!(driver.status().operation, None, "the failure does not belong to the rollback");
        driver.run(MINUTE);
        assert_eq!((driver.is_verified(), driver.phase().0), (true, OperationPhase::Succeeded));
    }
}

#[test]
fn a_sync_that_was_planned_for_the_old_namespace_does_not_verify_the_new_one() {
    for automated in [None, Some(NO_SELF_HEAL)] {
        let mut driver = deployed(automated, &[deployment("web", "ok"), wave(config("a", "1"), 1)]);
        driver.place(true, namespace("two"));
        driver.run(Millis(100));
        assert!(driver.reconciler.is_operating());
        driver.place(true, namespace("three"));
        for _ in 0..600 {
            assert!(!driver.is_verified() || driver.namespaces_with("ConfigMap").contains(&"three"));
            driver.run(Millis(100));
        }
        assert!(driver.is_verified(), "{:#?}", driver.status());
    }
}

#[test]
fn a_placement_is_synced_after_a_lost_disk_if_the_hub_has_no_applied_bundle() {
    let mut driver = deployed(Some(NO_SELF_HEAL), &[config("a", "1")]);
    driver.place(true, namespace("two"));
    let status = driver.status();
    driver.disk = None;
    driver.restart();
    let last = LastReportedStatus { applied: status.applied, operation: status.operation, ..Default::default() };
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
    driver.run(MINUTE);
    assert!(driver.is_verified() && driver.namespaces_with("ConfigMap").contains(&"two"));
}

#[test]
fn a_namespace_that_changes_without_a_release_starts_no_sync() {
    let mut driver = deployed(Some(NO_SELF_HEAL), &[claim("data", "1Gi")]);
    namespace("two")(&mut driver.assignment);
    driver.assign();
    driver.run(MINUTE);
    assert_eq!(driver.namespaces_with("PersistentVolumeClaim"), ["one"]);
}
