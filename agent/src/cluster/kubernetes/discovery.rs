//! Discovers and caches the resource types that the API server serves, using aggregated discovery (two requests).

use std::sync::Arc;

use kube::core::discovery::v2::{APIGroupDiscovery, APIGroupDiscoveryList, APIResourceDiscovery, APIVersionDiscovery};

use super::KubernetesCluster;
use crate::cluster::{ClusterError, Discovery, Freshness, ResourceType};

/// The API group that only Windlass hubs serve. It is used to detect a kubeconfig that points to a hub.
const HUB_GROUP: &str = "windlass.io";

impl KubernetesCluster {
    /// Returns the served resource types. Only one refresh runs at a time, and waiting callers that accept a cached
    /// result reuse it.
    pub(super) async fn discover(&self, freshness: Freshness) -> Result<Arc<Discovery>, ClusterError> {
        let mut cached = self.shared.discovery.lock().await;
        if let (Some(discovery), Freshness::Cached) = (cached.as_ref(), freshness) {
            return Ok(Arc::clone(discovery));
        }
        let discovery = Arc::new(self.aggregated().await?);
        *cached = Some(Arc::clone(&discovery));
        Ok(discovery)
    }

    async fn aggregated(&self) -> Result<Discovery, ClusterError> {
        let core = self.bounded(self.client.list_core_api_versions_aggregated()).await?;
        let groups = self.bounded(self.client.list_api_groups_aggregated()).await?;
        let unavailable =
            groups.items.iter().filter(|group| group.versions.iter().any(is_stale)).map(name_of).collect();
        if groups.items.iter().any(|group| name_of(group) == HUB_GROUP) {
            return Err(ClusterError::Hub);
        }
        let types: Vec<ResourceType> = flatten(core).chain(flatten(groups)).collect();
        if types.is_empty() {
            return Err(ClusterError::Unreadable(
                "aggregated API discovery returned no resource types; the agent requires Kubernetes 1.27 or newer"
                    .to_owned(),
            ));
        }
        Ok(Discovery::new(types, unavailable))
    }
}

fn flatten(list: APIGroupDiscoveryList) -> impl Iterator<Item = ResourceType> {
    list.items.into_iter().flat_map(|group| {
        let name = name_of(&group);
        group.versions.into_iter().flat_map(move |version| {
            let name = name.clone();
            let number = version.version.unwrap_or_default();
            version.resources.into_iter().filter_map(move |resource| served(&name, &number, resource))
        })
    })
}

fn name_of(group: &APIGroupDiscovery) -> String {
    group.metadata.as_ref().and_then(|metadata| metadata.name.clone()).unwrap_or_default()
}

/// Returns whether discovery of an API version is stale because its aggregated API server is not responding. Its kinds
/// may then exist without being listed.
fn is_stale(version: &APIVersionDiscovery) -> bool {
    version.freshness.as_deref() == Some("Stale")
}

/// Converts a discovered resource to a [`ResourceType`]. Returns `None` for types without the `get` verb, such as
/// reviews and bindings, which cannot be applied.
fn served(group: &str, version: &str, resource: APIResourceDiscovery) -> Option<ResourceType> {
    let has = |verb: &str| resource.verbs.iter().any(|known| known == verb);
    if !has("get") {
        return None;
    }
    let watchable = has("list") && has("watch");
    Some(ResourceType {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: resource.response_kind.and_then(|kind| kind.kind)?,
        plural: resource.resource?,
        namespaced: resource.scope.as_deref() == Some("Namespaced"),
        watchable,
    })
}
