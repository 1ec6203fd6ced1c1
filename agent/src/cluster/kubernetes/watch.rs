//! Lists and then watches the objects of one type that have the owner label.
//!
//! After a 410, a timeout, a broken connection or an early end, it lists again. Lists are expensive for the API server, so the delay
//! grows while no event arrives between them.
//!
//! A watch with a label selector also reports DELETED when an object only loses the label. Each such event is therefore
//! confirmed by reading the object, so that a removed label is treated as drift.

use std::{pin::pin, time::Duration};

use futures::{Stream, StreamExt as _};
use kube::{
    api::WatchParams,
    core::{Request, WatchEvent},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use windlass_engine::{Metadata as _, Packed, packed::CanonicalJson};
use windlass_formats::backoff::Backoff;
use windlass_model::manifest::{OWNER_LABEL, ResourceKey};

use super::{KubernetesCluster, collection, list::PageEnd, pack_live, translate};
use crate::cluster::{Change, ClusterError, ResourceType, Target, watched::WatchedObjects};

/// A watch of the objects of one type that have the owner label. It runs until its receiver or its guard is dropped.
#[derive(Debug)]
pub(super) struct Watch {
    cluster: KubernetesCluster,
    resource: ResourceType,
    changes: mpsc::Sender<Change>,
    failures: u32,
    /// The uid of each object that was reported as present. An object that is missing from a new list was deleted or
    /// has lost its label.
    known: WatchedObjects,
}

/// The reason why a watch request ended.
enum WatchEnd {
    /// The server closed the watch. It can be resumed from this `resourceVersion`.
    Closed(String),
    /// The `resourceVersion` has expired or cannot be trusted, so a new list is needed.
    Expired,
    /// The request failed. Retry later with a new list.
    Failed(ClusterError),
    /// The receiver was dropped.
    Unwanted,
}

impl Watch {
    pub(super) fn new(cluster: KubernetesCluster, resource: ResourceType, changes: mpsc::Sender<Change>) -> Self {
        Self { cluster, resource, changes, failures: 0, known: WatchedObjects::default() }
    }

    pub(super) async fn run(mut self) {
        loop {
            let end = match self.list().await {
                Ok(version) => self.follow(version).await,
                Err(end) => end,
            };
            let error = match end {
                WatchEnd::Unwanted => return,
                WatchEnd::Failed(error) => error,
                WatchEnd::Expired | WatchEnd::Closed(_) => {
                    self.failures = self.failures.saturating_add(1);
                    sleep(self.pause()).await;
                    continue;
                }
            };
            self.failures = self.failures.saturating_add(1);
            let pause = self.pause().max(error.pause().min(PAUSE_MAX));
            tracing::debug!(kind = %self.resource.kind, %error, "the watch failed; retrying");
            let interrupted = Change::Interrupted { resource: self.resource.clone(), error };
            if self.changes.send(interrupted).await.is_err() {
                return;
            }
            sleep(pause).await;
        }
    }

    /// Lists and reports all objects, and then rechecks known objects that are no longer listed. Returns the list's
    /// `resourceVersion`.
    async fn list(&mut self) -> Result<String, WatchEnd> {
        let mut before = self.known.clone();
        let mut params = self.cluster.list_params(OWNER_LABEL);
        let version = loop {
            let page = self.cluster.list_page(&self.resource, "", &params, std::convert::identity).await;
            let (objects, end) = page.map_err(WatchEnd::Failed)?;
            for object in objects {
                before.remove(&object.key());
                let change = self.present(object);
                self.send(change).await?;
            }
            match end {
                PageEnd::Continue(token) => params = params.continue_token(&token),
                PageEnd::Last { version } => break version,
            }
        };
        for (key, uid) in before.into_objects(&self.resource) {
            let change = match self.check(key, uid).await.map_err(WatchEnd::Failed)? {
                Change::Gone { resource, key, uid } => Change::Vanished { resource, key, uid },
                present => present,
            };
            self.send(change).await?;
        }
        self.send(Change::Complete { resource: self.resource.clone() }).await?;
        Ok(version)
    }

    async fn send(&self, change: Change) -> Result<(), WatchEnd> {
        self.changes.send(change).await.map_err(|_| WatchEnd::Unwanted)
    }

    /// Watches from `version`, and resumes whenever the server closes the watch. Returns when it cannot be resumed.
    async fn follow(&mut self, mut version: String) -> WatchEnd {
        loop {
            let opened = Instant::now();
            match self.follow_once(version).await {
                WatchEnd::Closed(_) if has_ended_early(&self.cluster, opened) => return WatchEnd::Expired,
                WatchEnd::Closed(next) => version = next,
                end => return end,
            }
        }
    }

    async fn follow_once(&mut self, version: String) -> WatchEnd {
        let lifetime = self.cluster.shared.watch_deadline;
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams::default().labels(OWNER_LABEL).timeout(seconds);
        let request = match Request::new(collection(&self.resource, "")).watch(&params, &version) {
            Ok(request) => request,
            Err(error) => return WatchEnd::Failed(ClusterError::Unreadable(error.to_string())),
        };
        let opened = self.cluster.bounded(self.cluster.client.request_events::<CanonicalJson>(request)).await;
        match opened {
            Ok(events) => self.drain(events, version, Instant::now() + lifetime + GRACE).await,
            Err(error) if error.code() == 410 => WatchEnd::Expired,
            Err(error) => WatchEnd::Failed(error),
        }
    }

    async fn drain<S>(&mut self, events: S, mut version: String, deadline: Instant) -> WatchEnd
    where
        S: Stream<Item = Result<WatchEvent<CanonicalJson>, kube::Error>>,
    {
        let mut events = pin!(events);
        loop {
            let event = match timeout_at(deadline, events.next()).await {
                Ok(Some(Ok(event))) => event,
                Ok(None) => return WatchEnd::Closed(version),
                Ok(Some(Err(error))) => return WatchEnd::Failed(translate(error)),
                Err(_) => return WatchEnd::Failed(ClusterError::Timeout(self.cluster.shared.watch_deadline.as_secs())),
            };
            self.failures = 0;
            let change = match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    let object = pack_live(&self.resource, object);
                    object.resource_version().clone_into(&mut version);
                    Some(self.present(object))
                }
                WatchEvent::Deleted(object) => {
                    let object = pack_live(&self.resource, object);
                    object.resource_version().clone_into(&mut version);
                    match self.check(object.key(), object.uid().to_owned()).await {
                        Ok(change) => Some(change),
                        Err(error) => return WatchEnd::Failed(error),
                    }
                }
                WatchEvent::Bookmark(bookmark) => {
                    version = bookmark.metadata.resource_version;
                    None
                }
                WatchEvent::Error(status) if status.code == 410 => return WatchEnd::Expired,
                WatchEvent::Error(status) => return WatchEnd::Failed(translate(kube::Error::Api(status))),
            };
            if let Some(change) = change
                && self.changes.send(change).await.is_err()
            {
                return WatchEnd::Unwanted;
            }
        }
    }

    fn present(&mut self, object: Packed) -> Change {
        self.known.insert(&object.key(), object.uid());
        Change::Present { resource: self.resource.clone(), object }
    }

    /// Reads an object that no longer matches the label selector, to distinguish a deletion from a removed label.
    async fn check(&mut self, key: ResourceKey, uid: String) -> Result<Change, ClusterError> {
        let target =
            Target { resource: self.resource.clone(), namespace: key.namespace.clone(), name: key.name.clone() };
        let found = self.cluster.get_object(&target).await?;
        self.known.remove(&key);
        Ok(match found {
            Some(object) => Change::Present { resource: self.resource.clone(), object },
            None => Change::Gone { resource: self.resource.clone(), key, uid },
        })
    }

    fn pause(&self) -> Duration {
        pause_after(self.failures)
    }
}

/// Returns whether the server has closed a watch before its timeout, as it does when it stops. Its successor may have been
/// restored, and would then accept the newer `resourceVersion` and report nothing.
pub(super) fn has_ended_early(cluster: &KubernetesCluster, opened: Instant) -> bool {
    opened.elapsed() + FIRST_PAUSE < cluster.shared.watch_deadline
}

/// Returns the delay after consecutive failures, which doubles each time. It needs no jitter because a cluster has one
/// active agent.
pub(super) fn pause_after(failures: u32) -> Duration {
    Backoff::doubling(FIRST_PAUSE, PAUSE_MAX).delay(failures.saturating_sub(1))
}

/// The delay before the first retry of a watch.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The maximum delay between retries of a watch.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The extra time allowed after a watch's server-side timeout. If the watch is still open then, the connection is
/// considered dead.
pub(super) const GRACE: Duration = Duration::from_secs(15);
