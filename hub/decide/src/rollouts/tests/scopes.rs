//! Tests of which policy applies to an Application, and of what happens when that changes.

use super::*;

/// Returns a site whose Applications belong to no ApplicationSet and follow the policy of their project `shop`.
pub(super) fn project_site() -> Site {
    project_site_with(APPROVAL)
}

/// Returns one site whose ApplicationSet names the policy, and one whose project does.
pub(super) fn both_scopes(policy: &str) -> [Site; 2] {
    [site(policy), project_site_with(policy)]
}

fn project_site_with(policy: &str) -> Site {
    let mut site = Site::without_policy(STATE_VERSION);
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
        "metadata": {"name": "shop"}, "spec": {"sourceRepos": ["*"]},
    });
    site.hub.create(Kind::AppProject, "argocd", "shop", "shop", project).unwrap();
    for name in ["a", "b", "c", "d"] {
        site.edit(Kind::Application, name, |value| {
            value["metadata"]["ownerReferences"] = json!([]);
            value["spec"]["project"] = json!("shop");
        });
    }
    site.create_policy("careful", policy);
    site.follow(Kind::AppProject, "shop", Some("careful"));
    site
}

#[test]
fn the_applications_of_a_project_share_a_rollout() {
    let mut site = project_site();
    site.commit("v2");
    site.work(50);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert_eq!(site.object(&site.newest())["spec"]["ownerKind"], "AppProject");
    site.decide("approve");
    site.work(60);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn deleting_a_project_or_an_application_set_releases_nothing() {
    for (mut site, kind, name) in
        [(project_site(), Kind::AppProject, "shop"), (site(APPROVAL), Kind::ApplicationSet, "fleet")]
    {
        site.commit("v2");
        site.work(30);
        site.delete(kind, name);
        site.work(30);
        site.commit("v3");
        site.work(30);
        assert_eq!(site.runs(), "v2 v1 v1 v1", "{name}");
    }
}

#[test]
fn a_second_policy_adds_its_gates() {
    let mut site = site(CANARY);
    site.follow(Kind::Application, "c", Some("own"));
    site.commit("v2");
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    assert!(site.condition("c", "RolloutPending").contains("RolloutPolicy argocd/own"));
    site.create_policy("own", r#"{"approval": true}"#);
    site.work(100);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v1 v1 v1", "Paused"));
}

#[test]
fn without_its_policy_an_application_syncs_as_usual_from_the_next_commit() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(30);
    site.follow(Kind::ApplicationSet, "fleet", None);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site.commit("v3");
    assert_eq!(site.runs(), "v3 v3 v3 v3");
    assert!(!site.state().is_tracked(&app("b")) && !site.rules("a").keeps_data);
    site.agents_report();
    assert_eq!(site.state().assignment(&app("b")).unwrap().last_good, Some(bundle("v3")));
}

#[test]
fn rolling_sync_reports_its_steps_and_rolls_nothing_back() {
    let mut site = Site::without_policy(STATE_VERSION);
    let step = |ring: &str| json!({"matchExpressions": [{"key": "ring", "operator": "In", "values": [ring]}]});
    let strategy = json!({"type": "RollingSync", "rollingSync": {"steps": [step("canary"), step("prod")]}});
    site.edit(Kind::ApplicationSet, "fleet", |set| set["spec"]["strategy"] = strategy);
    let statuses = |site: &Site| {
        let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet");
        let record = site.state().object(&key).unwrap();
        let mut value = record.value();
        crate::status::application_set(&mut value, site.state(), &key, record);
        json!([0, 1].map(|index| &value["status"]["applicationStatus"][index]["status"]))
    };
    site.commit("bad");
    assert_eq!(statuses(&site), json!(["Pending", "Waiting"]));
    site.work(100);
    assert_eq!((site.runs().as_str(), site.rules("a").keeps_data), ("bad v1 v1 v1", false));
    site.try_suggestions();
    site.commit("v2");
    site.agents_report();
    assert_eq!(statuses(&site), json!(["Healthy", "Pending"]));
}

#[test]
fn state_version_6_rejects_min_ready_like_an_unknown_field() {
    let error = |version, field: &str| {
        let site = Site::new(version, &format!(r#"{{"steps": [{{"{field}": "5s"}}]}}"#));
        let policy = windlass_hub_core::gating::PolicyIndex::of(site.state()).policy_for(site.state(), &app("a")).err();
        policy.map(|wait| wait.why.replace(field, "FIELD")).unwrap_or_default()
    };
    assert!(error(6, "minReady").contains("FIELD"));
    assert_eq!(error(6, "minReady"), error(6, "minRaedy"));
    assert_eq!(error(STATE_VERSION, "minReady"), "");
}
