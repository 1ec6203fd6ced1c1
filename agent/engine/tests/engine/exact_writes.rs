//! Tests that every edit is written, that drift is measured from what was stored, and that old edits wait for a user.

use serde_json::{Value, json};
use windlass_engine::{DryRun, NoExtension, Work, prepare::prepare};
use windlass_formats::{json::Json, time::Millis};
use windlass_model::{
    manifest::{APPLIED_ANNOTATION, FIELD_MANAGER, ResourceKey, TRACKING_ANNOTATION},
    resource::BY_STEP_OPTION,
    status::{
        SyncStatus,
        conditions::{APPROXIMATE_COMPARISON, UNAPPLIED_EDITS},
    },
};
use windlass_protocol::rules::{ApplicationRules, LastReportedStatus, ReportedResources};

use crate::{driver::*, lost_checkpoint::lose_checkpoint};

const LONG: Millis = Millis(600_000);
const WRITE: &str = "apply apps/Deployment default/web";
const NONE: [&str; 0] = [];

/// Returns a Deployment with these additional fields in its Pod spec.
pub(crate) fn web(fields: Value) -> Value {
    let mut web = deployment("web", "web:1");
    web["metadata"]["namespace"] = json!("default");
    json_patch::merge(&mut web["spec"]["template"]["spec"], &fields);
    web
}

pub(crate) fn pod_spec(driver: &Driver) -> Value {
    driver.live("Deployment", "web").unwrap()["spec"]["template"]["spec"].clone()
}

pub(crate) fn edit(driver: &mut Driver, manager: &str, patch: Value) {
    driver.cluster.patch(&ResourceKey::of(&web(json!({}))), &patch, manager).unwrap();
    driver.run(LONG);
}

pub(crate) fn conditions(driver: &Driver) -> Vec<String> {
    driver.status().conditions().into_iter().map(|condition| condition.kind).collect()
}

/// Returns pairs of Pod specs that an approximate comparison takes for equal.
fn small_edits() -> [(Value, Value); 3] {
    let limit = |cpu: &str| json!({"overhead": {"cpu": cpu}});
    [
        (json!({}), json!({"automountServiceAccountToken": false})),
        (json!({"tolerations": [{"key": "a", "effect": "NoSchedule"}]}), json!({"tolerations": [{"key": "a"}]})),
        (limit("1.1"), limit("1.10")),
    ]
}

pub(crate) fn deployed(manifests: &[Value]) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(manifests);
    driver.run(LONG);
    driver.writes();
    driver.tried.clear();
    driver
}

/// Returns an upgraded agent whose predecessor applied `old`, and reported `new` as synced without writing it.
fn upgraded(old: &Value, new: &[Value], admission: Option<fn(&mut Value)>) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.admission = admission;
    let mut object = prepare(old, &ResourceKey::of(old), "shop");
    admission.inspect(|admit| admit(&mut object));
    driver.cluster.apply(&object, FIELD_MANAGER, DryRun::No).unwrap();
    let last = LastReportedStatus { applied: Some(driver.release(new)), ..LastReportedStatus::default() };
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
    driver.run(LONG);
    driver
}

#[test]
fn a_small_edit_is_written_once_even_if_the_checkpoint_is_lost_meanwhile() {
    for (old, new) in small_edits().into_iter().flat_map(|(old, new)| [(old.clone(), new.clone()), (new, old)]) {
        for is_lost in [false, true] {
            let mut driver = deployed(&[web(old.clone())]);
            let commit = |driver: &mut Driver| _ = driver.release(&[web(new.clone())]);
            if is_lost {
                lose_checkpoint(&mut driver, 1, commit)
            } else {
                commit(&mut driver)
            }
            driver.run(LONG);
            assert_eq!(pod_spec(&driver), web(new.clone())["spec"]["template"]["spec"]);
            assert_eq!((driver.writes(), driver.tried.len()), (vec![WRITE.to_owned()], 0), "{new}");
            assert_eq!(driver.status().sync, SyncStatus::Synced);
        }
    }
}

#[test]
fn a_change_of_ignored_fields_is_no_difference_even_if_the_rule_is_newer() {
    let mut driver = Driver::new(None);
    driver.release(&[web(json!({"priority": 1}))]);
    driver.sync(|_| {});
    driver.run(LONG);
    driver.release(&[web(json!({"priority": 2}))]);
    driver.run(LONG);
    assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
    let rule = json!({"group": "apps", "kind": "Deployment", "jsonPointers": ["/spec/template/spec/priority"]});
    driver.assignment.policy.ignore_differences = vec![Json(rule)];
    driver.assign();
    driver.run(LONG);
    assert_eq!(driver.status().sync, SyncStatus::Synced);
    driver.release(&[web(json!({"priority": 2, "hostNetwork": false}))]);
    driver.run(LONG);
    assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
}

fn mutate(object: &mut Value) {
    let spec = &mut object["spec"]["template"]["spec"];
    spec["containers"][0]["image"] = json!("mirror/web:1");
    spec["tolerations"][0]["operator"] = json!("Equal");
}

#[test]
fn what_a_webhook_stores_is_reported_and_only_later_changes_are_drift() {
    let mut driver = Driver::new(Some(ALL));
    driver.admission = Some(mutate);
    driver.release(&[web(json!({"tolerations": [{"key": "a"}]}))]);
    driver.run(LONG);
    lose_checkpoint(&mut driver, 1, |driver| assert_eq!(driver.writes(), [WRITE]));
    assert_eq!((driver.writes().len(), driver.tried.len(), driver.status().sync), (0, 0, SyncStatus::Synced));
    let message = driver.status().resources.to_vec().remove(0).message;
    assert!(message.ends_with("/spec/template/spec/containers/0/image"), "{message}");
    let tolerations = json!([{"key": "a", "operator": "Equal", "effect": "NoExecute"}]);
    edit(&mut driver, "kubectl-edit", json!({"spec": {"template": {"spec": {"tolerations": tolerations}}}}));
    assert_eq!(driver.writes(), [WRITE]);
    assert_eq!(pod_spec(&driver)["tolerations"], json!([{"key": "a", "operator": "Equal"}]));
}

#[test]
fn an_upgrade_writes_nothing_and_asks_once_about_a_difference_of_the_api_server() {
    let manifest = web(json!({"tolerations": [{"key": "a"}]}));
    let mut driver = upgraded(&manifest, std::slice::from_ref(&manifest), Some(mutate));
    driver.restart();
    driver.run(LONG);
    assert_eq!((driver.writes().len(), driver.tried.len(), driver.status().sync), (0, 1, SyncStatus::Synced));
    assert_eq!(conditions(&driver), NONE);
}

#[test]
fn an_edit_that_a_release_lost_waits_through_restarts_commits_and_self_heal() {
    for (old, new) in small_edits() {
        let before = web(old.clone())["spec"]["template"]["spec"].clone();
        let driver = &mut upgraded(&web(old), &[web(new.clone())], None);
        assert!(matches!(&driver.works[..], [Work::Apply(apply)] if apply.dry_run == DryRun::Background));
        let check = |driver: &mut Driver, writes: &[&str]| {
            driver.run(LONG);
            assert_eq!(
                (driver.status().sync, conditions(driver)),
                (SyncStatus::OutOfSync, vec![UNAPPLIED_EDITS.into()])
            );
            assert_eq!(pod_spec(driver), before);
            assert_eq!(driver.writes(), writes);
            assert_eq!(driver.status().applied, driver.assignment.released.as_ref().map(|it| it.digest));
        };
        check(driver, &[]);
        driver.restart();
        check(driver, &[]);
        assert_eq!(driver.tried.len(), 1);
        lose_checkpoint(driver, 1, |_| {});
        check(driver, &[]);
        driver.release(&[web(new.clone()), config("a", "1")]);
        check(driver, &["apply ConfigMap default/a"]);
        lose_checkpoint(driver, 1, |driver| _ = driver.release(&[web(new.clone()), config("a", "2")]));
        check(driver, &["apply ConfigMap default/a"]);
        driver.sync(|operation| operation.sync_options = vec![BY_STEP_OPTION.to_owned()]);
        check(driver, &[]);
        edit(driver, "kubectl-edit", json!({"spec": {"replicas": 9}}));
        check(driver, &[WRITE]);
        assert_eq!(driver.live("Deployment", "web").unwrap()["spec"]["replicas"], 2);
    }
}

#[test]
fn a_manual_sync_or_the_next_change_deploys_a_lost_edit() {
    let hardened = web(json!({"automountServiceAccountToken": false}));
    let releases: [fn(&mut Driver); 2] = [
        |driver| driver.sync(|_| {}),
        |driver| _ = driver.release(&[web(json!({"automountServiceAccountToken": false, "hostPID": false}))]),
    ];
    for release in releases {
        let mut driver = upgraded(&web(json!({})), std::slice::from_ref(&hardened), None);
        assert!(driver.reconciler.managed().values().all(|managed| managed.modified));
        release(&mut driver);
        driver.run(LONG);
        assert_eq!(pod_spec(&driver)["automountServiceAccountToken"], false);
        assert_eq!((driver.status().sync, conditions(&driver)), (SyncStatus::Synced, vec![]));
    }
}

#[test]
fn a_commit_during_the_upgrade_leaves_the_lost_edits_of_other_resources() {
    let hardened = web(json!({"automountServiceAccountToken": false}));
    let mut driver = upgraded(&web(json!({})), std::slice::from_ref(&hardened), None);
    let point = driver.disk.as_mut().unwrap();
    (point.baselines, point.has_assumed_manifests, point.is_upgrade_checked) = (Vec::new(), false, false);
    driver.release(&[hardened, config("a", "1")]);
    driver.restart();
    driver.run(LONG);
    assert_eq!(driver.writes(), ["apply ConfigMap default/a"]);
    assert_eq!(conditions(&driver), [UNAPPLIED_EDITS]);
}

#[test]
fn a_takeover_finds_small_edits_but_not_missing_tracking_marks() {
    for (old, new) in small_edits() {
        for (manifest, status) in [(&old, SyncStatus::Synced), (&new, SyncStatus::OutOfSync)] {
            let mut driver = Driver::new(None);
            driver.cluster.apply(&web(old.clone()), "argocd-controller", DryRun::No).unwrap();
            driver.release(&[web(manifest.clone())]);
            driver.run(LONG);
            assert_eq!(driver.status().sync, status, "{manifest}");
        }
    }
}

#[test]
fn observe_mode_compares_with_what_the_other_tool_applied_and_says_so() {
    let (old, new) = (web(json!({})), web(json!({"automountServiceAccountToken": false})));
    for is_client_side in [false, true] {
        let mut driver = Driver::new(Some(ALL));
        if is_client_side {
            let object = annotated(old.clone(), "kubectl.kubernetes.io/last-applied-configuration", &old.to_string());
            driver.cluster.replace(&object, "argocd-controller", DryRun::No).unwrap();
        } else {
            driver.cluster.apply(&old, "argocd-controller", DryRun::No).unwrap();
        }
        driver.reconciler.handle_rules(ApplicationRules { observes: true, ..ApplicationRules::default() });
        driver.release(std::slice::from_ref(&new));
        driver.run(LONG);
        assert_eq!((driver.status().sync, driver.works.len()), (SyncStatus::OutOfSync, 0));
        assert!(conditions(&driver).contains(&APPROXIMATE_COMPARISON.to_owned()));
    }
}

#[test]
fn drift_that_survives_a_write_is_reported_and_not_written_again() {
    let mut driver = deployed(&[web(json!({"nodeSelector": {"disk": "ssd"}}))]);
    let add = |key: &str| json!({"spec": {"template": {"spec": {"nodeSelector": {key: "x"}}}}});
    edit(&mut driver, "downscaler", add("asleep"));
    assert_eq!((driver.writes().len(), driver.status().sync), (0, SyncStatus::Synced));
    // The simulated cluster merges selectors, so an apply leaves the key.
    edit(&mut driver, "kubectl-edit", add("zone"));
    assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::OutOfSync));
    let message = driver.status().resources.to_vec().remove(0).message;
    assert!(message.starts_with("differs: /spec/template/spec/nodeSelector/zone. Applying"), "{message}");
}

#[test]
fn a_removed_record_is_not_drift() {
    let mut driver = deployed(&[web(json!({}))]);
    edit(&mut driver, "kubectl-edit", json!({"metadata": {"annotations": {APPLIED_ANNOTATION: null}}}));
    assert_eq!(driver.writes(), NONE);
    driver.release(&[web(json!({"hostPID": false}))]);
    driver.run(LONG);
    assert_eq!(driver.writes(), [WRITE]);
}

#[test]
fn the_replica_count_returns_to_git_when_the_autoscaler_is_pruned() {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": target, "maxReplicas": 9}});
    let mut driver = deployed(&[web(json!({})), autoscaler]);
    edit(&mut driver, "kube-controller-manager", json!({"spec": {"replicas": 8}}));
    driver.release(&[web(json!({}))]);
    driver.run(LONG);
    assert_eq!(driver.live("Deployment", "web").unwrap()["spec"]["replicas"], 2);
}

#[test]
fn a_null_in_helm_values_is_an_edit() {
    let mut driver = deployed(&[web(json!({"values": {"a": 1}}))]);
    let mut edited = web(json!({"values": {"a": 1}}));
    edited["spec"]["template"]["spec"]["values"]["b"] = Value::Null;
    driver.release(&[edited]);
    driver.run(LONG);
    assert_eq!(pod_spec(&driver)["values"], json!({"a": 1, "b": null}));
}

#[test]
fn a_selector_key_from_a_webhook_is_no_drift_after_a_replace() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.sync_options = vec!["Replace=true".to_owned()];
    driver.admission = Some(|object| object["spec"]["template"]["spec"]["nodeSelector"]["pool"] = json!("a"));
    driver.release(&[web(json!({"nodeSelector": {"disk": "ssd"}}))]);
    driver.run(LONG);
    assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::Synced));
}

#[test]
fn a_lost_edit_is_found_while_a_newer_revision_waits() {
    let hardened = web(json!({"automountServiceAccountToken": false}));
    let mut driver = upgraded(&web(json!({})), std::slice::from_ref(&hardened), None);
    let resources = ReportedResources { desired: vec![ResourceKey::of(&hardened)], ..ReportedResources::default() };
    let (applied, target) = (driver.status().applied, Some(driver.release(&[hardened, config("a", "1")])));
    driver.disk = None;
    driver.restart();
    let last = LastReportedStatus { applied, target, resources, ..LastReportedStatus::default() };
    driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
    driver.run(LONG);
    assert_eq!(driver.writes(), ["apply ConfigMap default/a"]);
    assert_eq!(conditions(&driver), [UNAPPLIED_EDITS]);
}

#[test]
fn drift_waits_with_a_lost_edit_if_a_write_cannot_leave_the_edit_out() {
    let replaced = |fields: Value| annotated(web(fields), "argocd.argoproj.io/sync-options", "Replace=true");
    let mut driver = upgraded(&replaced(json!({})), &[replaced(json!({"hostUsers": false}))], None);
    edit(&mut driver, "kubectl-edit", json!({"spec": {"replicas": 9}}));
    assert_eq!((driver.writes().len(), driver.status().sync), (0, SyncStatus::OutOfSync));
    assert_eq!(conditions(&driver), [UNAPPLIED_EDITS]);
    assert!(driver.status().resources[0].message.contains("/spec/replicas"));
}

#[test]
fn a_tracking_id_without_the_destination_namespace_is_no_difference() {
    let role =
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "reader"}});
    let (key, manifests) = (ResourceKey::of(&role), [role, config("a", "1")]);
    let id = |object: &Value| object["metadata"]["annotations"][TRACKING_ANNOTATION].clone();
    let current = "shop:rbac.authorization.k8s.io/ClusterRole:default/reader";
    let earlier = "shop:rbac.authorization.k8s.io/ClusterRole:/reader";
    let mut driver = deployed(&manifests);
    assert_eq!(id(driver.cluster.get(&key).unwrap()), current);

    let patch = json!({"metadata": {"annotations": {TRACKING_ANNOTATION: earlier}}});
    driver.cluster.patch(&key, &patch, FIELD_MANAGER).unwrap();
    driver.restart();
    driver.run(LONG);
    assert_eq!(driver.writes(), NONE);
    assert_eq!(driver.status().sync, SyncStatus::Synced);
    let shown = driver.reconciler.managed()[&key].shown(None, &NoExtension);
    assert_eq!([shown.live, shown.normalized, shown.target].map(|it| id(&it.unwrap())), [earlier, current, current]);

    driver.release(&manifests[1..]);
    driver.run(LONG);
    assert!(driver.cluster.get(&key).is_none(), "the object is still tracked, and so it is pruned");
}
