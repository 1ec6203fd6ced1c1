//! Records the members of key groups when the state version is raised to 8.
//!
//! Before that, a member's entry is empty, and a removal deletes only an annotation that the member could add again.

use serde_json::json;
use windlass_formats::json;
use windlass_model::{
    resource::Kind,
    sops::{GROUP_RECORD_PREFIX, GroupMembership},
};

use super::Transaction;
use crate::{
    feature::Feature,
    key_groups::{HOLDER_PREFIX, ROTATION_DUE, holder_entry},
    state::ObjectKey,
};

impl Transaction {
    /// Completes the empty entry of each current member, and drops that of each removed one.
    pub(super) fn bind_key_groups(&mut self, previous: u32) {
        if Feature::BoundKeyGroups.is_in(previous) || !self.state.has(Feature::BoundKeyGroups) {
            return;
        }
        let state = self.state.clone();
        for (key, record) in state.objects(Kind::ConfigMap, Some(state.control_namespace())) {
            let Some(group) = key.name.name.strip_prefix(GROUP_RECORD_PREFIX) else { continue };
            let (old, mut new) = (record.value(), record.value());
            let entries = old.get("data").and_then(|data| data.as_object()).into_iter().flatten();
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
                    }
                }
            }
            if new != old {
                self.put(key, new, None);
            }
        }
    }
}
