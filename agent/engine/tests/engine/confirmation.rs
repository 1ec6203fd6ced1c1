//! Tests of releases that an agent undoes unless it can open a new connection to a hub.

use serde_json::{Value, json};
use windlass_engine::{DryRun, tracking};
use windlass_formats::time::Millis;
use windlass_model::{
    resource::{BY_STEP_OPTION, ConfirmConnection},
    status::OperationReason,
    status::{HealthStatus, OperationPhase, conditions},
    windows::{BlockedPeriod, SyncWindowSchedule},
};
use windlass_protocol::rules::{ApplicationRules, ConfirmationRules, FreezeRules};

use crate::{driver::*, rollback::claim};

const TIMES: ConfirmConnection = ConfirmConnection { after: Millis(20_000), timeout: Millis(60_000) };
/// The seconds within which every release of these tests is confirmed or undone.
const DECIDED: u64 = 150;

/// A connected cluster on which no new connection succeeds while the Service `filter` exists.
struct Site {
    driver: Driver,
    rules: ApplicationRules,
    is_hub_down: bool,
}

fn filter() -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "filter"}, "spec": {"ports": [{"port": 1}]}})
}

fn progressing() -> Value {
    let mut workload = deployment("slow", "bad:1");
    workload["spec"]["progressDeadlineSeconds"] = json!(86_400);
    workload
}

impl Site {
    fn empty(is_automated: bool) -> Self {
        Self {
            driver: Driver::new(is_automated.then_some(ALL)),
            rules: ApplicationRules::default(),
            is_hub_down: false,
        }
    }

    fn installed(is_automated: bool) -> Self {
        let mut site = Self::empty(is_automated);
        site.release(&[config("app", "1")]);
        site.run(DECIDED);
        site.driver.assignment.last_good = site.driver.assignment.released.clone();
        site
    }

    /// Sends the rules for the next release, which precede it.
    fn announce(&mut self) {
        self.rules.rollback_target = self.driver.assignment.last_good.as_ref().map(|bundle| bundle.digest);
        self.rules.confirmation =
            Some(ConfirmationRules { ordinal: self.driver.assignment.ordinal.next(), times: TIMES });
        self.send_rules();
    }

    fn send_rules(&mut self) {
        self.driver.reconciler.handle_rules(self.rules.clone());
    }

    fn release(&mut self, manifests: &[Value]) {
        self.driver.reconciler.acknowledge_report();
        self.announce();
        self.driver.release(manifests);
        if self.driver.assignment.policy.automated.is_none() {
            self.driver.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.driver.run(Millis(1_000));
            if self.driver.reconciler.awaits_hub_connection() && !self.is_hub_down && !self.is_cut_off() {
                self.driver.reconciler.handle_hub_connection(self.driver.now);
            }
        }
    }

    fn restart(&mut self) {
        self.driver.restart();
        self.send_rules();
    }

    fn is_cut_off(&self) -> bool {
        self.driver.live("Service", "filter").is_some()
    }

    fn value(&self) -> &str {
        self.driver.live("ConfigMap", "app").map_or("", |live| live["data"]["value"].as_str().unwrap())
    }

    fn is_awaited(&self) -> bool {
        let release = self.driver.status().release;
        release.is_some_and(|it| it.health == HealthStatus::Progressing && it.is_unconfirmed)
    }

    #[track_caller]
    fn assert_undone(&self, value: &str) {
        let status = self.driver.status();
        assert_eq!((self.value(), self.is_cut_off()), (value, false), "{status:#?}");
        let operation = status.operation.clone().unwrap();
        let released = self.driver.assignment.released.as_ref().unwrap().digest;
        assert_eq!((operation.bundle, operation.phase), (released, OperationPhase::Failed));
        assert_eq!(operation.code, Some(OperationReason::UndoneWithoutHub), "{}", operation.message);
        assert_eq!(status.ended, [], "the hub would take another result for that of the release");
        assert_eq!(status.applied, self.driver.assignment.last_good.as_ref().map(|bundle| bundle.digest));
        assert!(status.conditions().iter().any(|condition| condition.kind == conditions::ROLLED_BACK_AT_SITE));
    }
}

#[test]
fn one_connection_after_the_change_has_taken_effect_ends_the_protection() {
    let mut site = Site::installed(true);
    site.release(&[config("app", "2")]);
    site.run(10);
    let too_early = site.driver.now;
    site.is_hub_down = true;
    site.run(30);
    site.driver.reconciler.handle_hub_connection(too_early);
    site.run(1);
    assert!(site.is_awaited());
    site.is_hub_down = false;
    site.run(2);
    site.is_hub_down = true;
    site.restart();
    site.run(DECIDED);
    assert_eq!((site.value(), site.driver.status().release), ("2", None));
}

#[test]
fn a_release_that_cuts_the_cluster_off_stays_undone_and_keeps_its_data() {
    for is_automated in [true, false] {
        let mut site = Site::installed(is_automated);
        site.release(&[config("app", "2"), filter(), claim("data", "1Gi")]);
        site.run(70);
        assert!(site.is_cut_off() && site.is_awaited());
        site.run(DECIDED);
        site.assert_undone("1");
        site.driver.writes();
        site.restart();
        site.driver.assign();
        site.run(DECIDED);
        site.assert_undone("1");
        assert_eq!(site.driver.writes(), [""; 0]);
        assert!(site.driver.live("PersistentVolumeClaim", "data").is_some());
    }
}

#[test]
fn a_retry_and_a_users_sync_are_protected_again() {
    for (is_automated, before) in [(true, "1"), (false, "1"), (true, ""), (false, "")] {
        let mut site = if before.is_empty() { Site::empty(is_automated) } else { Site::installed(is_automated) };
        site.is_hub_down = true;
        for is_manual in [false, false, true] {
            if is_manual {
                site.driver.sync(|_| {});
            } else {
                site.release(&[config("app", "2")]);
            }
            site.run(10);
            assert_eq!((site.value(), site.is_awaited()), ("2", true));
            site.run(DECIDED);
            site.assert_undone(before);
        }
        site.is_hub_down = false;
        site.release(&[config("app", "2")]);
        site.run(DECIDED);
        assert_eq!((site.value(), site.is_awaited(), site.driver.phase().0), ("2", false, OperationPhase::Succeeded));
    }
}

#[test]
fn undoing_a_first_installation_deletes_no_data_and_nothing_protected() {
    let mut site = Site::empty(true);
    let protected = annotated(config("kept", "1"), "argocd.argoproj.io/sync-options", "Prune=false");
    site.release(&[config("app", "1"), filter(), claim("data", "1Gi"), protected]);
    site.run(DECIDED);
    site.restart();
    site.run(DECIDED);
    site.assert_undone("");
    assert!(site.driver.live("PersistentVolumeClaim", "data").is_some());
    assert!(site.driver.live("ConfigMap", "kept").is_some());
    assert_eq!(site.driver.reconciler.missing_bundles(), []);
}

#[test]
fn undoing_a_first_installation_keeps_a_workload_that_existed_and_its_configuration() {
    let mut site = Site::empty(true);
    let mut agent = deployment("agent", "good:1");
    agent["metadata"]["namespace"] = json!("default");
    site.driver.cluster.apply(&agent, "helm", DryRun::No).unwrap();
    site.release(&[agent, config("app", "1"), filter()]);
    site.run(DECIDED);
    site.assert_undone("1");
    assert_eq!(tracking::tracked_by(site.driver.live("Deployment", "agent").unwrap()), None);
}

#[test]
fn a_crash_at_any_action_does_not_end_the_protection() {
    for before in ["1", ""] {
        for action in 1.. {
            let mut site = if before.is_empty() { Site::empty(true) } else { Site::installed(true) };
            let crash_at = site.driver.actions + action;
            site.driver.crash_at = Some((crash_at, true));
            site.release(&[filter(), wave(config("app", "2"), 1)]);
            site.driver.stored_rules = Some(site.rules.clone());
            site.run(DECIDED);
            site.assert_undone(before);
            if site.driver.actions < crash_at {
                break;
            }
        }
    }
}

#[test]
fn an_agent_that_keeps_restarting_reaches_the_timeout() {
    let mut site = Site::installed(true);
    site.release(&[config("app", "2"), filter()]);
    for _ in 0..12 {
        site.run(15);
        site.restart();
    }
    site.run(10);
    site.assert_undone("1");
}

#[test]
fn an_unfinished_sync_is_undone_only_once_the_hubs_are_unreachable() {
    for is_automated in [true, false] {
        let mut site = Site::installed(is_automated);
        site.release(&[config("app", "2"), progressing(), wave(config("late", "1"), 1)]);
        site.run(DECIDED);
        assert_eq!((site.value(), site.driver.phase().0), ("2", OperationPhase::Running));
        site.is_hub_down = true;
        site.run(DECIDED);
        site.assert_undone("1");
    }
}

#[test]
fn an_unconfirmed_release_is_never_restored() {
    let mut site = Site::empty(true);
    for value in ["1", "2"] {
        site.release(&[config("app", value), filter()]);
        site.run(10);
    }
    site.run(DECIDED);
    site.assert_undone("");
}

#[test]
fn the_hubs_rollback_is_not_undone() {
    let mut site = Site::installed(true);
    site.is_hub_down = true;
    site.release(&[config("app", "2")]);
    site.run(10);
    site.driver.release(&[config("app", "1")]);
    site.announce();
    site.run(DECIDED);
    assert_eq!((site.value(), site.is_awaited(), site.driver.phase().0), ("1", false, OperationPhase::Succeeded));
}

#[test]
fn a_release_that_has_not_been_synced_is_not_undone() {
    let mut site = Site::installed(true);
    site.is_hub_down = true;
    site.driver.reconciler.handle_local_hold(true);
    site.release(&[config("app", "2")]);
    site.run(DECIDED);
    site.is_hub_down = false;
    site.driver.reconciler.handle_local_hold(false);
    site.run(DECIDED);
    assert_eq!(site.value(), "2");
}

#[test]
fn no_window_freeze_hold_or_newer_rules_delay_the_rollback() {
    let mut site = Site::installed(true);
    site.release(&[config("app", "2"), filter()]);
    site.run(10);
    let until = Millis::from_secs(86_400);
    let closed = vec![BlockedPeriod { from: Millis(0), until, by_hand: false, may_end: false }];
    site.rules = ApplicationRules {
        windows: Some(SyncWindowSchedule { closed, until, ..SyncWindowSchedule::default() }),
        freeze: Some(FreezeRules { ordinal: site.driver.assignment.ordinal, ..FreezeRules::default() }),
        ..ApplicationRules::default()
    };
    site.send_rules();
    site.driver.reconciler.handle_local_hold(true);
    site.run(DECIDED);
    site.assert_undone("1");
}

#[test]
fn a_failed_rollback_is_repeated() {
    let mut site = Site::installed(true);
    site.release(&[config("app", "2"), filter()]);
    site.run(10);
    site.driver.cluster.faults.reject("ConfigMap", "app", "denied");
    site.run(DECIDED);
    assert_eq!(site.value(), "2");
    site.driver.cluster.faults.accept("ConfigMap", "app");
    site.run(DECIDED);
    site.assert_undone("1");
}

#[test]
fn a_change_of_namespace_labels_is_undone() {
    let mut site = Site::installed(true);
    site.driver.assignment.policy.sync_options.push("CreateNamespace=true".to_owned());
    for (mesh, is_hub_down) in [("off", false), ("on", true)] {
        site.is_hub_down = is_hub_down;
        site.driver.assignment.policy.namespace_labels = vec![("mesh".to_owned(), mesh.to_owned())];
        site.release(&[config("app", "1")]);
        site.run(DECIDED);
    }
    site.assert_undone("1");
    assert_eq!(site.driver.live("Namespace", "default").unwrap()["metadata"]["labels"]["mesh"], "off");
}

#[test]
fn a_progressing_workload_extends_the_protection_for_a_limited_time() {
    for (connected_for, value) in [(DECIDED, "1"), (700, "2")] {
        let mut site = Site::installed(true);
        site.release(&[config("app", "2"), progressing()]);
        site.run(connected_for);
        site.is_hub_down = true;
        site.run(DECIDED);
        assert_eq!(site.value(), value);
    }
}

#[test]
fn the_rollback_waits_for_no_receiver_that_only_a_hub_could_reveal() {
    for is_evaluating_receiver in [false, true] {
        let mut site = Site::installed(true);
        site.rules = ApplicationRules { has_delayed_prune: true, is_evaluating_receiver, ..site.rules };
        site.release(&[config("app", "2"), filter()]);
        site.run(DECIDED);
        site.assert_undone("1");
    }
}
