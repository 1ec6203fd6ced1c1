//! Decides which manifests get an Application's destination namespace, so that a diff names a resource as its cluster does.

use std::collections::BTreeSet;

use windlass_hub_core::State;
use windlass_model::{
    ids::NamespacedName,
    manifest::{self, ResourceKey, Scope},
};

use crate::server::{entry::ApiServer, error::ApiError};

/// The kinds, as group and name, that an Application's agent reports without a namespace.
pub(super) struct ClusterKinds(BTreeSet<(String, String)>);

impl ClusterKinds {
    /// Returns whether the manifest with this key relies on the destination namespace.
    pub(super) fn lacks_namespace(&self, key: &ResourceKey) -> bool {
        let is_cluster_scoped = manifest::scope(&key.group, &key.kind) == Some(Scope::Cluster)
            || self.0.contains(&(key.group.clone(), key.kind.clone()));
        key.namespace.is_empty() && !is_cluster_scoped
    }
}

impl ApiServer {
    pub(super) async fn cluster_kinds(&self, state: &State, name: &NamespacedName) -> Result<ClusterKinds, ApiError> {
        let keys = self.reported_objects(state, name).await?.into_iter().filter(|key| key.namespace.is_empty());
        Ok(ClusterKinds(keys.map(|key| (key.group, key.kind)).collect()))
    }
}
