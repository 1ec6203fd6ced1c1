//! Tests of garbage collection by owner references, of foreground and orphan deletion, and of deleting Namespaces.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, ObjectKey, Rejection, command::Write, ownership::ORPHAN_FINALIZER};
use windlass_model::resource::{Kind, RESOURCES_FINALIZER};

use super::Hub;
use crate::planner::{
    owners::{self, FOREGROUND_FINALIZER},
    retention::{OWNERLESS_MAX, excess_rollouts},
};

const MAP: Kind = Kind::ConfigMap;

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(MAP, "default", name)
}

/// Creates a ConfigMap. Each of `owners` is an apiVersion, a kind, a UID and `blockOwnerDeletion`.
fn map(hub: &mut Hub, namespace: &str, name: &str, finalizers: &[&str], owners: &[(&str, &str, &str, bool)]) {
    let owners: Vec<Value> = owners
        .iter()
        .map(|(version, kind, uid, blocks)| {
            json!({"apiVersion": version, "kind": kind, "name": "o", "uid": uid, "blockOwnerDeletion": blocks})
        })
        .collect();
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "finalizers": finalizers, "ownerReferences": owners}});
    hub.create(MAP, namespace, name, &format!("uid-{name}"), body).unwrap();
}

fn delete(hub: &mut Hub, key: ObjectKey) -> Result<(), Rejection> {
    hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).map(drop)
}

/// Runs garbage collection until it finds no more work, and panics if it does not terminate.
fn settle(hub: &mut Hub) {
    for _ in 0..20 {
        let steps = owners::collect(&hub.state);
        if steps.is_empty() {
            return;
        }
        for step in steps {
            let envelope = hub.envelope(Command::Write { writes: step.writes }, step.preconditions);
            // Another step of the same pass may have made this one obsolete.
            let _ = hub.state.apply(&envelope);
        }
    }
    panic!("the collection does not end: {:?}", owners::collect(&hub.state));
}

fn names(hub: &Hub, namespace: &str) -> Vec<String> {
    hub.state.objects(MAP, Some(namespace)).map(|(key, _)| key.name.name.clone()).collect()
}

#[test]
fn dependents_are_deleted_when_all_known_owners_are_gone() {
    let mut hub = Hub::new();
    map(&mut hub, "default", "owner", &[], &[]);
    map(&mut hub, "default", "lost", &[], &[("v1", "ConfigMap", "uid-none", false)]);
    map(
        &mut hub,
        "default",
        "kept",
        &[],
        &[("v1", "ConfigMap", "uid-none", false), ("v1", "ConfigMap", "uid-owner", false)],
    );
    map(&mut hub, "default", "foreign", &[], &[("apps/v1", "Deployment", "uid-none", false)]);
    map(&mut hub, "argocd", "elsewhere", &[], &[("v1", "ConfigMap", "uid-owner", false)]);
    settle(&mut hub);
    assert_eq!(names(&hub, "default"), ["foreign", "kept", "owner"]);
    assert_eq!(names(&hub, "argocd"), Vec::<String>::new(), "an owner must be in the namespace of its dependents");
    let kept = hub.state.object(&key("kept")).unwrap();
    assert_eq!(*kept.owners, ["uid-owner"], "the reference to a missing owner is removed");
    delete(&mut hub, key("owner")).unwrap();
    settle(&mut hub);
    assert_eq!(names(&hub, "default"), ["foreign"]);
}

#[test]
fn an_interrupted_deletion_is_finished_from_the_state_alone() {
    let mut hub = Hub::new();
    for (owner, finalizer, left) in [("front", FOREGROUND_FINALIZER, false), ("free", ORPHAN_FINALIZER, true)] {
        map(&mut hub, "default", owner, &[finalizer], &[]);
        let uid = format!("uid-{owner}");
        let dependent = format!("{owner}-dependent");
        map(&mut hub, "default", &dependent, &["example.io/hold"], &[("v1", "ConfigMap", &uid, true)]);
        delete(&mut hub, key(owner)).unwrap();
        settle(&mut hub);
        let (owner, record) = (hub.state.object(&key(owner)), hub.state.object(&key(&dependent)).unwrap());
        // A dependent's finalizer blocks a foreground deletion of its owner, but not an orphan deletion.
        assert_eq!((owner.is_some(), record.deleting, record.owners.is_empty()), (!left, !left, left));
    }
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "front-dependent"}}).to_string();
    let release = Write::Replace {
        key: key("front-dependent"),
        part: windlass_hub_core::command::Part::Main,
        body,
        sealed: None,
    };
    hub.apply(Command::Write { writes: vec![release] }).unwrap();
    settle(&mut hub);
    assert_eq!(names(&hub, "default"), ["free-dependent"]);
}

#[test]
fn deleting_a_namespace_deletes_its_content() {
    let mut hub = Hub::new();
    let namespace = ObjectKey::new(Kind::Namespace, "", "team");
    hub.create(
        Kind::Namespace,
        "",
        "team",
        "n",
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}),
    )
    .unwrap();
    map(&mut hub, "team", "a", &[], &[]);
    delete(&mut hub, namespace.clone()).unwrap();
    assert!(hub.state.object(&namespace).unwrap().deleting);
    let late = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "late"}});
    let refused = hub.create(MAP, "team", "late", "l", late).unwrap_err();
    assert!(refused.to_string().ends_with("in namespace team because it is being terminated"), "{refused}");
    settle(&mut hub);
    assert!(hub.state.object(&namespace).is_none());
    assert_eq!(names(&hub, "team"), Vec::<String>::new());
    assert!(matches!(delete(&mut hub, ObjectKey::new(Kind::Namespace, "", "default")), Err(Rejection::Forbidden(_))));
}

#[test]
fn a_set_whose_policy_forbids_deletion_orphans_its_applications() {
    for (policy, left) in [("create-update", vec!["made"]), ("create-delete", Vec::new())] {
        let mut hub = Hub::new();
        let set = ObjectKey::new(Kind::ApplicationSet, "default", "set");
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "finalizers": [RESOURCES_FINALIZER]},
            "spec": {"syncPolicy": {"applicationsSync": policy}}});
        hub.create(Kind::ApplicationSet, "default", "set", "uid-set", body).unwrap();
        map(&mut hub, "default", "made", &[], &[("argoproj.io/v1alpha1", "ApplicationSet", "uid-set", true)]);
        delete(&mut hub, set.clone()).unwrap();
        settle(&mut hub);
        assert!(hub.state.object(&set).is_none());
        assert_eq!(names(&hub, "default"), left, "{policy}");
    }
}

#[test]
fn reverse_deletion_starts_with_the_last_step() {
    for finalizer in [None, Some(FOREGROUND_FINALIZER)] {
        let mut hub = Hub::new();
        let step = |ring: &str| json!({"matchExpressions": [{"key": "ring", "operator": "In", "values": [ring]}]});
        let strategy = json!({
            "type": "RollingSync", "deletionOrder": "Reverse", "rollingSync": {"steps": [step("dev"), step("prod")]},
        });
        let set = ObjectKey::new(Kind::ApplicationSet, "default", "set");
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "finalizers": finalizer.into_iter().collect::<Vec<_>>()},
            "spec": {"strategy": strategy}});
        hub.create(Kind::ApplicationSet, "default", "set", "uid-set", body).unwrap();
        for (name, ring) in [("a", "dev"), ("b", "prod"), ("c", "prod"), ("d", "none")] {
            let owner = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": "set", "uid": "uid-set",
                "blockOwnerDeletion": true,
            });
            let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {
                "name": name, "labels": {"ring": ring}, "ownerReferences": [owner], "finalizers": ["example.io/hold"],
            }});
            hub.create(Kind::Application, "default", name, name, body).unwrap();
        }
        delete(&mut hub, set.clone()).unwrap();
        for (deleting, next) in [("b c", &["b", "c"][..]), ("a", &["a"]), ("d", &["d"])] {
            settle(&mut hub);
            let going = hub.state.objects(Kind::Application, Some("default")).filter(|(_, record)| record.deleting);
            let going: Vec<&str> = going.map(|(key, _)| key.name.name.as_str()).collect();
            assert_eq!(going.join(" "), deleting);
            for name in next {
                let key = ObjectKey::new(Kind::Application, "default", *name);
                let mut value = hub.state.object(&key).unwrap().value();
                value["metadata"]["finalizers"] = json!([]);
                let write = Write::Replace {
                    key,
                    part: windlass_hub_core::command::Part::Main,
                    body: value.to_string(),
                    sealed: None,
                };
                hub.apply(Command::Write { writes: vec![write] }).unwrap();
            }
        }
        settle(&mut hub);
        assert!(hub.state.object(&set).is_none(), "{finalizer:?}");
    }
}

#[test]
fn only_the_newest_rollouts_of_deleted_applications_are_kept() {
    let mut hub = Hub::new();
    let led_since = hub.state.meta().now;
    for number in 0..OWNERLESS_MAX + 3 {
        let name = format!("preview-{number}");
        hub.clock = hub.clock.plus(Millis::from_secs(1));
        hub.apply(Command::Tick { elapsed: Millis::from_secs(1) }).unwrap();
        hub.application(&name, &name, &[]);
        hub.target(&name, &name, "v1", false).unwrap();
        if number > 0 {
            hub.delete(&name);
        }
    }
    assert_eq!(excess_rollouts(&hub.state, hub.state.meta().now), [], "a new leader deletes nothing by itself");
    for step in excess_rollouts(&hub.state, led_since) {
        let envelope = hub.envelope(Command::Write { writes: step.writes }, step.preconditions);
        hub.state.apply(&envelope).result.unwrap();
    }
    let owners: Vec<&str> = hub.state.rollouts().map(|(_, rollout)| rollout.spec.owner.name.as_str()).collect();
    let is_kept = |number: usize| owners.contains(&format!("preview-{number}").as_str());
    assert_eq!([0, 1, 2, 3].map(is_kept), [true, false, false, true]);
    assert_eq!(hub.state.objects(Kind::Rollout, None).count(), OWNERLESS_MAX + 1);
}
