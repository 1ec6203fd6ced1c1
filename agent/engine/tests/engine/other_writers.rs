//! Tests that the cluster matches Git although other writers have a part in its objects, and that an upgrade deploys nothing.

use serde_json::{Value, json};
use windlass_engine::{
    DryRun, Propagation, applied::RECORD_ANNOTATION, normalize::LAST_APPLIED_ANNOTATION, options::OPTIONS_ANNOTATION,
};
use windlass_formats::{json::Json, time::Millis};
use windlass_model::{
    manifest::{self, APPLIED_ANNOTATION, ResourceKey},
    status::{SyncStatus, conditions::UNAPPLIED_EDITS},
};

use crate::{
    driver::*,
    exact_writes::{conditions, deployed, edit, pod_spec, web},
    lost_checkpoint::lose_checkpoint,
};

const LONG: Millis = Millis(600_000);
const NONE: [&str; 0] = [];

fn spec_patch(fields: Value) -> Value {
    json!({"spec": {"template": {"spec": fields}}})
}

fn container(fields: &Value) -> Value {
    let mut container = json!({"name": "main", "image": "web:1"});
    json_patch::merge(&mut container, fields);
    web(json!({"containers": [container]}))
}

fn commit(driver: &mut Driver, manifest: Value) {
    driver.release(&[manifest]);
    driver.run(LONG);
}

fn sync(driver: &mut Driver) {
    driver.sync(|_| {});
    driver.run(LONG);
}

fn ignore(driver: &mut Driver, pointer: &str) {
    driver.assignment.policy.ignore_differences =
        vec![Json(json!({"group": "*", "kind": "*", "jsonPointers": [pointer]}))];
}

#[test]
fn a_field_leaves_with_git_whoever_created_the_object() {
    let variable = |name: &str| json!({"name": name, "value": "1"});
    let old = container(&json!({"env": [variable("GIT")], "livenessProbe": {"tcpSocket": {"port": 1}}}));
    let created = container(
        &json!({"env": [variable("GIT"), variable("THEIRS")], "livenessProbe": {"tcpSocket": {"port": 1}, "timeoutSeconds": 9}}),
    );
    for manager in ["helm", "kubectl-create", "provisioner_v3"] {
        for has_ignore_rule in [false, true] {
            let mut driver = Driver::new(Some(ALL));
            if has_ignore_rule {
                ignore(&mut driver, "/spec/paused");
            }
            driver.cluster.replace(&created, manager, DryRun::No).unwrap();
            commit(&mut driver, old.clone());
            lose_checkpoint(&mut driver, 1, |driver| _ = driver.release(&[container(&json!({}))]));
            let expected = json!([{"name": "main", "image": "web:1", "env": [variable("THEIRS")]}]);
            assert_eq!(pod_spec(&driver)["containers"], expected, "{manager} {has_ignore_rule}");
            assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::Synced));
        }
    }
}

#[test]
fn a_takeover_removes_the_last_applied_fields_that_are_neither_changed_nor_ignored() {
    let last = web(json!({"hostname": "a", "subdomain": "a", "priority": 1}));
    let restored = web(json!({"hostname": "a", "subdomain": "b", "priority": 1, "nodeName": "c"}));
    let mut driver = Driver::new(Some(ALL));
    ignore(&mut driver, "/spec/template/spec/priority");
    driver
        .cluster
        .replace(&annotated(restored, LAST_APPLIED_ANNOTATION, &last.to_string()), "restore", DryRun::No)
        .unwrap();
    commit(&mut driver, web(json!({})));
    let expected = web(json!({"subdomain": "b", "priority": 1, "nodeName": "c"}));
    assert_eq!(pod_spec(&driver), expected["spec"]["template"]["spec"]);
    assert_eq!(driver.status().sync, SyncStatus::Synced);
}

#[test]
fn a_hotfixed_field_leaves_in_any_order_of_hotfix_commit_and_new_pod() {
    let steps: [fn(&mut Driver); 3] = [
        |driver| edit(driver, "console", spec_patch(json!({"hostname": "hotfix"}))),
        |driver| commit(driver, web(json!({}))),
        |driver| lose_checkpoint(driver, 1, |_| {}),
    ];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut driver = Driver::new(None);
        commit(&mut driver, web(json!({"hostname": "git"})));
        sync(&mut driver);
        order.iter().for_each(|step| steps[*step](&mut driver));
        sync(&mut driver);
        assert_eq!(pod_spec(&driver).get("hostname"), None, "{order:?}");
        // Git has given the field up, so it is now the other writer's own.
        steps[0](&mut driver);
        assert_eq!(driver.status().sync, SyncStatus::Synced, "{order:?}");
    }
}

#[test]
fn an_empty_block_takes_no_field_of_another_writer_with_it() {
    let mut driver = deployed(&[web(json!({"securityContext": {}}))]);
    edit(&mut driver, "kubectl-edit", spec_patch(json!({"securityContext": {"runAsUser": 7}})));
    commit(&mut driver, web(json!({})));
    assert_eq!(
        (&pod_spec(&driver)["securityContext"]["runAsUser"], driver.status().sync),
        (&json!(7), SyncStatus::Synced)
    );
}

fn replicas(driver: &Driver) -> i64 {
    driver.live("Deployment", "web").unwrap()["spec"]["replicas"].as_i64().unwrap()
}

fn autoscaler() -> Value {
    json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}})
}

/// Returns a Deployment that an autoscaler outside Git has scaled to 8, and the key of the autoscaler.
fn scaled(self_heal: bool) -> (Driver, ResourceKey) {
    let autoscaler = autoscaler();
    let mut driver = deployed(&[web(json!({}))]);
    driver.assignment.policy.automated.as_mut().unwrap().self_heal = self_heal;
    driver.assign();
    driver.cluster.apply(&autoscaler, "kubectl", DryRun::No).unwrap();
    edit(&mut driver, "kube-controller-manager", json!({"spec": {"replicas": 8}}));
    assert_eq!((replicas(&driver), driver.status().sync), (8, SyncStatus::Synced));
    driver.writes();
    (driver, ResourceKey::of(&autoscaler))
}

fn upgrade(driver: &mut Driver) {
    driver.disk.as_mut().unwrap().is_upgrade_checked = false;
    driver.restart();
    driver.run(LONG);
}

#[test]
fn a_replica_count_is_healed_once_its_autoscaler_is_gone() {
    let restarts: [fn(&mut Driver); 3] = [|_| {}, |driver| lose_checkpoint(driver, 1, |_| {}), upgrade];
    for restart in restarts {
        let (mut driver, autoscaler) = scaled(true);
        restart(&mut driver);
        assert_eq!((driver.writes(), conditions(&driver)), (vec![], vec![]));
        driver.cluster.delete(&autoscaler, None, Propagation::Background).unwrap();
        driver.run(LONG);
        assert_eq!((replicas(&driver), driver.status().sync), (2, SyncStatus::Synced));
    }
}

#[test]
fn without_self_heal_the_status_follows_the_autoscaler() {
    let (mut driver, autoscaler) = scaled(false);
    driver.cluster.delete(&autoscaler, None, Propagation::Background).unwrap();
    driver.run(LONG);
    assert_eq!((replicas(&driver), driver.status().sync), (8, SyncStatus::OutOfSync));
}

#[test]
fn a_count_that_git_never_set_outlives_its_autoscaler() {
    let workload = |hostname: &str| {
        let mut workload = web(json!({"hostname": hostname}));
        workload["spec"].as_object_mut().unwrap().remove("replicas");
        workload
    };
    let mut driver = deployed(&[workload("a"), autoscaler()]);
    edit(&mut driver, "kube-controller-manager", json!({"spec": {"replicas": 7}}));
    driver.release(&[workload("b"), autoscaler()]);
    driver.run(LONG);
    commit(&mut driver, workload("b"));
    assert_eq!(replicas(&driver), 7);
}

#[test]
fn git_scales_to_and_from_zero_despite_a_horizontal_pod_autoscaler() {
    for is_in_git in [false, true] {
        let (mut driver, _) = scaled(true);
        for count in [0, 3] {
            let mut manifests = vec![web(json!({}))];
            manifests[0]["spec"]["replicas"] = json!(count);
            manifests.extend(is_in_git.then(autoscaler));
            driver.release(&manifests);
            driver.run(LONG);
            assert_eq!(replicas(&driver), count, "{is_in_git}");
        }
        for (scaled, expected) in [(8, 8), (0, 3)] {
            edit(&mut driver, "scaler", json!({"spec": {"replicas": scaled}}));
            driver.run(LONG);
            assert_eq!((replicas(&driver), driver.status().sync), (expected, SyncStatus::Synced), "{is_in_git}");
        }
    }
}

#[test]
fn a_takeover_keeps_the_volume_of_a_claim_that_was_applied_from_a_copy() {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "default"},
        "spec": {"accessModes": ["ReadWriteOnce"]}});
    let mut bound = claim.clone();
    bound["spec"]["volumeName"] = json!("volume-1");
    let mut driver = Driver::new(Some(ALL));
    let copy = annotated(bound.clone(), LAST_APPLIED_ANNOTATION, &bound.to_string());
    driver.cluster.replace(&copy, "kubectl-client-side-apply", DryRun::No).unwrap();
    commit(&mut driver, claim);
    assert_eq!(driver.live("PersistentVolumeClaim", "data").unwrap()["spec"]["volumeName"], "volume-1");
    assert_eq!(driver.status().sync, SyncStatus::Synced);
}

#[test]
fn a_job_that_a_webhook_has_changed_is_not_written_again() {
    let job = |image: &str| {
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "migrate"},
            "spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}});
        annotated(job, OPTIONS_ANNOTATION, "Force=true")
    };
    let mut driver = Driver::new(Some(ALL));
    driver.admission = Some(|object| {
        if let Some(image) = object.pointer_mut("/spec/template/spec/containers/0/image") {
            *image = json!("mirror/migrate:1");
        }
    });
    driver.release(&[job("migrate:1"), config("settings", "a")]);
    driver.run(LONG);
    driver.writes();
    sync(&mut driver);
    assert_eq!(driver.writes(), NONE);
}

#[test]
fn a_paused_scaled_object_is_still_an_autoscaler() {
    let scaler = json!({"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject",
        "metadata": {"name": "queue", "namespace": "default"}, "spec": {"scaleTargetRef": {"name": "web"}}});
    let paused = annotated(scaler, "autoscaling.keda.sh/paused-replicas", "0");
    assert_eq!(windlass_engine::scope::autoscaled(&paused), Some(ResourceKey::of(&web(json!({})))));
}

#[test]
fn a_replica_count_and_a_field_that_the_upgrade_reveals_wait_for_a_user() {
    let (mut driver, autoscaler) = scaled(true);
    driver.cluster.delete(&autoscaler, None, Propagation::Background).unwrap();
    let last = web(json!({"hostname": "old"}));
    let patch = annotated(spec_patch(json!({"hostname": "old"})), LAST_APPLIED_ANNOTATION, &last.to_string());
    driver.cluster.patch(&ResourceKey::of(&last), &patch, "restore").unwrap();
    let check = |driver: &mut Driver, writes: usize| {
        assert_eq!(
            (driver.writes().len(), replicas(driver), &pod_spec(driver)["hostname"]),
            (writes, 8, &json!("old"))
        );
        assert_eq!((driver.status().sync, conditions(driver)), (SyncStatus::OutOfSync, vec![UNAPPLIED_EDITS.into()]));
    };
    upgrade(&mut driver);
    check(&mut driver, 0);
    lose_checkpoint(&mut driver, 1, |_| {});
    check(&mut driver, 0);
    edit(&mut driver, "kubectl-edit", json!({"spec": {"progressDeadlineSeconds": 99}}));
    check(&mut driver, 1);
    sync(&mut driver);
    assert_eq!((replicas(&driver), pod_spec(&driver).get("hostname")), (2, None));
    assert_eq!(conditions(&driver), NONE);
}

#[test]
fn a_new_enrolment_withholds_no_edit() {
    let manifest = web(json!({"automountServiceAccountToken": false}));
    let mut driver = deployed(std::slice::from_ref(&manifest));
    lose_checkpoint(&mut driver, 1, |driver| {
        // The new agent has another key, so it cannot read the record.
        let patch = annotated(spec_patch(json!({"automountServiceAccountToken": null})), APPLIED_ANNOTATION, "0.0");
        driver.cluster.patch(&ResourceKey::of(&manifest), &patch, "kubectl-edit").unwrap();
    });
    assert_eq!(pod_spec(&driver)["automountServiceAccountToken"], false);
    assert_eq!(conditions(&driver), NONE);
}

#[test]
fn a_dropped_field_is_reported_until_it_can_arrive() {
    let mut driver = Driver::new(Some(ALL));
    driver.admission = Some(|object| json_patch::merge(object, &spec_patch(json!({"future": null}))));
    commit(&mut driver, annotated(web(json!({"future": "yes"})), OPTIONS_ANNOTATION, "Validate=false"));
    assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::OutOfSync));
    assert!(driver.status().blockers[0].message.contains("/spec/template/spec/future"));
    driver.admission = None;
    driver.run(LONG);
    assert_eq!((&pod_spec(&driver)["future"], driver.status().sync), (&json!("yes"), SyncStatus::Synced));
}

#[test]
fn the_value_of_a_webhook_that_is_down_stays_until_a_manual_sync() {
    for is_recorded in ["true", "false"] {
        let mut driver = Driver::new(Some(ALL));
        driver.admission = Some(|object| json_patch::merge(object, &spec_patch(json!({"hostname": "webhook"}))));
        commit(&mut driver, annotated(web(json!({"hostname": "git"})), RECORD_ANNOTATION, is_recorded));
        lose_checkpoint(&mut driver, 1, |driver| driver.admission = None);
        driver.reconciler.handle_retry();
        driver.run(LONG);
        assert_eq!((driver.writes(), conditions(&driver)), (vec![], vec![]));
        sync(&mut driver);
        assert_eq!(pod_spec(&driver)["hostname"], "git");
    }
}

#[test]
fn a_resource_without_its_tracking_annotation_is_not_pruned() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.automated.as_mut().unwrap().self_heal = false;
    commit(&mut driver, web(json!({})));
    edit(&mut driver, "kubectl-annotate", json!({"metadata": {"annotations": {manifest::TRACKING_ANNOTATION: null}}}));
    commit(&mut driver, config("a", "1"));
    assert_eq!((replicas(&driver), driver.status().sync), (2, SyncStatus::Synced));
}

#[test]
fn a_resource_that_opts_out_of_the_record_still_gets_small_edits() {
    let plain = |fields| annotated(web(fields), RECORD_ANNOTATION, "false");
    let mut driver = deployed(&[web(json!({}))]);
    commit(&mut driver, plain(json!({})));
    lose_checkpoint(&mut driver, 1, |driver| _ = driver.release(&[plain(json!({"hostUsers": false}))]));
    assert_eq!((driver.writes().len(), &pod_spec(&driver)["hostUsers"]), (1, &json!(false)));
    assert_eq!(manifest::annotation(driver.live("Deployment", "web").unwrap(), APPLIED_ANNOTATION), None);
}
