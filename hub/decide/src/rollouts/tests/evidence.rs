//! Tests of the facts and messages about members that are no evidence for or against a change.

use std::collections::BTreeSet;

use windlass_hub_core::command::{Part, Write};
use windlass_model::{
    ids::Digest,
    resource::SKIP_RECONCILE_ANNOTATION,
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::message::{AssignmentReceipt, Receipt};

use super::*;
use crate::{
    planner::{
        ApplicationRender, Applications,
        references::{RefName, SourceTypes},
        tracker::{Planning, Tracker},
    },
    rollouts::RolloutView,
};

impl Site {
    pub(super) fn edit_cluster(&mut self, name: &str, edit: impl FnOnce(&mut serde_json::Value)) {
        let key = ObjectKey::new(Kind::Cluster, "", name);
        let mut value = self.state().object(&key).unwrap().value();
        edit(&mut value);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    pub(super) fn pause_cluster(&mut self, name: &str, is_paused: bool) {
        let annotations = json!({SKIP_RECONCILE_ANNOTATION: is_paused.to_string()});
        self.edit_cluster(name, |cluster| cluster["metadata"]["annotations"] = annotations);
    }

    /// Lets time pass while only these Applications apply their bundles.
    fn work_on(&mut self, names: &[&str], seconds: u64) {
        for _ in 0..seconds / 10 {
            names.iter().for_each(|name| self.report(name, Healthy));
            self.wait(10);
        }
    }

    /// Reports that an Application's agent still runs `v1`, and has started no sync.
    fn report_v1(&mut self, name: &str, sync: SyncStatus, health: HealthStatus) {
        let applied = Some(bundle("v1").digest);
        let receipt = AssignmentReceipt { applied, sync, operation: None, ..self.receipt(name, health) };
        self.send(name, Receipt::V1(receipt));
        self.run();
    }

    fn status_field(&self, field: &str) -> serde_json::Value {
        self.object(&self.newest())["status"][field].clone()
    }

    #[track_caller]
    fn expect_message(&self, part: &str) {
        assert!(self.message().contains(part), "{}", self.message());
    }
}

#[test]
fn a_paused_first_step_holds_the_rollout_until_the_planner_has_stored_its_render() {
    let mut site = site(CANARY);
    site.pause_cluster("a", true);
    site.push(&["b", "c", "d"], "v2");
    let (record, mut change) =
        (site.state().object(&ObjectKey::application(&app("a"))).unwrap().clone(), site.git["a"].clone());
    change.target = Some(bundle("v2"));
    site.renders.record(
        &app("a"),
        &record,
        ApplicationRender::of(&record, &change, &[], &site.files(bundle("v2").digest)).unstored(),
    );
    site.wait(200);
    assert_eq!((site.runs().as_str(), site.status_field("waitingFor")), ("v1 v1 v1 v1", json!("Verification")));
    site.expect_message("argocd/a has not tested the change: cluster a is paused");
    site.expect_message("windlass rollout skip");
    let outlook = RolloutView::find(site.state(), &site.newest()).unwrap().outlook();
    assert!(outlook.advice.unwrap().contains("--remove-annotation") && !outlook.newer_starting);
    site.try_suggestions();

    site.pause_cluster("a", false);
    site.wait(20);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.push(&["a"], "v2");
    site.work(120);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[derive(Debug)]
struct NoSources;

impl SourceTypes for NoSources {
    type Key = ();
    type Commit = u8;
    type Time = u8;

    fn name((): &Self::Key) -> RefName<'_> {
        RefName { url: "", chart: "", reference: "", is_git: true }
    }
}

#[test]
fn a_paused_application_is_rendered_only_under_a_policy_and_is_planned_again_when_it_resumes() {
    let (mut site, mut tracker) = (Site::without_policy(STATE_VERSION), Tracker::<NoSources>::new(2));
    let mut pass = |site: &Site| {
        let (state, name) = (site.state(), app("a"));
        let is_wanted = tracker.applications_to_plan(state, Digest::of(b""), BTreeSet::new()).contains(&name);
        let record = state.object(&ObjectKey::application(&name)).unwrap();
        is_wanted.then(|| tracker.planning(state, &Applications::new(state), &name, record))
    };
    let annotate = |site: &mut Site, value: &str| {
        site.edit(Kind::Application, "a", |it| {
            it["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: value})
        });
    };
    annotate(&mut site, "true");
    assert_eq!([pass(&site), pass(&site)], [Some(Planning::Skipped), None]);
    site.create_policy("careful", CANARY);
    site.follow(Kind::ApplicationSet, "fleet", Some("careful"));
    assert_eq!(pass(&site), Some(Planning::Unstored));
    annotate(&mut site, "false");
    assert_eq!([pass(&site), pass(&site)], [Some(Planning::Stored), None]);
}

#[test]
fn an_observed_cluster_is_an_exception_until_the_other_tool_deploys() {
    let mut site = site(CANARY);
    site.edit_cluster("d", |cluster| cluster["spec"] = json!({"mode": "Observe"}));
    site.commit("v2");
    site.work_on(&["a", "b", "c"], 100);
    site.report_v1("d", SyncStatus::OutOfSync, Healthy);
    site.wait(700);
    assert_eq!((site.phase().as_str(), site.status_field("exceptions")), ("Succeeded", json!(["argocd/d"])));
    site.expect_message("cluster d is in observe mode");
    site.work_on(&["d"], 30);
    assert_eq!((site.runs().as_str(), site.status_field("exceptions")), ("v2 v2 v2 v2", json!(null)));
}

#[test]
fn a_bundle_that_one_agent_cannot_read_fails_nothing_and_does_not_hide_the_rollback() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.work_on(&["a", "b", "c"], 100);
    site.report_v1("d", SyncStatus::Unknown, HealthStatus::Unknown);
    site.wait(700);
    assert_eq!((site.phase().as_str(), site.status_field("exceptions")), ("Succeeded", json!(["argocd/d"])));
    site.expect_message("argocd/d has not tested the change: the agent has not started the sync");
    site.decide("rollback");
    // The target is still the unreadable bundle.
    site.report_v1("d", SyncStatus::Unknown, Healthy);
    site.work_on(&["a", "b", "c"], 20);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
}

#[test]
fn a_new_application_that_is_broken_by_its_own_object_is_an_exception_of_a_shared_change() {
    let mut site = site(CANARY);
    site.add("e");
    site.push(&["e"], "bad+v1");
    site.work(60);
    assert_eq!(site.phase(), "Degraded");
    site.push(&["e"], "bad+shared");
    site.push(&["a", "b", "c", "d"], "v1+shared");
    site.work(200);
    assert_eq!((site.content("b"), site.phase().as_str()), ("v1+shared", "Succeeded"));
    assert_eq!(site.status_field("exceptions"), json!(["argocd/e"]));
    site.expect_message("argocd/e already failed before the change");
    site.restart_from_snapshot();
}

#[test]
fn the_status_names_the_steps_that_test_nothing() {
    let typo = r#"{"steps": [{"name": "qa", "applications": {"matchLabels": {"ring": "q"}}},"#;
    let mut site = site(&CANARY.replace(r#"{"steps": ["#, typo));
    site.push(&["b"], "v2");
    site.run();
    assert_eq!(["unaffectedSteps", "emptySteps"].map(|it| site.status_field(it)), [json!(["canary"]), json!(["qa"])]);
    site.decide("skip");
    site.expect_message("step canary passed because the change does not affect it");
    site.expect_message("warning: step qa selects no Application of ApplicationSet argocd/fleet");
}
