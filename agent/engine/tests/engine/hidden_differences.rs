//! Tests of differences that normalization, the API server or a missing dry run could hide.

use serde_json::{Value, json};
use windlass_engine::{DryRun, normalize};
use windlass_formats::time::Millis;
use windlass_model::status::{SyncStatus, conditions::UNAPPLIED_EDITS};
use windlass_protocol::rules::ApplicationRules;

use crate::{
    driver::*,
    exact_writes::{conditions, deployed, edit, pod_spec, web},
    lost_checkpoint::lose_checkpoint,
};

const LONG: Millis = Millis(600_000);

fn service(spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"}, "spec": spec})
}

/// Restarts the agent as a release with a stricter comparison, and asserts that it only reports the difference.
fn assert_upgrade_waits(driver: &mut Driver) {
    driver.disk.as_mut().unwrap().is_upgrade_checked = false;
    driver.restart();
    driver.run(LONG);
    for _ in 0..2 {
        assert_eq!((driver.writes(), conditions(driver)), (vec![], vec![UNAPPLIED_EDITS.to_owned()]));
        assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
        lose_checkpoint(driver, 1, |_| {});
    }
}

fn sync(driver: &mut Driver) {
    driver.sync(|_| {});
    driver.run(LONG);
}

#[test]
fn a_null_label_stays_in_selectors_and_nowhere_else() {
    let spec = |label: Value| {
        json!({"spec": {
            "ingress": [{"from": [{"podSelector": {"matchLabels": {"a/b": label}}}]}],
            "selector": {"app": "web", "tier": label},
            "template": {"metadata": {"labels": {"tier": label}}, "spec": {"nodeSelector": {"disk": label}}},
        }})
    };
    assert_eq!(normalize::desired(&spec(Value::Null)), spec(json!("")));
    let others = json!({"metadata": {"labels": {"a": null}}, "spec": {"selector": {"matchLabels": null}, "b": null}});
    assert_eq!(normalize::desired(&others), json!({"metadata": {"labels": {}}, "spec": {"selector": {}}}));
    let custom = |selector: Value| json!({"apiVersion": "example.com/v1", "spec": {"selector": selector}});
    assert_eq!(normalize::desired(&custom(json!({"name": "a", "labels": null}))), custom(json!({"name": "a"})));
}

#[test]
fn a_null_label_is_deployed_by_a_commit_but_not_by_the_upgrade() {
    let [without, with] =
        [json!({"app": "web"}), json!({"app": "web", "tier": null})].map(|it| service(json!({"selector": it})));
    let tier = |driver: &Driver| driver.live("Service", "web").unwrap()["spec"]["selector"].get("tier").cloned();
    let mut driver = deployed(std::slice::from_ref(&without));
    driver.release(std::slice::from_ref(&with));
    driver.run(LONG);
    assert_eq!(tier(&driver), Some(json!("")));

    // An earlier agent wrote the same object and record for both manifests.
    let mut driver = deployed(&[without]);
    driver.bundles.values_mut().for_each(|manifests| *manifests = vec![with.clone()]);
    assert_upgrade_waits(&mut driver);
    sync(&mut driver);
    assert_eq!((tier(&driver), driver.status().sync), (Some(json!("")), SyncStatus::Synced));
}

#[test]
fn a_workload_that_was_created_without_its_null_label_keeps_its_selector() {
    let mut workload = web(json!({}));
    let mut driver = deployed(std::slice::from_ref(&workload));
    workload["spec"]["selector"]["matchLabels"]["tier"] = Value::Null;
    workload["spec"]["replicas"] = json!(3);
    driver.release(&[workload]);
    driver.run(LONG);
    assert_eq!(
        (driver.writes(), driver.status().sync),
        (vec!["apply apps/Deployment default/web".to_owned()], SyncStatus::Synced)
    );
}

#[test]
fn a_service_that_stays_headless_is_out_of_sync_and_written_once() {
    let mut driver = deployed(&[service(json!({"clusterIP": "None"}))]);
    // The API server keeps the value, and no manager owns it.
    driver.cluster.apply(&service(json!({"clusterIP": "None"})), "api-server", DryRun::No).unwrap();
    driver.assignment.policy.sync_options = vec!["ClientSideApplyMigration=false".to_owned()];
    driver.release(&[service(json!({"sessionAffinity": "None"}))]);
    driver.run(LONG);
    assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::OutOfSync));
    assert!(driver.status().blockers[0].message.contains("clusterIP"));
    assert_upgrade_waits(&mut driver);
}

#[test]
fn a_server_side_hotfix_is_drift_apart_from_the_fields_of_controllers() {
    let hotfix = |driver: &mut Driver| {
        driver
            .cluster
            .apply(&web(json!({"hostname": "hotfix", "subdomain": "theirs"})), "kubectl", DryRun::No)
            .unwrap();
    };
    let mut driver = deployed(&[web(json!({}))]);
    edit(&mut driver, "operator", json!({"spec": {"template": {"spec": {"subdomain": "theirs"}}}}));
    hotfix(&mut driver);
    driver.run(LONG);
    assert_eq!(pod_spec(&driver), web(json!({"subdomain": "theirs"}))["spec"]["template"]["spec"]);
    assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::Synced));

    hotfix(&mut driver);
    assert_upgrade_waits(&mut driver);
    sync(&mut driver);
    assert_eq!(pod_spec(&driver).get("hostname"), None);
}

#[test]
fn a_takeover_keeps_what_kubectl_applied_before_it_on_the_server() {
    for delay in [Millis(0), LONG] {
        let mut driver = Driver::new(Some(ALL));
        let mut earlier = web(json!({"hostname": "kept"}));
        earlier["metadata"]["namespace"] = json!("default");
        driver.cluster.apply(&earlier, "kubectl", DryRun::No).unwrap();
        driver.run(delay);
        for subdomain in ["first", "second"] {
            driver.release(&[web(json!({"subdomain": subdomain}))]);
            driver.run(LONG);
            let expected = web(json!({"hostname": "kept", "subdomain": subdomain}));
            assert_eq!(pod_spec(&driver), expected["spec"]["template"]["spec"]);
            assert_eq!((driver.writes().len(), driver.status().sync), (1, SyncStatus::Synced));
        }
    }
}

#[test]
fn a_value_that_a_webhook_drops_is_out_of_sync_and_written_once() {
    let mut driver = Driver::new(Some(ALL));
    driver.admission =
        Some(|object| json_patch::merge(object, &json!({"spec": {"template": {"spec": {"hostname": null}}}})));
    driver.release(&[web(json!({"hostname": "git"}))]);
    driver.run(LONG);
    assert_eq!((driver.writes().len(), driver.tried.len(), driver.status().sync), (1, 0, SyncStatus::OutOfSync));
    assert!(driver.status().blockers[0].message.contains("/spec/template/spec/hostname"));
}

#[test]
fn without_a_dry_run_a_difference_that_may_be_an_edit_is_unknown() {
    let tolerating = |toleration: Value| web(json!({"tolerations": [toleration]}));
    for (live, desired, expected) in [
        (tolerating(json!({"key": "a", "effect": "NoSchedule"})), tolerating(json!({"key": "a"})), SyncStatus::Unknown),
        (web(json!({"overhead": {"cpu": "500m"}})), web(json!({"overhead": {"cpu": "0.5"}})), SyncStatus::Synced),
    ] {
        let mut driver = Driver::new(Some(ALL));
        driver.cluster.apply(&live, "helm", DryRun::No).unwrap();
        driver.reconciler.handle_rules(ApplicationRules { observes: true, ..ApplicationRules::default() });
        driver.release(&[desired]);
        driver.run(LONG);
        assert_eq!(driver.status().sync, expected);
    }
}
