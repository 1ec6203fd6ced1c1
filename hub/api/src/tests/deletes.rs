//! Deletion: finalizers, preconditions, orphans, collections.

use serde_json::{Value, json};
use windlass_hub_core::{
    Command, ObjectKey,
    command::{PlannedChange, TargetChange},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::RolloutCause,
};
use windlass_protocol::message::{AssignmentPolicy, BundleRef};

use super::{fixture::*, watches::Lines};

const FINALIZER: &str = "resources-finalizer.argocd.argoproj.io";

fn orphan() -> Value {
    json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1", "propagationPolicy": "Orphan"})
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_respects_finalizers_and_preconditions() {
    let hub = Hub::start().await;
    let mut body = config_map("a");
    body["metadata"]["finalizers"] = json!(["example.io/hold"]);
    let made = hub.create(CONFIG_MAPS, &body).await;
    let path = format!("{CONFIG_MAPS}/a");
    for wrong in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
        let refused = hub.delete(&path, &json!({"preconditions": wrong})).await;
        assert!(refused.failure().contains("Precondition failed: "), "{}", refused.body);
        assert_eq!(refused.code, 409);
    }
    let held = hub.delete(&path, &json!({"preconditions": {"uid": made["metadata"]["uid"]}})).await;
    assert_eq!((held.code, &held.body["kind"]), (200, &json!("ConfigMap")));
    assert!(held.body["metadata"]["deletionTimestamp"].is_string());
    let released = hub.merge(&path, &json!({"metadata": {"finalizers": null}})).await;
    assert_eq!(released.code, 200, "{}", released.body);
    assert_eq!(hub.get(&path).await.code, 404);

    hub.create(CONFIG_MAPS, &config_map("b")).await;
    let gone = hub.delete(&format!("{CONFIG_MAPS}/b"), &Value::Null).await.body;
    assert_eq!((&gone["status"], &gone["details"]["name"]), (&json!("Success"), &json!("b")));
    assert_eq!(hub.delete(&format!("{CONFIG_MAPS}/b"), &Value::Null).await.code, 404);
    assert_eq!(hub.delete("/api/v1/namespaces/argocd", &Value::Null).await.code, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_orphan_policy_keeps_dependents() {
    let hub = Hub::start().await;
    let mut body = application("web");
    body["metadata"]["finalizers"] = json!([FINALIZER]);
    hub.create(APPLICATIONS, &body).await;
    assert_eq!(hub.delete(&format!("{APPLICATIONS}/web"), &orphan()).await.code, 200);
    assert_eq!(hub.get(&format!("{APPLICATIONS}/web")).await.code, 404);

    let template = json!({"metadata": {}, "spec": {"destination": {}}});
    let set = json!({"metadata": {"name": "set"}, "spec": {"generators": [], "template": template}});
    let set = hub.create(SETS, &set).await;
    let owner = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": "set",
        "uid": set["metadata"]["uid"], "controller": true});
    for index in 0..3 {
        let mut child = application(&format!("child-{index}"));
        child["metadata"]["ownerReferences"] = json!([owner]);
        child["metadata"]["finalizers"] = json!([FINALIZER]);
        hub.create(APPLICATIONS, &child).await;
    }
    let deleted = hub.delete(&format!("{SETS}/set"), &orphan()).await;
    assert_eq!((deleted.code, &deleted.body["status"]), (200, &json!("Success")), "{}", deleted.body);
    assert_eq!(hub.get(&format!("{SETS}/set")).await.code, 404);
    let left = hub.get(APPLICATIONS).await.body;
    let left = left["items"].as_array().unwrap();
    assert_eq!(left.len(), 3);
    for child in left {
        assert_eq!(child["metadata"].get("ownerReferences"), None);
        assert_eq!(child["metadata"].get("deletionTimestamp"), None);
        assert_eq!(child["metadata"]["finalizers"], json!([FINALIZER]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletecollection_uses_selectors_and_keeps_protected_objects() {
    let hub = Hub::start().await;
    for index in 0..5 {
        let mut body = config_map(&format!("m{index}"));
        body["metadata"]["labels"] = json!({"odd": (index % 2).to_string()});
        hub.create(CONFIG_MAPS, &body).await;
    }
    let deleted = hub.delete(&format!("{CONFIG_MAPS}?labelSelector=odd=1"), &Value::Null).await;
    assert_eq!((deleted.code, &deleted.body["status"]), (200, &json!("Success")));
    assert_eq!(hub.get(CONFIG_MAPS).await.body["items"].as_array().unwrap().len(), 3);
    let projects = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
    let project = json!({"metadata": {"name": "a"}, "spec": {"sourceRepos": [], "destinations": []}});
    hub.create(projects, &project).await;
    assert_eq!(hub.delete(projects, &Value::Null).await.code, 403);
    assert_eq!(hub.get(projects).await.body["items"].as_array().unwrap().len(), 1);
    assert_eq!(hub.delete("/api/v1/configmaps", &Value::Null).await.code, 405);
}

/// Returns a ConfigMap with an owner reference to another ConfigMap.
fn owned(name: &str, owner: &Value, blocks: bool) -> Value {
    let mut body = config_map(name);
    let (owner, uid) = (&owner["metadata"]["name"], &owner["metadata"]["uid"]);
    body["metadata"]["ownerReferences"] = json!([
        {"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": uid, "blockOwnerDeletion": blocks}
    ]);
    body
}

#[tokio::test(flavor = "multi_thread")]
async fn dependents_follow_the_propagation_policy() {
    let hub = Hub::start().await;
    let policy = |policy: &str| json!({"propagationPolicy": policy});
    let a = hub.create(CONFIG_MAPS, &config_map("a")).await;
    let b = hub.create(CONFIG_MAPS, &owned("b", &a, true)).await;
    hub.create(CONFIG_MAPS, &owned("c", &b, true)).await;
    let revision = hub.replica.state().meta().revision;
    let mut watch = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&resourceVersion={revision}")).await;
    let held = hub.delete(&format!("{CONFIG_MAPS}/a"), &policy("Foreground")).await.body;
    assert_eq!(held["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    // Foreground deletion removes dependents before their owners.
    let mut gone = Vec::new();
    while gone.len() < 3 {
        let event = watch.next().await.unwrap();
        if event["type"] == "DELETED" {
            gone.push(event["object"]["metadata"]["name"].as_str().unwrap().to_owned());
        }
    }
    assert_eq!(gone, ["c", "b", "a"]);

    let a = hub.create(CONFIG_MAPS, &config_map("a")).await;
    hub.create(CONFIG_MAPS, &owned("b", &a, false)).await;
    let mut foreign = config_map("foreign");
    foreign["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "x", "uid": "elsewhere"}]);
    hub.create(CONFIG_MAPS, &foreign).await;
    let mut named = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&fieldSelector=metadata.name=b")).await;
    named.expect("ADDED", "b", "").await;
    hub.delete(&format!("{CONFIG_MAPS}/a"), &policy("Background")).await;
    named.expect("DELETED", "b", "").await;
    assert_eq!(hub.get(&format!("{CONFIG_MAPS}/foreign")).await.code, 200, "its owner's kind is unknown here");

    let a = hub.create(CONFIG_MAPS, &config_map("a")).await;
    hub.create(CONFIG_MAPS, &owned("b", &a, true)).await;
    let gone = hub.delete(&format!("{CONFIG_MAPS}/a"), &policy("Orphan")).await;
    assert_eq!((gone.code, &gone.body["status"]), (200, &json!("Success")));
    let kept = hub.get(&format!("{CONFIG_MAPS}/b")).await;
    assert_eq!((kept.code, kept.body["metadata"].get("ownerReferences")), (200, None));
    let refused = hub.delete(&format!("{CONFIG_MAPS}/b"), &policy("Sideways")).await;
    assert!(refused.failure().starts_with("Invalid: DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: "));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_namespace_deletes_its_contents() {
    let hub = Hub::start().await;
    let namespaces = "/api/v1/namespaces";
    hub.create(namespaces, &json!({"metadata": {"name": "team"}})).await;
    let maps = format!("{namespaces}/team/configmaps");
    let mut held = config_map("held");
    held["metadata"]["finalizers"] = json!(["example.io/hold"]);
    hub.create(&maps, &held).await;
    hub.create(&maps, &config_map("free")).await;
    let mut watch = Lines::open(&hub, &format!("{namespaces}?watch=1&fieldSelector=metadata.name=team")).await;
    watch.expect("ADDED", "team", "").await;
    let dry = hub.delete(&format!("{namespaces}/team?dryRun=All"), &Value::Null).await;
    assert_eq!(dry.code, 200);
    let ending = hub.delete(&format!("{namespaces}/team"), &Value::Null).await.body;
    assert_eq!(
        (&ending["status"]["phase"], &ending["spec"]["finalizers"]),
        (&json!("Terminating"), &json!(["kubernetes"]))
    );
    watch.expect("MODIFIED", "team", "").await;
    let refused = hub.post(&maps, &config_map("late")).await;
    let message = "Forbidden: configmaps \"late\" is forbidden: unable to create new content in namespace team because \
                   it is being terminated";
    assert_eq!((refused.code, refused.failure()), (403, message.to_owned()));
    hub.merge(&format!("{maps}/held"), &json!({"metadata": {"finalizers": null}})).await;
    watch.expect("DELETED", "team", "").await;
    assert_eq!(hub.get(&format!("{namespaces}/team")).await.code, 404);
    assert_eq!(hub.get("/api/v1/configmaps").await.body["items"], json!([]));
    for protected in ["default", "argocd"] {
        assert_eq!(hub.delete(&format!("{namespaces}/{protected}"), &Value::Null).await.code, 403);
    }
}

/// Creates an Application with these finalizers, and assigns it to the cluster with this UID.
pub(super) async fn deploy(hub: &Hub, name: &str, finalizers: &[&str], cluster: &str) {
    let mut body = application(name);
    body["metadata"]["finalizers"] = json!(finalizers);
    let uid = hub.create(APPLICATIONS, &body).await["metadata"]["uid"].as_str().unwrap().to_owned();
    let application = NamespacedName::new("argocd", name);
    let change = TargetChange {
        application: application.clone(),
        uid,
        cluster: Some(cluster.to_owned()),
        tracking_name: name.to_owned(),
        namespace: "shop".to_owned(),
        target: Some(BundleRef::new(Digest::of(b"manifests"), "r1".to_owned())),
        policy: AssignmentPolicy::default(),
        conditions: Vec::new(),
        source_type: String::new(),
        images: Vec::new(),
        blockers: Vec::new(),
        notes: Default::default(),
    };
    let command = Command::Activate {
        owner: ObjectKey::application(&application),
        rollout: application,
        rollout_uid: format!("rollout-{name}"),
        cause: RolloutCause::Commit,
        parts: 0,
        changes: vec![PlannedChange { generation: 1, replaces: None, change }],
    };
    hub.replica.propose("hub", "", Vec::new(), command).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn undelete_restores_the_finalizers_after_any_two_delete_requests() {
    const OTHER: &str = "example.io/hold";
    let hub = Hub::start().await;
    let cluster = hub.create(CLUSTERS, &json!({"metadata": {"name": "disconnected"}, "spec": {}})).await;
    let (kubernetes, argo) = (APPLICATIONS, "/api/v1/applications");
    let requests = [
        (argo, "cascade=true"),
        (argo, "cascade=true&propagationPolicy=background"),
        (argo, "cascade=false"),
        (kubernetes, "propagationPolicy=Orphan"),
        (kubernetes, "propagationPolicy=Foreground"),
    ];
    // Without any finalizer, only a cascading deletion can be cancelled.
    let mut cases = vec![(vec![], vec![requests[0]])];
    for finalizers in [vec![OTHER], vec![FINALIZER, OTHER]] {
        for first in requests {
            cases.extend(requests.map(|second| (finalizers.clone(), vec![first, second])));
        }
    }
    let (hub, cluster) = (&hub, cluster["metadata"]["uid"].as_str().unwrap());
    // The cases run concurrently, because an orphaning request waits for the Application to disappear.
    let runs = cases.iter().enumerate().map(|(index, (finalizers, requests))| async move {
        let (name, path) = (format!("web-{index}"), format!("{APPLICATIONS}/web-{index}"));
        deploy(hub, &name, finalizers, cluster).await;
        for (collection, query) in requests {
            let deleted = hub.request("DELETE", &format!("{collection}/{name}?{query}"), "application/json", "").await;
            assert_eq!(deleted.code, 200, "{finalizers:?} {requests:?}: {}", deleted.body);
        }
        let during = hub.get(&path).await.body;
        let cascades = windlass_model::manifest::finalizers(&during).iter().any(|it| it.starts_with(FINALIZER));
        let orphans = requests.iter().any(|(_, query)| query.ends_with("=false") || query.ends_with("=Orphan"));
        let is_requested = requests[0].1.starts_with("cascade=true") || finalizers.contains(&FINALIZER);
        assert_eq!(cascades, is_requested && !orphans, "{finalizers:?} {requests:?}");
        let undeleted = hub.post(&format!("{path}/undelete"), &json!({})).await;
        assert_eq!(undeleted.code, 200, "{finalizers:?} {requests:?}: {}", undeleted.body);
        assert_eq!(windlass_model::manifest::finalizers(&hub.get(&path).await.body), *finalizers, "{requests:?}");
    });
    futures::future::join_all(runs).await;
}
