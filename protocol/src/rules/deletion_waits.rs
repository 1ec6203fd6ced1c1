//! The hub's decision about the resources that deleted Applications keep, because they may have moved.
//!
//! Only the agent knows the remaining resources, so the decision names places instead.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{manifest::ResourceKey, permitted::Permitted};

/// The duration of [`KeptResources::AllForAnHour`]. The agent measures it, because a deletion can arrive days late.
const STATELESS_WAIT_MAX: Millis = Millis::from_secs(3600);

/// The places of one cluster that have a receiver with unknown manifests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeletionWaits {
    /// The destination namespaces of all receivers. The key is empty for a receiver without one.
    pub namespaces: BTreeMap<String, KeptResources>,
    /// The projects of new receivers. Every cluster-scoped resource that one of them permits is kept.
    pub projects: BTreeSet<String>,
    /// The UIDs of the deleted Applications that keep all their data: they share a repository with a receiver, or were renamed.
    pub siblings: BTreeSet<String>,
    /// The UIDs of those that share a repository with a new receiver, as in a rename. They keep their other resources too,
    /// in every namespace.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub predecessors: BTreeSet<String>,
    /// The UIDs of the deleted Applications that keep nothing.
    pub exempt: BTreeSet<String>,
    /// The UIDs of the deleted previews of pull requests. They keep only the data in `namespaces`.
    pub previews: BTreeSet<String>,
    /// The destination namespaces of the previews with unknown manifests. Other Applications keep their data there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub preview_namespaces: BTreeSet<String>,
    /// Whether the manifests of a preview are unknown. Older agents have waited for one in every namespace.
    pub has_unknown_preview: bool,
    /// Whether these waits were converted from an earlier document, which names only the new receivers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// The resources that wait for a receiver. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeptResources {
    Data,
    /// Data, and the other resources during the first hour of the deletion.
    AllForAnHour,
    #[serde(other)]
    All,
}

impl DeletionWaits {
    /// Records a receiver's destination namespace.
    pub fn keep_in(&mut self, namespace: &str, kept: KeptResources) {
        let known = self.namespaces.entry(namespace.to_owned()).or_insert(kept);
        *known = kept.max(*known);
    }

    /// Returns whether an agent before 0.4.0 may have kept the data of the deleted Application with this UID. It waited for
    /// previews too, and for a receiver that only had some resources in the data's namespace.
    #[must_use]
    pub fn may_have_stopped_older_agent(&self, uid: &str) -> bool {
        (self.has_unknown_preview || !self.namespaces.is_empty()) && !self.exempt.contains(uid)
    }

    /// Returns the wait in the place of a resource of the Application with this UID. A project that is missing in
    /// `permissions` may deploy everything.
    #[must_use]
    pub fn find(
        &self,
        uid: &str,
        key: &ResourceKey,
        permissions: &BTreeMap<String, Permitted>,
    ) -> Option<KeptResources> {
        if self.exempt.contains(uid) {
            return None;
        }
        // A Namespace would take the kept resources with it.
        let namespace = if key.group.is_empty() && key.kind == "Namespace" { &key.name } else { &key.namespace };
        let in_namespace = if namespace.is_empty() { None } else { self.namespaces.get(namespace).copied() };
        if self.previews.contains(uid) {
            return in_namespace.min(Some(KeptResources::Data));
        }
        let permits = |project: &String| permissions.get(project).is_none_or(|it| it.check_key(key).is_ok());
        if key.namespace.is_empty() && self.projects.iter().any(permits) {
            Some(KeptResources::All)
        } else if self.predecessors.contains(uid) {
            in_namespace.max(Some(KeptResources::AllForAnHour))
        } else if self.siblings.contains(uid) || self.preview_namespaces.contains(namespace) {
            in_namespace.max(Some(KeptResources::Data))
        } else {
            in_namespace
        }
    }
}

impl KeptResources {
    /// Returns whether a resource is kept, `waited` after the agent has begun the deletion.
    #[must_use]
    pub fn include(self, is_data: bool, waited: Millis) -> bool {
        match self {
            Self::Data => is_data,
            Self::AllForAnHour => is_data || waited < STATELESS_WAIT_MAX,
            Self::All => true,
        }
    }
}
