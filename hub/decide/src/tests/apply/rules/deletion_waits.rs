//! Tests which resources a deleted Application keeps for a receiver.

use windlass_model::{manifest::ResourceKey, resource::NOT_MOVED_ANNOTATION};

use super::*;
use crate::agents::rules::deletion_waits::awaited_receiver;

const SHOP: &str = "https://git/shop";
const OTHER: &str = "https://git/other";

/// Returns a hub that deletes `old`, and has not planned `new` yet.
fn deleting(repository: &str) -> Hub {
    let mut hub = Hub::new();
    for (name, url) in [("old", SHOP), ("new", repository)] {
        let spec = json!({"destination": {"name": "east", "namespace": "web"}, "source": {"repoURL": url}});
        let body = json!({"kind": "Application", "metadata": {"name": name, "finalizers": [RESOURCES_FINALIZER]}, "spec": spec});
        hub.create(Kind::Application, "argocd", name, name, body).unwrap();
    }
    hub.target("old", "old", "v1", true).unwrap();
    hub.receipt(1, "old", "v1", HealthStatus::Healthy).unwrap();
    hub.delete("old");
    hub
}

/// Returns whether `old` keeps a ConfigMap and a claim in the namespace of `new`, and a claim in another namespace.
fn kept(hub: &Hub, waited: Millis) -> [bool; 3] {
    let rules = rules(hub);
    let old = ObjectKey::new(Kind::Application, "argocd", "old");
    [("ConfigMap", "web"), ("PersistentVolumeClaim", "web"), ("PersistentVolumeClaim", "db")].map(
        |(kind, namespace)| {
            let key = ResourceKey { kind: kind.into(), namespace: namespace.into(), ..ResourceKey::default() };
            let wait = rules.deletion_waits.as_ref().unwrap().find("old", &key, &rules.projects);
            let is_kept = |waited| wait.is_some_and(|it| it.include(kind != "ConfigMap", waited));
            let shown =
                awaited_receiver(&hub.state, CLUSTER, (&old.name, hub.state.object(&old).unwrap()), || [key].into());
            assert_eq!(shown.is_some(), is_kept(Millis(0)), "the blocker differs from the rules");
            is_kept(waited)
        },
    )
}

fn plan(hub: &mut Hub, content: Option<&str>) {
    let change =
        TargetChange { namespace: "web".into(), target: content.map(bundle), ..change("new", "new", "", true) };
    let rollout = NamespacedName::new("argocd", content.unwrap_or("broken"));
    hub.activate(rollout, ObjectKey::application(&change.application), change).unwrap();
}

#[test]
fn a_deletion_waits_until_the_agent_has_the_manifests_of_a_related_receiver() {
    for (repository, is_sibling) in [(SHOP, true), (OTHER, false)] {
        let mut hub = deleting(repository);
        assert_eq!(kept(&hub, Millis(HOUR)), [true, true, is_sibling], "not planned");
        plan(&mut hub, None);
        assert_eq!(kept(&hub, Millis(0)), [true, true, is_sibling], "never rendered");
        assert_eq!(kept(&hub, Millis(HOUR)), [false, true, is_sibling]);
        plan(&mut hub, Some("v1"));
        assert_eq!(kept(&hub, Millis(0)), [true, true, is_sibling], "not delivered");
        hub.receipt(2, "new", "v1", HealthStatus::Healthy).unwrap();
        assert_eq!(kept(&hub, Millis(0)), [false; 3]);
        fail_to_render(&mut hub, "new");
        assert_eq!(kept(&hub, Millis(0)), [false, true, is_sibling], "broken");
        plan(&mut hub, Some("v2"));
        assert_eq!(kept(&hub, Millis(0)), [false, true, is_sibling], "fixed, but not delivered");
        hub.receipt(3, "new", "v2", HealthStatus::Healthy).unwrap();
        assert_eq!(kept(&hub, Millis(0)), [false; 3]);
    }
}

#[test]
fn only_a_confirmation_of_this_deletion_ends_the_wait() {
    let mut hub = deleting(SHOP);
    let deleted_at = hub.object("old").unwrap()["metadata"]["deletionTimestamp"].as_str().unwrap().to_owned();
    annotate(&mut hub, "old", DELETION_APPROVED_ANNOTATION, &deleted_at);
    annotate(&mut hub, "old", NOT_MOVED_ANNOTATION, "2999-01-01T00:00:00Z");
    assert_eq!(kept(&hub, Millis(0)), [true; 3]);
    annotate(&mut hub, "old", NOT_MOVED_ANNOTATION, &deleted_at);
    assert_eq!(kept(&hub, Millis(0)), [false; 3]);
}

#[test]
fn a_renamed_application_keeps_its_data_for_the_new_one() {
    for (path, delay, is_kept) in [("chart", 60, true), ("other", 60, false), ("chart", 7_200, false)] {
        let mut hub = Hub::new();
        for (report, name, path, pause) in [(1, "old", "chart", 60), (2, "new", path, delay)] {
            let spec = json!({"destination": {"name": "east", "namespace": "shop"}, "source": {"repoURL": SHOP, "path": path}});
            let metadata = json!({"name": name, "finalizers": [RESOURCES_FINALIZER]});
            hub.create(Kind::Application, "argocd", name, name, json!({"metadata": metadata, "spec": spec})).unwrap();
            hub.target(name, name, "v1", true).unwrap();
            hub.receipt(report, name, "v1", HealthStatus::Healthy).unwrap();
            hub.clock = hub.clock.plus(Millis::from_secs(pause));
        }
        hub.delete("old");
        let claim =
            ResourceKey { kind: "PersistentVolumeClaim".into(), namespace: "shop".into(), ..ResourceKey::default() };
        let wait = rules(&hub).deletion_waits.unwrap().find("old", &claim, &Default::default());
        assert_eq!(wait.is_some_and(|it| it.include(true, Millis(HOUR))), is_kept, "{path} {delay}");
        assert!(wait.is_none_or(|it| !it.include(false, Millis(0))));
    }
}

#[test]
fn a_new_application_of_the_same_repository_may_take_over_resources_in_any_namespace() {
    let service = ResourceKey { kind: "Service".into(), namespace: "db".into(), ..ResourceKey::default() };
    let is_kept = |hub: &Hub| {
        let rules = rules(hub);
        rules
            .deletion_waits
            .unwrap()
            .find("old", &service, &rules.projects)
            .is_some_and(|it| it.include(false, Millis(0)))
    };
    assert!(!is_kept(&deleting(OTHER)));
    let mut hub = deleting(SHOP);
    assert!(is_kept(&hub), "not planned");
    plan(&mut hub, Some("v1"));
    assert!(is_kept(&hub), "not delivered");
    hub.receipt(2, "new", "v1", HealthStatus::Healthy).unwrap();
    assert!(!is_kept(&hub));
}

#[test]
fn only_data_in_the_namespace_of_the_receiver_waits_if_one_side_is_a_preview() {
    for (previews, expected) in [(&["old"][..], true), (&["new"][..], true), (&["old", "new"][..], false)] {
        let (mut hub, set) = (Hub::new(), ObjectKey::new(Kind::ApplicationSet, "argocd", "pulls"));
        let spec =
            json!({"generators": [{"pullRequest": {"github": {"owner": "acme", "repo": "shop"}}}], "template": {}});
        let body = json!({"kind": "ApplicationSet", "metadata": {"name": "pulls"}, "spec": spec});
        hub.create(Kind::ApplicationSet, "argocd", "pulls", "pulls", body).unwrap();
        for name in ["old", "new"] {
            let mut metadata = json!({"name": name, "finalizers": [RESOURCES_FINALIZER]});
            if previews.contains(&name) {
                metadata["ownerReferences"] = windlass_hub_core::ownership::by_set(&set, "pulls");
            }
            let spec = json!({"destination": {"name": "east", "namespace": "web"}, "source": {"repoURL": SHOP}});
            hub.create(Kind::Application, "argocd", name, name, json!({"metadata": metadata, "spec": spec})).unwrap();
        }
        hub.target("old", "old", "v1", true).unwrap();
        hub.receipt(1, "old", "v1", HealthStatus::Healthy).unwrap();
        hub.delete("old");
        plan(&mut hub, None);
        assert_eq!(kept(&hub, Millis(0)), [false, expected, false], "{previews:?}");
    }
}
