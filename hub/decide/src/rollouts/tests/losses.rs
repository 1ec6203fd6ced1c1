//! Tests of clusters that go silent with a change, or undo it.

use windlass_hub_core::command::SessionChange;
use windlass_model::{
    ids::Incarnation,
    resource::TENANT_ANNOTATION,
    status::{OperationPhase, UNDONE_WITHOUT_HUB},
};

use super::*;

const ONE_CANARY: &str = r#"{"steps": [{"name": "canary", "take": 1, "soak": "60s"}, {"name": "fleet"}]}"#;
const ONE_BY_ONE: &str = r#"{"maxUpdate": 1, "soak": "60s"}"#;

impl Site {
    /// Ends a cluster's session. Its heartbeat timeout has not expired yet.
    fn end_session(&mut self, name: &str) {
        let ended = SessionChange::Disconnected { cluster: name.to_owned(), incarnation: Incarnation(1) };
        self.hub.apply(Command::Batch { hub: 1, sessions: vec![ended], receipts: Vec::new() }).unwrap();
        self.run();
    }

    fn cut_off(&mut self, name: &str) {
        self.end_session(name);
        self.work(30);
        self.set_reachable(name, false);
        self.work(200);
    }

    fn undo_at_site(&mut self, name: &str) {
        self.set_reachable(name, true);
        self.report_with(name, Healthy, |receipt| {
            receipt.applied = Some(bundle("v1").digest);
            let operation = receipt.operation.as_mut().unwrap();
            (operation.phase, operation.message) = (OperationPhase::Failed, UNDONE_WITHOUT_HUB.to_owned());
        });
    }
}

fn with_lost_canary(content: &str) -> Site {
    let mut site = site(ONE_CANARY);
    site.commit(content);
    site.work(10);
    site.cut_off("a");
    site
}

#[test]
fn a_lost_canary_stops_the_rollout_until_it_returns() {
    for seconds_of_reports in [0, 20] {
        let mut site = site(ONE_CANARY);
        site.commit("v2");
        site.work(seconds_of_reports);
        site.cut_off("a");
        site.restart_from_snapshot();
        site.work(700);
        assert_eq!(site.outcome(), "v2 v1 v1 v1 Degraded");
        assert!(site.message().starts_with("step canary has lost cluster a,"), "{}", site.message());
        assert!(site.try_suggestions() >= 3);
        site.set_reachable("a", true);
        site.work(120);
        assert_eq!(site.outcome(), "v2 v2 v2 v2 Succeeded");
    }
}

#[test]
fn each_decision_ends_the_wait() {
    let site = with_lost_canary("v2");
    for (decision, runs) in [("retry", "v2 v2 v1 v1"), ("skip", "v2 v2 v2 v2"), ("rollback", "v1 v1 v1 v1")] {
        let mut site = site.copy();
        site.decide(decision);
        site.work(20);
        assert_eq!(site.runs(), runs, "{decision}");
    }
}

#[test]
fn a_skip_accepts_only_the_losses_so_far() {
    let mut site = site(ONE_BY_ONE);
    site.commit("v2");
    site.cut_off("a");
    site.decide("skip");
    site.cut_off("b");
    assert_eq!(site.outcome(), "v2 v2 v1 v1 Degraded");
}

#[test]
fn a_cluster_that_was_offline_before_the_change_is_skipped() {
    let mut site = site(ONE_BY_ONE);
    site.end_session("a");
    site.commit("v2");
    site.cut_off("a");
    assert_eq!((site.content("d"), site.phase().as_str()), ("v2", "Succeeded"));
}

#[test]
fn a_restart_of_the_hubs_loses_no_cluster() {
    let mut site = site(ONE_CANARY);
    site.commit("v2");
    site.restart_from_snapshot();
    ["a", "b", "c", "d"].into_iter().for_each(|name| site.end_session(name));
    site.wait(30);
    assert_eq!(site.outcome(), "v2 v1 v1 v1 Progressing");
    ["a", "b", "c", "d"].into_iter().for_each(|name| site.set_reachable(name, true));
    site.work(120);
    assert_eq!(site.outcome(), "v2 v2 v2 v2 Succeeded");
}

#[test]
fn the_default_tolerates_a_tenth_of_the_updated_clusters_rounded_down() {
    for (clusters, phase) in [(9, "Degraded"), (10, "Succeeded")] {
        let mut site = Site::without_policy(STATE_VERSION);
        (4..clusters).for_each(|number| site.add(&format!("shop{number}")));
        site.commit("v1");
        site.agents_report();
        site.create_policy("careful", r#"{"soak": "60s"}"#);
        site.follow(Kind::ApplicationSet, "fleet", Some("careful"));
        site.commit("v2");
        site.cut_off("a");
        assert_eq!(site.phase(), phase, "{clusters} clusters");
    }
}

#[test]
fn raising_the_limit_continues_the_rollout() {
    let mut site = with_lost_canary("v2");
    site.edit(Kind::RolloutPolicy, "careful", |policy| policy["spec"]["steps"][0]["maxLost"] = json!(1));
    site.work(10);
    site.cut_off("b");
    assert_eq!(site.outcome(), "v2 v2 v1 v1 Degraded");
}

#[test]
fn only_a_newer_rollout_that_keeps_the_change_waits() {
    let mut site = with_lost_canary("cut");
    site.commit("cut+more");
    site.work(200);
    assert_eq!(site.runs(), "cut v1 v1 v1");
    assert!(site.message().contains("does not revert the change with which rollout"), "{}", site.message());
    for content in ["v1+more", "fixed+more", "v1"] {
        let mut site = site.copy();
        site.commit(content);
        site.work(200);
        assert_eq!(site.content("d"), content);
        site.set_reachable("a", true);
        site.work(200);
        assert_eq!(site.runs(), [content; 4].join(" "));
    }
}

#[test]
fn after_a_second_loss_only_a_revert_reaches_another_cluster() {
    let mut site = with_lost_canary("cut");
    site.commit("cut2");
    site.work(10);
    site.cut_off("b");
    site.commit("cut3");
    site.work(200);
    assert_eq!(site.runs(), "cut cut2 v1 v1");
    assert!(site.try_suggestions() >= 1);
    for content in ["v1+more", "v1"] {
        let mut site = site.copy();
        site.commit(content);
        site.work(200);
        ["a", "b"].into_iter().for_each(|name| site.set_reachable(name, true));
        site.work(200);
        assert_eq!(site.runs(), [content; 4].join(" "));
    }
}

#[test]
fn a_scheduled_cluster_is_never_lost() {
    let mut site = site(ONE_CANARY);
    site.edit_cluster("a", |it| it["metadata"]["annotations"] = json!({"windlass.io/connect-every": "1h"}));
    site.commit("v2");
    site.cut_off("a");
    assert_eq!(site.outcome(), "v2 v2 v2 v2 Succeeded");
}

#[test]
fn a_tenants_cluster_counts_only_in_the_tenants_rollouts() {
    for (project, outcome) in [("default", "v2 v2 v2 v2 Succeeded"), ("team", "v2 v1 v1 v1 Degraded")] {
        let mut site = site(ONE_CANARY);
        let team = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "team", "annotations": {TENANT_ANNOTATION: "true"}}, "spec": {},
        });
        site.hub.create(Kind::AppProject, "argocd", "team", "team", team).unwrap();
        site.edit_cluster("a", |cluster| cluster["spec"] = json!({"project": "team"}));
        site.edit(Kind::Application, "a", |it| it["spec"]["project"] = json!(project));
        site.commit("v2");
        site.cut_off("a");
        assert_eq!(site.outcome(), outcome);
    }
}

#[test]
fn a_change_that_a_site_has_undone_waits_for_a_retry() {
    for (policy, runs) in [(ONE_CANARY, "v2 v1 v1 v1"), (r#"{"maxLost": 4, "soak": "600s"}"#, "v2 v2 v2 v2")] {
        let mut site = site(policy);
        site.commit("v2");
        site.cut_off("a");
        site.undo_at_site("a");
        let ordinal = |site: &Site| site.state().assignment(&app("a")).unwrap().ordinal;
        let undone = ordinal(&site);
        site.work(700);
        assert_eq!((site.outcome(), ordinal(&site)), (format!("{runs} Degraded"), undone));
        assert!(site.message().starts_with("cluster a could not reach a hub"), "{}", site.message());
        site.decide("retry");
        site.work(700);
        assert_eq!(site.outcome(), "v2 v2 v2 v2 Succeeded");
    }
}
