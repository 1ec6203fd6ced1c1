//! Tests that the simulated cluster has the Kubernetes behaviour that the engine relies on.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn cluster() -> SimulatedCluster {
    SimulatedCluster::new(1, Millis(0))
}

fn deployment(image: &str, replicas: u64) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "web", "image": image}]}}}})
}

fn config(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "default"}, "data": data})
}

#[test]
fn deployments_become_available_and_roll() {
    let mut cluster = cluster();
    let key = ResourceKey::of(&deployment("web:1", 2));
    cluster.apply(&deployment("web:1", 2), "me", DryRun::No).unwrap();
    assert_eq!(cluster.get(&key).unwrap()["status"]["availableReplicas"], 0);
    let due = cluster.next_event_at().unwrap();
    cluster.advance(due);
    assert_eq!(cluster.get(&key).unwrap()["status"]["availableReplicas"], 2);
    cluster.apply(&deployment("web:2", 2), "me", DryRun::No).unwrap();
    assert_eq!(cluster.list(&GroupKind::new("", "Pod")).len(), 4);
    cluster.advance(Millis(2_000));
    assert_eq!(cluster.list(&GroupKind::new("", "Pod")).len(), 2);
    assert_eq!(cluster.get(&key).unwrap()["metadata"]["generation"], 2);
}

#[test]
fn a_role_may_have_any_name_that_fits_into_a_path() {
    let is_valid = |version: &str, kind: &str, name: &str| {
        let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "default"}});
        cluster().apply(&object, "me", DryRun::No).is_ok()
    };
    for (name, expected) in [("Read only_team:a", true), ("a/b", false), ("100%", false), ("..", false)] {
        assert_eq!(is_valid("rbac.authorization.k8s.io/v1", "Role", name), expected, "{name}");
    }
    assert!(!is_valid("v1", "ConfigMap", "Read only"));
}

#[test]
fn bad_images_exceed_the_progress_deadline() {
    let mut cluster = cluster();
    let mut manifest = deployment("bad:1", 1);
    manifest["spec"]["progressDeadlineSeconds"] = json!(5);
    cluster.apply(&manifest, "me", DryRun::No).unwrap();
    cluster.advance(Millis(4_000));
    let reason = |cluster: &SimulatedCluster| {
        cluster.get(&ResourceKey::of(&deployment("", 0))).unwrap()["status"]["conditions"][1]["reason"].clone()
    };
    assert_eq!(reason(&cluster), "ReplicaSetUpdated");
    cluster.advance(Millis(5_000));
    assert_eq!(reason(&cluster), "ProgressDeadlineExceeded");
}

#[test]
fn apply_removes_owned_fields_that_the_manifest_omits() {
    let mut cluster = cluster();
    let key = ResourceKey::of(&config(json!({})));
    let first = cluster.apply(&config(json!({"a": "1", "b": "2"})), "me", DryRun::No).unwrap();
    let same = cluster.apply(&config(json!({"a": "1", "b": "2"})), "me", DryRun::No).unwrap();
    assert_eq!(first, same, "an unchanged manifest must not be written");
    cluster.patch(&key, &json!({"data": {"c": "3", "b": "9"}}), "edit").unwrap();
    let applied = cluster.apply(&config(json!({"a": "1"})), "me", DryRun::No).unwrap();
    assert_eq!(applied["data"], json!({"a": "1", "b": "9", "c": "3"}), "b was taken over by the other manager");
    let applied = cluster.apply(&config(json!({"a": "2", "b": "1"})), "me", DryRun::No).unwrap();
    assert_eq!(applied["data"], json!({"a": "2", "b": "1", "c": "3"}));
    let applied = cluster.apply(&config(json!({"b": "1"})), "me", DryRun::No).unwrap();
    assert_eq!(applied["data"], json!({"b": "1", "c": "3"}));
}

#[test]
fn lists_are_merged_by_key() {
    let mut cluster = cluster();
    let mut manifest = deployment("web:1", 1);
    manifest["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]);
    cluster.apply(&manifest, "me", DryRun::No).unwrap();
    manifest["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "B", "value": "3"}]);
    let applied = cluster.apply(&manifest, "me", DryRun::No).unwrap();
    assert_eq!(applied["spec"]["template"]["spec"]["containers"][0]["env"], json!([{"name": "B", "value": "3"}]));
}

#[test]
fn deletions_cascade_and_namespaces_empty_themselves() {
    let mut cluster = cluster();
    cluster.apply(&deployment("web:1", 3), "me", DryRun::No).unwrap();
    cluster.advance(Millis(1_000));
    let key = ResourceKey::of(&deployment("", 0));
    assert_eq!(cluster.delete(&key, Some("other"), Propagation::Background), Ok(Outcome::Gone));
    assert_eq!(cluster.delete(&key, None, Propagation::Foreground), Ok(Outcome::Deleting));
    cluster.advance(Millis(1_001));
    assert!(cluster.get(&key).is_none() && cluster.list(&GroupKind::new("", "Pod")).is_empty());
    cluster.apply(&config(json!({})), "me", DryRun::No).unwrap();
    let namespace = ResourceKey { kind: "Namespace".to_owned(), name: "default".to_owned(), ..ResourceKey::default() };
    cluster.delete(&namespace, None, Propagation::Background).unwrap();
    cluster.advance(Millis(1_002));
    assert!(cluster.get(&namespace).is_none() && cluster.get(&ResourceKey::of(&config(json!({})))).is_none());
    let error = cluster.apply(&config(json!({})), "me", DryRun::No).unwrap_err();
    assert_eq!((error.reason, &*error.message), (FailureReason::NotFound, "namespaces \"default\" not found"));
}

#[test]
fn crds_add_and_remove_kinds() {
    let mut cluster = cluster();
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]}});
    let widget =
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w", "namespace": "default"}});
    let refused = cluster.apply(&widget, "me", DryRun::No).unwrap_err();
    assert_eq!(refused.reason, FailureReason::NoMatch);
    cluster.apply(&definition, "me", DryRun::No).unwrap();
    cluster.advance(Millis(500));
    cluster.apply(&widget, "me", DryRun::No).unwrap();
    cluster.delete(&ResourceKey::of(&definition), None, Propagation::Background).unwrap();
    cluster.advance(Millis(600));
    assert!(cluster.get(&ResourceKey::of(&widget)).is_none());
    assert!(cluster.kinds().is_absent(&GroupKind::new("example.com", "Widget")));
}

#[test]
fn the_same_calls_give_the_same_cluster() {
    let run = || {
        let mut cluster = cluster();
        cluster.apply(&deployment("web:1", 2), "me", DryRun::No).unwrap();
        cluster.advance(Millis(5_000));
        cluster.iter().map(|(key, object)| format!("{key} {object}")).collect::<Vec<_>>()
    };
    assert_eq!(run(), run());
}

#[test]
fn an_apply_orders_its_items_of_a_keyed_list_and_keeps_the_others() {
    let mut cluster = cluster();
    let mut apply = |names: &[&str], manager: &str| {
        let mut manifest = deployment("web:1", 0);
        let containers = names.iter().map(|name| json!({"name": name, "image": "init:1"}));
        manifest["spec"]["template"]["spec"]["initContainers"] = containers.collect();
        cluster.apply(&manifest, manager, DryRun::No).unwrap();
        let stored = &cluster.get(&ResourceKey::of(&manifest)).unwrap()["spec"]["template"]["spec"]["initContainers"];
        String::from_iter(stored.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()))
    };
    // The expected orders are those of kube-apiserver 1.34.
    assert_eq!(apply(&["a", "b"], "me"), "ab");
    assert_eq!(apply(&["b", "a"], "me"), "ba");
    assert_eq!(apply(&["x"], "injector"), "bax");
    assert_eq!(apply(&["b", "c", "a"], "me"), "bcax");
    assert_eq!(apply(&["a", "b", "d"], "me"), "axbd");
}

/// Returns a workload of this kind and name.
fn workload(kind: &str, name: &str, image: &str, replicas: u64) -> Value {
    let mut manifest = deployment(image, replicas);
    manifest["kind"] = json!(kind);
    manifest["metadata"]["name"] = json!(name);
    if kind == "Job" {
        manifest["apiVersion"] = json!("batch/v1");
        manifest["spec"]["ttlSecondsAfterFinished"] = json!(1);
        manifest["spec"]["template"]["spec"]["restartPolicy"] = json!("Never");
    }
    manifest
}

#[test]
fn the_work_for_one_deployment_does_not_depend_on_the_others() {
    let visits = |others: usize| {
        let mut cluster = cluster();
        for number in 0..others {
            cluster.apply(&workload("Deployment", &format!("other-{number}"), "web:1", 1), "me", DryRun::No).unwrap();
        }
        cluster.advance(Millis(1_000));
        let before = cluster.schedule.visits;
        for (image, now) in [("web:1", 2_000), ("web:2", 3_000)] {
            cluster.apply(&deployment(image, 2), "me", DryRun::No).unwrap();
            cluster.advance(Millis(now));
        }
        cluster.delete(&ResourceKey::of(&deployment("", 0)), None, Propagation::Background).unwrap();
        cluster.advance(Millis(4_000));
        assert_eq!(cluster.list(&GroupKind::new("", "Pod")).len(), others);
        cluster.schedule.visits - before
    };
    assert_eq!(visits(300), visits(0));
}

/// Performs one of several kinds of changes. `choice` selects its details.
fn play(cluster: &mut SimulatedCluster, action: usize, choice: usize) {
    let pick = |divisor: usize, count: usize| choice / divisor % count;
    match action {
        0..=2 => {
            let kind = ["Deployment", "Deployment", "StatefulSet", "DaemonSet", "Job"][pick(1, 5)];
            let image = ["web:1", "web:2", "bad:1"][pick(5, 3)];
            let manifest = workload(kind, ["a", "b"][pick(15, 2)], image, [0, 1, 3][pick(30, 3)]);
            // A Job's template is immutable.
            drop(cluster.apply(&manifest, "me", DryRun::No));
        }
        3 | 4 => {
            let keys = Vec::from_iter(cluster.iter().map(|(key, _)| key.clone()).filter(|key| key.kind != "Namespace"));
            let propagation = [Propagation::Background, Propagation::Foreground, Propagation::Orphan][pick(1, 3)];
            if let Some(key) = keys.get(pick(3, keys.len().max(1))) {
                cluster.delete(key, None, propagation).unwrap();
            }
        }
        5 => cluster.delays.ready = Millis([0, 400, 5_000][pick(1, 3)]),
        _ => cluster.advance(cluster.now().plus(Millis([100, 400, 2_000, 600_000][pick(1, 4)]))),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_pass_over_all_objects_finds_nothing_that_the_index_has_missed(
        steps in prop::collection::vec((0..8_usize, 0..900_usize), 1..30),
    ) {
        let mut cluster = cluster();
        for (action, choice) in steps {
            play(&mut cluster, action, choice);
            let mut cluster = cluster.clone();
            cluster.advance(cluster.now());
            let (version, next) = (cluster.store.version, cluster.next_event_at());
            cluster.store.stale = cluster.iter().map(|(key, _)| key.clone()).collect();
            prop_assert_eq!(cluster.next_event_at(), next);
            cluster.advance(cluster.now());
            prop_assert_eq!(cluster.store.version, version);
        }
    }
}
