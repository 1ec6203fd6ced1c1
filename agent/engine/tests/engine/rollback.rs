//! Tests of rollbacks: they lose no data, and leftovers of the failed revision do not block them.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_engine::{DryRun, Environment, Settings};
use windlass_formats::time::Millis;
use windlass_model::{
    resource::BY_STEP_OPTION,
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::{message::Automated, rules::ApplicationRules};

use crate::{
    driver::*,
    waiting_prunes::{approve, key},
};

const MINUTE: Millis = Millis(60_000);
const CLAIM: &str = "PersistentVolumeClaim";

pub(crate) fn claim(name: &str, size: &str) -> Value {
    json!({"apiVersion": "v1", "kind": CLAIM, "metadata": {"name": name}, "spec": {"resources": {"requests": {"storage": size}}}})
}

impl Driver {
    /// Rolls out a bundle as a rollout step would, with the previous bundle as the last good one.
    pub(crate) fn roll_out(&mut self, manifests: &[Value]) {
        self.assignment.last_good.clone_from(&self.assignment.released);
        self.tell_way_back();
        self.release(manifests);
        self.run_step();
    }

    fn tell_way_back(&mut self) {
        let rollback_target = self.assignment.last_good.as_ref().map(|good| good.digest);
        self.reconciler.handle_rules(ApplicationRules { rollback_target, ..ApplicationRules::default() });
    }

    fn run_step(&mut self) {
        if self.assignment.policy.automated.is_none() {
            self.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
        self.run(MINUTE);
    }

    /// Rolls back to the last good bundle after restarting the agent.
    pub(crate) fn roll_back(&mut self) {
        self.assignment.released.clone_from(&self.assignment.last_good);
        self.restart();
        self.tell_way_back();
        self.run_step();
        assert_eq!(self.phase().0, OperationPhase::Succeeded, "{:?}", self.phase());
    }

    fn names_of(&self, kind: &str) -> Vec<&str> {
        self.cluster.iter().filter(|(key, _)| key.kind == kind).map(|(key, _)| key.name.as_str()).collect()
    }
}

fn with_renamed_claim(self_heal: bool) -> Driver {
    let mut driver = Driver::new(Some(Automated { self_heal, ..ALL })).without_large_prunes();
    driver.roll_out(&[claim("data", "1Gi"), config("a", "1"), config("y", "1"), config("z", "1")]);
    driver.roll_out(&[claim("data2", "1Gi"), config("b", "1"), config("y", "1"), config("z", "1")]);
    approve(&mut driver, vec![key(CLAIM, "data")]);
    assert_eq!((driver.names_of(CLAIM), driver.names_of("ConfigMap")), (vec!["data", "data2"], vec!["b", "y", "z"]));
    driver
}

#[test]
fn no_claim_is_deleted_during_a_rollout_or_rollback() {
    let mut driver = with_renamed_claim(true);
    driver.roll_back();
    assert!(!driver.log.iter().any(|line| line.starts_with("delete Persistent")), "{:?}", driver.log);
}

#[test]
fn a_claim_is_pruned_after_the_rollout_succeeds() {
    for self_heal in [false, true] {
        let mut driver = with_renamed_claim(self_heal);
        // The restart clears the rollback target, as a successful rollout does.
        driver.restart();
        driver.run(Millis(10_000));
        assert_eq!(driver.names_of(CLAIM), ["data", "data2"], "a new bundle may arrive after the rules");
        driver.run(MINUTE);
        assert_eq!(driver.names_of(CLAIM), ["data2"]);
        driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
        driver.release(&[claim("data3", "1Gi"), config("y", "1"), config("z", "1")]);
        approve(&mut driver, vec![key(CLAIM, "data2")]);
        assert_eq!(driver.names_of(CLAIM), ["data3"], "without a rollout policy, pruning is immediate");
    }
}

#[test]
fn a_commit_that_only_removes_a_claim_is_deployed_like_any_other() {
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&[claim("data", "1Gi"), config("a", "1")]);
    driver.roll_out(&[config("a", "1")]);
    let status = driver.status();
    assert_eq!(
        status.operation.map(|it| (Some(it.bundle), it.phase)),
        Some((status.target, OperationPhase::Succeeded))
    );
    assert_eq!(driver.names_of(CLAIM), ["data"]);
}

#[test]
fn a_rollback_keeps_the_size_of_an_enlarged_claim() {
    for automated in [None, Some(ALL)] {
        let mut driver = Driver::new(automated);
        driver.roll_out(&[claim("data", "1Gi"), config("a", "1")]);
        driver.roll_out(&[claim("data", "2Gi"), config("a", "2")]);
        driver.roll_back();
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
        assert_eq!(driver.live(CLAIM, "data").unwrap()["spec"]["resources"]["requests"]["storage"], "2Gi");
        driver.writes();
        driver.run(Millis(600_000));
        assert!(driver.log.is_empty(), "the larger size is not drift: {:?}", driver.log);
        driver.roll_out(&[claim("data", "500Mi"), config("a", "3")]);
        assert!(driver.phase().1.contains("can not be less"), "{:?}", driver.phase());
    }
}

#[test]
fn a_rollback_without_prune_deletes_only_resources_of_the_failed_revision() {
    for automated in [None, Some(Automated { prune: false, ..ALL })] {
        let mut driver = Driver::new(automated);
        driver.roll_out(&[config("a", "1"), config("left", "1"), config("taken", "1")]);
        driver.roll_out(&[config("a", "1")]);
        let kept = annotated(config("kept", "1"), "argocd.argoproj.io/sync-options", "Prune=false");
        let mut bad = vec![config("a", "1"), config("taken", "1"), kept, claim("data", "1Gi")];
        bad.extend((0..9).map(|number| config(&format!("new{number}"), "1")));
        driver.roll_out(&bad);
        driver.roll_back();
        assert_eq!(driver.names_of("ConfigMap"), ["a", "kept", "left", "taken"]);
        assert_eq!(driver.names_of(CLAIM), ["data"]);
    }
}

#[test]
fn a_rollback_that_skips_a_revision_undoes_the_newest_and_runs_no_hook() {
    let mut driver = Driver::new(Some(Automated { prune: false, ..ALL }));
    driver.roll_out(&[config("a", "1"), hook("migrate", "PreSync", "ok")]);
    let first = driver.assignment.released.clone();
    driver.roll_out(&[config("a", "2")]);
    driver.roll_out(&[config("a", "3"), config("new", "1")]);
    let rollback_target = first.as_ref().map(|first| first.digest);
    driver.reconciler.handle_rules(ApplicationRules { rollback_target, ..ApplicationRules::default() });
    driver.assignment.released = first;
    driver.assign();
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    assert_eq!((driver.names_of("ConfigMap"), driver.count("apply batch/Job default/migrate")), (vec!["a"], 1));
}

#[test]
fn a_manual_rollback_without_prune_deletes_nothing() {
    let mut driver = Driver::new(Some(Automated { prune: false, ..ALL }));
    driver.roll_out(&[config("a", "1")]);
    driver.roll_out(&[config("a", "2"), config("new", "1")]);
    let good = driver.assignment.last_good.clone();
    driver.sync(|operation| operation.bundle = good);
    driver.roll_back();
    assert_eq!(driver.names_of("ConfigMap"), ["a", "new"]);
}

#[test]
fn a_rollback_restores_configuration_hooks() {
    let bundle = |value: &str, image: &str| {
        let settings = annotated(config("settings", value), "helm.sh/hook", "pre-install,pre-upgrade");
        [settings, hook("migrate", "PreSync", image), config("a", value)]
    };
    // If the migration fails, only hooks have changed.
    for (automated, image) in [(None, "ok"), (Some(ALL), "ok"), (Some(ALL), "bad")] {
        let mut driver = Driver::new(automated);
        driver.roll_out(&bundle("1", "ok"));
        driver.roll_out(&bundle("2", image));
        assert_eq!(driver.live("ConfigMap", "settings").unwrap()["data"]["value"], "2");
        driver.writes();
        driver.roll_back();
        assert_eq!(driver.live("ConfigMap", "settings").unwrap()["data"]["value"], "1");
        assert_eq!(driver.count("apply batch/Job default/migrate"), 0);
    }
}

#[test]
fn a_stateful_set_names_the_pod_that_blocks_it() {
    let mut driver = Driver::new(Some(ALL));
    let settings = Settings { looks_at_pods: true, ..Settings::default() };
    driver.reconciler.handle_environment(Arc::new(Environment { settings, ..Environment::default() }));
    let mut set = deployment("db", "db:bad");
    set["kind"] = json!("StatefulSet");
    driver.roll_out(&[set]);
    let wanted = driver.live("StatefulSet", "db").unwrap()["status"]["updateRevision"].clone();
    for (revision, ready, holds) in [(json!("x"), "False", true), (json!("x"), "True", false), (wanted, "False", false)]
    {
        let metadata = json!({"name": "db-1", "labels": {"controller-revision-hash": revision}});
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        driver.pods = vec![Arc::new(json!({"metadata": metadata, "status": status}))];
        driver.run(MINUTE);
        let message = driver.status().message;
        assert_eq!(message.contains("`kubectl delete pod db-1 -n default`"), holds, "{message}");
    }
}

#[test]
fn a_bundle_that_failed_to_load_is_retried() {
    let mut driver = Driver::new(Some(ALL));
    let digest = driver.release(&[config("a", "1")]);
    driver.reconciler.handle_desired(digest, Err("not on the disk".to_owned()));
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Unknown, HealthStatus::Unknown);
    driver.reconciler.retry_bundles();
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn a_rollback_untracks_resources_that_existed_before() {
    for automated in [None, Some(ALL), Some(Automated { prune: false, ..ALL })] {
        let mut driver = Driver::new(automated);
        driver.roll_out(&[config("a", "1")]);
        let mut theirs = config("theirs", "1");
        theirs["metadata"]["namespace"] = json!("default");
        theirs["data"]["own"] = json!("by hand");
        driver.cluster.apply(&theirs, "kubectl-create", DryRun::No).unwrap();
        driver.roll_out(&[config("a", "1"), config("theirs", "1")]);
        driver.roll_back();
        driver.release(&[config("a", "1")]);
        driver.run(Millis(600_000));
        assert_eq!(driver.live("ConfigMap", "theirs").unwrap()["data"], theirs["data"]);
        driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
        // A resource that a verified revision took over is pruned normally.
        driver.roll_out(&[config("a", "1"), config("theirs", "1")]);
        driver.roll_out(&[config("a", "1")]);
        assert_eq!(driver.live("ConfigMap", "theirs").is_none(), automated.is_some_and(|it| it.prune));
    }
}

#[test]
fn no_wave_waits_for_what_a_rollout_does_not_touch() {
    let mut stuck = deployment("stuck", "bad");
    stuck["spec"]["progressDeadlineSeconds"] = json!(100_000);
    for automated in [None, Some(ALL)] {
        let mut driver = Driver::new(automated);
        driver.roll_out(&[stuck.clone(), config("a", "1")]);
        for value in ["2", "3"] {
            driver.roll_out(&[stuck.clone(), wave(config("a", value), 1), hook("after", "PostSync", "ok")]);
            assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
        }
        driver.roll_back();
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
    }
}

#[test]
fn a_rollback_applies_valid_resources_although_one_is_rejected() {
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&[config("a", "1"), config("b", "1")]);
    let mut frozen = config("a", "2");
    frozen["immutable"] = json!(true);
    driver.roll_out(&[frozen, config("b", "2")]);
    driver.assignment.released.clone_from(&driver.assignment.last_good);
    driver.assign();
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "b").unwrap()["data"]["value"], "1");
    assert!(driver.phase().1.contains("immutable"), "{:?}", driver.phase());
}

#[test]
fn a_resource_is_not_synced_while_its_rollback_is_blocked() {
    let mut driver = Driver::new(None);
    driver.roll_out(&[config("a", "good"), config("same", "1")]);
    driver.roll_out(&[config("a", "bad"), config("new", "1"), config("same", "1")]);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    // Git still has the bad version, and no sync starts.
    driver.assignment.released.clone_from(&driver.assignment.last_good);
    driver.assign();
    driver.run(MINUTE);
    let statuses: Vec<_> = driver.status().resources.iter().map(|resource| resource.status).collect();
    assert_eq!(statuses, [SyncStatus::OutOfSync, SyncStatus::OutOfSync, SyncStatus::Synced]);
}
