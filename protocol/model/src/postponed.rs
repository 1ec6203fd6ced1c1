//! The prunes that an app-of-apps parent has postponed, because they delete Applications under a RolloutPolicy.

use serde::{Deserialize, Serialize};

use crate::{deletion_cause::DeletionCause, ids::Digest, manifest::ResourceKey};

/// A prune that a sync has requested, and that waits for a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PostponedPrune {
    pub key: ResourceKey,
    pub uid: String,
    /// The revision that the sync applied.
    pub revision: String,
    /// Whether a user requested the sync, so that the prune does not depend on `automated.prune`.
    pub is_requested: bool,
    /// The bundle that stayed released while a user synced selected resources of a newer one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypassed_release: Option<Digest>,
    /// Whether `PrunePropagationPolicy=orphan` keeps the object's dependents.
    pub keeps_dependents: bool,
    /// The cause that the sync gave for the prune.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<DeletionCause>>,
}
