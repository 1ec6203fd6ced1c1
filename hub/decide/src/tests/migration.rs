//! Tests that a rollout continues after the upgrade where it was, and that nothing blocked is released.

mod quarantines;
mod twins;

use std::collections::BTreeSet;

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, STATE_VERSION, snapshot};
use windlass_model::{
    ids::Digest,
    resource::Kind,
    status::HealthStatus::{Degraded, Healthy},
};

use crate::{
    rollouts::{
        RolloutView,
        tests::{APPROVAL, CANARY, Site, app},
    },
    tests::apply::bundle,
};

impl Site {
    /// Raises the state version, and checks what must be true of every migration before the new leader runs.
    fn upgrade(&mut self) {
        let old = self.copy();
        self.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
        let (before, state) = (old.state(), self.state());
        let mut other = old.copy();
        other.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
        assert_eq!(snapshot::hash(other.state()), snapshot::hash(state), "every hub computes the same state");
        let legacy = state.internals();
        assert!(legacy.gates.is_empty() && legacy.candidates.is_empty() && legacy.checked.is_empty());
        for name in before.internals().gates.keys() {
            assert!(state.rollout(name).is_none() && RolloutView::find(state, name).is_some(), "{name}");
            assert_eq!(self.object(name)["metadata"]["uid"], old.object(name)["metadata"]["uid"]);
        }
        assert!(
            state
                .assignments()
                .all(|(_, it)| it.rollout.as_ref().is_none_or(|name| !before.internals().gates.contains_key(name)))
        );
        assert!(state.internals().quarantined.values().all(|held| held.rollout().is_none()));
        let kept: BTreeSet<Digest> = before.bundles().collect();
        assert!(
            state.bundles().all(|digest| kept.contains(&digest)),
            "the state names a bundle that hubs have deleted"
        );
        for (name, _) in before.assignments() {
            assert_eq!(self.rules(&name.name).rollback_target, before.unconverted_rollback_target(name), "{name}");
        }
        self.restart_from_snapshot();
    }

    fn upgrade_and_run(&mut self) {
        self.upgrade();
        self.run();
        self.try_suggestions();
    }
}

#[test]
fn a_soak_keeps_its_progress() {
    let mut site = Site::new(6, CANARY);
    site.commit("v2");
    site.work(40);
    let name = site.newest();
    site.upgrade_and_run();
    site.work(10);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert!(site.rules("a").keeps_data);
    site.work(10);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    site.work(10);
    assert_eq!((site.newest(), site.phase().as_str()), (name, "Succeeded"));
    assert_eq!((site.rules("a").keeps_data, site.rules("a").rollback_target), (false, None));
}

#[test]
fn a_pending_approval_is_still_needed() {
    let mut site = Site::new(6, APPROVAL);
    site.commit("v2");
    site.work(10);
    ["b", "c"].into_iter().for_each(|name| assert_eq!(site.sync(name), None));
    site.upgrade_and_run();
    site.work(100);
    assert_eq!(site.runs(), "v2 v2 v2 v1");
    assert_eq!(site.object(&site.newest())["status"]["waitingFor"], "Approval");
    site.decide("approve");
    site.work(30);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[test]
fn an_approval_is_still_needed_if_git_has_dropped_the_change_of_its_step() {
    let mut site = Site::new(6, &CANARY.replace(r#""soak": "60s""#, r#""approval": true"#));
    site.commit("v2");
    site.push(&["a"], "v1");
    site.run();
    site.upgrade_and_run();
    site.work(50);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.decide("approve");
    assert_eq!(site.runs(), "v1 v2 v2 v2");
}

#[test]
fn a_given_approval_is_not_needed_again() {
    let mut site = Site::new(6, APPROVAL);
    site.commit("v2");
    site.work(10);
    site.decide("approve");
    site.upgrade_and_run();
    assert_eq!(site.runs(), "v2 v2 v1 v1", "maxUpdate still applies");
    site.work(40);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
    assert_eq!(site.object(&site.newest())["status"]["decisions"][0]["decision"], "approve");
}

#[test]
fn an_approved_step_waits_only_for_its_window() {
    let mut site = Site::new(6, r#"{"approval": true, "window": {"schedule": "9", "duration": "1h"}}"#);
    site.commit("v2");
    site.decide("approve");
    site.upgrade_and_run();
    site.work(30);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.hub.clock = Millis::from_secs(9 * 3_600);
    site.wait(10);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_pause_lasts_until_it_is_resumed() {
    for seconds in [10, 100] {
        let mut site = Site::new(6, CANARY);
        site.commit("v2");
        site.work(seconds);
        site.decide("pause");
        site.commit("v3");
        let (runs, paused) = (site.runs(), site.newest());
        site.upgrade_and_run();
        site.work(100);
        assert_eq!(site.runs(), runs);
        site.decide_about(&paused, "resume");
        site.work(200);
        assert_eq!(site.runs(), "v3 v3 v3 v3");
    }
}

#[test]
fn a_failure_after_the_upgrade_rolls_back_every_updated_application() {
    let mut site = Site::new(6, CANARY);
    site.commit("v2");
    site.work(60);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    site.upgrade_and_run();
    site.report("b", Degraded);
    site.work(50);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
    site.commit("v2+more");
    assert_eq!(site.runs(), "v2+more v1 v1 v1", "other manifests start with the first step");
}

#[test]
fn a_degraded_canary_gets_no_more_time() {
    let mut site = Site::new(6, CANARY);
    site.commit("bad");
    site.work(20);
    site.upgrade_and_run();
    assert_eq!(site.runs(), "bad v1 v1 v1");
    site.wait(10);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn a_halted_rollout_waits_for_a_user() {
    let mut site = Site::new(6, &CANARY.replace(r#""soak": "60s""#, r#""onFailure": "pause""#));
    site.commit("bad");
    site.work(40);
    site.upgrade_and_run();
    site.report("a", Healthy);
    site.work(100);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("bad v1 v1 v1", "Degraded"));
    site.decide("rollback");
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn a_step_with_mostly_unreachable_clusters_stays_blocked_until_one_returns() {
    let steps = r#"{"steps": [{"applications": {"matchLabels": {"ring": "prod"}}}, {"name": "last"}]}"#;
    let mut site = Site::new(6, steps);
    ["c", "d"].into_iter().for_each(|name| site.set_reachable(name, false));
    site.commit("v2");
    site.work(20);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v2 v1 v1", "Degraded"));
    site.upgrade_and_run();
    site.work(100);
    assert_eq!(site.runs(), "v1 v2 v1 v1");
    site.set_reachable("c", true);
    site.work(30);
    assert_eq!(site.runs(), "v2 v2 v2 v1");
}

#[test]
fn a_mistake_in_the_policy_still_blocks_later_steps() {
    for (step, message) in [
        (json!({"clusters": {"matchLabels": {"typo": "x"}}}), "no cluster matches"),
        (json!({"groupBy": "typo"}), "no cluster has the label typo"),
    ] {
        let mut site = Site::new(6, &json!({"steps": [step]}).to_string());
        site.commit("v2");
        site.upgrade_and_run();
        site.work(100);
        assert_eq!(site.runs(), "v1 v1 v1 v1");
        assert!(site.message().contains(message), "{}", site.message());
    }
}

#[test]
fn a_returning_cluster_catches_up_with_a_finished_rollout() {
    let mut site = Site::new(6, APPROVAL);
    site.set_reachable("d", false);
    site.commit("v2");
    site.work(10);
    site.decide("approve");
    site.work(40);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v1", "Succeeded"));
    site.upgrade_and_run();
    site.set_reachable("d", true);
    site.run();
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_series_of_failed_checks_continues() {
    let checks = r#""soak": "60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#;
    let mut site = Site::new(6, &CANARY.replace(r#""soak": "60s""#, checks));
    site.commit("v2");
    site.agents_report();
    (0..2).for_each(|_| site.report_check("a", "1"));
    let asked = site.rules("a").asked;
    site.upgrade_and_run();
    assert!(asked.is_some());
    assert_eq!((site.runs().as_str(), site.rules("a").asked), ("v2 v1 v1 v1", asked));
    site.report_check("a", "1");
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn the_remaining_batches_of_a_rollback_are_issued_unless_it_is_paused() {
    for (decisions, expected) in [(&["rollback"][..], "v1 v1 v1 v1"), (&["rollback", "pause"], "v2 v2 v2 v2")] {
        let mut site = Site::new(6, CANARY);
        site.commit("v2");
        site.work(60);
        decisions.iter().for_each(|decision| site.annotate(&site.newest(), decision).unwrap());
        assert_eq!(site.runs(), "v2 v2 v2 v2");
        site.upgrade_and_run();
        site.work(50);
        assert_eq!(site.runs(), expected);
        if site.phase() != "RolledBack" {
            site.decide("rollback");
            site.work(50);
        }
        assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
        assert!(site.condition("d", "Quarantined").contains("commit-of-v2"));
    }
}

#[test]
fn rolling_sync_still_waits_for_a_failed_step() {
    let mut site = Site::without_policy(6);
    let step = |ring: &str| json!({"matchExpressions": [{"key": "ring", "operator": "In", "values": [ring]}]});
    let strategy = json!({"type": "RollingSync", "rollingSync": {"steps": [step("canary"), step("prod")]}});
    site.edit(Kind::ApplicationSet, "fleet", |set| set["spec"]["strategy"] = strategy);
    site.commit("bad");
    site.work(50);
    site.upgrade_and_run();
    site.work(100);
    assert_eq!((site.runs().as_str(), site.rules("a").keeps_data), ("bad v1 v1 v1", false));
    site.report("a", Healthy);
    assert_eq!(site.runs(), "bad bad bad bad");
}

#[test]
fn an_upgrade_from_version_5_attaches_the_policy_without_a_release() {
    let mut site = Site::new(5, CANARY);
    site.upgrade_and_run();
    assert_eq!(site.state().assignment(&app("a")).unwrap().last_good, Some(bundle("v1")));
    site.commit("v2");
    assert_eq!(site.runs(), "v2 v1 v1 v1");
}
