//! Tests of the grouping, masking and limits of a rollout's diff.

use std::sync::Arc;

use windlass_model::ids::NamespacedName;
use windlass_protocol::message::BundleRef;
use windlass_rollout::{Inputs, Version};

use super::*;

fn version(cluster: &str, namespace: &str, labels: &[(&str, &str)]) -> Arc<Version> {
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Arc::new(Version {
        bundle: BundleRef::new(Digest::of(b""), String::new()),
        placement: Placement { cluster: cluster.into(), namespace: namespace.into(), labels, annotations: Vec::new() },
        inputs: Inputs::default(),
        extension: Default::default(),
    })
}

/// Returns the change of an Application whose cluster and namespace have its name.
fn change(name: &str) -> PendingChange {
    let (application, version) = (NamespacedName::new("argocd", name), version(name, name, &[]));
    PendingChange {
        application,
        step: "fleet".to_owned(),
        from: Some(Arc::clone(&version)),
        to: version,
        keeps_resources: false,
    }
}

fn config(tenant: &str, image: &str) -> Vec<Value> {
    let metadata = json!({"name": format!("{tenant}-config"), "namespace": tenant});
    let same = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}});
    vec![json!({"kind": "ConfigMap", "metadata": metadata, "data": {"tenant": tenant, "image": image}}), same]
}

fn diff(changes: impl IntoIterator<Item = (PendingChange, Vec<Value>, Vec<Value>)>) -> RolloutDiff {
    let (mut builder, state) = (DiffBuilder::default(), State::default());
    for (change, before, after) in changes {
        builder.add(&state, &change, &changed_resources(before, after, &[]));
    }
    builder.finish()
}

fn upgrade(name: &str, image: &str) -> (PendingChange, Vec<Value>, Vec<Value>) {
    (change(name), config(name, "v1"), config(name, image))
}

fn names(diff: &RolloutDiff) -> Vec<Vec<&str>> {
    diff.groups.iter().map(|group| group.applications.iter().map(|it| it.cluster.as_str()).collect()).collect()
}

#[test]
fn applications_with_the_same_edits_share_a_group() {
    let diff = diff([upgrade("bank", "v3"), upgrade("shop", "v2"), upgrade("mail", "v2")]);
    assert_eq!(names(&diff), [vec!["mail", "shop"], vec!["bank"]]);
    let group = &diff.groups[0];
    assert_eq!((group.example.as_str(), group.resources.len(), &group.destination), ("argocd/shop", 1, &None));
    assert_eq!(group.resources[0].states.after, config("shop", "v2")[0]);
}

#[test]
fn a_changed_destination_is_shown_without_a_changed_manifest() {
    let to = |name: &str, to| (PendingChange { to, ..change(name) }, config(name, "v1"), config(name, "v1"));
    let labelled = |name: &str| to(name, version(name, name, &[("tier", "gold")]));
    let diff = diff([labelled("shop"), labelled("mail"), to("bank", version("bank", "vault", &[]))]);
    assert_eq!(names(&diff), [vec!["mail", "shop"], vec!["bank"]]);
    let after = |index: usize| diff.groups[index].destination.clone().unwrap().after;
    assert_eq!(after(0)["managedNamespaceMetadata"], json!({"labels": {"tier": "gold"}}));
    assert_eq!(after(1), json!({"name": "bank", "namespace": "vault"}));
}

#[test]
fn new_applications_share_a_group_across_clusters() {
    let new = |name: &str| (PendingChange { from: None, ..change(name) }, Vec::new(), config(name, "v1").split_off(1));
    let diff = diff([new("shop"), new("mail")]);
    assert_eq!(names(&diff), [["mail", "shop"]]);
    assert_eq!(diff.groups[0].resources[0].states.before, Value::Null);
}

#[test]
fn neither_the_values_nor_the_groups_reveal_a_secret() {
    let secret = |value: &str| {
        let data = json!({"kept": "hunter1", "password": value});
        vec![json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": data})]
    };
    let rotate = |name: &str, to: &str| (change(name), secret("hunter2"), secret(to));
    let diff = diff([rotate("shop", "hunter3"), rotate("mail", "hunter4")]);
    assert_eq!(names(&diff), [["mail", "shop"]]);
    let after = &diff.groups[0].resources[0].states.after;
    assert_eq!(after["stringData"], json!({"kept": secrets::MASK, "password": secrets::CHANGED_MASK}));
    assert!(!json!(diff).to_string().contains("hunter"));
}

#[test]
fn everything_beyond_a_limit_is_counted() {
    let different = diff((0..GROUPS_MAX + 2).map(|index| upgrade(&format!("t{index}"), &format!("w{index}"))));
    assert_eq!((different.groups.len(), different.omitted), (GROUPS_MAX, 2));
    let equal = diff((0..LISTED_MAX + 3).map(|index| upgrade(&format!("t{index}"), "v2")));
    assert_eq!((equal.groups[0].applications.len(), equal.groups[0].more), (LISTED_MAX, 3));
    let large = diff([upgrade("shop", &"x".repeat(MANIFEST_BYTES_MAX))]);
    assert_eq!((large.groups[0].resources.len(), large.groups[0].omitted_resources), (0, 1));
}
