//! Tests that a step passes only with evidence, and that its status shows it.

use serde_json::json;

use super::*;

fn with_steps(steps: serde_json::Value) -> Site {
    let mut site = site(r#"{"steps": [{"name": "fleet"}]}"#);
    let name = site.state().objects(Kind::RolloutPolicy, None).next().unwrap().0.name.name.clone();
    site.edit(Kind::RolloutPolicy, &name, |policy| policy["spec"] = json!({"steps": steps}));
    site.commit("v2");
    site
}

fn ring(name: &str) -> serde_json::Value {
    json!({"matchLabels": {"ring": name}})
}

#[test]
fn the_status_names_the_clusters_that_verified_each_step() {
    let mut site = with_steps(
        json!([{"name": "canary", "applications": ring("canary"), "soak": "60s"}, {"name": "fleet", "soak": "1h"}]),
    );
    site.work(120);
    site.decide("promote");
    let evidence = &site.object(&site.newest())["status"]["evidence"];
    let shown =
        |index: usize| ["step", "result", "revision", "summary"].map(|field| evidence[index][field].as_str().unwrap());
    assert_eq!(shown(0), ["canary", "Verified", "commit-of-v2", "healthy for 60s on a"]);
    assert_eq!(shown(1), ["fleet", "Waived", "commit-of-v2", "healthy on b, c, d"]);
}

#[test]
fn an_empty_step_blocks_unless_it_has_nothing_to_lose() {
    let (canary, fleet) = (json!({"name": "canary", "applications": ring("canary")}), json!({"name": "fleet"}));
    let empty =
        |field: &str, value: serde_json::Value| json!({"name": "typo", "applications": ring("canery"), field: value});
    for (steps, expected) in [
        (json!([empty("approval", json!(false)), fleet]), "v1 v1 v1 v1"),
        (json!([empty("optional", json!(true)), fleet]), "v2 v2 v2 v2"),
        (json!([canary, empty("approval", json!(false)), fleet]), "v2 v2 v2 v2"),
        (json!([canary, empty("approval", json!(true)), fleet]), "v2 v1 v1 v1"),
        (json!([canary, empty("soak", json!("1m")), fleet]), "v2 v1 v1 v1"),
        (json!([fleet, empty("soak", json!("1m"))]), "v2 v2 v2 v2"),
    ] {
        let mut site = with_steps(steps.clone());
        site.work(200);
        assert_eq!(site.runs(), expected, "{steps}");
        if expected.ends_with("v1") {
            assert!(site.message().contains("step typo selects no Application, so"), "{}", site.message());
            site.decide("skip");
            site.work(60);
            assert_eq!(site.runs(), "v2 v2 v2 v2", "{steps}");
        }
    }
}

#[test]
fn a_short_soak_does_not_outrun_a_dead_connection() {
    let mut site =
        with_steps(json!([{"name": "canary", "applications": ring("canary"), "minReady": "0s"}, {"name": "fleet"}]));
    site.mute.push(site.state().assignment(&app("a")).unwrap().cluster.clone());
    site.report("a", Healthy);
    site.wait(10);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site.mute.clear();
    site.run();
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn an_empty_step_blocks_in_a_policy_that_only_adds_gates() {
    for (is_optional, expected) in [(false, "v1 v1 v1 v1"), (true, "v2 v2 v2 v2")] {
        let mut site = site(r#"{"steps": [{"name": "fleet"}]}"#);
        let typo = json!({"name": "typo", "applications": ring("canery"), "approval": true, "optional": is_optional});
        site.create_policy("own", &json!({"steps": [typo, {"name": "others"}]}).to_string());
        site.follow(Kind::Application, "b", Some("own"));
        site.commit("v2");
        site.work(120);
        assert_eq!(site.runs(), expected);
        assert_eq!(site.message().contains("step typo of a RolloutPolicy that adds gates"), !is_optional);
    }
}

#[test]
fn removing_the_policy_keeps_a_failed_commit_from_a_cluster_that_joined_later() {
    let mut site = after_a_failure();
    site.add("e");
    site.commit("bad");
    site.work(60);
    site.follow(Kind::ApplicationSet, "fleet", None);
    site.commit("bad");
    site.work(60);
    assert!(!site.runs().contains("bad"), "{}", site.runs());
}
