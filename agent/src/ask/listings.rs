//! A short-lived cache of metadata listings, which lets a resource tree search every kind without listing each for every request.
//!
//! Invariant: only a request starts a listing, and each listing removes itself, so an idle agent keeps and requests nothing. A listing
//! is shared only between requests with the same identity.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use windlass_protocol::ask::{AskError, AskFailure};

use super::{failure, ownership::Collection};
use crate::cluster::{ClusterPort, Dependent};

/// How long a listing is reused. With 500 kinds, an open tree then costs about eight requests per second.
const LIFETIME: Duration = Duration::from_secs(60);
/// How long an expired listing is kept, to stand in for a slow successor. It exceeds the interval at which clients poll a tree.
const GRACE: Duration = Duration::from_secs(60);
/// How long a failure that may pass by itself is reused.
const TRANSIENT_LIFETIME: Duration = Duration::from_secs(10);
/// How long after its start requests wait for a listing. A slower one continues, and serves later requests.
const WAIT: Duration = Duration::from_secs(3);
/// The number of concurrent listings. It leaves three quarters of the default `api_requests` to syncs.
const PARALLEL_LISTINGS: usize = 4;
/// The maximum number of listings, which is enough for 500 kinds in 20 namespaces.
const LISTINGS_MAX: usize = 10_000;

pub(super) type ListResult = Result<Arc<[Dependent]>, AskError>;
/// The impersonated user, and the objects that are listed.
type ListingKey = (Option<String>, Collection);

#[derive(Debug)]
pub(super) struct ListingCache {
    listings: Mutex<BTreeMap<ListingKey, PendingListing>>,
    requests: Semaphore,
}

/// A listing that may still be queued or running.
#[derive(Clone, Debug)]
pub(super) struct PendingListing {
    deadline: Instant,
    state: watch::Receiver<ListingState>,
}

#[derive(Debug)]
enum ListingState {
    Running { previous: Option<Arc<[Dependent]>> },
    Finished { result: ListResult, expiry: Instant },
}

impl ListingCache {
    pub(super) const fn new() -> Self {
        Self { listings: Mutex::new(BTreeMap::new()), requests: Semaphore::const_new(PARALLEL_LISTINGS) }
    }

    /// Returns the current listing of a collection, and starts one if there is none. `port` must impersonate `user`.
    pub(super) fn start(
        self: &Arc<Self>,
        port: &Arc<dyn ClusterPort>,
        user: Option<&str>,
        collection: &Collection,
    ) -> PendingListing {
        let key = (user.map(str::to_owned), collection.clone());
        let mut listings = self.lock();
        let mut previous = None;
        if let Some(listing) = listings.get(&key) {
            match &*listing.state.borrow() {
                ListingState::Finished { result, expiry } if *expiry <= Instant::now() => {
                    previous = result.clone().ok()
                }
                ListingState::Finished { .. } | ListingState::Running { .. } => return listing.clone(),
            }
        }
        let (sender, state) = watch::channel(ListingState::Running { previous });
        let deadline = Instant::now() + WAIT;
        let listing = PendingListing { deadline, state };
        if listings.len() < LISTINGS_MAX || listings.contains_key(&key) {
            listings.insert(key.clone(), listing.clone());
            let (cache, port) = (Arc::clone(self), Arc::clone(port));
            tokio::spawn(async move {
                let retention = cache.list(port, &key.1, sender).await;
                sleep(retention).await;
                let mut listings = cache.lock();
                // A successor has a later deadline, and removes itself.
                if listings.get(&key).is_some_and(|current| current.deadline == deadline) {
                    listings.remove(&key);
                }
            });
        }
        listing
    }

    /// Sends the result of a listing, and returns how long it is kept.
    async fn list(
        &self,
        port: Arc<dyn ClusterPort>,
        collection: &Collection,
        sender: watch::Sender<ListingState>,
    ) -> Duration {
        // Without this limit, the queue of a slow API server would outlast the user's interest.
        let Ok(_permit) = timeout(LIFETIME, self.requests.acquire()).await else { return Duration::ZERO };
        let listed = port.dependents(&collection.resource, &collection.namespace).await;
        let is_transient = listed.as_ref().is_err_and(|error| error.is_transient() || error.is_unauthorized());
        let lifetime = if is_transient { TRANSIENT_LIFETIME } else { LIFETIME };
        // An empty listing is kept too, because a slow successor would otherwise cause a warning.
        let retention = if listed.is_ok() { lifetime + GRACE } else { lifetime };
        let result = listed.map(Arc::from).map_err(|error| failure(&error));
        sender.send_replace(ListingState::Finished { result, expiry: Instant::now() + lifetime });
        retention
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ListingKey, PendingListing>> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingListing {
    /// Returns the result, or the previous listing if this one is still queued or running at its deadline.
    pub(super) async fn finish(mut self) -> ListResult {
        let finished = self.state.wait_for(|state| matches!(state, ListingState::Finished { .. }));
        drop(timeout_at(self.deadline, finished).await);
        match &*self.state.borrow() {
            ListingState::Finished { result, .. } => result.clone(),
            ListingState::Running { previous } => previous.clone().ok_or_else(unfinished),
        }
    }
}

pub(super) fn unfinished() -> AskError {
    AskError::new(AskFailure::Timeout, "the list request has not finished yet; retry later")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{EmbeddedCluster, Freshness};

    #[tokio::test(start_paused = true)]
    async fn a_listing_is_shared_by_one_identity_and_then_freed() {
        let port: Arc<dyn ClusterPort> = Arc::new(EmbeddedCluster::new(1));
        let resource = port.discovery(Freshness::Cached).await.unwrap().find("", "Pod", None).unwrap().clone();
        let (cache, pods) = (Arc::new(ListingCache::new()), Collection { resource, namespace: "shop".to_owned() });
        for user in [None, Some("deployer"), None] {
            cache.start(&port, user, &pods).finish().await.unwrap();
        }
        assert_eq!(cache.lock().len(), 2);
        sleep(LIFETIME + GRACE + WAIT).await;
        assert!(cache.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_listing_stands_in_for_its_queued_successor() {
        let port: Arc<dyn ClusterPort> = Arc::new(EmbeddedCluster::new(1));
        let resource = port.discovery(Freshness::Cached).await.unwrap().find("", "Pod", None).unwrap().clone();
        let (cache, pods) = (Arc::new(ListingCache::new()), Collection { resource, namespace: "shop".to_owned() });
        cache.start(&port, None, &pods).finish().await.unwrap();
        sleep(LIFETIME + WAIT).await;
        let busy = cache.requests.acquire_many(u32::try_from(PARALLEL_LISTINGS).unwrap()).await.unwrap();
        let successor = cache.start(&port, None, &pods);
        successor.clone().finish().await.unwrap();
        assert!(matches!(*successor.state.borrow(), ListingState::Running { .. }));
        assert!(cache.start(&port, Some("deployer"), &pods).finish().await.is_err());
        drop(busy);
        sleep(GRACE).await;
        assert_eq!(cache.lock().len(), 2, "the first listing has removed its successor");
        sleep(LIFETIME + WAIT).await;
        assert!(cache.lock().is_empty());
    }
}
