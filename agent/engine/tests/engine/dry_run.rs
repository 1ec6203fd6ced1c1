//! Tests of the dry run before a sync's first change, and of the cases in which it is skipped.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_model::status::OperationPhase;

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);

/// Returns a Deployment that every API server rejects as invalid.
fn malformed(name: &str) -> Value {
    let mut deployment = deployment(name, "web:1");
    deployment["spec"]["replicas"] = json!("many");
    deployment
}

#[test]
fn an_invalid_manifest_after_a_hook_or_wave_prevents_all_changes() {
    let check = |bundle: &[Value]| {
        let mut driver = Driver::new(Some(ALL));
        driver.release(bundle);
        driver.run(MINUTE);
        let (phase, message) = driver.phase();
        assert_eq!(phase, OperationPhase::Failed);
        assert!(message.starts_with("one or more objects failed to apply (dry run), reason: "), "{message}");
        assert!(driver.managed().is_empty(), "{:?}", driver.log);
        let failed = driver.status().sync_result.into_iter().filter(|line| line.hook_phase == "Failed").count();
        assert_eq!(failed, 1);
    };
    check(&[hook("migrate", "PreSync", "ok"), config("a", "1"), malformed("web")]);
    check(&[config("a", "1"), wave(malformed("web"), 1)]);
    check(&[config("a", "1"), wave(config("b", "1"), 3), wave(malformed("web"), 5), hook("oops", "SyncFail", "ok")]);
    let mut late = hook("after", "PostSync", "ok");
    late["spec"]["template"]["spec"]["containers"] = json!([]);
    check(&[config("a", "1"), late]);
}

#[test]
fn a_single_new_wave_and_unchanged_resources_get_no_dry_run() {
    let mut driver = Driver::new(Some(ALL));
    let with = |first: &str, second: &str| {
        [config("a", first), wave(config("b", second), 1), wave(deployment("web", "web:1"), 2)]
    };
    driver.release(&[config("a", "1"), deployment("web", "web:1")]);
    driver.run(MINUTE);
    assert!(driver.tried.is_empty());
    driver.release(&with("1", "1"));
    driver.run(MINUTE);
    driver.tried.clear();
    driver.release(&with("1", "2"));
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    assert!(driver.tried.is_empty(), "a single changed resource needs no dry run");
    driver.release(&with("2", "3"));
    driver.run(MINUTE);
    assert_eq!(driver.tried, ["apply ConfigMap default/a", "apply ConfigMap default/b"]);
}

#[test]
fn an_invalid_manifest_prevents_changes_to_existing_resources() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), deployment("web", "web:1")]);
    driver.run(MINUTE);
    for mistaken in [malformed("web"), malformed("new")] {
        driver.release(&[config("a", "2"), mistaken]);
        driver.run(MINUTE);
        assert_eq!(driver.phase().0, OperationPhase::Failed, "{:?}", driver.phase());
        assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    }
}

#[test]
fn a_temporary_rejection_in_the_dry_run_does_not_fail_the_sync() {
    let mut driver = Driver::new(Some(ALL));
    driver.cluster.faults.reject("ConfigMap", "b", "admission webhook \"x\" does not support dry run");
    driver.release(&[hook("migrate", "PreSync", "ok"), config("b", "1")]);
    driver.run(Millis(300));
    assert!(driver.live("Job", "migrate").is_some());
    driver.cluster.faults.accept("ConfigMap", "b");
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}

#[test]
fn the_namespace_is_created_before_the_dry_run() {
    for in_bundle in [false, true] {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.namespace = "fresh".to_owned();
        let mut bundle = vec![hook("migrate", "PreSync", "ok"), malformed("web")];
        if in_bundle {
            bundle.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "fresh"}}));
        } else {
            driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
        }
        driver.release(&bundle);
        driver.run(MINUTE);
        assert!(driver.phase().1.contains("cannot be handled as a Deployment"), "{:?}", driver.phase());
        assert!(driver.live("Namespace", "fresh").is_some() && driver.live("Job", "migrate").is_none());
    }
}

#[test]
fn custom_resources_get_no_dry_run_while_their_crd_changes() {
    let definition = |versions: Value| {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"kind": "Widget"}, "versions": versions}})
    };
    let widget = |version: &str, api: &str| json!({"apiVersion": format!("example.com/{api}"), "kind": "Widget", "metadata": {"name": "one"}, "spec": {"a": version}});
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[definition(json!([{"name": "v1"}])), wave(widget("1", "v1"), 1)]);
    driver.run(MINUTE);
    assert_eq!((driver.phase().0, driver.tried.len()), (OperationPhase::Succeeded, 0), "{:?}", driver.phase());
    // If the CRD is unchanged, its resources are validated.
    driver.release(&[definition(json!([{"name": "v1"}])), config("a", "1"), wave(widget("2", "v1"), 1)]);
    driver.run(MINUTE);
    assert_eq!((driver.phase().0, driver.tried.len()), (OperationPhase::Succeeded, 2));
    // A CRD that another tool installs: once in time, and once never.
    let mut driver = Driver::new(Some(ALL));
    let elsewhere = annotated(widget("1", "v1"), "argocd.argoproj.io/sync-options", "SkipDryRunOnMissingResource=true");
    driver.release(&[config("operator", "1"), wave(elsewhere, 1)]);
    driver.run(Millis(10_000));
    driver.cluster.apply(&definition(json!([{"name": "v1"}])), "operator", windlass_engine::DryRun::No).unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("operator", "1"), wave(widget("1", "v1"), 1)]);
    driver.run(MINUTE);
    assert!(driver.phase().1.contains("Make sure the \"Widget\" CRD is installed"), "{:?}", driver.phase());
    assert!(driver.live("ConfigMap", "operator").is_none(), "nothing was applied");
}

#[test]
fn forced_changes_are_validated_as_new_objects() {
    let mut driver = Driver::new(Some(ALL));
    let job = |image: &str| {
        let mut job = hook("work", "x", image);
        job["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-options": "Force=true,Replace=true"});
        wave(job, 1)
    };
    driver.release(&[config("a", "1"), job("ok:1")]);
    driver.run(MINUTE);
    driver.release(&[config("a", "2"), job("ok:2")]);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    // Without force, the dry run detects the immutable field before any change.
    driver.release(&[config("a", "3"), wave(annotated(job("ok:3"), "argocd.argoproj.io/sync-options", ""), 1)]);
    driver.run(MINUTE);
    assert!(driver.phase().1.contains("field is immutable"), "{:?}", driver.phase());
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
}

#[test]
fn a_no_op_sync_still_contacts_the_api_server() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.tried.clear();
    driver.cluster.faults.down = Some("connection refused".to_owned());
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.phase(), (OperationPhase::Running, "waiting for the API server: connection refused".to_owned()));
    driver.cluster.faults.down = None;
    driver.writes();
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
    assert!(driver.writes().iter().all(|line| !line.contains("apply")), "{:?}", driver.writes());
}

/// Renames a Deployment while the cluster rejects the new one.
fn renamed(prepare: impl FnOnce(&mut Driver), successor: Value) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry.limit = 2;
    driver.release(&[config("a", "1"), deployment("web", "web:1")]);
    driver.run(MINUTE);
    prepare(&mut driver);
    driver.release(&[config("a", "1"), successor]);
    driver.run(MINUTE);
    driver
}

#[test]
fn a_resource_is_not_pruned_if_its_replacement_is_rejected() {
    let driver = renamed(|_| {}, malformed("web2"));
    assert!(driver.live("Deployment", "web").is_some(), "{:?}", driver.log);
    let driver = renamed(|driver| driver.assignment.namespace = "nowhere".to_owned(), deployment("web", "web:1"));
    assert!(driver.live("Deployment", "web").is_some(), "{:?}", driver.log);
    for words in [
        "failed calling webhook \"x\": connection refused",
        "User \"agent\" cannot create resource",
        "exceeded quota: small",
    ] {
        let refuse = |driver: &mut Driver| driver.cluster.faults.reject("Deployment", "web2", words);
        let mut driver = renamed(refuse, deployment("web2", "web:1"));
        assert_eq!(driver.phase().0, OperationPhase::Failed);
        assert!(driver.live("Deployment", "web").is_some(), "{words}: {:?}", driver.log);
        driver.cluster.faults.accept("Deployment", "web2");
        driver.sync(|operation| operation.prune = true);
        driver.run(MINUTE);
        assert!(driver.live("Deployment", "web").is_none() && driver.live("Deployment", "web2").is_some());
    }
}

#[test]
fn a_resource_is_pruned_first_if_its_port_is_needed() {
    let refuse =
        |driver: &mut Driver| driver.cluster.faults.reject("Deployment", "web2", "provided port is already allocated");
    let driver = renamed(refuse, deployment("web2", "web:1"));
    assert!(driver.live("Deployment", "web").is_none(), "{:?}", driver.log);
}

#[test]
fn a_custom_resource_is_not_refused_before_the_wave_that_may_install_its_definition() {
    let widget = wave(json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}}), 1);
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("operator", "operator:1"), widget]);
    driver.run(Millis(10_000));
    assert!(driver.live("Deployment", "operator").is_some(), "{:?}", driver.phase());
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]}});
    driver.cluster.apply(&definition, "operator", windlass_engine::DryRun::No).unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}
