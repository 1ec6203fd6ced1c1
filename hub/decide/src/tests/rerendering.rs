//! Tests that manifests which only an upgrade has changed become the target, but are deployed only by a manual sync or
//! another change.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, STATE_VERSION, state::Rerendered};
use windlass_model::{
    resource::Kind,
    status::conditions::{RENDERING_CHANGED, ROLLOUT_PENDING},
};
use windlass_protocol::message::Operation;

use crate::{
    planner,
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
fn a_rollback_renders_with_the_rules_of_its_deployment() {
    let mut site = without_policy(true);
    let before = site.hub.clock;
    site.raise_version();
    site.restart_from_snapshot();
    let entry = |id: u64, at: Millis| json!({"id": id, "revision": "c1", "deployedAt": at.rfc3339()});
    let application = json!({"status": {"history": [entry(0, before), entry(1, site.hub.clock.plus(Millis(1_000)))]}});
    let version = |operation: Value| {
        planner::rollback_version(site.state(), &application, &serde_json::from_value(operation).unwrap())
    };
    let sync = json!({"revision": "c1", "source": {"repoURL": "https://git.example.com/shop.git"}});
    let to = |id: &str| json!({"sync": sync, "info": [{"name": "windlass.io/history-id", "value": id}]});
    assert_eq!(version(to("0")), Some(STATE_VERSION - 1));
    assert_eq!(version(to("1")), None);
    assert_eq!(version(json!({"sync": sync})), None, "the newest deployment of the revision");
    assert_eq!(version(json!({"sync": {"revision": "c1"}})), None, "a sync is not a rollback");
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
