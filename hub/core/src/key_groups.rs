//! The entries in which the ConfigMap of a key group records its members.

use windlass_model::{
    ids::{Epoch, NamespacedName},
    sops::GROUP_RECORD_PREFIX,
};

/// The start of the keys that name the members. They outlive a deleted Cluster.
pub const HOLDER_PREFIX: &str = "holder.";
/// The key that is set from the removal of a member until the next rotation.
pub const ROTATION_DUE: &str = "rotationDue";
/// The entry of a member that may have been removed, and that an administrator must add again.
pub const UNCONFIRMED_ENTRY: &str = "unconfirmed";

/// Returns whether a ConfigMap with this name records a key group.
#[must_use]
pub fn is_group_record(control_namespace: &str, name: &NamespacedName) -> bool {
    name.name.starts_with(GROUP_RECORD_PREFIX) && name.namespace == control_namespace
}

/// Returns a member's entry. It matches neither a later Cluster with the same name, nor another age key, nor a restored hub.
#[must_use]
pub fn holder_entry(uid: &str, cluster_key: &str, epoch: Epoch) -> String {
    format!("{uid} {cluster_key} {}", epoch.0)
}
