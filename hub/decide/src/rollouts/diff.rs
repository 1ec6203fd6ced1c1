//! Compares the versions that Applications run with those that a rollout would give them, and groups equal diffs.
//!
//! Two diffs are equal if they change the same fields of the same resources in the same way. Unchanged fields, the
//! destination namespace and the Application's name within a resource name may differ.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use windlass_hub_core::state::State;
use windlass_model::{ids::Digest, live_object::LiveObject, manifest::ResourceKey, secrets};
use windlass_protocol::dependencies::DEPENDS_ON_ANNOTATION;
use windlass_rollout::{IgnoreRule, Placement, SyncRules};

use super::PendingChange;

/// The maximum number of different diffs in one response.
const GROUPS_MAX: usize = 100;
/// The maximum number of Applications that are listed for one diff.
const LISTED_MAX: usize = 1_000;
/// The maximum size of all manifests in one response.
const MANIFEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The changes that a rollout has yet to deploy.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutDiff {
    /// The different diffs, with the most common one first.
    pub groups: Vec<DiffGroup>,
    /// The number of Applications that change and are in no group, because of a size limit.
    pub omitted: usize,
}

/// One diff, and the Applications that get it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiffGroup {
    pub applications: Vec<DiffMember>,
    /// The number of further Applications that are not listed.
    pub more: usize,
    /// The Application whose destination and manifests are shown.
    pub example: String,
    /// The cluster, namespace and namespace metadata, if they change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<States>,
    /// The sync policy, ignore rules and dependencies, if they change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<States>,
    pub resources: Vec<ResourceDiff>,
    /// The number of changed resources that are not shown, because of the size limit.
    pub omitted_resources: usize,
}

/// An Application that changes, with its step and its destination after the change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct DiffMember {
    pub application: String,
    pub step: String,
    pub cluster: String,
    pub namespace: String,
}

/// A value before and after a change. A side on which the value does not exist is null.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct States {
    pub before: Value,
    pub after: Value,
}

/// A resource that is added, changed or removed. The values of a Secret are masked.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ResourceDiff {
    #[serde(flatten)]
    pub key: ResourceKey,
    #[serde(flatten)]
    pub states: States,
    /// The digest of the changed fields. It is computed after masking, so that groups reveal nothing about Secrets.
    #[serde(skip)]
    edits: Digest,
    #[serde(skip)]
    bytes: usize,
}

impl ResourceDiff {
    /// Returns the size of both manifests as JSON.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Returns the resources that differ between two bundles. `masked` names the annotations of Secrets that are secret.
#[must_use]
pub fn changed_resources(before: Vec<Value>, after: Vec<Value>, masked: &[String]) -> Vec<ResourceDiff> {
    let mut objects = BTreeMap::<ResourceKey, LiveObject>::new();
    for manifest in before {
        let object = objects.entry(ResourceKey::of(&manifest)).or_default();
        object.live = Some(manifest);
    }
    for manifest in after {
        let object = objects.entry(ResourceKey::of(&manifest)).or_default();
        object.target = Some(manifest);
    }
    let changed = objects.into_iter().filter(|(_, object)| object.live != object.target);
    let describe = |(key, object)| {
        let mut object = LiveObject { key, ..object };
        secrets::mask_states(&mut object, true, masked);
        let states = States { before: object.live.unwrap_or_default(), after: object.target.unwrap_or_default() };
        let edits = Digest::of(edits(&without_identity(&states.before), &without_identity(&states.after)).as_bytes());
        let bytes = states.before.to_string().len() + states.after.to_string().len();
        ResourceDiff { key: object.key, states, edits, bytes }
    };
    changed.map(describe).collect()
}

fn without_identity(manifest: &Value) -> Value {
    let mut manifest = manifest.clone();
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| field != "name" && field != "namespace");
    }
    manifest
}

/// Returns one line for each field that differs, with its path and both values.
fn edits(before: &Value, after: &Value) -> String {
    let (mut lines, mut pending) = (String::new(), vec![(String::new(), Some(before), Some(after))]);
    while let Some((path, before, after)) = pending.pop() {
        match (before, after) {
            _ if before == after => {}
            (Some(Value::Object(old)), Some(Value::Object(new))) => {
                let fields = old.keys().chain(new.keys().filter(|field| !old.contains_key(*field)));
                pending.extend(fields.map(|field| (format!("{path}.{field:?}"), old.get(field), new.get(field))));
            }
            (Some(Value::Array(old)), Some(Value::Array(new))) => {
                let items = 0..old.len().max(new.len());
                pending.extend(items.map(|index| (format!("{path}[{index}]"), old.get(index), new.get(index))));
            }
            _ => {
                let [before, after] = [before, after].map(|value| value.map(Value::to_string).unwrap_or_default());
                lines.extend([path.as_str(), "\n-", &before, "\n+", &after, "\n"]);
            }
        }
    }
    lines
}

/// A [`RolloutDiff`] to which Applications are being added.
#[derive(Debug, Default)]
pub struct DiffBuilder {
    groups: BTreeMap<Digest, DiffGroup>,
    omitted: usize,
    bytes: usize,
}

impl DiffBuilder {
    /// Adds an Application. `resources` is the result of [`changed_resources`] for its two bundles.
    pub fn add(&mut self, state: &State, change: &PendingChange, resources: &[ResourceDiff]) {
        let to = &change.to.placement;
        let (key, states) = diff_identity(state, change, resources);
        if !self.groups.contains_key(&key) && self.groups.len() >= GROUPS_MAX {
            return self.omit(1);
        }
        let group = self.groups.entry(key).or_insert_with(|| {
            let mut shown = Vec::new();
            for resource in resources {
                if self.bytes + resource.bytes <= MANIFEST_BYTES_MAX {
                    self.bytes += resource.bytes;
                    shown.push(resource.clone());
                }
            }
            DiffGroup {
                applications: Vec::new(),
                more: 0,
                example: change.application.to_string(),
                destination: Some(states).filter(|states| states.before != states.after),
                spec: rule_states(change),
                omitted_resources: resources.len() - shown.len(),
                resources: shown,
            }
        });
        if group.applications.len() >= LISTED_MAX {
            group.more += 1;
            return;
        }
        group.applications.push(DiffMember {
            application: change.application.to_string(),
            step: change.step.clone(),
            cluster: cluster_name(state, to).to_owned(),
            namespace: to.namespace.clone(),
        });
    }

    /// Counts Applications that change and were not compared.
    pub const fn omit(&mut self, applications: usize) {
        self.omitted += applications;
    }

    #[must_use]
    pub fn finish(self) -> RolloutDiff {
        let mut groups: Vec<DiffGroup> = self.groups.into_values().collect();
        groups.iter_mut().for_each(|group| group.applications.sort());
        groups.sort_by_cached_key(|it| (std::cmp::Reverse(it.applications.len() + it.more), it.example.clone()));
        RolloutDiff { groups, omitted: self.omitted }
    }
}

/// Returns the digest by which a diff is grouped, and the Application's destination before and after the change.
pub(crate) fn diff_identity(state: &State, change: &PendingChange, resources: &[ResourceDiff]) -> (Digest, States) {
    let before = change.from.as_ref().map(|from| destination(state, &from.placement)).unwrap_or_default();
    let after = if change.to.extension.is_absent { Value::Null } else { destination(state, &change.to.placement) };
    let states = States { before, after };
    (group_key(change, &states, resources), states)
}

/// Returns a digest that two Applications share if their diffs are equal.
fn group_key(change: &PendingChange, destination: &States, resources: &[ResourceDiff]) -> Digest {
    let to = &change.to.placement;
    // Each new Application has a destination of its own, which the list of Applications shows.
    let moved = match change.from {
        _ if change.to.extension.is_absent => Value::Null,
        Some(_) => json!(edits(&destination.before, &destination.after)),
        None => json!([to.labels, to.annotations]),
    };
    let describe = |ResourceDiff { key, edits, .. }: &ResourceDiff| {
        let namespace = Some(&key.namespace).filter(|namespace| **namespace != to.namespace);
        let name: Vec<&str> = key.name.split(change.application.name.as_str()).collect();
        json!([key.group, key.kind, namespace, name, edits.to_string()]).to_string()
    };
    let mut resources: Vec<String> = resources.iter().map(describe).collect();
    resources.sort();
    let rules = rule_states(change).map(|states| edits(&states.before, &states.after));
    Digest::of(json!([moved, rules, resources]).to_string().as_bytes())
}

/// Returns an Application's sync rules before and after a change, if they differ.
#[must_use]
pub fn rule_states(change: &PendingChange) -> Option<States> {
    let (before, after) = change.from.as_ref()?.rules().zip(change.to.rules())?;
    (before != after).then(|| States { before: rules_as_spec(before), after: rules_as_spec(after) })
}

/// Returns sync rules with the field names of an Application.
fn rules_as_spec(rules: &SyncRules) -> Value {
    let automated =
        rules.automated.map(|it| json!({"prune": it.prune, "selfHeal": it.self_heal, "allowEmpty": it.allow_empty}));
    let ignored: Vec<_> = rules.ignored.iter().map(IgnoreRule::to_entry).collect();
    let fields: [(&[&str], Value); 4] = [
        (&["syncPolicy", "automated"], json!(automated)),
        (&["syncPolicy", "syncOptions"], json!(rules.option_entries())),
        (&["ignoreDifferences"], json!(ignored)),
        (&[DEPENDS_ON_ANNOTATION], json!(rules.depends_on)),
    ];
    let mut value = json!({});
    for (path, field) in fields.into_iter().filter(|(_, it)| !it.is_null() && !it.as_array().is_some_and(Vec::is_empty))
    {
        windlass_formats::json::set(&mut value, path, field);
    }
    value
}

/// Returns a destination with the field names of an Application.
fn destination(state: &State, placement: &Placement) -> Value {
    let mut value = json!({"name": cluster_name(state, placement), "namespace": placement.namespace});
    for (field, pairs) in [("labels", &placement.labels), ("annotations", &placement.annotations)] {
        for (key, text) in pairs {
            windlass_formats::json::set(&mut value, &["managedNamespaceMetadata", field, key], json!(text));
        }
    }
    value
}

/// Returns the name of the destination cluster, or its UID if the Cluster was deleted.
fn cluster_name<'a>(state: &'a State, placement: &'a Placement) -> &'a str {
    state.cluster(&placement.cluster).map_or(&placement.cluster, |cluster| &cluster.name)
}

#[cfg(test)]
mod tests;
