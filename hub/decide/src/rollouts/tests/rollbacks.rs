//! Tests of users' rollbacks: of one step, during a sync window, and against later commits.

use serde_json::{Value, json};
use windlass_model::{ids::NamespacedName, resource::Kind, windows::Moment};

use super::{APPROVAL, CANARY, Site, scopes::project_site, site};
use crate::{
    projects::windows::tests::Hours,
    rollouts::{Controller, RolloutView},
    tests::apply::bundle,
};

impl Site {
    /// Returns the rollback fields of an explanation, with the preview of a decision.
    pub(super) fn rollback_status(&self, rollout: &NamespacedName, decision: Option<&str>) -> Value {
        let view = RolloutView::find(self.state(), rollout).unwrap();
        let action = decision.map(|text| view.action(text).unwrap());
        let after = action.map(|it| Controller::new(self.state()).dry_run(&view, &Hours, it).unwrap());
        let moment = Moment { calendar: &Hours, now: self.hub.clock };
        json!(view.rollback_status(moment, action.zip(after.as_ref()), &|name| name.name != "d"))
    }

    pub(super) fn roll_out(&mut self, content: &str) -> NamespacedName {
        self.commit(content);
        self.work(200);
        if self.phase() == "Paused" {
            self.decide("approve");
            self.work(200);
        }
        assert_eq!(self.runs(), [content; 4].join(" "));
        self.newest()
    }

    /// Blocks automated syncs of `a` and `b`, and all syncs of `c` and `d`.
    fn close_windows(&mut self) {
        let window = |names: [&str; 2], allows_manual: bool| json!({"kind": "allow", "schedule": "1", "duration": "1m", "applications": names, "manualSync": allows_manual});
        let windows = json!([window(["a", "b"], true), window(["c", "d"], false)]);
        self.edit(Kind::AppProject, "shop", |value| value["spec"]["syncWindows"] = windows);
    }
}

#[test]
fn a_rollback_is_stuck_from_its_deadline_until_the_application_is_healthy() {
    use windlass_model::status::HealthStatus::{Degraded, Healthy};

    let mut site = site(CANARY);
    site.commit("bad");
    for _ in 0..10 {
        site.wait(10);
        site.report("a", Degraded);
    }
    let stuck = |site: &Site| RolloutView::find(site.state(), &site.newest()).unwrap().stuck_rollbacks();
    assert_eq!((site.runs().as_str(), stuck(&site)), ("v1 v1 v1 v1", 0));
    site.wait(3_600);
    assert_eq!(stuck(&site), 1);
    site.report("a", Healthy);
    assert_eq!(stuck(&site), 0);
}

#[test]
fn a_rollback_of_a_step_undoes_the_rollout_that_it_runs_as_previewed() {
    let mut site = site(APPROVAL);
    let second = site.roll_out("v2");
    site.commit("v3");
    site.work(50);
    let third = site.newest();
    let whole = site.rollback_status(&third, Some("rollback"));
    assert_eq!(whole["runningIn"], json!(["canary"]));
    assert_eq!(
        whole["preview"]["steps"][1]["groups"],
        json!([{"from": "commit-of-v2", "pending": false, "applications": 3}])
    );
    let view = RolloutView::find(site.state(), &third).unwrap();
    assert!(view.refusal(view.action("rollback-step=fleet").unwrap()).is_some());
    assert!(view.action("rollback-step=other").is_err());

    let steps = json!([
        {"name": "canary", "groups": [{"from": "commit-of-v3", "pending": false, "applications": 1}]},
        {"name": "fleet", "groups": [{"from": "commit-of-v2", "to": "commit-of-v1", "pending": false, "applications": 3}]},
    ]);
    assert_eq!(site.rollback_status(&second, Some("rollback-step=fleet"))["preview"]["steps"], steps);
    site.decide_about(&second, "rollback-step=fleet");
    site.restart_from_snapshot();
    site.work(100);
    assert_eq!(site.runs(), "v3 v1 v1 v1");
    site.decide("approve");
    site.work(200);
    assert_eq!(site.runs(), "v3 v3 v3 v3");
}

#[test]
fn an_edit_of_another_field_does_not_bring_back_what_a_user_rolled_back() {
    let mut site = site(CANARY);
    site.roll_out("v1,one");
    let rollout = site.roll_out("v2,one");
    site.decide("rollback");
    site.commit("v2,three");
    site.restart_from_snapshot();
    site.work(200);
    assert_eq!(site.runs(), ["v1,one"; 4].join(" "));
    assert!(site.message().contains(&format!("a user rolled back in rollout {rollout}")), "{}", site.message());
    site.try_suggestions();
    site.copy().roll_out("v3,three");
    site.decide_about(&rollout, "retry");
    site.roll_out("v2,three");
}

#[test]
fn an_application_that_is_added_after_a_rollback_does_not_get_the_change_with_another_edit() {
    let mut site = site(CANARY);
    site.roll_out("v1,one");
    let rollout = site.roll_out("v2,one");
    site.decide_about(&rollout, "rollback-step=fleet");
    site.work(100);
    site.add("e");
    site.push(&["e"], "v1,one");
    site.work(200);
    assert_eq!(site.content("e"), "v1,one");
    site.commit("v2,three");
    site.work(200);
    assert_eq!([site.content("d"), site.content("e")], ["v1,one"; 2]);
    site.commit("v3,three");
    site.work(200);
    assert_eq!(site.runs(), ["v3,three"; 5].join(" "));
}

#[test]
fn a_rollback_of_one_application_outlasts_an_unrelated_commit_but_not_a_sync() {
    let mut site = site(CANARY);
    site.roll_out("v1,one");
    site.roll_out("v2,one");
    assert_eq!(site.operate("b", Site::operation(Some("v1,one"), false)), None);
    site.work(30);
    let mut synced = site.copy();
    assert_eq!(synced.sync("b"), None);
    synced.roll_out("v2,three");

    site.commit("v2,three");
    site.work(200);
    assert_eq!(site.runs(), "v2,three v1,one v2,three v2,three");
    assert!(site.condition("b", "RolloutPending").contains("windlass rollout approve"));
    site.try_suggestions();
    site.roll_out("v3,three");
}

#[test]
fn a_users_rollback_is_queued_only_by_windows_that_forbid_manual_syncs() {
    let mut site = project_site();
    let rollout = site.roll_out("v2");
    site.close_windows();
    // The reader may not see `d`.
    let queued = json!({"count": 2, "names": ["argocd/c"]});
    assert_eq!(site.rollback_status(&rollout, Some("rollback"))["preview"]["queued"], queued);
    site.decide("rollback");
    assert_eq!(site.rollback_status(&rollout, None)["queued"], queued);
    assert_eq!(site.rules("b").user_rollback, Some(bundle("v1").digest));
    site.work(30);
    assert_eq!(site.rollback_status(&rollout, None)["queued"]["count"], 0);
    site.edit(Kind::AppProject, "shop", |value| value["spec"]["syncWindows"] = json!([]));
    site.roll_out("v3");
    assert_eq!(site.rules("b").user_rollback, None);
}

#[test]
fn an_automatic_rollback_waits_for_a_window_until_a_user_requests_it() {
    let mut site = project_site();
    site.commit("bad");
    site.agents_report();
    site.close_windows();
    site.wait(60);
    let rollout = site.newest();
    assert_eq!((site.content("a"), site.rules("a").user_rollback), ("v1", None));
    assert_eq!(site.rollback_status(&rollout, None)["queued"]["names"], json!(["argocd/a"]));
    assert!(!RolloutView::find(site.state(), &rollout).unwrap().outlook().needs_fix);
    assert_eq!(site.explain(&rollout).rollout.ways[0].command, format!("windlass rollout rollback {rollout}"));
    assert_eq!(site.recommendation("a"), "windlass rollout rollback NAME");
    site.decide("rollback");
    assert_eq!(site.rules("a").user_rollback, Some(bundle("v1").digest));
    assert_eq!(site.rollback_status(&rollout, None)["queued"]["count"], 0);
}

#[test]
fn a_rolled_back_change_stays_out_when_all_its_applications_are_replaced() {
    let mut site = site(CANARY);
    site.roll_out("v2");
    site.decide("rollback");
    site.work(200);
    for name in ["a", "b", "c", "d"] {
        site.git.remove(name);
        site.delete(Kind::Application, name);
    }
    site.add("e");
    site.commit("v2");
    site.work(200);
    assert_eq!(site.content("e"), "-");
    site.commit("v3");
    site.work(200);
    // The canary step has lost its Application.
    site.decide("skip");
    assert_eq!(site.content("e"), "v3");
}

#[test]
fn a_finished_rollback_does_not_call_a_cluster_unreachable_while_it_receives_a_later_rollout() {
    let mut site = site(CANARY);
    let undone = site.roll_out("v2");
    site.decide("rollback");
    site.work(200);
    site.commit("v3");
    assert_eq!(site.content("a"), "v3");
    let message = site.explain(&undone).rollout.why;
    assert!(!message.contains("could not be reached"), "{message}");
}

#[test]
fn only_the_previous_deployment_is_exempt_from_chart_signatures() {
    let mut site = site(CANARY);
    let [first, second, third] = ["v2", "v3", "v4"].map(|content| {
        site.commit(content);
        site.work(300);
        site.newest()
    });
    let refusal = |site: &Site, rollout: &NamespacedName, decision: &str| {
        let view = RolloutView::find(site.state(), rollout).unwrap();
        view.refusal(view.action(decision).unwrap())
    };
    assert_eq!(refusal(&site, &first, "rollback-to"), None);
    let annotations = json!({"windlass.io/chart-signatures": "[{repos: [h], unsigned: true}]"});
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
        "metadata": {"name": "signed", "annotations": annotations}, "spec": {},
    });
    site.hub.create(Kind::AppProject, "argocd", "signed", "signed", project).unwrap();
    site.edit(Kind::Application, "a", |value| value["spec"]["project"] = json!("signed"));
    assert!(refusal(&site, &first, "rollback-to").is_some_and(|why| why.contains("commit-of-v2")));
    assert_eq!((refusal(&site, &second, "rollback-to"), refusal(&site, &third, "rollback")), (None, None));
}

#[test]
fn a_commit_that_keeps_a_rejected_field_continues_once_a_replacement_has_succeeded() {
    let mut site = site(CANARY);
    site.roll_out("v1+1");
    site.roll_out("v2+1");
    site.decide("rollback");
    site.work(100);
    site.commit("v3+1");
    site.commit("v2+2");
    site.work(600);
    assert_eq!(site.runs(), ["v2+2"; 4].join(" "));
}
