//! Tests of an Application that waits for another one. Each has its own simulated cluster.

use serde_json::{Value, json};
use windlass_engine::{
    DeletionProgress,
    sync::{DependencyStatuses, dependency_statuses},
};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::OVERRIDE_OPTION,
    status::conditions::SYNC_PENDING,
};
use windlass_protocol::{
    dependencies::{DependencyRules, LogPosition, TargetPeriod},
    message::Cascade,
    rules::{ApplicationRules, LastReportedStatus},
};

use super::driver::{ALL, Driver, config, deployment};

const MINUTE: Millis = Millis(60_000);

struct Pair {
    operator: Driver,
    app: Driver,
    targets: Vec<TargetPeriod>,
    positions: Vec<(Digest, LogPosition)>,
    now: LogPosition,
}

fn names(name: &str) -> Vec<NamespacedName> {
    vec![NamespacedName::new("argocd", name)]
}

fn rules(dependencies: DependencyRules) -> ApplicationRules {
    ApplicationRules { dependencies: Some(Box::new(dependencies)), ..ApplicationRules::default() }
}

/// Runs one Application with the current status of the other.
fn run(driver: &mut Driver, other: Option<&Driver>) {
    let (awaited, mut known) = (driver.reconciler.awaited_applications(), DependencyStatuses::new());
    let statuses = dependency_statuses(awaited, &mut known, |_| other.map(|other| &other.reconciler));
    driver.reconciler.handle_dependencies(statuses);
    driver.run(MINUTE);
}

impl Pair {
    /// Returns two Applications that are healthy on their first commit.
    fn new() -> Self {
        let (operator, app) = (Driver::new(Some(ALL)), Driver::new(Some(ALL)));
        let mut pair = Self { operator, app, targets: Vec::new(), positions: Vec::new(), now: LogPosition(0) };
        pair.commit(&[deployment("operator", "operator:1")], "1");
        assert_eq!(pair.run_app(), [""; 0], "the first install must wait");
        pair.operator.run(MINUTE);
        assert_ne!(pair.run_app(), [""; 0]);
        pair
    }

    fn commit(&mut self, operator: &[Value], app: &str) {
        self.now.0 += 1;
        self.targets.last_mut().into_iter().for_each(|last| last.until = Some(self.now));
        self.targets.push(TargetPeriod { bundle: self.operator.release(operator), from: self.now, until: None });
        self.positions.push((self.app.release(&[config("a", app)]), self.now));
        self.send_rules();
    }

    fn send_rules(&mut self) {
        let targets = self.targets.clone();
        let of_operator = DependencyRules { targets, deleted_after: names("app"), ..Default::default() };
        self.operator.reconciler.handle_rules(rules(of_operator));
        self.app.reconciler.handle_rules(self.app_rules());
    }

    fn app_rules(&self) -> ApplicationRules {
        let positions = self.positions.clone();
        rules(DependencyRules { requires: names("operator"), positions, ..Default::default() })
    }

    fn run_app(&mut self) -> Vec<String> {
        run(&mut self.app, Some(&self.operator));
        self.app.writes()
    }

    fn value(&self) -> Value {
        self.app.live("ConfigMap", "a").map(|live| live["data"]["value"].clone()).unwrap_or_default()
    }

    /// Returns a pair whose second commit is waiting, because the operator has been rolled back from it.
    fn after_a_rollback() -> Self {
        let mut pair = Self::new();
        pair.commit(&[deployment("operator", "operator:2")], "2");
        pair.operator.release(&[deployment("operator", "operator:1")]);
        pair.operator.run(MINUTE);
        assert_eq!(pair.run_app(), [""; 0]);
        pair
    }
}

#[test]
fn a_healthy_dependency_on_an_earlier_commit_is_not_enough() {
    let mut pair = Pair::after_a_rollback();
    assert!(pair.app.status().conditions().iter().any(|condition| condition.kind == SYNC_PENDING));
    pair.app.restart();
    pair.send_rules();
    assert_eq!(pair.run_app(), [""; 0]);
    // A later commit that changes only the dependency ends the wait, once it is healthy.
    pair.commit(&[deployment("operator", "operator:3")], "2");
    pair.positions.pop();
    pair.operator.run(Millis(1));
    assert_eq!(pair.run_app(), [""; 0]);
    pair.operator.run(MINUTE);
    pair.run_app();
    assert_eq!(pair.value(), "2");
}

#[test]
fn a_bundle_waits_until_the_hub_has_rendered_its_dependencies() {
    let mut pair = Pair::new();
    let digest = pair.app.release(&[config("a", "2")]);
    assert_eq!(pair.run_app(), [""; 0]);
    pair.positions.push((digest, pair.now));
    pair.send_rules();
    pair.run_app();
    assert_eq!(pair.value(), "2");
}

#[test]
fn self_heal_keeps_the_applied_bundle_while_the_new_one_waits() {
    let mut pair = Pair::after_a_rollback();
    let key = ResourceKey::of(pair.app.live("ConfigMap", "a").unwrap());
    pair.app.cluster.patch(&key, &json!({"data": {"value": "drift"}}), "kubectl-edit").unwrap();
    assert_eq!(pair.value(), "drift");
    assert_eq!(pair.run_app().len(), 1);
    assert_eq!(pair.value(), "1");
}

#[test]
fn a_manual_sync_waits_unless_it_overrides() {
    let mut pair = Pair::after_a_rollback();
    pair.app.sync(|_| {});
    assert_eq!(pair.run_app(), [""; 0]);
    pair.app.sync(|operation| operation.dry_run = true);
    assert_eq!(pair.run_app(), [""; 0]);
    assert!(!pair.app.tried.is_empty(), "a dry run must not wait");
    pair.app.sync(|operation| operation.sync_options.push(OVERRIDE_OPTION.to_owned()));
    pair.run_app();
    assert_eq!(pair.value(), "2");
}

#[test]
fn rollbacks_do_not_wait_for_a_missing_dependency() {
    for is_manual in [false, true] {
        let mut pair = Pair::new();
        let first = pair.app.assignment.released.clone();
        pair.commit(&[deployment("operator", "operator:2")], "2");
        pair.operator.run(MINUTE);
        pair.run_app();
        assert_eq!(pair.value(), "2");
        pair.app.assignment.released.clone_from(&first);
        if is_manual {
            pair.app.sync(|operation| operation.bundle = first);
        } else {
            pair.app.assignment.last_good = first;
            pair.app.assign();
        }
        run(&mut pair.app, None);
        assert_eq!(pair.value(), "1", "manual: {is_manual}");
    }
}

#[test]
fn a_rebuilt_cluster_is_installed_in_order() {
    let mut pair = Pair::new();
    let mut app = Driver::new(Some(ALL));
    let last = LastReportedStatus { applied: Some(app.release(&[config("a", "1")])), ..Default::default() };
    app.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..pair.app_rules() });
    run(&mut app, None);
    assert_eq!(app.writes(), [""; 0]);
    pair.app = app;
    pair.run_app();
    assert_eq!(pair.value(), "1");
}

#[test]
fn a_cascading_deletion_waits_until_the_dependant_is_gone() {
    let Pair { mut operator, app, .. } = Pair::new();
    operator.writes();
    operator.reconciler.end(Cascade::Background);
    run(&mut operator, Some(&app));
    assert_eq!(operator.writes(), [""; 0]);
    assert!(matches!(operator.status().end, Some(DeletionProgress::Failing(_))));
    run(&mut operator, None);
    assert_eq!((operator.status().end, operator.live("Deployment", "operator")), (Some(DeletionProgress::Done), None));

    let Pair { mut operator, app, .. } = Pair::new();
    operator.reconciler.end(Cascade::Orphan);
    run(&mut operator, Some(&app));
    assert_eq!(operator.status().end, Some(DeletionProgress::Done));
}
