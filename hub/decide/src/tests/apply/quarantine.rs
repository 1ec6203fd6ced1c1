//! Tests of manual rollbacks of an Application with automated sync and self-heal.

use super::*;
use crate::status::ComputedConditions as _;
use windlass_hub_core::operations::operation;

impl Hub {
    /// Syncs all or some resources of the Application to another revision, as `windlass app rollback` does.
    fn go_back(&mut self, content: &str, resources: Value) {
        let asked = json!({"sync": {"resources": resources}, "initiatedBy": {"username": "ann"}});
        let asked = windlass_model::resource::parse("operation", &asked).unwrap().value;
        self.begin(operation(&asked, Some(bundle(content))));
    }

    fn released(&self) -> (Ordinal, Option<BundleRef>) {
        let record = self.state.assignment(&NamespacedName::new("argocd", "web")).unwrap();
        (record.ordinal, record.released.clone())
    }

    fn quarantined(&self) -> Option<String> {
        let name = NamespacedName::new("argocd", "web");
        let said = self.state.status_inputs(&name, "u1").findings(Millis(0)).conditions;
        said.into_iter().find(|condition| condition.kind == "Quarantined").map(|condition| condition.message)
    }
}

/// Returns a hub whose Application is Degraded on v2.
fn after_a_bad_commit(automated: bool) -> Hub {
    let mut hub = Hub::running(automated);
    hub.target("web", "u1", "v2", automated).unwrap();
    hub.receipt(2, "web", "v2", HealthStatus::Degraded).unwrap();
    hub
}

#[test]
fn self_heal_restores_the_bundle_that_a_user_rolled_back_to() {
    let mut hub = after_a_bad_commit(true);
    hub.go_back("v1", json!([]));
    assert_eq!(hub.released(), (Ordinal(3), Some(bundle("v1"))));
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("OutOfSync"), json!("commit-of-v2")));
    assert!(hub.quarantined().unwrap().starts_with("Revision commit-of-v2 was rolled back by ann"));
    // The same bundle from a later commit stays quarantined.
    hub.target("web", "u1", "v2", true).unwrap();
    hub.go_back("v1", json!([]));
    assert_eq!(hub.released(), (Ordinal(3), Some(bundle("v1"))));

    hub.target("web", "u1", "v3", true).unwrap();
    assert_eq!(hub.released(), (Ordinal(4), Some(bundle("v3"))), "the next commit is deployed");
    assert_eq!(hub.quarantined(), None);
    hub.target("web", "u1", "v2", true).unwrap();
    assert_eq!(
        hub.released(),
        (Ordinal(5), Some(bundle("v2"))),
        "a bundle that is committed again after another one is deployed"
    );
}

#[test]
fn a_manual_sync_lifts_the_quarantine() {
    for content in [None, Some("v2")] {
        let mut hub = after_a_bad_commit(true);
        hub.go_back("v1", json!([]));
        match content {
            None => hub.operate(json!({"sync": {}})),
            Some(content) => hub.go_back(content, json!([])),
        }
        assert_eq!(hub.released(), (Ordinal(4), Some(bundle("v2"))));
        assert_eq!(hub.quarantined(), None);
    }
}

#[test]
fn a_partial_rollback_or_one_without_automated_sync_quarantines_nothing() {
    let mut hub = after_a_bad_commit(true);
    hub.go_back("v1", json!([{"kind": "ConfigMap", "name": "a"}]));
    assert_eq!(hub.released(), (Ordinal(2), Some(bundle("v2"))));
    let mut hub = after_a_bad_commit(false);
    hub.go_back("v1", json!([]));
    assert_eq!((hub.released(), hub.quarantined()), ((Ordinal(2), Some(bundle("v2"))), None));
}

#[test]
fn a_commit_that_arrives_during_a_rollback_request_is_not_deployed() {
    let asking = |revision: &str| {
        let mut hub = Hub::running(true);
        let key = ObjectKey::new(Kind::Application, "argocd", "web");
        let mut body = hub.object("web").unwrap();
        body["spec"]["syncPolicy"] = json!({"automated": {}});
        body["operation"] = json!({"sync": {"revision": revision}, "initiatedBy": {"username": "ann"}});
        hub.apply(Command::Write {
            writes: vec![Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None }],
        })
        .unwrap();
        hub.target("web", "u1", "v2", true).unwrap();
        hub
    };
    let mut hub = asking("commit-of-v0");
    assert_eq!(hub.released(), (Ordinal(1), Some(bundle("v1"))), "the newest commit waits");
    hub.go_back("v0", json!([]));
    assert_eq!(hub.released(), (Ordinal(2), Some(bundle("v0"))));
    assert!(hub.quarantined().unwrap().starts_with("Revision commit-of-v2 was rolled back by ann"));

    // If the rollback is rejected, the new commit is deployed as usual.
    let mut hub = asking("gone");
    let (application, uid) = (NamespacedName::new("argocd", "web"), "u1".to_owned());
    hub.apply(Command::RefuseOperation { application, uid, message: "no such commit".to_owned() }).unwrap();
    assert_eq!(hub.released(), (Ordinal(2), Some(bundle("v2"))));
    assert_eq!(asking("").released().1, Some(bundle("v2")));
}
