//! Collects the SOPS settings that an agent needs: the keys that each project may use, and the cluster's group keys.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::{
    effect::Change,
    key_groups::{HOLDER_PREFIX, holder_entry},
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    resource::Kind,
    sops::{ANNOTATION_PREFIX, GROUP_ANNOTATION_PREFIX, GROUP_RECORD_PREFIX, GroupMembership, SopsPolicy},
};

/// Returns whether a project has a SOPS annotation.
pub(crate) fn has_any(project: &ObjectRecord) -> bool {
    project.has_annotation_with_prefix(ANNOTATION_PREFIX)
}

/// Returns the settings of a project that may use a key. An invalid annotation permits none.
fn of_project(state: &State, name: &str) -> Option<SopsPolicy> {
    let project = state.object(&state.control_key(Kind::AppProject, name)).filter(|project| has_any(project))?;
    SopsPolicy::of_project(&project.value()).ok().filter(SopsPolicy::has_keys)
}

/// Returns the settings of each project that runs or deletes an Application on the cluster with this UID, by project name.
pub(super) fn policies(state: &State, cluster: &str) -> BTreeMap<String, SopsPolicy> {
    if !state.objects(Kind::AppProject, None).any(|(_, project)| has_any(project)) {
        return BTreeMap::new();
    }
    let ending = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    let names = state.assignments_of(cluster).map(|(name, _)| name).chain(ending.map(|it| &it.application));
    let applications = names.filter_map(|name| state.object(&ObjectKey::application(name)));
    let projects: BTreeSet<&str> = applications.map(|record| record.project()).collect();
    projects.into_iter().filter_map(|name| Some((name.to_owned(), of_project(state, name)?))).collect()
}

/// The key groups of one cluster.
#[derive(Debug, Default)]
pub(crate) struct Memberships {
    /// The wrapped keys of each group whose ConfigMap confirms the membership. No other key leaves the hub.
    pub(crate) keys: BTreeMap<String, String>,
    /// The other groups that the Cluster's annotations name, unless the cluster was removed from them.
    pub(crate) unconfirmed: BTreeSet<String>,
}

/// Returns the name and the record of the Cluster with this UID.
fn cluster_object<'a>(state: &'a State, cluster: &str) -> Option<(&'a str, &'a ObjectRecord)> {
    let name = state.cluster(cluster)?.name.as_str();
    Some((name, state.object(&ObjectKey::new(Kind::Cluster, "", name))?.as_ref()))
}

/// Returns the key groups of the cluster with this UID.
pub(crate) fn memberships(state: &State, cluster: &str) -> Memberships {
    let mut found = Memberships::default();
    let member =
        cluster_object(state, cluster).filter(|(_, it)| it.has_annotation_with_prefix(GROUP_ANNOTATION_PREFIX));
    let Some((name, record)) = member else { return found };
    let history = state.cluster_history(cluster);
    let was_held = history.is_some_and(|history| history.was_held);
    for (group, membership) in GroupMembership::of_cluster(&record.value()) {
        let list = state.object(&state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{group}")));
        let entry = list.and_then(|list| list.data_text(&format!("{HOLDER_PREFIX}{name}")));
        // The CLI of an earlier release writes empty entries.
        let is_confirmed = entry.is_some_and(|entry| {
            entry == holder_entry(cluster, &membership.cluster_key, state.meta().epoch)
                || (entry.is_empty() && !was_held)
        });
        if is_confirmed {
            found.keys.insert(group, membership.wrapped);
        } else if history.is_none_or(|history| !history.left_groups.contains(&group)) {
            found.unconfirmed.insert(group);
        }
    }
    found
}

/// Returns the groups from which a user has removed the cluster with this UID.
pub(crate) fn removed_groups(state: &State, cluster: &str) -> BTreeSet<String> {
    let Some((name, record)) = cluster_object(state, cluster) else { return BTreeSet::new() };
    let left = state.cluster_history(cluster).into_iter().flat_map(|history| history.left_groups.iter().cloned());
    // The CLI of an earlier release removes only the annotation.
    let own = wrapped_keys(record);
    left.chain(state.groups_of(name).into_iter().filter(|group| !own.contains_key(group))).collect()
}

fn wrapped_keys(cluster: &ObjectRecord) -> BTreeMap<String, String> {
    if !cluster.has_annotation_with_prefix(GROUP_ANNOTATION_PREFIX) {
        return BTreeMap::new();
    }
    GroupMembership::of_cluster(&cluster.value()).into_iter().map(|(name, it)| (name, it.wrapped)).collect()
}

/// Returns whether a change to a Cluster changes its group keys.
pub(super) fn changes_group_keys(change: &Change) -> bool {
    change.previous.as_deref().map(wrapped_keys).unwrap_or_default() != wrapped_keys(&change.object)
}
