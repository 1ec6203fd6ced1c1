//! The record of the kit that starts an air-gapped site, from state version 8.
//!
//! A kit is *pending* while its ID stands in for the key of the Cluster's agent. The site's first report replaces that ID with
//! the agent's own key. The site has not changed, so the records of its exports stay.
//!
//! Invariant: a kit is pending at most once. The ID of a revoked or superseded kit is among the site's replaced keys.

use serde::{Deserialize, Serialize};
use windlass_model::{
    ids::{Digest, Epoch},
    resource::Kind,
    sops::{GROUP_RECORD_PREFIX, GroupMembership},
};

use crate::{ObjectKey, State, key_groups::HOLDER_PREFIX};

/// The newest kit of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KitRecord {
    pub id: Digest,
    /// The epoch in which the kit was created.
    pub(crate) epoch: Epoch,
    /// Whether the kit's agent has enrolled, and no export has been made for its own keys yet.
    pub(crate) needs_export: bool,
    /// The key of the site's agent before the kit, and the number of its last report.
    #[serde(default)]
    pub(crate) predecessor: Option<(Digest, u64)>,
}

/// A change to the kit of a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum KitChange {
    /// Makes a new kit pending. It is rejected unless the cluster's key is still `replaces`.
    Create { id: Digest, recipient: String, replaces: Option<Digest> },
    /// Enrols the key of the agent that was installed from the pending kit.
    Enrol { id: Digest, key: Digest },
    /// Revokes the newest kit, and marks its key groups for rotation. An agent that has already enrolled with it stays enrolled.
    Revoke { id: Digest },
}

/// The hub's knowledge of the kit that a report names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KitStatus {
    Pending,
    /// An agent has enrolled with the kit.
    Used,
    /// The kit was revoked, or another kit or agent has replaced it.
    Revoked,
    /// The kit is newer than the backup from which the hub was restored.
    Unknown,
}

impl KitChange {
    /// Returns the verb and the detail for the audit log.
    pub(super) fn describe(&self) -> (&'static str, String) {
        match self {
            Self::Create { id, .. } => ("create-kit", format!("kit {}", id.short())),
            Self::Enrol { id, key } => ("join", format!("agent key sha256:{key}, from kit {}", id.short())),
            Self::Revoke { id } => ("revoke-kit", format!("kit {}", id.short())),
        }
    }
}

impl State {
    /// Returns the newest kit of the cluster with this UID.
    #[must_use]
    pub fn newest_kit(&self, cluster: &str) -> Option<KitRecord> {
        self.site_delivery(cluster)?.kit
    }

    /// Returns the kit that stands in for the agent of the cluster with this UID.
    #[must_use]
    pub fn pending_kit(&self, cluster: &str) -> Option<KitRecord> {
        self.newest_kit(cluster).filter(|kit| self.cluster(cluster).is_some_and(|record| record.key == Some(kit.id)))
    }

    /// Returns whether the cluster's pending kit predates a restore, which may have undone its revocation.
    #[must_use]
    pub fn has_restored_kit(&self, cluster: &str) -> bool {
        self.pending_kit(cluster).is_some_and(|kit| kit.epoch != self.meta.epoch)
    }

    /// Returns the names of the key groups whose keys the cluster with this name, or its kit, may have.
    #[must_use]
    pub fn groups_of(&self, name: &str) -> Vec<String> {
        let cluster = self.object(&ObjectKey::new(Kind::Cluster, "", name)).map(|record| record.value());
        let (memberships, holder) =
            (GroupMembership::of_cluster(&cluster.unwrap_or_default()), format!("{HOLDER_PREFIX}{name}"));
        let groups = self.objects(Kind::ConfigMap, Some(self.control_namespace())).filter_map(|(key, record)| {
            let group = key.name.name.strip_prefix(GROUP_RECORD_PREFIX)?;
            (memberships.contains_key(group) || record.has_data_key(&holder)).then(|| group.to_owned())
        });
        groups.collect()
    }

    /// Returns the status of the kit with this ID for the cluster with this UID.
    #[must_use]
    pub fn kit_status(&self, cluster: &str, id: Digest) -> KitStatus {
        if self.site_delivery(cluster).is_some_and(|record| record.replaced_keys.contains(&id)) {
            KitStatus::Revoked
        } else if self.pending_kit(cluster).is_some_and(|kit| kit.id == id) {
            KitStatus::Pending
        } else if self.newest_kit(cluster).is_some_and(|kit| kit.id == id) {
            KitStatus::Used
        } else {
            KitStatus::Unknown
        }
    }
}
