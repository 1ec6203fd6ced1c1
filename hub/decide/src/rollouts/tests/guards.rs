//! Tests the entries of the release table that the hub decides, by what an agent gets. The agent's tests cover the others.

use windlass_hub_core::{command::TargetChange, holds::HoldCommand};
use windlass_model::{
    resource::SKIP_RECONCILE_ANNOTATION,
    status::{Condition, conditions},
};
use windlass_protocol::message::Operation;

use super::{freezes::freeze_of, *};
use crate::planner::ApplicationRender;

/// Makes a guard apply to the Application `a`.
fn set_cause(site: &mut Site, cause: &str) {
    match cause {
        "none" => {}
        "paused Application" => {
            site.edit(Kind::Application, "a", |it| {
                it["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: "true"})
            });
        }
        "paused cluster" => site.pause_cluster("a", true),
        "observed" => site.edit_cluster("a", |cluster| cluster["spec"] = json!({"mode": "Observe"})),
        "window" => {
            let window = json!({"kind": "allow", "schedule": "1", "duration": "1m", "applications": ["a"]});
            let project = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
                "metadata": {"name": "shop"}, "spec": {"syncWindows": [window]},
            });
            site.hub.create(Kind::AppProject, "argocd", "shop", "shop", project).unwrap();
            site.edit(Kind::Application, "a", |it| it["spec"]["project"] = json!("shop"));
        }
        "frozen" => site.freeze(freeze_of("ring=canary")),
        "held" => drop(site.hub.apply(HoldCommand::Begin.into()).unwrap()),
        "old agent" => site.report_facts("a", json!({"agentVersion": "0.4.0"})),
        "quarantined" => *site = after_a_failure(),
        _ => panic!("unknown cause {cause}"),
    }
}

#[test]
fn a_request_reaches_the_agent_only_if_no_guard_stops_it() {
    for (cause, refusal, allows_dry_run) in [
        ("none", None, true),
        ("paused Application", Some("skip-reconcile"), false),
        ("paused cluster", Some("is paused"), false),
        ("observed", Some("observe"), false),
        ("window", Some("window"), false),
        ("frozen", Some("`override`"), true),
        ("held", Some("recovery"), false),
        ("old agent", Some("upgrade the agent"), false),
        ("quarantined", Some("rolled back"), true),
    ] {
        for dry_run in [false, true] {
            let mut site = site(CANARY);
            set_cause(&mut site, cause);
            let mut operation = Operation { dry_run, ..Site::operation(None, false) };
            if cause == "old agent" {
                let min_agent_version = Some(windlass_model::version::ProductVersion::CURRENT);
                operation.bundle = site
                    .state()
                    .assignment(&app("a"))
                    .unwrap()
                    .target
                    .clone()
                    .map(|it| windlass_protocol::message::BundleRef { min_agent_version, ..it });
            }
            let result = site.start_sync("a", operation);
            let is_sent = site.state().assignment(&app("a")).unwrap().operation.is_some();
            match refusal.filter(|_| !(dry_run && allows_dry_run)) {
                Some(text) => {
                    assert!(!is_sent && result.as_ref().is_err_and(|it| it.contains(text)), "{cause}: {result:?}")
                }
                None => assert!(is_sent, "{cause}: {result:?}"),
            }
        }
    }
}

#[test]
fn a_canary_is_not_drawn_while_a_guard_stops_its_sync() {
    for cause in ["none", "paused Application", "paused cluster", "observed", "window", "frozen"] {
        let mut site = site(r#"{"steps": [{"take": 1}]}"#);
        set_cause(&mut site, cause);
        site.commit("v2");
        assert_eq!(site.runs(), if cause == "none" { "v2 v1 v1 v1" } else { "v1 v2 v1 v1" }, "{cause}");
    }
}

#[test]
fn a_step_updates_only_the_applications_whose_turn_it_is() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(50);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site.decide("approve");
    assert_eq!(site.runs(), "v2 v2 v1 v1");
}

#[test]
fn a_waiting_version_does_not_reach_a_destination_that_the_project_has_lost() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(50);
    site.edit(Kind::Application, "b", |it| it["spec"]["project"] = json!("without-destinations"));
    let (key, denial) = (ObjectKey::application(&app("b")), Condition::new(conditions::INVALID_SPEC_ERROR, "denied"));
    let change = TargetChange { target: None, conditions: vec![denial], ..site.git["b"].clone() };
    site.hub.activate(app("denial"), key.clone(), change).unwrap();
    let record = site.hub.state.object(&key).unwrap();
    site.renders.record(&app("b"), record, ApplicationRender::failed(record));
    site.decide("approve");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v1 v2 v2", "Succeeded"));
}

#[test]
fn a_held_application_is_not_rolled_back() {
    // A held Application has no released bundle.
    for (cause, content) in [("frozen", "v1"), ("held", "-")] {
        let mut site = site(CANARY);
        let rollout = site.roll_out("v2");
        site.annotate(&rollout, "rollback").unwrap();
        set_cause(&mut site, cause);
        site.run();
        assert_eq!(site.content("a"), content, "{cause}");
    }
}
