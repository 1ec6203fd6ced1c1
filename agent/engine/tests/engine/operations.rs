//! Tests of sync operations: waves, hooks, failures, retries and operation parameters.

use serde_json::{Value, json};
use windlass_engine::{Propagation, Work};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{HealthStatus, OperationPhase, ResourceStatus, SyncStatus},
};
use windlass_protocol::message::{Automated, BundleRef, RetryPolicy};

use crate::driver::*;

const SECOND: Millis = Millis(1_000);
const MINUTE: Millis = Millis(60_000);

fn phase(driver: &Driver) -> (OperationPhase, String) {
    driver.phase()
}

#[test]
fn a_broken_manifest_is_reported_and_the_rest_is_applied() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry = RetryPolicy { limit: 2, ..RetryPolicy::default() };
    let mut broken = deployment("broken", "x");
    broken["spec"]["replicas"] = json!("many");
    driver.release(&[config("a", "1"), broken, deployment("web", "web:1"), wave(config("late", "1"), 1)]);
    driver.run(SECOND);
    let (running, message) = phase(&driver);
    assert_eq!(running, OperationPhase::Running);
    assert!(message.ends_with("Retrying attempt #1 in 5s."), "{message}");
    driver.run(MINUTE);
    assert!(driver.live("Deployment", "web").is_some() && driver.live("ConfigMap", "a").is_some());
    assert!(driver.live("ConfigMap", "late").is_none(), "later waves wait");
    let (failed, message) = phase(&driver);
    assert_eq!(failed, OperationPhase::Failed);
    let error = "Deployment in version \"v1\" cannot be handled as a Deployment: json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32";
    let named = format!("apps/Deployment default/broken: {error}");
    assert_eq!(message, format!("one or more objects failed to apply, reason: {named} (retried 2 times)."));
    let status = driver.status();
    let line = status.resources.iter().find(|line| line.name == "broken").unwrap();
    assert_eq!(line.message, error);
    assert!(status.message.contains(error));
    assert!(status.conditions().iter().any(|it| it.kind == "SyncError" && it.message.contains(error)));
    assert_eq!(status.applied, None);
    driver.writes();
    driver.run(Millis(600_000));
    assert!(driver.writes().is_empty(), "no second attempt at a failed revision");
    // Resources that were in sync are still self-healed, and a new revision is synced.
    let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
    driver.cluster.patch(&key, &json!({"data": {"value": "edited"}}), "x").unwrap();
    driver.run(Millis(1));
    assert_eq!(driver.writes(), ["apply ConfigMap default/a"]);
    driver.release(&[config("a", "2")]);
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn a_resource_deleted_during_a_no_op_sync_is_recreated() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.sync(|_| ());
    driver.run(SECOND);
    driver.writes();
    // The resource is deleted while the sync waits for its dry run.
    driver.cluster.faults.down = Some("connection refused".to_owned());
    driver.sync(|_| ());
    driver.run(Millis(1));
    let key = ResourceKey::of(driver.live("ConfigMap", "b").unwrap());
    driver.cluster.delete(&key, None, Propagation::Background).unwrap();
    driver.cluster.faults.down = None;
    driver.run(MINUTE);
    assert_eq!(driver.writes(), ["apply ConfigMap default/b"]);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
}

#[test]
fn waves_wait_for_health_and_kinds_keep_their_order() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[
        wave(deployment("second", "web:1"), 1),
        deployment("first", "web:1"),
        config("a", "1"),
        wave(config("early", "1"), -1),
    ]);
    driver.run(Millis(2_100));
    let expected =
        ["apply ConfigMap default/early", "apply ConfigMap default/a", "apply apps/Deployment default/first"];
    assert_eq!(driver.log, expected);
    let (running, message) = phase(&driver);
    assert_eq!(running, OperationPhase::Running);
    assert_eq!(message, "waiting for healthy state of apps/Deployment/first");
    driver.run(Millis(5_000));
    assert_eq!(driver.log[3..], ["apply apps/Deployment default/second"]);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn a_degraded_wave_fails_the_operation() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("web", "bad:1"), wave(config("late", "1"), 1)]);
    driver.run(Millis(29_000));
    assert_eq!(phase(&driver).0, OperationPhase::Running);
    driver.run(Millis(5_000));
    let (failed, message) = phase(&driver);
    assert_eq!(failed, OperationPhase::Failed);
    assert!(
        message.starts_with(
            "one or more synchronization tasks completed unsuccessfully, reason: Deployment \"web\" exceeded"
        ),
        "{message}"
    );
    assert!(driver.live("ConfigMap", "late").is_none());
    driver.assert_state(SyncStatus::OutOfSync, HealthStatus::Degraded);
}

#[test]
fn a_new_release_does_not_wait_for_a_stuck_one() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("web", "bad:1"), wave(config("late", "1"), 1)]);
    driver.run(SECOND);
    driver.release(&[deployment("web", "web:2"), wave(config("late", "1"), 1)]);
    driver.run(Millis(10_000));
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn the_last_wave_does_not_wait() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("web", "bad:1")]);
    driver.run(SECOND);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Degraded);
}

#[test]
fn hooks_run_in_their_phases() {
    let mut driver = Driver::new(Some(ALL));
    let after = annotated(hook("after", "PostSync", "ok"), "argocd.argoproj.io/hook-delete-policy", "HookSucceeded");
    let skipped = annotated(config("skipped", "1"), "argocd.argoproj.io/hook", "Skip");
    driver.release(&[
        after,
        deployment("web", "web:1"),
        hook("before", "PreSync", "ok"),
        hook("oops", "SyncFail", "ok"),
        skipped,
    ]);
    driver.run(Millis(100));
    assert_eq!(driver.log, ["apply batch/Job default/before"]);
    assert_eq!(phase(&driver).1, "waiting for completion of hook batch/Job/before");
    driver.run(Millis(2_800));
    assert_eq!(driver.log[1..], ["apply apps/Deployment default/web"]);
    driver.run(Millis(6_000));
    assert_eq!(driver.log[2..], ["apply batch/Job default/after", "delete batch/Job default/after"]);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert!(driver.live("Job", "before").is_some() && driver.live("Job", "after").is_none());
    assert!(driver.live("ConfigMap", "skipped").is_none());
    let status = driver.status();
    assert!(status.resources.iter().any(|line| line.name == "before" && line.hook));
    // The next operation replaces the hook.
    let uid = driver.live("Job", "before").unwrap()["metadata"]["uid"].clone();
    driver.sync(|_| {});
    driver.run(Millis(10_000));
    assert_ne!(driver.live("Job", "before").unwrap()["metadata"]["uid"], uid);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
}

#[test]
fn a_failed_hook_fails_the_operation_and_runs_the_fail_hooks() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), hook("before", "PreSync", "bad"), hook("oops", "SyncFail", "ok")]);
    driver.run(MINUTE);
    assert_eq!(driver.log, ["apply batch/Job default/before", "apply batch/Job default/oops"]);
    let (failed, message) = phase(&driver);
    assert_eq!(failed, OperationPhase::Failed);
    assert!(message.contains("Job has reached the specified backoff limit"), "{message}");
    assert!(driver.live("ConfigMap", "a").is_none());
}

#[test]
fn a_retry_succeeds_once_the_cause_is_fixed() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry = RetryPolicy { limit: 5, ..RetryPolicy::default() };
    driver.cluster.faults.reject("ConfigMap", "a", "admission webhook \"x\" denied the request");
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(Millis(20_000));
    assert_eq!(phase(&driver).0, OperationPhase::Running);
    driver.cluster.faults.accept("ConfigMap", "a");
    driver.run(MINUTE);
    let operation = driver.status().operation.unwrap();
    assert_eq!((operation.phase, operation.retries), (OperationPhase::Succeeded, 3));
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert_eq!(
        driver.log.iter().filter(|line| line.contains("default/b")).count(),
        1,
        "what is in sync is not written again"
    );
}

#[test]
fn a_postponed_prune_blocks_no_other_task() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("old", "1"), config("a", "1")]);
    driver.run(SECOND);
    driver.writes();
    driver.cluster.faults.fail_temporarily("ConfigMap", "old");
    driver.release(&[config("a", "2"), wave(config("b", "1"), 3)]);
    driver.run(Millis(10_000));
    let written: Vec<String> = driver.writes().into_iter().filter(|line| !line.ends_with("failed")).collect();
    assert_eq!(written, ["apply ConfigMap default/a", "apply ConfigMap default/b"]);
    let (running, message) = phase(&driver);
    assert!(running == OperationPhase::Running && message.contains("ConfigMap default/old"), "{message}");
    driver.cluster.faults.accept("ConfigMap", "old");
    driver.run(Millis(10_000));
    assert_eq!(driver.writes(), ["delete ConfigMap default/old"]);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn an_api_server_that_is_down_is_waited_for() {
    let mut driver = Driver::new(Some(ALL));
    driver.cluster.faults.down = Some("connection refused".to_owned());
    driver.release(&[config("a", "1")]);
    driver.run(Millis(600_000));
    assert!(driver.actions < 60, "{} actions in ten minutes", driver.actions);
    driver.cluster.faults.down = None;
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    driver.release(&[config("a", "2")]);
    driver.cluster.faults.down = Some("connection refused".to_owned());
    driver.run(Millis(600_000));
    assert_eq!(phase(&driver), (OperationPhase::Running, "waiting for the API server: connection refused".to_owned()));
    driver.cluster.faults.down = None;
    driver.run(MINUTE);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn a_crd_in_the_manifests_decides_the_scope_in_any_group() {
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "clusterworkflowtemplates.argoproj.io"},
        "spec": {"group": "argoproj.io", "scope": "Cluster", "names": {"kind": "ClusterWorkflowTemplate"},
            "versions": [{"name": "v1alpha1", "served": true}]}});
    let template =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ClusterWorkflowTemplate", "metadata": {"name": "build"}});
    let mut driver = Driver::new(Some(ALL));
    // The project denies every namespaced resource.
    driver.assignment.policy.permitted.namespaces.clear();
    driver.release(&[definition, template.clone()]);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    assert!(driver.cluster.get(&ResourceKey::of(&template)).is_some());
}

/// A namespace's labels control which Pods may run in it.
#[test]
fn the_namespace_of_another_application_keeps_its_metadata() {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {
        "name": "fresh", "labels": {"pod-security": "baseline", "windlass.io/owner": "platform"},
        "annotations": {"argocd.argoproj.io/tracking-id": "platform:/Namespace:/fresh"},
    }});
    let mut driver = Driver::new(Some(ALL));
    driver.cluster.apply(&namespace, windlass_model::manifest::FIELD_MANAGER, windlass_engine::DryRun::No).unwrap();
    driver.assignment.namespace = "fresh".to_owned();
    driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
    driver.release(&[config("a", "1")]);
    driver.run(SECOND);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert_eq!(driver.live("Namespace", "fresh").unwrap()["metadata"]["labels"]["pod-security"], "baseline");
}

#[test]
fn namespaces_are_created_with_their_metadata() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.namespace = "fresh".to_owned();
    driver.release(&[config("a", "1")]);
    driver.run(SECOND);
    assert_eq!(phase(&driver).0, OperationPhase::Failed);
    assert!(phase(&driver).1.contains("namespaces \"fresh\" not found"));
    driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
    driver.assignment.policy.namespace_labels = vec![("team".to_owned(), "a".to_owned())];
    driver.assignment.policy.parameters = 1;
    driver.assign();
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert_eq!(driver.live("Namespace", "fresh").unwrap()["metadata"]["labels"]["team"], "a");

    // A changed label alone makes the Application OutOfSync.
    driver.assignment.policy.automated = None;
    driver.assignment.policy.namespace_labels = vec![("team".to_owned(), "b".to_owned())];
    driver.assign();
    driver.run(SECOND);
    driver.assert_state(SyncStatus::OutOfSync, HealthStatus::Healthy);
    let differs = |line: &&ResourceStatus| line.status == SyncStatus::OutOfSync;
    assert_eq!(driver.status().resources.iter().find(differs).unwrap().kind, "Namespace");
    let shown = driver.reconciler.managed();
    assert!(shown.iter().any(|(key, object)| key.kind == "Namespace" && object.modified && object.target.is_some()));
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);

    // So does a manually changed label after a refresh, and a label that is no longer configured.
    let namespace = ResourceKey::of(driver.live("Namespace", "fresh").unwrap());
    driver.cluster.patch(&namespace, &json!({"metadata": {"labels": {"team": "hacked"}}}), "kubectl").unwrap();
    driver.reconciler.handle_refresh();
    driver.run(SECOND);
    driver.assert_state(SyncStatus::OutOfSync, HealthStatus::Healthy);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    driver.assignment.policy.namespace_labels = vec![("owner".to_owned(), "b".to_owned())];
    driver.assign();
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assignment.policy.namespace_labels.clear();
    driver.assign();
    driver.run(SECOND);
    driver.assert_state(SyncStatus::OutOfSync, HealthStatus::Healthy);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    assert!(driver.live("Namespace", "fresh").unwrap()["metadata"]["labels"]["owner"].is_null());

    // A Namespace manifest in the bundle overrides `managedNamespaceMetadata`.
    driver.assignment.policy.namespace_labels = vec![("team".to_owned(), "c".to_owned())];
    driver
        .release(&[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "fresh"}}), config("a", "1")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
}

#[test]
fn a_manual_sync_reads_the_managed_namespace_without_another_event() {
    for dry_run in [false, true] {
        let mut driver = Driver::new(None);
        driver.assignment.policy.sync_options = vec!["CreateNamespace=true".to_owned()];
        driver.assignment.policy.namespace_labels = vec![("team".to_owned(), "a".to_owned())];
        driver.release(&[config("a", "1")]);
        driver.run(SECOND);
        driver.sync(|operation| operation.dry_run = dry_run);
        // `Driver::run` polls more often than the agent, which would hide a missing timeout.
        let now = driver.now;
        let action = driver.reconciler.poll_action(now).unwrap_or_else(|| {
            assert_eq!(driver.reconciler.poll_timeout(), Some(now), "the reconciler is not polled again");
            driver.reconciler.poll_action(now).unwrap()
        });
        let mut actions = std::iter::once(action).chain(std::iter::from_fn(|| driver.reconciler.poll_action(now)));
        assert!(actions.any(|it| matches!(&it.work, Work::Observe { kind, .. } if kind.kind == "Namespace")));
    }
}

#[test]
fn custom_resources_wait_for_their_definition() {
    let mut driver = Driver::new(Some(ALL));
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]}});
    let widget = |name: &str| json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": {"a": 1}});
    driver.release(&[widget("one"), definition, widget("two")]);
    driver.run(Millis(5_000));
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    // Without the CRD, the sync fails with Argo CD's message.
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[widget("one"), config("a", "1")]);
    driver.run(Millis(10_000));
    let (failed, message) = phase(&driver);
    assert_eq!(failed, OperationPhase::Failed);
    assert!(
        message.contains("The Kubernetes API could not find example.com/Widget for requested resource default/one"),
        "{message}"
    );
    assert!(driver.live("ConfigMap", "a").is_some());
}

#[test]
fn a_slow_discovery_fails_no_sync_of_a_new_kind() {
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]}});
    for (answers, expected) in [(true, OperationPhase::Succeeded), (false, OperationPhase::Failed)] {
        let mut driver = Driver::new(Some(ALL));
        driver.run(Millis(1_000));
        driver.cluster.apply(&definition, "operator", windlass_engine::DryRun::No).unwrap();
        driver.is_discovery_slow = true;
        driver.release(&[json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}})]);
        driver.run(Millis(10_000));
        assert_eq!(phase(&driver).0, OperationPhase::Running, "{:?}", phase(&driver));
        if answers {
            driver.reconciler.handle_kinds(driver.cluster.kinds());
        }
        driver.run(Millis(120_000));
        assert_eq!(phase(&driver).0, expected, "{:?}", phase(&driver));
    }
}

#[test]
fn denied_objects_end_a_sync_before_it_begins() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.permitted.namespaces = vec!["default".to_owned()];
    let mut elsewhere = config("x", "1");
    elsewhere["metadata"]["namespace"] = json!("kube-system");
    driver.release(&[elsewhere, config("a", "1")]);
    driver.run(SECOND);
    assert!(phase(&driver).1.contains("namespace kube-system is not permitted in project 'default'"));
    assert!(driver.live("ConfigMap", "a").is_none() && driver.live("ConfigMap", "x").is_none());
}

#[test]
fn a_dry_run_does_not_promise_to_run_a_sync_fail_hook() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), hook("alarm", "SyncFail", "ok")]);
    driver.sync(|operation| operation.dry_run = true);
    driver.run(SECOND);
    let results = driver.status().sync_result;
    let alarm = results.iter().find(|result| result.kind == "Job").unwrap();
    assert_eq!(alarm.message, "would run if the sync fails (dry run)");
}

#[test]
fn dry_runs_change_nothing_and_partial_syncs_only_the_selection() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), config("b", "1"), hook("h", "PreSync", "ok")]);
    driver.sync(|operation| operation.dry_run = true);
    driver.run(SECOND);
    assert!(driver.managed().is_empty());
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded);
    assert_eq!(driver.status().applied, None);
    let lines = driver.status().sync_result;
    let hook = lines.iter().find(|line| line.kind == "Job").unwrap();
    assert_eq!((hook.message.as_str(), hook.hook_phase.as_str()), ("would run (dry run)", ""));
    driver.writes();
    let only = ResourceKey { kind: "ConfigMap".to_owned(), name: "b".to_owned(), ..ResourceKey::default() };
    driver.sync(|operation| operation.resources = vec![only]);
    driver.run(SECOND);
    assert_eq!(driver.writes(), ["apply ConfigMap default/b"]);
    assert_eq!(driver.status().sync, SyncStatus::OutOfSync);
    assert_eq!(driver.status().applied, None);
    // Selecting a resource that does not exist fails the sync.
    let misspelt = ResourceKey { kind: "ConfigMap".to_owned(), name: "bee".to_owned(), ..ResourceKey::default() };
    driver.sync(|operation| operation.resources = vec![misspelt]);
    driver.run(SECOND);
    let (failed, message) = phase(&driver);
    assert_eq!(failed, OperationPhase::Failed);
    assert!(message.contains("selected") && message.contains("ConfigMap bee"), "{message}");
}

#[test]
fn a_dry_run_reports_the_result_for_each_resource() {
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"kind": "Widget"}, "versions": [{"name": "v1"}]}});
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}});
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.release(&[config("a", "2"), config("b", "1"), config("c", "1"), definition, widget]);
    driver.sync(|operation| operation.dry_run = true);
    driver.run(SECOND);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded, "{:?}", phase(&driver));
    let lines = driver.status().sync_result;
    let said = |name: &str| &*lines.iter().find(|line| line.name == name).unwrap().message;
    assert_eq!(said("a"), "configmap/a configured (dry run)");
    assert_eq!(said("b"), "configmap/b unchanged (dry run)");
    assert_eq!(said("c"), "configmap/c created (dry run)");
    assert_eq!(said("one"), "widget.example.com/one created (dry run)");
}

#[test]
fn a_dry_run_reports_the_ignored_fields_that_a_sync_overwrites() {
    for (option, verb) in [("false", "configured"), ("true", "unchanged")] {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.ignore_differences =
            vec![json!({"group": "apps", "kind": "Deployment", "jsonPointers": ["/spec/replicas"]}).into()];
        driver.assignment.policy.sync_options = vec![format!("RespectIgnoreDifferences={option}")];
        driver.release(&[deployment("web", "web:1"), deployment("side", "side:1")]);
        driver.run(SECOND);
        let key = ResourceKey::of(driver.live("Deployment", "web").unwrap());
        driver.cluster.patch(&key, &json!({"spec": {"replicas": 9}}), "hpa").unwrap();
        driver.run(SECOND);
        driver.sync(|operation| operation.dry_run = true);
        driver.run(SECOND);
        let lines = driver.status().sync_result;
        let message = |name: &str| &*lines.iter().find(|line| line.name == name).unwrap().message;
        assert_eq!(message("web"), format!("deployment.apps/web {verb} (dry run)"));
        assert_eq!(message("side"), "deployment.apps/side unchanged (dry run)");
    }
}

#[test]
fn operations_can_be_terminated() {
    let mut driver = Driver::new(None);
    driver.release(&[deployment("web", "bad:1"), wave(config("late", "1"), 1)]);
    driver.sync(|_| {});
    driver.run(Millis(5_000));
    assert_eq!(phase(&driver).0, OperationPhase::Running);
    driver.sync(|operation| operation.terminate = true);
    driver.run(SECOND);
    assert_eq!(phase(&driver), (OperationPhase::Failed, "Operation terminated".to_owned()));
}

#[test]
fn immutable_fields_are_replaced_only_with_force() {
    let mut driver = Driver::new(None);
    driver.release(&[deployment("web", "web:1")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    let mut changed = deployment("web", "web:1");
    changed["spec"]["selector"]["matchLabels"] = json!({"app": "web", "tier": "x"});
    driver.release(&[changed]);
    driver.sync(|_| {});
    driver.run(SECOND);
    assert!(phase(&driver).1.contains("field is immutable"));
    driver.sync(|operation| operation.force = true);
    driver.run(SECOND);
    assert_eq!(phase(&driver).0, OperationPhase::Succeeded, "{:?}", phase(&driver));
}

#[test]
fn a_bundle_that_cannot_be_loaded_touches_nothing() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(SECOND);
    driver.writes();
    let digest = driver.release(&[config("b", "1")]);
    driver.bundles.clear();
    driver.reconciler.handle_desired(digest, Err("blob is not valid JSON".to_owned()));
    driver.run(MINUTE);
    let status = driver.status();
    assert_eq!((status.sync, status.target), (SyncStatus::Unknown, None));
    assert_eq!(status.conditions()[0].message, "blob is not valid JSON");
    assert!(driver.writes().is_empty());
}

#[test]
fn ignored_differences_are_no_drift() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.ignore_differences =
        vec![json!({"group": "apps", "kind": "Deployment", "jsonPointers": ["/spec/replicas"]}).into()];
    driver.assignment.policy.sync_options = vec!["RespectIgnoreDifferences=true".to_owned()];
    driver.release(&[deployment("web", "web:1")]);
    driver.run(SECOND);
    let key = ResourceKey::of(driver.live("Deployment", "web").unwrap());
    driver.cluster.patch(&key, &json!({"spec": {"replicas": 9}}), "hpa").unwrap();
    driver.run(SECOND);
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    for image in ["web:2", "web:3", "web:4"] {
        driver.release(&[deployment("web", image)]);
        driver.run(SECOND);
        let live: &Value = driver.live("Deployment", "web").unwrap();
        assert_eq!(live["spec"]["replicas"], 9);
    }
}

#[test]
fn a_requested_operation_is_reported_even_if_another_starts() {
    let mut driver = Driver::new(None);
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.reconciler.acknowledge_report();
    driver.release(&[config("a", "2"), config("b", "2")]);
    driver.assignment.policy.automated = Some(ALL);
    let only = key(&driver, "a");
    driver.sync(|operation| operation.resources = vec![only]);
    driver.run(SECOND);
    let status = driver.status();
    assert_eq!(status.operation.unwrap().id, None, "the rest follows at once");
    let ended: Vec<_> = status.ended.iter().map(|report| (report.id.map(|id| id.0), report.phase)).collect();
    assert_eq!(ended, [(Some(2), OperationPhase::Succeeded)]);
    driver.reconciler.acknowledge_report();
    assert!(driver.status().ended.is_empty());
}

#[test]
fn a_manual_sync_prunes_if_automated_pruning_is_enabled() {
    for (automated, left) in [(Some(ALL), false), (Some(Automated { prune: false, ..ALL }), true), (None, true)] {
        let mut driver = Driver::new(automated);
        driver.release(&[config("a", "1"), config("b", "1")]);
        driver.sync(|_| {});
        driver.run(SECOND);
        driver.release(&[config("a", "1")]);
        driver.sync(|_| {});
        driver.run(SECOND);
        assert_eq!(driver.live("ConfigMap", "b").is_some(), left);
        let operation = driver.status().operation.unwrap();
        assert_eq!((operation.id.map(|id| id.0), operation.phase), (Some(2), OperationPhase::Succeeded));
    }
}

#[test]
fn a_self_heal_after_a_failed_sync_is_not_reported_as_success() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1"), config("b", "1")]);
    driver.run(SECOND);
    driver.cluster.faults.reject("ConfigMap", "b", "no ports");
    driver.release(&[config("a", "2"), config("b", "2")]);
    driver.run(MINUTE);
    let failed = driver.status();
    assert_eq!(phase(&driver).0, OperationPhase::Failed);
    driver.cluster.patch(&key(&driver, "a"), &json!({"data": {"value": "hacked"}}), "kubectl").unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2", "it is repaired");
    let status = driver.status();
    assert_eq!((status.conditions(), status.operation), (failed.conditions(), failed.operation));
}

#[test]
fn automated_sync_reapplies_a_revision_after_a_manual_rollback() {
    let mut driver = Driver::new(None);
    let first = driver.release(&[config("a", "1")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.release(&[config("a", "2")]);
    driver.sync(|_| {});
    driver.run(SECOND);
    driver.sync(|operation| operation.bundle = Some(BundleRef::new(first, first.short())));
    driver.run(SECOND);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    driver.assignment.policy.automated = Some(Automated { prune: false, self_heal: false, allow_empty: false });
    driver.assign();
    driver.run(SECOND);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "2");
}

#[test]
fn a_rollback_keeps_resources_that_may_contain_data() {
    let mut driver = Driver::new(Some(ALL)).without_large_prunes();
    let annex = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "annex"}});
    let first = driver.release(&[config("a", "1")]);
    driver.run(SECOND);
    driver.release(&[config("a", "2"), config("b", "1"), annex]);
    driver.run(SECOND);
    let back = BundleRef::new(first, first.short());
    driver.assignment.released = Some(back.clone());
    driver.assign();
    driver.run(MINUTE);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"]["value"], "1");
    assert!(driver.live("ConfigMap", "b").is_none(), "automated pruning also applies to a rollback");
    assert!(driver.live("Namespace", "annex").is_some());
    driver.sync(|operation| (operation.bundle, operation.prune) = (Some(back), true));
    driver.run(MINUTE);
    assert!(driver.live("Namespace", "annex").is_none(), "an explicit prune deletes the Namespace");
}

#[test]
fn a_manifest_without_a_name_fails_the_sync() {
    let mut driver = Driver::new(None);
    driver.release(&[
        config("a", "1"),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "x-"}}),
    ]);
    driver.sync(|_| {});
    driver.run(SECOND);
    assert_eq!(phase(&driver).0, OperationPhase::Failed);
    assert!(phase(&driver).1.contains("no apiVersion, kind or name"), "{}", phase(&driver).1);
    assert!(driver.live("ConfigMap", "a").is_none());
}

fn key(driver: &Driver, name: &str) -> ResourceKey {
    ResourceKey::of(driver.live("ConfigMap", name).unwrap())
}
