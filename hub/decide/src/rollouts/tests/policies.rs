//! Tests of the selectors of policies, the estimate of their reach, and the access to their Rollouts.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_hub_core::gating::{MemberRole, Policy, StepCandidate};
use windlass_model::status::HealthStatus;

use super::*;

#[test]
fn a_selector_without_labels_is_refused() {
    let refused = |step: &str| {
        let spec = serde_json::from_str(&format!(r#"{{"steps": [{step}]}}"#)).unwrap();
        Policy::read(&spec).err().map(|error| error.path)
    };
    assert_eq!(refused(r#"{"clusters": {}}"#).as_deref(), Some("spec.steps[0].clusters"));
    assert_eq!(refused(r#"{"applications": {"matchLabels": {}}}"#).as_deref(), Some("spec.steps[0].applications"));
    assert_eq!(refused(r#"{"take": 1}"#), None);
}

#[test]
fn every_operator_selects_the_expected_applications() {
    let ring = |operator: &str| json!({"matchExpressions": [{"key": "ring", "operator": operator}]});
    let step =
        |operator: &str| json!({"matchExpressions": [{"key": "ring", "operator": operator, "values": ["canary"]}]});
    let labels = |ring: Option<&str>| ring.map(|ring| ("ring".to_owned(), ring.to_owned())).into_iter().collect();
    let cases = [
        (ring("Exists"), [true, true, false]),
        (ring("DoesNotExist"), [false, false, true]),
        (step("In"), [true, false, false]),
        (step("NotIn"), [false, true, true]),
        (json!({}), [true, true, true]),
    ];
    for (step, expected) in cases {
        let rolling =
            windlass_hub_core::gating::Rolling::read(&json!({"type": "RollingSync", "rollingSync": {"steps": [step]}}))
                .unwrap()
                .unwrap();
        let takes = [Some("canary"), Some("prod"), None].map(|ring| rolling.step(&labels(ring)).is_some());
        assert_eq!(takes, expected, "{step}");
    }
}

#[test]
fn moving_members_to_another_project_does_not_grant_access_to_their_rollouts() {
    use crate::access::{self, Authorizer, Identity, Rights};
    let mut site = site(CANARY);
    site.commit("v2");
    let may_get = |site: &Site, project: &str| {
        let lines = format!("p, ann, applications, get, {project}/*, allow");
        let policy = Arc::new(access::Policy::new(&json!({"data": {"policy.csv": lines}}), []));
        let objects = Authorizer { state: site.state(), policy: &policy, unseal: &|_| Value::Null };
        let key = ObjectKey { kind: Kind::Rollout, name: site.newest() };
        let rights = Rights::new(Arc::clone(&policy), &Identity::account("ann"));
        objects.is_shown(&rights, &key, site.state().object(&key).unwrap())
    };
    assert!(may_get(&site, "default"));
    for name in ["a", "b", "c", "d"] {
        site.edit(Kind::Application, name, |value| value["spec"]["project"] = json!("shop"));
    }
    assert!(!may_get(&site, "shop"));
}

/// Returns how many of four members get a commit that fails on each in turn, either at once or after a first healthy
/// report.
fn reached(policy: &str, first: HealthStatus) -> usize {
    let (mut site, mut touched, mut failed) = (site(policy), Vec::new(), 0);
    site.commit("bad");
    for _ in 0..20 {
        let is_new = |name: &&str| site.content(name) == "bad" && !touched.contains(name);
        let new: Vec<&str> = ["a", "b", "c", "d"].into_iter().filter(is_new).collect();
        touched.extend(&new);
        if first == Healthy && !new.is_empty() {
            new.iter().for_each(|name| site.report(name, first));
            // This passes `minReady`, but no soak.
            site.wait(20);
        } else if let Some(next) = touched.get(failed) {
            site.report(next, Degraded);
            site.wait(40);
            failed += 1;
        }
    }
    touched.len()
}

#[test]
fn the_estimated_reach_of_a_policy_matches_the_rollout() {
    for policy in [
        r#"{}"#,
        r#"{"maxUpdate": 1}"#,
        r#"{"maxUpdate": 2, "maxFailures": 1}"#,
        r#"{"maxUpdate": 1, "soak": "60s"}"#,
        r#"{"steps": [{"take": 1, "soak": "60s"}, {}]}"#,
        r#"{"steps": [{"take": 1}, {"take": 1, "soak": "60s"}, {}]}"#,
        r#"{"steps": [{"take": 1}, {"take": 1}, {"approval": true}]}"#,
        r#"{"steps": [{"take": 2, "maxUpdate": 1}, {"maxUpdate": 1}]}"#,
    ] {
        let labels = BTreeMap::new();
        let member =
            StepCandidate { cluster: &labels, application: &labels, is_healthy: true, role: MemberRole::Changes };
        let said = Policy::read(&serde_json::from_str(policy).unwrap()).unwrap().reach_among(&[member; 4]);
        let count = |first: HealthStatus| u64::try_from(reached(policy, first)).ok();
        assert_eq!(count(Degraded), said[0].never_healthy.number(), "{policy}");
        assert_eq!(count(Healthy), said[0].healthy_at_first.number(), "{policy}");
    }
}
