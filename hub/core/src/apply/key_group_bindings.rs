//! Records the members of key groups from state version 8, also for the CLI of an earlier release.
//!
//! Before that, a member's entry is empty, and a removal deletes only an annotation that the member could add again.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    resource::Kind,
    sops::{GROUP_ANNOTATION_PREFIX, GROUP_RECORD_PREFIX, GroupMembership},
};

use super::{Transaction, key_group_witnesses::members};
use crate::{
    command::Rejection,
    feature::Feature,
    key_groups::{HOLDER_PREFIX, ROTATION_DUE, UNCONFIRMED_ENTRY, holder_entry},
    state::{ObjectKey, State},
};

/// Returns the entry of the Cluster with this name in a group's ConfigMap.
fn entry_of<'a>(group: &'a Value, name: &str) -> Option<&'a str> {
    group.get("data")?.get(format!("{HOLDER_PREFIX}{name}"))?.as_str()
}

fn set_entry(group: &mut Value, name: &str, entry: &str) {
    json::set(group, &["data", format!("{HOLDER_PREFIX}{name}").as_str()], json!(entry));
}

/// Returns the number of keys according to a group's ConfigMap.
fn key_count(group: &Value) -> usize {
    json::text(group, &["data", "generation"]).parse().unwrap_or_default()
}

/// Returns the name of the group that the object with this key records, if the hubs bind memberships.
fn bound_group<'a>(state: &State, key: &'a ObjectKey) -> Option<&'a str> {
    let is_bound = key.kind == Kind::ConfigMap
        && key.name.namespace == state.control_namespace()
        && state.has(Feature::BoundKeyGroups);
    key.name.name.strip_prefix(GROUP_RECORD_PREFIX).filter(|_| is_bound)
}

/// Returns whether a user has removed the Cluster with this UID from a group, and has not added it again.
fn has_left(state: &State, cluster: &str, group: &str) -> bool {
    state.cluster_history(cluster).is_some_and(|history| history.left_groups.contains(group))
}

/// Returns whether an entry of a group's ConfigMap was made for the Cluster with this UID, and in this epoch.
fn is_current_entry(state: &State, cluster: &str, entry: &str) -> bool {
    if entry.is_empty() {
        return state.cluster_history(cluster).is_none_or(|history| !history.was_held);
    }
    entry.split(' ').nth(1).is_some_and(|cluster_key| entry == holder_entry(cluster, cluster_key, state.meta.epoch))
}

impl Transaction {
    /// Rejects a write that gives keys to a removed Cluster, or newer keys to one that its group does not confirm.
    ///
    /// An earlier CLI rotates for every Cluster that has the annotation. Its first addition of a Cluster passes.
    pub(super) fn check_group_keys(&self, key: &ObjectKey, old: &Value, new: &Value) -> Result<(), Rejection> {
        if key.kind != Kind::Cluster || !self.state.has(Feature::BoundKeyGroups) {
            return Ok(());
        }
        let (name, uid) = (key.name.name.as_str(), json::text(old, &["metadata", "uid"]));
        let known = GroupMembership::of_cluster(old);
        for (group, membership) in GroupMembership::of_cluster(new) {
            let before = known.get(&group);
            if membership.wrapped.is_empty() || before == Some(&membership) {
                continue;
            }
            let list = self.state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{group}"));
            let list = self.state.object(&list);
            let entry = list.and_then(|list| list.data_text(&format!("{HOLDER_PREFIX}{name}")));
            if entry.is_some_and(|entry| is_current_entry(&self.state, uid, &entry)) {
                continue;
            }
            let is_newer = before.is_some_and(|before| membership.generation > before.generation)
                || list.is_some_and(|list| membership.generation > key_count(&list.value()));
            if is_newer || has_left(&self.state, uid, &group) {
                return Err(Rejection::Forbidden(format!(
                    "cluster {name} may not get keys of key group {group}, because it was removed or is unconfirmed: run \
                     `{}`, or `{}` with a CLI of the hub's Windlass version",
                    windlass_formats::command!("windlass key-group remove {} {}", group, name),
                    windlass_formats::command!("windlass key-group add {} {}", group, name)
                )));
            }
        }
        Ok(())
    }

    /// Completes the empty entry of each current member, and drops that of each removed one.
    pub(super) fn bind_key_groups(&mut self, previous: u32) {
        if Feature::BoundKeyGroups.is_in(previous) || !self.state.has(Feature::BoundKeyGroups) {
            return;
        }
        let state = self.state.clone();
        for (key, record) in state.objects(Kind::ConfigMap, Some(state.control_namespace())) {
            let Some(group) = key.name.name.strip_prefix(GROUP_RECORD_PREFIX) else { continue };
            let (old, mut listed) = (record.value(), record.value());
            // An interrupted command has given the newest key to members that it has not listed.
            for (member, cluster) in state.objects(Kind::Cluster, None) {
                if cluster.has_annotation_with_prefix(GROUP_ANNOTATION_PREFIX)
                    && entry_of(&old, &member.name.name).is_none()
                    && GroupMembership::of_cluster(&cluster.value())
                        .get(group)
                        .is_some_and(|membership| membership.generation >= key_count(&old))
                {
                    set_entry(&mut listed, &member.name.name, "");
                }
            }
            let mut new = listed.clone();
            let entries = listed.get("data").and_then(|data| data.as_object()).into_iter().flatten();
            for (field, _) in entries.filter(|(_, entry)| entry.as_str() == Some("")) {
                let Some(name) = field.strip_prefix(HOLDER_PREFIX) else { continue };
                let cluster = state.object(&ObjectKey::new(Kind::Cluster, "", name));
                let membership = cluster.and_then(|it| GroupMembership::of_cluster(&it.value()).remove(group));
                match cluster.zip(membership) {
                    // The hub was restored, so an administrator must confirm the member.
                    Some((cluster, _)) if state.unproven.contains_key(&cluster.uid) => {}
                    Some((cluster, membership)) => {
                        let entry = holder_entry(&cluster.uid, &membership.cluster_key, state.meta.epoch);
                        json::set(&mut new, &["data", field], json!(entry));
                    }
                    None => {
                        json::remove(&mut new, &["data", field]);
                        json::set(&mut new, &["data", ROTATION_DUE], json!("true"));
                        if let Some(cluster) = cluster {
                            self.edit_history(&cluster.uid, |history| history.left_groups.extend([group.to_owned()]));
                        }
                    }
                }
            }
            if new != old {
                self.put(key, new, None);
            }
        }
    }

    /// Records the members that a write to a group's ConfigMap removes and adds.
    pub(super) fn note_group_write(&mut self, key: &ObjectKey, old: &Value, new: &mut Value) {
        let Some(group) = bound_group(&self.state, key) else { return };
        // An earlier CLI's rotation writes only the recipient and the generation, and then an empty entry for each member.
        let is_bare = new.get("data").and_then(Value::as_object).is_some_and(|data| data.len() == 2)
            && members(new).next().is_none()
            && key_count(new) > key_count(old);
        for name in members(old) {
            let Some(cluster) = self.state.object(&ObjectKey::new(Kind::Cluster, "", name)) else { continue };
            let is_emptied = entry_of(new, name) == Some("");
            let Some(entry) = entry_of(old, name).filter(|_| is_bare || is_emptied) else { continue };
            let Some(membership) = GroupMembership::of_cluster(&cluster.value()).remove(group) else { continue };
            let is_valid = entry == holder_entry(&cluster.uid, &membership.cluster_key, self.state.meta.epoch);
            if (is_bare && membership.generation == key_count(new)) || (is_emptied && is_valid) {
                set_entry(new, name, entry);
            }
        }
        // An earlier CLI also writes an empty entry for a removed member that has the annotation again.
        let is_removed = |name: &&str| {
            let cluster = self.state.object(&ObjectKey::new(Kind::Cluster, "", *name));
            entry_of(new, name) == Some("") && cluster.is_some_and(|it| has_left(&self.state, &it.uid, group))
        };
        let fields: Vec<String> = members(new).filter(is_removed).map(|it| format!("{HOLDER_PREFIX}{it}")).collect();
        for field in fields {
            json::remove(new, &["data", field.as_str()]);
        }
        self.note_group_removal(key, old, new);
        self.note_group_additions(key, old, new);
    }

    /// Ends the removal of each Cluster that a write to a group's ConfigMap adds. An import adds none.
    pub(super) fn note_group_additions(&mut self, key: &ObjectKey, old: &Value, new: &Value) {
        let Some(group) = bound_group(&self.state, key) else { return };
        for name in members(new) {
            let entry = entry_of(new, name);
            let is_added = entry != entry_of(old, name) && entry != Some(UNCONFIRMED_ENTRY);
            let Some(cluster) = self.state.object(&ObjectKey::new(Kind::Cluster, "", name)).cloned() else { continue };
            if is_added && has_left(&self.state, &cluster.uid, group) {
                self.edit_history(&cluster.uid, |history| history.left_groups.retain(|left| left.as_str() != group));
            }
        }
    }

    /// Finishes a removal by an earlier CLI, which marks the group for rotation and then deletes only the Cluster's annotation.
    /// `old` is the object before the write.
    pub(super) fn finish_group_removals(&mut self, key: &ObjectKey, old: &Value) {
        if key.kind != Kind::Cluster || !self.state.has(Feature::BoundKeyGroups) {
            return;
        }
        for group in GroupMembership::of_cluster(old).into_keys() {
            let list = self.state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{group}"));
            let due = self.state.object(&list).filter(|record| record.has_data_key(ROTATION_DUE));
            let Some(before) = due.map(|record| record.value()) else { continue };
            let cluster = self.state.object(key).map(|record| record.value()).unwrap_or_default();
            let (mut after, field) = (before.clone(), format!("{HOLDER_PREFIX}{}", key.name.name));
            if !GroupMembership::of_cluster(&cluster).contains_key(&group)
                && json::remove(&mut after, &["data", field.as_str()]).is_some()
            {
                self.note_group_removal(&list, &before, &after);
                self.put(&list, after, None);
            }
        }
    }
}
