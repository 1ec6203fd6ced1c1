//! Tests of the releases that agents must confirm with a new connection.

use serde_json::json;
use windlass_hub_core::gating::{Policy, PolicyIndex};
use windlass_model::status::{CONNECTION_AWAITED, HealthStatus};
use windlass_protocol::message::{Receipt, ReleaseHealth};

use super::{CANARY, Site, app, site};
use crate::rollouts::confirmation_rules;

fn confirming() -> Site {
    site(&CANARY.replacen('{', r#"{"confirmConnection": {"timeout": "20m"}, "#, 1))
}

/// Returns the seconds of `after` and `timeout` in the rules of an Application.
fn times(site: &Site, name: &str) -> Option<(u64, u64)> {
    let record = site.state().assignment(&app(name)).unwrap();
    let rules = confirmation_rules(site.state(), &record.cluster, &app(name))?;
    assert_eq!(rules.ordinal, record.ordinal);
    Some((rules.times.after.as_secs(), rules.times.timeout.as_secs()))
}

#[test]
fn a_change_needs_a_confirmation_and_its_rollback_does_not() {
    let mut site = confirming();
    site.commit("bad");
    assert_eq!((times(&site, "a"), times(&site, "b")), (Some((30, 1_200)), None));
    site.report("a", HealthStatus::Degraded);
    site.wait(50);
    assert_eq!((site.content("a"), times(&site, "a")), ("v1", None));
}

#[test]
fn a_cluster_with_a_schedule_is_left_out() {
    let mut site = confirming();
    site.edit_cluster("a", |it| it["metadata"]["annotations"]["windlass.io/connect-every"] = json!("1h"));
    site.commit("v2");
    assert_eq!((site.content("a"), times(&site, "a")), ("v2", None));
}

#[test]
fn a_step_waits_for_the_confirmation_beyond_its_deadline() {
    let mut site = confirming();
    site.commit("v2");
    let health = HealthStatus::Progressing;
    let release = ReleaseHealth {
        health,
        worst_health: health,
        new_health: health,
        message: CONNECTION_AWAITED.to_owned(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    };
    site.send("a", Receipt::V2(site.receipt("a", HealthStatus::Healthy), release));
    site.wait(700);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert!(site.message().contains("to open a new connection"), "{}", site.message());
    site.report("a", HealthStatus::Healthy);
    site.work(200);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn an_invalid_setting_names_its_field() {
    for (spec, path) in [
        (json!({"confirmConnection": true}), "spec.confirmConnection"),
        (json!({"confirmConnection": {"timeout": "9s"}}), "spec.confirmConnection.timeout"),
        (json!({"confirmConnection": {"after": "soon"}}), "spec.confirmConnection.after"),
        (json!({"confirmConnection": {"within": "1m"}}), "spec.confirmConnection.within"),
        (json!({"steps": [{"confirmConnection": {}}]}), "spec.steps[0].confirmConnection"),
    ] {
        assert_eq!(Policy::read(&spec).unwrap_err().path, path);
    }
}

#[test]
fn legacy_rollouts_reject_the_field_like_any_unknown_one() {
    let error = |field: &str| {
        let site = Site::new(6, &json!({field: {}}).to_string());
        PolicyIndex::of(site.state()).policy_for(site.state(), &app("a")).err().unwrap().why
    };
    assert_eq!(error("confirmConnection"), error("unheard").replace("unheard", "confirmConnection"));
}
