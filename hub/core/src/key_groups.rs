//! The entries in which the ConfigMap of a key group records its members.

use windlass_model::ids::Epoch;

/// The start of the keys that name the members. They outlive a deleted Cluster.
pub const HOLDER_PREFIX: &str = "holder.";
/// The key that is set from the removal of a member until the next rotation.
pub const ROTATION_DUE: &str = "rotationDue";

/// Returns a member's entry. It matches neither a later Cluster with the same name, nor another age key, nor a restored hub.
#[must_use]
pub fn holder_entry(uid: &str, cluster_key: &str, epoch: Epoch) -> String {
    format!("{uid} {cluster_key} {}", epoch.0)
}
