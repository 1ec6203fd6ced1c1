//! Tests which receivers the deletion of data waits for.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::tests::apply::{CLUSTER, Hub};

const SHOP: &str = "https://git.example.com/shop";
const LONG: Duration = Duration::from_secs(3_600);

fn place() -> Place {
    let (cluster, repository) = (CLUSTER.to_owned(), RepositoryUrl::new(SHOP).identity());
    Place { cluster, repository, namespace: "shop".to_owned(), project: "default".to_owned() }
}

fn child(repository: &str, path: &str, cluster: &str, namespace: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": "child", "namespace": "argocd"},
        "spec": {"source": {"repoURL": repository, "path": path}, "destination": {"name": cluster, "namespace": namespace}},
    })
}

/// Returns whether data in [`place`] waits for a parent in the repository [`SHOP`].
fn waits(applied: Option<Value>, live: Option<Value>, target: Value) -> bool {
    let mut hub = Hub::new();
    let mut parent = child(SHOP, "apps", "in-cluster", "argocd");
    parent["metadata"]["name"] = json!("root");
    hub.create(Kind::Application, "argocd", "root", "root-uid", parent).unwrap();
    if let Some(live) = live {
        hub.create(Kind::Application, "argocd", "child", "child-uid", live).unwrap();
    }
    let (root, applications) = (NamespacedName::new("argocd", "root"), Applications::new(&hub.state));
    let found = unsynced_children(&hub.state, &applications, &root, applied.as_slice(), &[target]);
    found.iter().any(|receiver| receiver.awaited_in(&place(), LONG).is_some())
}

proptest! {
    #[test]
    fn data_waits_exactly_while_a_commit_has_yet_to_reach_a_child(
        applied in proptest::option::of(0..3),
        live in proptest::option::of(0..3),
        target in 0..3,
    ) {
        let at = |path: i32| child(SHOP, &format!("v{path}"), "east", "other");
        let is_unsynced = applied != Some(target) && live != Some(target);
        prop_assert_eq!(waits(applied.map(at), live.map(at), at(target)), is_unsynced);
    }
}

#[test]
fn a_new_child_holds_data_only_in_its_cluster_and_its_repository_or_namespace() {
    let charts = "https://charts.example.com";
    for (repository, cluster, namespace, expected) in [
        ("git@git.example.com:shop.git", "east", "other", true),
        (charts, "east", "shop", true),
        (charts, "east", "other", false),
        (SHOP, "unregistered", "shop", false),
        // A child in the hub's own cluster may be a parent.
        (SHOP, "in-cluster", "argocd", true),
    ] {
        let found = waits(None, None, child(repository, "a", cluster, namespace));
        assert_eq!(found, expected, "{repository} {cluster} {namespace}");
    }
}

#[test]
fn a_change_that_cannot_move_resources_holds_no_data() {
    let before = child(SHOP, "a", "east", "shop");
    let mut after = before.clone();
    after["spec"]["syncPolicy"] = json!({"automated": {"prune": true}});
    assert!(!waits(Some(before.clone()), Some(before), after));
}

#[test]
fn a_new_set_with_a_templated_repository_is_assumed_to_read_its_parents() {
    let set = |repository: &str| {
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "namespace": "argocd"},
            "spec": {"generators": [], "template": {"spec": {"source": {"repoURL": repository}}}},
        })
    };
    assert!(waits(None, None, set("{{repository}}")));
    assert!(!waits(None, None, set("https://charts.example.com")));
}

#[test]
fn an_unrelated_receiver_holds_data_only_briefly_and_is_not_named() {
    let key = ObjectKey::new(Kind::Application, "argocd", "other");
    let claim = Claim { repositories: vec!["other".to_owned()], ..Claim::default() };
    let receiver = Receiver { key, delay: Delay::Evaluating, reach: Reach::Cluster(CLUSTER.to_owned()), claim };
    assert_eq!(receiver.awaited_in(&place(), Duration::ZERO), Some(Awaited::Others));
    assert_eq!(receiver.awaited_in(&place(), UNRELATED_WAIT_MAX), None);
    for delay in [Delay::Stopped, Delay::EditedLater] {
        assert_eq!(Receiver { delay, ..receiver.clone() }.awaited_in(&place(), Duration::ZERO), None);
    }
}

#[test]
fn a_tenant_cannot_hold_data_by_naming_a_repository_or_namespace_that_its_project_forbids() {
    let (mut hub, own) = (Hub::new(), "https://git.example.com/tenant");
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tenant"},
        "spec": {"sourceRepos": [own], "destinations": [{"name": "*", "namespace": "tenant"}]},
    });
    hub.create(Kind::AppProject, "argocd", "tenant", "tenant-uid", project).unwrap();
    let applications = Applications::new(&hub.state);
    let claim = |url: &str| Claim::of_spec(&applications, "tenant", &child(url, "a", "east", "shop")["spec"]);
    assert!(!claim(SHOP).covers(&place()) && !claim(own).covers(&place()));
    assert!(claim(SHOP).covers(&Place { project: "tenant".to_owned(), ..place() }));
}
