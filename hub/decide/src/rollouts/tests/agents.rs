//! Tests of the rules that agents get, and of the reports that they send.

use windlass_formats::time::Millis;
use windlass_hub_core::Effect;
use windlass_protocol::message::{AssignmentReceipt, Receipt, ReleaseHealth};

use super::*;

const CHECKS: &str = r#""soak": "60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#;

#[test]
fn an_agent_keeps_data_until_the_rollout_has_succeeded() {
    let rules = |site: &Site, name| {
        let rules = site.rules(name);
        (rules.rollback_target, rules.keeps_data, rules.min_ready)
    };
    let (v1, min_ready) = (Some(bundle("v1").digest), Some(Millis::from_secs(10)));
    let mut site = site(CANARY);
    site.commit("v2");
    assert_eq!([rules(&site, "a"), rules(&site, "b")], [(v1, true, min_ready), (None, false, None)]);
    site.work(60);
    assert_eq!([rules(&site, "a"), rules(&site, "b")], [(v1, true, None), (v1, true, min_ready)]);
    site.work(10);
    assert_eq!(rules(&site, "a"), (None, false, None));
    let is_notified = |effect: &Effect| matches!(effect, Effect::Rules { clusters } if clusters.len() == 4);
    assert!(site.hub.effects.iter().any(is_notified));
    assert_eq!(rules(&after_a_failure(), "a"), (v1, false, None));
}

#[test]
fn a_member_that_failed_a_tolerated_check_keeps_its_data_until_it_passes() {
    let mut site = site(&format!(r#"{{"steps": [{{"name": "all", "maxFailures": 1, {CHECKS}}}]}}"#));
    for (revision, value, expected) in [("v2", "1", [true, false]), ("v3", "0", [false, false])] {
        site.commit(revision);
        for _ in 0..40 {
            site.work(10);
            site.report_check("a", value);
            for name in ["b", "c", "d"] {
                site.report_check(name, "0");
            }
        }
        assert_eq!(site.runs(), [revision; 4].join(" "));
        assert_eq!(["a", "b"].map(|name| site.rules(name).keeps_data), expected, "{revision}");
    }
}

#[test]
fn checks_run_on_healthy_members_and_decide_the_soak() {
    for (value, expected) in [("0", "v2 v2 v2 v2"), ("1", "v1 v1 v1 v1")] {
        let mut site = site(&CANARY.replace(r#""soak": "60s""#, CHECKS));
        site.commit("v2");
        (0..3).for_each(|_| site.report_check("a", "1"));
        assert_eq!(site.rules("a").asked, None, "results that nobody requested are ignored");
        site.work(100);
        assert!(site.rules("a").asked.is_some() && site.rules("b").asked.is_none());
        assert!(site.message().contains("check errors has no result yet"), "{}", site.message());
        site.try_suggestions();
        for _ in 0..7 {
            site.report_check("a", value);
            site.wait(10);
        }
        assert_eq!((site.runs().as_str(), site.rules("a").asked), (expected, None));
    }
}

#[test]
fn a_failure_between_two_passes_restarts_the_soak() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.work(50);
    site.send("a", Receipt::V1(AssignmentReceipt { worst_health: Degraded, ..site.receipt("a", Healthy) }));
    site.run();
    site.wait(50);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site.wait(10);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn resources_that_were_already_unhealthy_do_not_block_a_step() {
    let mut site = site(CANARY);
    site.commit("v2");
    let release = ReleaseHealth {
        health: Healthy,
        worst_health: Healthy,
        new_health: Healthy,
        message: String::new(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    };
    site.send("a", Receipt::V2(site.receipt("a", Degraded), release));
    site.wait(70);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_step_syncs_an_application_without_automated_sync() {
    let mut site = site(CANARY);
    site.git.values_mut().for_each(|change| change.policy.automated = None);
    site.commit("v2");
    let is_syncing = |name| site.state().assignment(&app(name)).unwrap().operation.is_some();
    assert_eq!(["a", "b"].map(is_syncing), [true, false]);
}

#[test]
fn a_new_agent_learns_whether_a_step_selects_its_application() {
    let has_steps = |mut site: Site| {
        site.git.values_mut().for_each(|change| change.policy.automated = None);
        site.commit("v2");
        site.work(50);
        ["a", "b"].map(|name| {
            let (state, calendar) = (site.state(), &crate::projects::windows::tests::Hours);
            let moment = windlass_model::windows::Moment { calendar, now: site.hub.clock };
            let document =
                crate::agents::rules::CommonRules::new(state).document_with_last_reports(state, name, moment);
            document.unwrap().rules().unwrap().of(&app(name), name).last.unwrap().is_synced_by_steps
        })
    };
    assert_eq!(has_steps(Site::without_policy(STATE_VERSION)), [false, false]);
    assert_eq!(has_steps(site(CANARY)), [true, true]);
    let mut rolling = Site::without_policy(STATE_VERSION);
    let canary = json!({"matchExpressions": [{"key": "ring", "operator": "In", "values": ["canary"]}]});
    let strategy = json!({"type": "RollingSync", "rollingSync": {"steps": [canary]}});
    rolling.edit(Kind::ApplicationSet, "fleet", |set| set["spec"]["strategy"] = strategy);
    assert_eq!(has_steps(rolling), [true, false]);
}

#[test]
fn an_agent_learns_the_approval_of_its_own_step() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(50);
    site.decide("approve");
    site.work(50);
    assert_eq!(site.rules("a").approved_release, None);
    let approved = site.rules("b").approved_release.unwrap();
    assert_eq!((approved.bundle, approved.approval.rollout), (bundle("v2").digest, site.newest().name));
}
