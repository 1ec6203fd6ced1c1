//! Discovers and caches the resource types that the API server serves, using aggregated discovery.
//!
//! The agent probes the API server anyway, and does so with a conditional request for the discovery document. Following CRDs
//! and APIServices therefore needs no further request, no watch and no permission.
//!
//! Invariant: a type leaves the cache only if a ready API server omits it. One that is starting may not list its CRDs yet.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::{HeaderValue, StatusCode, header};
use kube::core::discovery::v2::{
    ACCEPT_AGGREGATED_DISCOVERY_V2, APIGroupDiscovery, APIGroupDiscoveryList, APIResourceDiscovery, APIVersionDiscovery,
};
use tokio::{sync::watch, time::Instant};

use super::{BuiltRequest, KubernetesCluster, parse_body};
use crate::cluster::{ClusterError, Discovery, Freshness, ResourceType};

/// The API group that only Windlass hubs serve. It is used to detect a kubeconfig that points to a hub.
const HUB_GROUP: &str = "windlass.io";
/// The age at which discovery is repeated without a usable ETag, as behind a proxy that removes the header. The document
/// can have megabytes.
const UNTAGGED_AGE_MAX: Duration = Duration::from_secs(45);

/// The last discovery result.
#[derive(Default)]
pub(super) struct DiscoveryCache {
    pub(super) result: watch::Sender<Option<Arc<Discovery>>>,
    /// Locked during a refresh.
    refreshing: tokio::sync::Mutex<()>,
    freshness: Mutex<CacheFreshness>,
}

/// The means of finding out whether a discovery result is outdated.
#[derive(Clone, Default)]
struct CacheFreshness {
    /// The ETag of `/apis`, unless the result is partial.
    tag: Option<HeaderValue>,
    read_at: Option<Instant>,
}

impl DiscoveryCache {
    fn known(&self) -> Option<Arc<Discovery>> {
        self.result.borrow().clone()
    }

    fn freshness(&self) -> MutexGuard<'_, CacheFreshness> {
        self.freshness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a result, and notifies subscribers if it is new.
    fn store(&self, found: Discovery, tag: Option<HeaderValue>) -> Arc<Discovery> {
        *self.freshness() = CacheFreshness { tag, read_at: Some(Instant::now()) };
        self.known().filter(|known| **known == found).unwrap_or_else(|| {
            let found = Arc::new(found);
            self.result.send_replace(Some(Arc::clone(&found)));
            found
        })
    }
}

impl KubernetesCluster {
    /// Returns the served resource types. Only one refresh runs at a time, and waiting callers that accept a cached
    /// result reuse it.
    pub(super) async fn discover(&self, freshness: Freshness) -> Result<Arc<Discovery>, ClusterError> {
        let cache = &self.shared.discovery;
        let _refreshing = cache.refreshing.lock().await;
        let (known, tag) = (cache.known(), cache.freshness().tag.clone());
        if let (Some(known), Freshness::Cached) = (&known, freshness) {
            return Ok(Arc::clone(known));
        }
        if let Some((known, tag)) = known.as_ref().zip(tag) {
            let Some((found, tag)) = self.read_types(Some(tag)).await? else { return Ok(Arc::clone(known)) };
            if found.lost_since(known).is_empty() {
                return Ok(cache.store(found, tag));
            }
        }
        let is_ready = self.is_ready().await?;
        let unexpected = || ClusterError::Unreadable("API discovery returned 304 Not Modified".to_owned());
        let (found, tag) = self.read_types(None).await?.ok_or_else(unexpected)?;
        Ok(if is_ready { cache.store(found, tag) } else { cache.store(found.into_partial(known.as_deref()), None) })
    }

    /// Returns whether the cached result is outdated. It does not wait for a request slot, so that a busy agent does
    /// not take the API server for unavailable.
    pub(super) async fn is_discovery_outdated(&self) -> Result<bool, ClusterError> {
        let CacheFreshness { tag, read_at } = self.shared.discovery.freshness().clone();
        if tag.is_none() {
            self.timed(self.client.apiserver_version()).await?;
            return Ok(read_at.is_some_and(|at| at.elapsed() >= UNTAGGED_AGE_MAX));
        }
        let (head, _) = self.timed(self.exchange(groups_request(tag))).await?;
        Ok(head.status != StatusCode::NOT_MODIFIED)
    }

    /// Returns false if the API server reports that it is not ready. A proxy that hides this endpoint reports nothing.
    async fn is_ready(&self) -> Result<bool, ClusterError> {
        let read = async { self.open(get("/readyz")).await?.collect_bytes().await.map_err(ClusterError::from) };
        match self.bounded(read).await {
            Ok(_) => Ok(true),
            Err(ClusterError::Refused { code, .. }) => Ok(code < 500),
            Err(error) => Err(error),
        }
    }

    /// Returns the served types and the ETag of `/apis`, or `None` if it still equals `tag`.
    async fn read_types(
        &self,
        tag: Option<HeaderValue>,
    ) -> Result<Option<(Discovery, Option<HeaderValue>)>, ClusterError> {
        let read = async {
            let (mut head, body) = self.exchange(groups_request(tag)).await?;
            if head.status == StatusCode::NOT_MODIFIED {
                return Ok::<_, ClusterError>(None);
            }
            Ok(Some((parse_body::<APIGroupDiscoveryList>(body).await?, head.headers.remove(header::ETAG))))
        };
        let Some((groups, tag)) = self.bounded(read).await? else { return Ok(None) };
        if groups.items.iter().any(|group| name_of(group) == HUB_GROUP) {
            return Err(ClusterError::Hub);
        }
        let unavailable = stale_versions(&groups);
        let core = self.bounded(self.client.list_core_api_versions_aggregated()).await?;
        let types: Vec<ResourceType> = flatten(core).chain(flatten(groups)).collect();
        if types.is_empty() {
            return Err(ClusterError::Unreadable(
                "aggregated API discovery returned no resource types; the agent requires Kubernetes 1.27 or newer"
                    .to_owned(),
            ));
        }
        Ok(Some((Discovery::new(types, unavailable), tag)))
    }
}

fn get(path: &str) -> BuiltRequest {
    http::Request::get(path).body(Vec::new()).map_err(kube::core::request::Error::BuildRequest)
}

fn groups_request(tag: Option<HeaderValue>) -> BuiltRequest {
    let mut request = get("/apis")?;
    request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static(ACCEPT_AGGREGATED_DISCOVERY_V2));
    request.headers_mut().extend(tag.map(|tag| (header::IF_NONE_MATCH, tag)));
    Ok(request)
}

fn stale_versions(groups: &APIGroupDiscoveryList) -> BTreeSet<String> {
    let versions = groups.items.iter().flat_map(|group| group.versions.iter().map(move |version| (group, version)));
    let stale = versions.filter(|(_, version)| is_stale(version));
    stale.filter_map(|(group, version)| Some(format!("{}/{}", name_of(group), version.version.as_ref()?))).collect()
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
