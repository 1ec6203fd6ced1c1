//! Tests the merge of manifests, the grouping of diffs and the size limits of a plan.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_hub_core::State;
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
};
use windlass_protocol::message::BundleRef;
use windlass_rollout::{Placement, Version};

use super::{
    builder::{APPLICATIONS_MAX, GROUPS_MAX},
    draft::merge,
    *,
};
use crate::{
    projects::PermittedPlugins,
    rollouts::{PendingChange, changed_resources},
};

fn entry(name: &str, cluster: &str, resources: &[(ResourceAction, &str)]) -> ChangedApplication {
    let resource = |(action, kind): &(ResourceAction, &str)| ChangedResource {
        key: ResourceKey { kind: (*kind).to_owned(), name: "data".to_owned(), ..ResourceKey::default() },
        action: *action,
        may_hold_data: *kind == "PersistentVolumeClaim",
        reason: String::new(),
    };
    ChangedApplication {
        name: format!("argocd/{name}"),
        action: ApplicationAction::Update,
        project: "default".to_owned(),
        cluster: cluster.to_owned(),
        previous_cluster: None,
        namespace: "shop".to_owned(),
        manual_sync: false,
        group: None,
        step: None,
        images: None,
        resources: resources.iter().map(resource).collect(),
    }
}

fn edit(number: usize, value: usize) -> ApplicationChange {
    let (name, cluster) = (format!("app{number}"), format!("c{}", number % 7));
    let placement = Placement {
        cluster: cluster.clone(),
        namespace: "shop".to_owned(),
        labels: Vec::new(),
        annotations: Vec::new(),
    };
    let bundle = BundleRef::new(Digest::of(b""), String::new());
    let version = Arc::new(Version::new(bundle, placement));
    let map =
        |data: Value| vec![json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": data})];
    let application = NamespacedName::new("argocd", name.as_str());
    let change = PendingChange {
        application,
        step: String::new(),
        from: Some(Arc::clone(&version)),
        to: version,
        keeps_resources: false,
    };
    let resources = changed_resources(map(json!({"own": number})), map(json!({"own": number, "new": value})), &[]);
    ApplicationChange { entry: entry(&name, &cluster, &[]), diff: Some((change, resources)) }
}

#[test]
fn a_merge_keeps_the_fields_of_other_managers() {
    let mut stored = json!({"a": {"ours": 1, "theirs": 2}, "b": {"ours": 1}, "c": [1], "d": 1, "status": {}});
    let previous = json!({"a": {"ours": 1}, "b": {"ours": 1}, "c": [1], "d": 1});
    merge(&mut stored, Some(&previous), &json!({"c": [2], "e": {"f": 3}}));
    assert_eq!(stored, json!({"a": {"theirs": 2}, "c": [2], "e": {"f": 3}, "status": {}}));
}

#[test]
fn every_application_is_in_the_group_of_its_diff_or_counted_as_omitted() {
    for different in [1, 3, GROUPS_MAX + 20] {
        let (mut builder, total) = (PlanBuilder::default(), 400);
        let value = |number: usize| number.pow(2) / 97 % different;
        (0..total).for_each(|number| builder.add_application(&State::default(), edit(number, value(number))));
        let plan = builder.finish();
        assert_eq!(plan.groups.iter().map(|group| group.applications).sum::<usize>() + plan.omitted.diffs, total);
        assert!(plan.groups.len() <= GROUPS_MAX && plan.groups.is_sorted_by(|a, b| a.applications >= b.applications));
        assert_eq!(plan.omitted.diffs > 0, different > GROUPS_MAX);
        for (number, application) in plan.applications.iter().enumerate() {
            let Some(group) = application.group.and_then(|index| plan.groups.get(index)) else { continue };
            assert_eq!(group.diffs.first().unwrap().after.pointer("/data/new"), Some(&json!(value(number))));
        }
    }
}

#[test]
fn a_deletion_of_data_is_listed_even_in_a_full_plan_unless_the_resource_moves() {
    let (mut builder, claim) = (PlanBuilder::default(), "PersistentVolumeClaim");
    let mut add = |entry| builder.add_application(&State::default(), ApplicationChange { entry, diff: None });
    add(entry("old", "east", &[(ResourceAction::Delete, claim)]));
    add(entry("new", "east", &[(ResourceAction::Create, claim)]));
    (0..APPLICATIONS_MAX).for_each(|_| add(entry("filler", "east", &[(ResourceAction::Update, "ConfigMap")])));
    add(entry("last", "west", &[(ResourceAction::Delete, claim)]));
    let plan = builder.finish();
    let endangered = plan.applications.iter().filter(|it| it.resources.iter().any(ChangedResource::endangers_data));
    assert_eq!(endangered.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["argocd/last"]);
    assert_eq!((plan.summary.data_deletions, plan.omitted.applications), (1, 2));
    assert_eq!(plan.summary.updated, APPLICATIONS_MAX + 3);
}

#[test]
fn a_plan_runs_only_plugins_that_both_annotations_list() {
    let permits = |annotations: Value| {
        PermittedPlugins::for_plans(&json!({"metadata": {"annotations": annotations}})).contains("cue")
    };
    assert!(!permits(json!({})) && !permits(json!({"windlass.io/plugins": "cue"})));
    assert!(permits(json!({"windlass.io/plan-plugins": "cue"})));
    assert!(!permits(json!({"windlass.io/plan-plugins": "*", "windlass.io/plugins": "vault"})));
}
