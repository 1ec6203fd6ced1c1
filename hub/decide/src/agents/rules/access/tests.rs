//! Tests of the checks on requests to an agent.

use windlass_model::permitted::KindPattern;
use windlass_protocol::ask::{LogQuery, ObjectChange, RequestedApplication};

use super::*;

fn key(group: &str, kind: &str, namespace: &str) -> ResourceKey {
    ResourceKey { group: group.into(), kind: kind.into(), namespace: namespace.into(), name: "x".into() }
}

fn access() -> ProjectAccess {
    let namespace_deny = vec![KindPattern { group: "batch".into(), kind: "Job".into() }];
    let permitted =
        Permitted { project: "shop".into(), namespaces: vec!["shop".into()], namespace_deny, ..Permitted::default() };
    ProjectAccess { permitted, acts_as: None, observe_mode: None }
}

fn assignment() -> RequestedApplication {
    RequestedApplication { application: NamespacedName::new("argocd", "web"), uid: "u".into() }
}

fn logs(object: ResourceKey) -> AskRequest {
    AskRequest::Logs { of: assignment(), query: LogQuery { object, ..LogQuery::default() } }
}

fn act(object: ResourceKey) -> AskRequest {
    AskRequest::Act { of: assignment(), object, action: "a".into(), parameters: Vec::new(), subject: "s".into() }
}

fn requests(object: &ResourceKey) -> [AskRequest; 6] {
    let change = ObjectChange::Delete { orphan: false, force: false };
    [
        logs(object.clone()),
        act(object.clone()),
        AskRequest::Events { of: assignment(), object: object.clone(), uid: String::new() },
        AskRequest::Live { of: assignment(), keys: vec![object.clone()] },
        AskRequest::Actions { of: assignment(), object: object.clone() },
        AskRequest::Change { of: assignment(), object: object.clone(), change, subject: "s".into() },
    ]
}

#[test]
fn every_request_passes_the_kind_and_namespace_rules() {
    let reported = [key("example.com", "Region", ""), key("batch", "Job", "shop")];
    for (object, is_permitted) in [
        (key("apps", "Deployment", "shop"), true),
        (key("apps", "Deployment", "bank"), false),
        (key("batch", "Job", "shop"), false),
        (key("", "Job", ""), false),
        (key("", "Namespace", ""), false),
        // A permitted namespace in the request does not make a cluster-scoped kind namespaced.
        (key("rbac.authorization.k8s.io", "ClusterRole", "shop"), false),
        (key("example.com", "Region", "shop"), false),
        (key("example.com", "Widget", "shop"), true),
        (key("", "", "bank"), false),
        (key("", "", ""), true),
    ] {
        for request in requests(&object) {
            assert_eq!(access().check(&request, &reported).is_ok(), is_permitted, "{request:?}");
        }
    }
}

#[test]
fn a_log_filter_may_name_a_kind_without_its_group() {
    assert!(access().check(&logs(key("", "StatefulSet", "")), &[]).is_ok());
    assert!(access().check(&logs(key("", "StatefulSet", "bank")), &[]).is_err());
}

#[test]
fn logs_need_the_kind_pod() {
    let mut access = access();
    access.permitted.namespace_allow = Some(vec![KindPattern { group: "apps".into(), kind: "*".into() }]);
    let denied = access.check(&logs(key("apps", "Deployment", "shop")), &[]).unwrap_err();
    assert_eq!(denied.to_string(), "resource :Pod is not permitted in project shop");
}

#[test]
fn impersonation_needs_an_account() {
    let impersonating = ProjectAccess { acts_as: Some(SyncIdentity::User("deployer".into())), ..access() };
    let without_account = ProjectAccess { acts_as: Some(SyncIdentity::Nobody("none".into())), ..access() };
    for request in requests(&key("apps", "Deployment", "shop")) {
        assert_eq!(impersonating.check(&request, &[]).unwrap().user.as_deref(), Some("deployer"));
        assert_eq!(without_account.check(&request, &[]), Err(AccessDenied::NoServiceAccount("none".into())));
    }
}
