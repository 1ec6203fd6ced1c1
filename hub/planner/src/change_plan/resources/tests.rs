//! Tests of the action that a plan predicts for each resource.

use std::sync::Arc;

use ResourceAction::{
    Create, Delete, DeleteAfterConfirmation, DeleteWhenPruned, Keep, Recreate, RecreateIfRefused, Update,
};
use proptest::prelude::*;
use serde_json::json;
use windlass_model::ids::Digest;
use windlass_protocol::message::{AssignmentPolicy, Automated, BundleRef};
use windlass_rollout::Placement;

use super::*;
use crate::testing::seeded;

fn version(cluster: &str, namespace: &str) -> Option<Arc<Version>> {
    let placement = Placement { cluster: cluster.to_owned(), namespace: namespace.to_owned(), ..Placement::default() };
    let bundle = BundleRef::new(Digest::of(b""), String::new());
    Some(Arc::new(Version::new(bundle, placement)))
}

fn object(api_version: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}})
}

fn config_map(name: &str) -> Value {
    object("v1", "ConfigMap", name)
}

fn annotated(mut object: Value, annotation: &str, value: &str) -> Value {
    object["metadata"]["annotations"][annotation] = json!(value);
    object
}

fn with_options(object: Value, options: &str) -> Value {
    annotated(object, "argocd.argoproj.io/sync-options", options)
}

/// Returns a change to an Application that prunes automatically and keeps its destination.
fn comparison(before: &[Value], after: &[Value]) -> Comparison {
    let automated = Some(Automated { prune: true, self_heal: false, allow_empty: true });
    Comparison {
        from: version("east", "shop"),
        to: version("east", "shop"),
        before: before.to_vec(),
        after: after.to_vec(),
        policy: AssignmentPolicy { automated, ..AssignmentPolicy::default() },
        unpruned: Vec::new(),
        cascades: true,
        is_denied: false,
        argo_cd_namespace: None,
        data_kinds: DataKinds::default(),
    }
}

fn actions(comparison: &Comparison) -> Vec<ResourceAction> {
    changes(comparison).into_iter().map(|change| change.action).collect()
}

#[test]
fn the_options_of_a_resource_decide_about_pruning_and_deletion_separately() {
    let definition = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "a.example.com");
    let cases = [
        (config_map("a"), Delete, Delete),
        (with_options(config_map("a"), "Prune=false"), Keep, Delete),
        (with_options(config_map("a"), "Delete=false"), Delete, Keep),
        (with_options(config_map("a"), "Prune=confirm"), DeleteAfterConfirmation, Delete),
        (with_options(config_map("a"), "Delete=confirm"), Delete, DeleteAfterConfirmation),
        (annotated(config_map("a"), "helm.sh/resource-policy", "keep"), Keep, Keep),
        // It is data, and the only resource.
        (definition, DeleteAfterConfirmation, Keep),
    ];
    for (resource, when_removed, when_deleted) in cases {
        let removed = comparison(std::slice::from_ref(&resource), &[]);
        assert_eq!(actions(&removed), [when_removed], "{resource}");
        let deleted = Comparison { to: None, policy: AssignmentPolicy::default(), ..removed };
        assert_eq!(actions(&deleted), [when_deleted], "{resource}");
        assert_eq!(actions(&Comparison { cascades: false, ..deleted }), [Keep], "{resource}");
    }
}

#[test]
fn only_automated_pruning_deletes_at_once_and_it_empties_an_application_only_if_allowed() {
    let automated = |prune, allow_empty| Some(Automated { prune, self_heal: true, allow_empty });
    let cases = [
        (None, [DeleteWhenPruned, DeleteWhenPruned]),
        (automated(false, true), [DeleteWhenPruned, DeleteWhenPruned]),
        (automated(true, false), [Delete, DeleteWhenPruned]),
        (automated(true, true), [Delete, Delete]),
    ];
    for (automated, expected) in cases {
        let first_action = |after: &[Value]| {
            let mut comparison = comparison(&[config_map("a"), config_map("b")], after);
            comparison.policy.automated = automated;
            actions(&comparison)[0]
        };
        assert_eq!([first_action(&[config_map("b")]), first_action(&[])], expected, "{automated:?}");
    }
}

#[test]
fn only_force_recreates_a_resource_and_never_a_namespace() {
    let cases = [
        ("Service", "Replace=true", "spec", Update, Update),
        ("Service", "Force=true", "data", Update, Update),
        ("Service", "Force=true", "spec", RecreateIfRefused, RecreateIfRefused),
        ("Service", "Force=true,Replace=true", "data", Update, Recreate),
        ("PersistentVolumeClaim", "Force=true,Replace=true", "spec", Update, Recreate),
        ("Secret", "Force=true", "type", RecreateIfRefused, RecreateIfRefused),
        ("Namespace", "Force=true,Replace=true", "spec", Update, Update),
    ];
    for (kind, options, field, of_policy, expected) in cases {
        let (old, mut new) = (object("v1", kind, "a"), object("v1", kind, "a"));
        new[field] = json!({"changed": true});
        let mut by_policy = comparison(std::slice::from_ref(&old), std::slice::from_ref(&new));
        by_policy.policy.sync_options = options.split(',').map(str::to_owned).collect();
        assert_eq!(actions(&by_policy), [of_policy], "{kind} {options} {field}");
        assert_eq!(actions(&comparison(&[old], &[with_options(new, options)])), [expected], "{kind} {options} {field}");
    }
}

#[test]
fn a_new_namespace_prunes_the_old_resources_and_a_new_cluster_keeps_them() {
    let resources = [config_map("a"), object("v1", "Namespace", "b")];
    let moved_to = |to| actions(&Comparison { to, ..comparison(&resources, &resources) });
    assert_eq!(moved_to(version("east", "shop")), []);
    assert_eq!(moved_to(version("east", "other")), [Create, Delete]);
    assert_eq!(moved_to(version("west", "shop")), [Create, Create, Keep, Keep]);
}

#[test]
fn hooks_are_neither_created_nor_pruned() {
    let hook = |name: &str| annotated(config_map(name), "argocd.argoproj.io/hook", "PreSync");
    assert_eq!(actions(&comparison(&[hook("old")], &[hook("new")])), []);
}

#[test]
fn only_a_duplicate_that_the_change_adds_is_reported() {
    let (implicit, mut explicit) = (config_map("a"), config_map("a"));
    explicit["metadata"]["namespace"] = json!("shop");
    let twice = [implicit, explicit];
    assert_eq!(new_duplicates(&comparison(&twice[..1], &twice)).len(), 1);
    assert_eq!(new_duplicates(&comparison(&twice, &twice)).len(), 0);
    assert_eq!(new_duplicates(&comparison(&[], &[config_map(""), config_map("")])).len(), 0, "generated names");
}

#[test]
fn resources_whose_deletion_can_lose_data_are_marked() {
    let application = object("argoproj.io/v1alpha1", "Application", "a");
    let (mut cascading, mut deletes_claims) = (application.clone(), object("apps/v1", "StatefulSet", "a"));
    cascading["metadata"]["finalizers"] = json!([format!("{RESOURCES_FINALIZER}/background")]);
    deletes_claims["spec"] = json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}});
    let cases = [
        (object("v1", "PersistentVolumeClaim", "a"), true),
        (object("example.com/v1", "Database", "a"), true),
        (deletes_claims, true),
        (cascading, true),
        (application, false),
        (object("apps/v1", "StatefulSet", "a"), false),
        (object("argoproj.io/v1alpha1", "AppProject", "a"), false),
    ];
    for (resource, expected) in cases {
        assert_eq!(changes(&comparison(std::slice::from_ref(&resource), &[]))[0].may_hold_data, expected, "{resource}");
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn performing_the_actions_turns_the_old_resources_into_the_new_ones(
        before in prop::collection::btree_map("[a-e]", 0..3_u8, 0..5),
        after in prop::collection::btree_map("[a-e]", 0..3_u8, 0..5),
    ) {
        let manifests = |resources: &BTreeMap<String, u8>| -> Vec<Value> {
            resources.iter().map(|(name, value)| annotated(config_map(name), "value", &value.to_string())).collect()
        };
        let mut live = before.clone();
        for ChangedResource { key, action, .. } in changes(&comparison(&manifests(&before), &manifests(&after))) {
            match action {
                Create => prop_assert_eq!(live.insert(key.name.clone(), after[&key.name]), None),
                Update => {
                    let replaced = live.insert(key.name.clone(), after[&key.name]);
                    prop_assert!(replaced.is_some_and(|old| old != after[&key.name]));
                }
                other => prop_assert!(other == Delete && live.remove(&key.name).is_some()),
            }
        }
        prop_assert_eq!(live, after);
    }
}

#[test]
fn a_skipped_resource_and_a_spared_argo_cd_are_kept() {
    let skipped = annotated(config_map("a"), "argocd.argoproj.io/hook", "Skip");
    assert_eq!(actions(&comparison(&[config_map("a")], &[skipped])), [Keep]);
    for (resource, spared) in [
        (object("v1", "ServiceAccount", "argocd-server"), Keep),
        (object("v1", "Namespace", "shop"), Keep),
        (config_map("other"), Delete),
    ] {
        let kept = object("rbac.authorization.k8s.io/v1", "ClusterRole", "kept");
        let removed = comparison(&[resource, kept.clone()], &[kept]);
        assert_eq!(actions(&removed), [Delete]);
        assert_eq!(actions(&Comparison { argo_cd_namespace: Some("shop".to_owned()), ..removed }), [spared]);
    }
}

#[test]
fn a_crd_in_the_manifests_decides_the_scope_of_its_kind() {
    for (scope, namespaces) in [("Cluster", vec![]), ("Namespaced", vec!["other", "shop"])] {
        let mut crd = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com");
        crd["spec"] = json!({"group": "example.com", "scope": scope, "names": {"kind": "Widget"}});
        let manifests = [crd, object("example.com/v1", "Widget", "a")];
        let moved = Comparison { to: version("east", "other"), ..comparison(&manifests, &manifests) };
        assert_eq!(Vec::from_iter(changes(&moved).into_iter().map(|it| it.key.namespace)), namespaces, "{scope}");
    }
}
