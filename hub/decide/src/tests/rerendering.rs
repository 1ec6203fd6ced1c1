//! Tests that manifests which only an upgrade has changed become the target, but are deployed only by a manual sync or
//! another change.

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, STATE_VERSION, state::Rerendered};
use windlass_model::{
    resource::Kind,
    status::{
        Condition,
        conditions::{RENDERING_CHANGED, ROLLOUT_PENDING},
    },
};
use windlass_protocol::message::Operation;

use crate::{
    rollouts::tests::{CANARY, Site, app},
    tests::apply::bundle,
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

impl Site {
    /// Simulates an upgrade from an earlier state version to the newest one.
    fn raise_version(&mut self) {
        self.hub.state.meta_mut().version = STATE_VERSION - 1;
        self.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    }

    /// Reports that the upgrade alone changed every Application to the bundle `held`, or with `None` that it changed
    /// nothing.
    fn report_rerendered(&mut self, held: Option<&str>) {
        let result = |name: &str| Rerendered {
            application: app(name),
            uid: name.to_owned(),
            version: STATE_VERSION,
            held: held.map(|content| bundle(content).digest),
        };
        self.hub.apply(Command::Rerendered { results: NAMES.map(result).into() }).unwrap();
    }

    fn upgrade_to(&mut self, content: &str) {
        self.raise_version();
        self.report_rerendered(Some(content));
        self.commit(content);
    }

    fn held_applications(&self) -> String {
        NAMES.into_iter().filter(|name| !self.condition(name, RENDERING_CHANGED).is_empty()).collect()
    }
}

fn without_policy(automated: bool) -> Site {
    let mut site = Site::without_policy(STATE_VERSION);
    if !automated {
        site.git.values_mut().for_each(|change| change.policy.automated = None);
        site.plan();
    }
    site
}

#[test]
fn the_time_of_an_upgrade_is_stored() {
    let mut site = without_policy(true);
    let before = site.hub.clock;
    site.raise_version();
    site.restart_from_snapshot();
    assert!(site.state().has_upgraded_since(before));
    assert!(!site.state().has_upgraded_since(site.hub.clock.plus(Millis(1_000))));
}

#[test]
fn an_upgrade_alone_releases_nothing() {
    for mut site in [without_policy(true), Site::new(STATE_VERSION, CANARY)] {
        let rollouts = |site: &Site| site.state().objects(Kind::Rollout, None).count();
        let before = rollouts(&site);
        site.upgrade_to("corrected");
        site.restart_from_snapshot();
        let (application, uid) = (app("a"), "a".to_owned());
        site.hub.apply(Command::RefuseOperation { application, uid, message: "no such commit".to_owned() }).unwrap();
        assert_eq!(site.operate("b", Operation { dry_run: true, ..Site::operation(None, false) }), None);
        // A new leader repeats the work that the previous one may not have finished.
        site.report_rerendered(None);
        site.wait(100);
        assert_eq!((site.runs().as_str(), site.held_applications().as_str()), ("v1 v1 v1 v1", "abcd"));
        assert_eq!((site.condition("a", ROLLOUT_PENDING), rollouts(&site)), (String::new(), before));
    }
}

#[test]
fn a_manual_sync_releases_one_application() {
    for automated in [true, false] {
        let mut site = without_policy(automated);
        site.raise_version();
        site.report_rerendered(Some("corrected"));
        site.commit("corrected");
        assert_eq!(site.sync("b"), None);
        assert_eq!((site.runs().as_str(), site.held_applications().as_str()), ("v1 corrected v1 v1", "acd"));
    }
}

#[test]
fn a_commit_that_changes_the_manifests_ends_the_hold() {
    for (mut site, expected) in
        [(without_policy(true), "v2 v2 v2 v2"), (Site::new(STATE_VERSION, CANARY), "v2 v1 v1 v1")]
    {
        site.upgrade_to("corrected");
        site.commit("v2");
        assert_eq!((site.runs().as_str(), site.held_applications().as_str()), (expected, ""));
        assert!(site.state().internals().renderings.is_empty());
    }
}

#[test]
fn a_running_rollout_finishes_with_its_own_change() {
    let mut site = Site::new(STATE_VERSION, CANARY);
    site.commit("v2");
    site.upgrade_to("corrected");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.held_applications().as_str()), ("v2 v2 v2 v2", "abcd"));
}

#[test]
fn an_upgrade_does_not_bring_back_a_commit_that_was_rolled_back() {
    let mut site = Site::new(STATE_VERSION, CANARY);
    site.commit("bad");
    site.decide("rollback");
    site.agents_report();
    site.upgrade_to("corrected");
    site.wait(100);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn records_exist_only_between_the_upgrade_and_the_next_rendering() {
    let mut site = without_policy(true);
    site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    assert!(site.state().internals().renderings.is_empty(), "the version did not rise");
    site.raise_version();
    assert_eq!(site.state().internals().renderings.size(), NAMES.len());
    site.report_rerendered(None);
    assert!(site.state().internals().renderings.is_empty());
    site.report_rerendered(Some("v2"));
    site.commit("v2");
    assert_eq!(site.runs(), "v2 v2 v2 v2", "a late report does not block the commit");
}

#[test]
fn a_target_stays_outdated_until_its_upgraded_agent_has_reported_all_apis() {
    let mut site = without_policy(true);
    site.report_facts("a", json!({"agentVersion": "0.3.0", "followsApis": true}));
    site.report_facts("b", json!({"agentVersion": "0.4.0"}));
    site.report_facts("c", json!({"agentVersion": "0.4.0", "followsApis": true}));
    let outdated = |site: &Site| -> String {
        let is_outdated =
            |name: &&str| site.state().rendering(&app(name), name).is_some_and(|it| it.version < STATE_VERSION);
        NAMES.into_iter().filter(is_outdated).collect()
    };
    site.upgrade_to("corrected");
    assert_eq!((outdated(&site).as_str(), site.held_applications().as_str()), ("ab", "abcd"));
    assert_eq!(site.sync("b"), None);
    site.report_rerendered(Some("revealed"));
    site.commit("revealed");
    assert_eq!((site.runs().as_str(), site.held_applications().as_str()), ("v1 corrected revealed revealed", "ab"));
}

#[test]
fn a_rollout_does_not_take_a_deferred_target_that_another_one_is_about_to_replace() {
    let mut site = Site::new(STATE_VERSION, CANARY);
    NAMES.into_iter().for_each(|name| site.report_facts(name, json!({"agentVersion": "0.4.0"})));
    site.upgrade_to("corrected");
    site.report_rerendered(Some("corrected-twice"));
    site.wait(100);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn manifests_that_only_a_condition_has_kept_back_keep_waiting() {
    let mut site = without_policy(true);
    let message = format!("review them, or commit a change to them (bundle {})", bundle("corrected").digest);
    site.git.get_mut("a").unwrap().conditions = vec![Condition::new(RENDERING_CHANGED, message)];
    site.plan();
    site.git.get_mut("a").unwrap().conditions.clear();
    site.raise_version();
    site.commit("corrected");
    assert_eq!((site.runs().as_str(), site.held_applications().as_str()), ("v1 corrected corrected corrected", "a"));
}

#[test]
fn an_application_without_a_target_is_checked_too() {
    let mut site = without_policy(true);
    site.add("e");
    site.raise_version();
    assert!(site.state().rendering(&app("e"), "e").is_some());
}
