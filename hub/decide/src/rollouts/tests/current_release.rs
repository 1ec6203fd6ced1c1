//! Tests that a cluster gets its step's current release whenever it can be reached, and holds nothing while it cannot.

use serde_json::json;

use super::*;

const PILOT: &str = r#"{"steps": [{"name": "staging", "applications": {"matchLabels": {"ring": "canary"}}, "soak": "600s"},
    {"name": "pilot", "take": 1, "soak": "60s"}, {"name": "fleet"}]}"#;

#[test]
fn a_rollout_succeeds_without_a_last_step_that_is_offline() {
    let mut site = site(CANARY);
    ["b", "c", "d"].into_iter().for_each(|name| site.set_reachable(name, false));
    site.commit("v2");
    site.work(100);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v1 v1 v1", "Succeeded"));
    assert_eq!(site.object(&site.newest())["status"]["exceptions"], json!(["argocd/b", "argocd/c", "argocd/d"]));
}

#[test]
fn a_rollout_without_a_policy_succeeds_once_every_reachable_cluster_has_it() {
    let mut site = Site::without_policy(STATE_VERSION);
    ["a", "b", "c"].into_iter().for_each(|name| site.set_reachable(name, false));
    site.commit("v2");
    let status = |site: &Site| {
        let mut rollouts = site.state().objects(Kind::Rollout, None).map(|(_, it)| it.value());
        rollouts.find(|it| it["spec"]["revision"] == "commit-of-v2").unwrap()["status"].clone()
    };
    site.set_reachable("d", false);
    assert_eq!(status(&site)["phase"], "Progressing");
    site.set_reachable("a", true);
    site.work(10);
    assert_eq!((&status(&site)["phase"], &status(&site)["unreached"]), (&json!("Succeeded"), &json!(3)));
    ["b", "c"].into_iter().for_each(|name| site.set_reachable(name, true));
    site.work(10);
    assert_eq!(status(&site)["exceptions"], json!(["argocd/d"]));
}

#[test]
fn a_rollback_gives_a_returned_cluster_the_release_that_it_missed() {
    let mut site = site(CANARY);
    site.set_reachable("d", false);
    for content in ["v2", "v3"] {
        site.commit(content);
        site.work(100);
    }
    site.set_reachable("d", true);
    site.work(60);
    assert_eq!(site.runs(), "v3 v3 v3 v3");
    site.decide("rollback");
    site.work(60);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "RolledBack"));
    assert!(!site.rules("d").keeps_data);
}

/// Returns a site whose change has passed staging, and has reached the canary `b`.
fn in_pilot(unsteady: &[&str]) -> Site {
    let mut site = site(PILOT);
    for is_reachable in [false, true] {
        unsteady.iter().for_each(|name| site.set_reachable(name, is_reachable));
        site.work(10);
    }
    site.commit("v2");
    site.work(630);
    site
}

#[test]
fn a_canary_has_a_steady_link_if_one_does() {
    assert_eq!(in_pilot(&["b", "c"]).runs(), "v2 v1 v1 v2");
}

#[test]
fn one_canary_with_an_unsteady_link_is_replaced_and_a_second_loss_stops_the_step() {
    let mut site = in_pilot(&["b", "c", "d"]);
    site.set_reachable("b", false);
    site.work(20);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v1", "Progressing"));
    site.set_reachable("c", false);
    site.work(200);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v1", "Degraded"));
}

#[test]
fn a_retry_for_a_lost_canary_repeats_no_earlier_step() {
    let mut site = in_pilot(&[]);
    site.set_reachable("b", false);
    site.work(20);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v1 v1", "Degraded"));
    site.decide("retry");
    site.work(120);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[test]
fn a_retry_after_a_rollback_does_not_soak_the_passed_steps_again() {
    let mut site = in_pilot(&[]);
    site.decide("rollback");
    site.work(20);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.decide("retry");
    site.work(40);
    assert_eq!(site.runs(), "v2 v2 v1 v1");
}

#[test]
fn a_cluster_that_has_returned_with_the_change_is_not_lost_later() {
    let mut site = site(r#"{"steps": [{"name": "fleet", "soak": "300s"}]}"#);
    site.commit("v2");
    for is_reachable in [false, true, false] {
        site.work(20);
        site.set_reachable("b", is_reachable);
    }
    site.work(400);
    assert_eq!(site.phase(), "Succeeded");
}
