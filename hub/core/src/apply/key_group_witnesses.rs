//! Lets the members of a key group reveal a data directory that was reverted to before a removal.
//!
//! A removal advances the history of every member. A member that later shows an unknown history makes the whole group
//! unconfirmed, as a restore does.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{resource::Kind, sops::GROUP_RECORD_PREFIX};

use super::Transaction;
use crate::{
    feature::Feature,
    key_groups::{HOLDER_PREFIX, UNCONFIRMED_ENTRY, is_group_record},
    state::ObjectKey,
};

/// Returns the names of the Clusters that a group's ConfigMap lists.
pub(super) fn members(group: &Value) -> impl Iterator<Item = &str> {
    let fields = group.get("data").and_then(Value::as_object).into_iter().flatten();
    fields.filter_map(|(field, _)| field.strip_prefix(HOLDER_PREFIX))
}

impl Transaction {
    /// Records each member that a write to a group's ConfigMap removes, and then advances the generation of every member.
    pub(super) fn note_group_removal(&mut self, key: &ObjectKey, old: &Value, new: &Value) {
        let is_group = key.kind == Kind::ConfigMap && is_group_record(self.state.control_namespace(), &key.name);
        if !is_group || !self.state.has(Feature::BoundKeyGroups) {
            return;
        }
        let is_listed = |name: &str| json::at(new, &["data", format!("{HOLDER_PREFIX}{name}").as_str()]).is_some();
        if members(old).all(is_listed) {
            return;
        }
        for name in members(old) {
            let Some(cluster) = self.state.object(&ObjectKey::new(Kind::Cluster, "", name)).cloned() else { continue };
            self.next_generation(&cluster.uid);
            if let Some(group) = key.name.name.strip_prefix(GROUP_RECORD_PREFIX).filter(|_| !is_listed(name)) {
                self.edit_history(&cluster.uid, |history| history.left_groups.extend([group.to_owned()]));
            }
        }
    }

    /// Makes all members unconfirmed in each group that lists the Cluster with this name.
    pub(super) fn unconfirm_groups_of(&mut self, cluster: &str) {
        let (state, own) = (self.state.clone(), format!("{HOLDER_PREFIX}{cluster}"));
        for (key, record) in state.objects(Kind::ConfigMap, Some(state.control_namespace())) {
            if !key.name.name.starts_with(GROUP_RECORD_PREFIX) || !record.has_data_key(&own) {
                continue;
            }
            let (old, mut new) = (record.value(), record.value());
            for name in members(&old) {
                json::set(&mut new, &["data", format!("{HOLDER_PREFIX}{name}").as_str()], json!(UNCONFIRMED_ENTRY));
            }
            self.put(key, new, None);
        }
    }
}
