//! Watches the objects of one type that lack the owner label, such as those that Argo CD deployed.
//!
//! Most such objects belong to no Application, so the watch lists nothing and receives only metadata. It reads a whole object only
//! when an event names one that the filter accepts.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use futures::{StreamExt as _, stream};
use http::{HeaderValue, header::ACCEPT};
use kube::{
    api::{ListParams, WatchParams},
    core::{Request, WatchEvent},
};
use serde::Deserialize;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use windlass_model::manifest::{OWNER_LABEL, ResourceKey};

use super::{
    KubernetesCluster, collection, translate,
    watch::{GRACE, PAUSE_MAX, has_ended_early, pause_after},
};
use crate::cluster::{Change, ClusterError, ObjectFilter, ResourceType, Target};

/// The Accept header for watching only metadata. An aggregated API server that does not support it sends whole objects.
const ACCEPT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
/// The Accept header for listing only metadata.
const ACCEPT_METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
/// The maximum number of events that are handled together. A burst of changes to one object then costs only one read.
const BATCH_MAX: usize = 64;
/// The maximum number of concurrent reads per watch. It is half of the default `api_requests`, which leaves room for
/// syncs.
const READS_MAX: usize = 8;

/// A watch of the objects of one type that lack the owner label. It runs until its receiver or its guard is dropped.
pub(super) struct UnlabelledWatch {
    cluster: KubernetesCluster,
    resource: ResourceType,
    filter: ObjectFilter,
    changes: mpsc::Sender<Change>,
    failures: u32,
}

/// The part of an object or a list that this watch reads.
#[derive(Clone, Debug, Deserialize)]
struct PartialObject {
    metadata: Metadata,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    resource_version: String,
}

/// The objects in a batch of events that the filter accepts, each with the uids seen for it.
type ChangedObjects = BTreeMap<ResourceKey, BTreeSet<String>>;

impl UnlabelledWatch {
    pub(super) fn new(
        cluster: KubernetesCluster,
        resource: ResourceType,
        filter: ObjectFilter,
        changes: mpsc::Sender<Change>,
    ) -> Self {
        Self { cluster, resource, filter, changes, failures: 0 }
    }

    pub(super) async fn run(mut self) {
        while !self.changes.is_closed() {
            let error = self.follow().await.err();
            self.failures = self.failures.saturating_add(1);
            let mut pause = pause_after(self.failures);
            // An expired resource version is routine: the watch only has to start again.
            if let Some(error) = error.filter(|error| error.code() != 410) {
                pause = pause.max(error.pause().min(PAUSE_MAX));
                self.send(Change::UnlabelledInterrupted { resource: self.resource.clone(), error }).await;
            }
            sleep(pause).await;
        }
    }

    /// Reports changes from now on. Returns `Ok` once the receiver is gone, or if the watch must start again.
    async fn follow(&mut self) -> Result<(), ClusterError> {
        let request = Request::new(collection(&self.resource, "")).list_metadata(&ListParams::default().limit(1));
        let list: PartialObject =
            self.cluster.send(request.map(|request| accepting(request, ACCEPT_METADATA_LIST))).await?;
        let mut version = list.metadata.resource_version;
        self.send(Change::UnlabelledStarted { resource: self.resource.clone() }).await;
        while !self.changes.is_closed() {
            let opened = Instant::now();
            self.follow_once(&mut version).await?;
            if has_ended_early(&self.cluster, opened) {
                break;
            }
        }
        Ok(())
    }

    /// Runs one watch request until the server closes it, and advances `version`.
    async fn follow_once(&mut self, version: &mut String) -> Result<(), ClusterError> {
        let lifetime = self.cluster.shared.watch_deadline;
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams::default().labels(&format!("!{OWNER_LABEL}")).timeout(seconds);
        let request = Request::new(collection(&self.resource, ""))
            .watch(&params, version)
            .map_err(|error| ClusterError::Unreadable(error.to_string()))?;
        let opening = self.cluster.client.request_events::<PartialObject>(accepting(request, ACCEPT_METADATA));
        let events = self.cluster.bounded(opening).await?;
        let deadline = Instant::now() + lifetime + GRACE;
        let mut batches = pin!(events.ready_chunks(BATCH_MAX));
        loop {
            let batch = timeout_at(deadline, batches.next()).await;
            let Some(batch) = batch.map_err(|_| ClusterError::Timeout(lifetime.as_secs()))? else { return Ok(()) };
            let mut changed = ChangedObjects::new();
            for event in batch {
                self.collect_event(event?, version, &mut changed)?;
            }
            self.report(changed).await?;
            self.failures = 0;
        }
    }

    fn collect_event(
        &self,
        event: WatchEvent<PartialObject>,
        version: &mut String,
        changed: &mut ChangedObjects,
    ) -> Result<(), ClusterError> {
        match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object) => {
                let Metadata { namespace, name, uid, resource_version } = object.metadata;
                *version = resource_version;
                let (group, kind) = (self.resource.group.clone(), self.resource.kind.clone());
                let key = ResourceKey { group, kind, namespace, name };
                if (self.filter)(&key) {
                    changed.entry(key).or_default().insert(uid);
                }
            }
            WatchEvent::Bookmark(bookmark) => *version = bookmark.metadata.resource_version,
            WatchEvent::Error(status) => return Err(translate(kube::Error::Api(status))),
        }
        Ok(())
    }

    /// Reads and reports each object. A DELETED event can also mean that the object got the label, so only the read is trusted.
    async fn report(&self, changed: ChangedObjects) -> Result<(), ClusterError> {
        let reports: Vec<_> = changed.into_iter().map(|(key, uids)| self.report_object(key, uids)).collect();
        let mut reports = stream::iter(reports).buffer_unordered(READS_MAX);
        while let Some(reported) = reports.next().await {
            reported?;
        }
        Ok(())
    }

    async fn report_object(&self, key: ResourceKey, uids: BTreeSet<String>) -> Result<(), ClusterError> {
        let resource = self.resource.clone();
        let target = Target { resource: resource.clone(), namespace: key.namespace.clone(), name: key.name.clone() };
        if let Some(object) = self.cluster.get_object(&target).await? {
            self.send(Change::Present { resource, object }).await;
            return Ok(());
        }
        for uid in uids {
            self.send(Change::Gone { resource: resource.clone(), key: key.clone(), uid }).await;
        }
        Ok(())
    }

    async fn send(&self, change: Change) {
        // `follow` notices a closed channel.
        let _ = self.changes.send(change).await;
    }
}

fn accepting(mut request: http::Request<Vec<u8>>, types: &'static str) -> http::Request<Vec<u8>> {
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static(types));
    request
}
