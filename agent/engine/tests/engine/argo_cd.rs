//! Tests that Argo CD's components stay, even if the Application applied them before the hub skipped them.

use serde_json::json;
use windlass_engine::DeletionProgress;
use windlass_formats::time::Millis;
use windlass_model::status::SyncStatus;
use windlass_protocol::{
    message::{Automated, Cascade},
    rules::ApplicationRules,
};

use crate::driver::{ALL, Driver, config, deployment};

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
