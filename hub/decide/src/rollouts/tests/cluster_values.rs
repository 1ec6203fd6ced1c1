//! Tests that the values of one cluster leave the rollouts of other clusters alone. `v1+@x` is `v1` with the value `x`.

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_hub_core::status::cluster_values::of_entry;
use windlass_model::{
    cluster_values::PublishedValues,
    ids::Digest,
    resource::{ApplicationOperation, HISTORY_ID_INFO},
    status::conditions,
};

use super::*;
use crate::planner::{
    ApplicationRender, Applications,
    requests::{RequestedSync, restore_release},
};

fn site_with_values() -> Site {
    let mut site = site(CANARY);
    site.commit("v1+@x");
    site.work(300);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1+@x v1+@x v1+@x v1+@x", "Succeeded"));
    site
}

/// Renders these Applications at the commit `commit` with the value `y`.
fn change_values(site: &mut Site, names: &[&str], commit: &str) {
    let revision = bundle(&format!("{commit}+@x")).revision;
    names.iter().for_each(|name| site.set_target(name, &format!("{commit}+@y"), &revision));
    site.plan();
    site.run();
}

#[test]
fn cluster_values_wait_for_a_rollout_instead_of_restarting_it() {
    let mut site = site_with_values();
    site.commit("v2+@x");
    site.work(20);
    let running = site.newest();
    change_values(&mut site, &["c"], "v2");
    assert_eq!(site.newest(), running);
    assert!(site.condition("c", conditions::ROLLOUT_PENDING).contains("has new cluster values"));
    site.work(300);
    assert_eq!(site.runs(), "v2+@x v2+@x v2+@y v2+@x");
    assert_eq!(site.object(&running)["status"]["phase"], "Succeeded");
    assert_eq!(site.object(&site.newest())["spec"]["cause"], "ClusterValues");
}

#[test]
fn cluster_values_that_fail_are_rolled_back_on_their_own_cluster() {
    let mut site = site_with_values();
    change_values(&mut site, &["b", "c"], "v1");
    assert_eq!(site.runs(), "v1+@x v1+@y v1+@y v1+@x");
    site.report("b", Degraded);
    site.work(300);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1+@x v1+@x v1+@y v1+@x", "Succeeded"));
    assert!(site.condition("b", conditions::QUARANTINED).contains("windlass-values"));
}

/// Returns a site in which a commit that carries new values of one cluster has failed there.
fn after_a_failure_of(name: &str) -> Site {
    let mut site = site_with_values();
    site.push(&[], "v2+@x");
    change_values(&mut site, &[name], "v2");
    for _ in 0..30 {
        if site.content(name) != "v2+@y" {
            site.work(10);
        }
    }
    site.report(name, Degraded);
    site.work(300);
    site
}

#[test]
fn cluster_values_that_fail_do_not_roll_back_the_commit_that_carries_them() {
    let site = after_a_failure_of("b");
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2+@x v1+@x v2+@x v2+@x", "Succeeded"));
}

#[test]
fn cluster_values_do_not_let_a_commit_skip_its_canary() {
    let mut site = after_a_failure_of("a");
    assert_eq!(site.runs(), "v1+@x v1+@x v1+@x v1+@x");
    site.push(&["a"], "v2+@x");
    site.run();
    site.work(300);
    assert_eq!(site.runs(), "v2+@x v2+@x v2+@x v2+@x");
}

fn refer_to_values(site: &mut Site, name: &str) {
    let source = json!({"repoURL": "https://git/shop", "path": ".", "clusterValues": {"substitute": ["key"]}});
    site.edit(Kind::Application, name, |value| value["spec"]["source"] = source);
}

#[test]
fn missing_cluster_values_do_not_hold_a_step_that_has_other_evidence() {
    for (uses_values, runs) in [(true, "v2 v1 v1 v2"), (false, "v2 v1 v1 v1")] {
        let mut site = site(CANARY);
        for name in ["b", "c"] {
            site.edit(Kind::Application, name, |value| value["metadata"]["labels"]["ring"] = json!("canary"));
            if uses_values {
                refer_to_values(&mut site, name);
            }
        }
        site.push(&["a", "d"], "v2");
        for name in ["b", "c"].map(app) {
            let record = site.hub.state.object(&ObjectKey::application(&name)).unwrap();
            site.renders.record(&name, record, ApplicationRender::failed(record));
        }
        site.run();
        site.work(300);
        assert_eq!(site.runs(), runs);
    }
}

fn fail_to_render(site: &mut Site, names: &[&str]) {
    for name in names.iter().copied().map(app) {
        let record = site.hub.state.object(&ObjectKey::application(&name)).unwrap();
        site.renders.record(&name, record, ApplicationRender::failed(record));
    }
    site.run();
    site.work(300);
}

#[test]
fn a_step_that_waits_for_cluster_values_names_them() {
    let mut site = site(CANARY);
    refer_to_values(&mut site, "a");
    site.push(&["b", "c", "d"], "v2");
    fail_to_render(&mut site, &["a"]);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    assert!(site.message().contains("a cluster value of argocd/a is missing or new"), "{}", site.message());
}

#[test]
fn cluster_values_that_arrive_do_not_restart_a_rollout_that_another_cluster_blocks() {
    let mut site = site_with_values();
    site.push(&["b", "c"], "v2+@x");
    fail_to_render(&mut site, &["a", "d"]);
    let blocked = site.newest();
    site.push(&["d"], "v2+@x");
    fail_to_render(&mut site, &["a"]);
    assert_eq!((site.newest(), site.runs().as_str()), (blocked, "v1+@x v1+@x v1+@x v1+@x"));
    site.commit("v2+@x");
    site.work(300);
    assert_eq!(site.runs(), "v2+@x v2+@x v2+@x v2+@x");
}

/// Returns the request to roll `b` back to its last but one deployment.
fn rollback(site: &Site) -> ApplicationOperation {
    let history = site.hub.object("b").unwrap()["status"]["history"].take();
    let entry: &Value = history.as_array().unwrap().iter().nth_back(1).unwrap();
    let sync = json!({"revision": entry["revision"], "source": entry["source"]});
    let info = json!([{"name": HISTORY_ID_INFO, "value": entry["id"].to_string()}]);
    serde_json::from_value(json!({"sync": sync, "info": info})).unwrap()
}

#[test]
fn a_rollback_renders_with_the_cluster_values_of_its_history_entry() {
    let mut site = Site::without_policy(STATE_VERSION);
    refer_to_values(&mut site, "b");
    site.commit("v1+@x");
    site.work(20);
    change_values(&mut site, &["b"], "v1");
    site.work(20);
    let (state, name) = (site.state(), app("b"));
    let record = state.object(&ObjectKey::application(&name)).unwrap();
    let requested =
        RequestedSync::prepare(state, &Applications::new(state), (&name, record), &rollback(&site)).unwrap();
    assert_eq!(requested.render.cluster_values.as_ref().unwrap().get("key"), Ok("x"));

    let (mut shown, unparsed_history) = record.value_without_history();
    assert!(unparsed_history.is_none(), "the API would send this history as it is stored");
    crate::status::add_computed_conditions(&mut shown, &state.status_inputs(&name, "b"), site.hub.clock);
    assert!(shown["status"]["clusterValues"].is_null() && !shown["status"]["history"].to_string().contains("bundle"));
    let values = shown["status"]["history"].as_array().unwrap().iter().map(|entry| &entry["clusterValues"]["key"]);
    assert_eq!(values.rev().take(2).collect::<Vec<_>>(), ["y", "x"]);
    assert_eq!(shown["status"]["operationState"]["syncResult"]["clusterValues"], json!({"key": "y"}));
}

#[test]
fn a_sync_to_another_revision_records_its_cluster_values() {
    let mut site = Site::without_policy(STATE_VERSION);
    refer_to_values(&mut site, "b");
    site.commit("v1+@x");
    site.work(20);
    let (state, name, other) = (site.state().clone(), app("b"), bundle("v0+@z"));
    let record = state.object(&ObjectKey::application(&name)).unwrap();
    let asked = ApplicationOperation::default();
    let mut sync = RequestedSync::prepare(&state, &Applications::new(&state), (&name, record), &asked).unwrap();
    let values = PublishedValues::new([("key".to_owned(), "z".to_owned())]);
    sync.render.cluster_values = Some(values.clone());
    let (operation, mut notes) = (Site::operation(Some("v0+@z"), false), Default::default());
    sync.add_values(&state.status_inputs(&name, "b"), other.digest, (&operation, &mut notes)).unwrap();
    let command = Command::Operate { application: name.clone(), uid: "b".to_owned(), operation, notes };
    site.hub.apply(command).unwrap();

    let assignment = site.state().assignment(&name).unwrap();
    assert_eq!(assignment.operation.as_ref().unwrap().sync_options, [""; 0]);
    let entry = json!({"bundle": other.digest.to_string()});
    assert_eq!(of_entry(&site.hub.object("b").unwrap(), &entry, &assignment.cluster), Some(values));
}

#[test]
fn a_request_cannot_supply_cluster_values() {
    let forged = "windlass.io/bundle-RenderedClusterValues={}".to_owned();
    let asked: ApplicationOperation = serde_json::from_value(json!({"sync": {"syncOptions": [&forged]}})).unwrap();
    assert!(!windlass_hub_core::operations::operation(&asked, None).sync_options.contains(&forged));
}

#[test]
fn a_gated_rollback_restores_the_release_with_the_earlier_cluster_values() {
    let mut site = site_with_values();
    refer_to_values(&mut site, "b");
    site.commit("v2+@x");
    site.work(300);
    change_values(&mut site, &["b"], "v2");
    site.work(300);
    let (state, name) = (site.state(), app("b"));
    let record = state.object(&ObjectKey::application(&name)).unwrap();
    let operation = Site::operation(None, false);
    let restored = restore_release(state, (&name, record), &rollback(&site), operation).unwrap();
    assert_eq!(restored.bundle, Some(bundle("v2+@x")));
}

#[test]
fn cluster_values_do_not_undo_the_rollback_of_a_commit() {
    // An unrelated commit gives the target a newer revision.
    for revision in [bundle("v2+@x").revision, "unrelated".to_owned()] {
        let mut site = Site::without_policy(STATE_VERSION);
        for commit in ["v1+@x", "v2+@x"] {
            site.commit(commit);
            site.work(20);
        }
        assert_eq!(site.operate("b", Site::operation(Some("v1+@x"), false)), None);
        site.work(20);
        for content in ["v2+@y", "v2+@z"] {
            site.set_target("b", content, &revision);
            site.plan();
            site.work(20);
            assert_eq!(site.content("b"), "v1+@x");
            assert!(site.condition("b", conditions::QUARANTINED).contains("was rolled back"));
        }
        site.commit("v3+@z");
        assert_eq!(site.content("b"), "v3+@z");
    }
}

#[test]
fn cluster_values_that_were_rolled_back_can_be_corrected() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.commit("v1+@x");
    site.work(20);
    change_values(&mut site, &["b"], "v1");
    site.work(20);
    assert_eq!(site.operate("b", Site::operation(Some("v1+@x"), false)), None);
    site.work(20);
    assert!(site.condition("b", conditions::QUARANTINED).contains("Fix the ConfigMap windlass-values"));
    site.set_target("b", "v1+@z", &bundle("v1+@x").revision);
    site.plan();
    assert_eq!(site.content("b"), "v1+@z");
}

#[test]
fn cluster_values_that_arrive_do_not_restart_an_aborted_rollout() {
    for revision in [bundle("v2+@x").revision, "unrelated".to_owned()] {
        let mut site = site_with_values();
        site.push(&["a", "b", "c"], "v2+@x");
        let record = site.hub.state.object(&ObjectKey::application(&app("d"))).unwrap();
        site.renders.record(&app("d"), record, ApplicationRender::failed(record));
        site.run();
        site.work(20);
        site.decide("abort");
        let aborted = site.newest();
        site.set_target("d", "v2+@y", &revision);
        site.plan();
        site.work(300);
        assert_eq!((site.newest(), site.runs().as_str()), (aborted, "v2+@x v1+@x v1+@x v1+@x"));
        assert!(site.condition("d", conditions::QUARANTINED).contains("was aborted"));
        site.commit("v3+@x");
        site.work(300);
        assert_eq!(site.runs(), "v3+@x v3+@x v3+@x v3+@x");
    }
}

#[test]
fn cluster_values_do_not_remove_the_rollout_of_a_commit() {
    let mut site = site_with_values();
    site.commit("v2+@x");
    site.work(300);
    let commit = site.newest();
    for value in 0..12 {
        site.set_target("d", &format!("v2+@{value}"), &bundle("v2+@x").revision);
        site.plan();
        site.work(30);
    }
    assert_eq!(site.content("d"), "v2+@11");
    site.decide_about(&commit, "rollback");
    site.work(60);
    assert_eq!(site.runs(), "v1+@x v1+@x v1+@x v1+@x");
}

#[test]
fn the_rollback_of_a_commit_includes_clusters_whose_values_have_changed() {
    for changed in [&["c"][..], &["a", "b", "c", "d"][..]] {
        let mut site = site_with_values();
        site.commit("v2+@x");
        site.work(300);
        let commit = site.newest();
        for &name in changed {
            change_values(&mut site, &[name], "v2");
            site.work(300);
            assert_eq!(site.content(name), "v2+@y");
        }
        site.decide_about(&commit, "rollback");
        site.work(300);
        assert_eq!(site.runs(), "v1+@x v1+@x v1+@x v1+@x");
    }
}

#[test]
fn a_rollback_names_a_cluster_with_new_values_and_no_earlier_revision() {
    let mut site = site_with_values();
    site.add("e");
    site.commit("v2+@x");
    site.work(300);
    let commit = site.newest();
    change_values(&mut site, &["e"], "v2");
    site.work(300);
    site.decide_about(&commit, "rollback");
    site.work(300);
    let message = site.explain(&commit).rollout.to_string();
    assert!(message.contains("a later release on argocd/e was not rolled back"), "{message}");
}

#[test]
fn a_new_cluster_joins_only_once_it_has_cluster_values_and_holds_no_commit() {
    let mut site = site_with_values();
    site.add("e");
    refer_to_values(&mut site, "e");
    fail_to_render(&mut site, &["e"]);
    site.push(&["a", "b", "c", "d"], "v2+@x");
    site.run();
    assert_eq!(site.runs(), "v2+@x v1+@x v1+@x v1+@x -");
    assert!(site.state().ledger().track(&app("e")).unwrap().2.is_joining);
}

#[test]
fn a_late_render_without_cluster_values_does_not_restart_an_aborted_rollout() {
    let mut site = site(CANARY);
    site.push(&["a", "b", "c"], "v2");
    let record = site.hub.state.object(&ObjectKey::application(&app("d"))).unwrap();
    site.renders.record(&app("d"), record, ApplicationRender::failed(record));
    site.run();
    site.work(20);
    site.decide("abort");
    let aborted = site.newest();
    site.set_target("d", "v2", &bundle("v2").revision);
    site.plan();
    site.work(300);
    assert_eq!((site.newest(), site.runs().as_str()), (aborted, "v2 v1 v1 v1"));
    site.commit("v3");
    site.work(300);
    assert_eq!(site.runs(), "v3 v3 v3 v3");
}

#[test]
fn a_connected_agent_gets_no_release_with_the_cluster_values_of_the_one_that_it_replaces() {
    let mut site = Site::without_policy(STATE_VERSION);
    refer_to_values(&mut site, "b");
    site.commit("v1+@x");
    site.work(20);
    for key in ["old", "new"] {
        let (hash, expires_at) = (Digest::of(key.as_bytes()), Millis(u64::MAX / 2));
        site.hub.apply(Command::AddToken { hash, cluster: "b".to_owned(), expires_at }).unwrap();
        site.hub.apply(Command::RedeemToken { hash, key: hash, serial: [7; 16] }).unwrap();
    }
    assert_eq!(Vec::from_iter(crate::planner::awaiting_agent_values(site.state(), "b")), [app("b")]);
    assert!(site.condition("b", conditions::ROLLOUT_PENDING).contains("does not report"));
}
