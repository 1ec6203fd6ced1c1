//! Tests that Argo CD's components stay, even if the Application applied them before the hub skipped them.

use serde_json::json;
use windlass_engine::DeletionProgress;
use windlass_formats::time::Millis;
use windlass_model::status::{OperationPhase, SyncStatus};
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::ApplicationRules,
};

use crate::driver::{ALL, Driver, annotated, config, deployment, hook};

const MINUTE: Millis = Millis(60_000);

#[test]
fn neither_an_emptied_source_nor_a_deletion_removes_a_component() {
    for (namespace, is_deleted) in [("default", false), ("default", true), ("other", false), ("other", true)] {
        let mut driver = Driver::new(Some(Automated { allow_empty: true, ..ALL }));
        let mut labelled = config("labelled", "1");
        labelled["metadata"]["labels"] = json!({"app.kubernetes.io/part-of": "argocd"});
        driver.release(&[deployment("argocd-application-controller", "argocd:1"), labelled, config("own", "1")]);
        driver.run(MINUTE);
        let rules = ApplicationRules { argo_cd_namespace: Some(namespace.to_owned()), ..ApplicationRules::default() };
        driver.reconciler.handle_rules(rules);
        if is_deleted {
            driver.reconciler.end(Cascade::Foreground);
            driver.run(MINUTE);
            assert_eq!(driver.status().end, Some(DeletionProgress::Done));
        } else {
            driver.release(&[]);
            driver.run(MINUTE);
            assert_eq!(driver.status().sync, SyncStatus::Synced);
        }
        assert!(driver.live("ConfigMap", "own").is_none());
        for (kind, name) in [("Deployment", "argocd-application-controller"), ("ConfigMap", "labelled")] {
            assert_eq!(driver.live(kind, name).is_some(), namespace == "default", "{name} {namespace} {is_deleted}");
        }
    }
}

fn spare_argo_cd(driver: &mut Driver) {
    let rules = ApplicationRules { argo_cd_namespace: Some("default".to_owned()), ..ApplicationRules::default() };
    driver.reconciler.handle_rules(rules);
    driver.writes();
}

#[test]
fn a_delete_hook_of_an_earlier_bundle_changes_no_component() {
    for phase in ["PreDelete", "PostDelete"] {
        let mut driver = Driver::new(Some(ALL));
        driver.release(&[config("argocd-server", "1")]);
        driver.run(MINUTE);
        let component = annotated(config("argocd-server", "2"), "argocd.argoproj.io/hook", phase);
        driver.release(&[config("own", "1"), component, hook("backup", phase, "ok")]);
        driver.run(MINUTE);
        spare_argo_cd(&mut driver);
        driver.reconciler.end(Cascade::Foreground);
        driver.run(MINUTE);
        assert_eq!(driver.status().end, Some(DeletionProgress::Done), "{phase}");
        let writes = driver.writes();
        assert!(writes.iter().any(|it| it == "apply batch/Job default/backup"), "{writes:?}");
        assert!(writes.iter().all(|it| !it.contains("argocd-server")), "{writes:?}");
        assert_eq!(driver.live("ConfigMap", "argocd-server").unwrap()["data"]["value"], "1");
    }
}

#[test]
fn an_earlier_bundle_neither_applies_nor_replaces_a_component() {
    for options in ["Validate=true", "Replace=true", "Replace=true,Force=true"] {
        let component =
            |value: &str| annotated(config("argocd-server", value), "argocd.argoproj.io/sync-options", options);
        let mut driver = Driver::new(Some(ALL));
        driver.release(&[component("1")]);
        driver.run(MINUTE);
        spare_argo_cd(&mut driver);
        driver.release(&[component("2")]);
        driver.run(MINUTE);
        let operation = driver.status().operation.unwrap();
        assert_ne!(operation.phase, OperationPhase::Succeeded, "{options}");
        assert!(operation.message.contains("windlass.skipArgoCDComponents"), "{}", operation.message);
        assert_eq!(driver.live("ConfigMap", "argocd-server").unwrap()["data"]["value"], "1", "{options}");
    }
}
