//! A cluster client that allows writes only while this process is the active agent.
//!
//! Invariant: a write or a deletion makes progress only while [`Writer::permit`](windlass_engine::writer::Writer::permit) allows
//! it. The permit is checked each time the request is polled, so a request is dropped even while it waits for a free connection,
//! and even if the process was paused past the end of its permit.

use std::{collections::BTreeSet, future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures::future::BoxFuture;
use serde_json::Value;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};
use windlass_engine::{Packed, writer::WriteBlock};

use super::{SharedWriter, describe};
use crate::cluster::{
    Change, ClusterError, ClusterPort, DeleteOptions, Deletion, Dependent, Discovery, ExecRequest, ExecSession,
    Freshness, LogLines, LogRequest, ObjectFilter, ResourceType, Rights, Target, WatchGuard, Write, WriteOptions,
};

/// The maximum time that a write waits for its permit. It covers one update of the Lease on a slow API server.
const PERMIT_WAIT: Duration = Duration::from_secs(5);
/// The minimum delay before the executor retries a blocked write.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A cluster port whose writes need a permit. Reads pass unchanged.
#[derive(Debug)]
pub(crate) struct GatedCluster {
    inner: Arc<dyn ClusterPort>,
    writer: SharedWriter,
}

impl GatedCluster {
    pub(crate) fn new(inner: Arc<dyn ClusterPort>, writer: SharedWriter) -> Self {
        Self { inner, writer }
    }

    /// Runs `request` while writes are permitted, and aborts it when they no longer are. `request` must do nothing
    /// before it is polled.
    async fn guard<T>(&self, request: impl Future<Output = Result<T, ClusterError>>) -> Result<T, ClusterError> {
        let mut changes = self.writer.state.subscribe();
        let decided_at = self.writer.read(|writer, _| writer.version());
        let permit = || self.writer.read(|writer, now| writer.permit(decided_at, now));
        let give_up = Instant::now() + PERMIT_WAIT;
        while let Err(block) = permit() {
            if timeout_at(give_up, changes.changed()).await.is_err() {
                return Err(blocked(block));
            }
        }
        let mut request = pin!(request);
        loop {
            let until = permit().map_err(blocked)?.map(|until| self.writer.instant(until));
            let permitted = poll_fn(|context| match permit() {
                Ok(_) => request.as_mut().poll(context),
                Err(block) => Poll::Ready(Err(blocked(block))),
            });
            tokio::select! {
                response = permitted => return response,
                _ = changes.changed() => {}
                () = sleep_until(until.unwrap_or(give_up)), if until.is_some() => {}
            }
        }
    }
}

/// Returns a transient error, because the same write may be permitted later.
fn blocked(block: WriteBlock) -> ClusterError {
    ClusterError::Busy { code: 503, message: describe(block), pause: RETRY_PAUSE, is_withheld: true }
}

impl ClusterPort for GatedCluster {
    fn write<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Value, ClusterError>> {
        Box::pin(self.guard(async move { self.inner.write(target, write, options).await }))
    }

    fn write_packed<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Packed, ClusterError>> {
        Box::pin(self.guard(async move { self.inner.write_packed(target, write, options).await }))
    }

    fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deletion, ClusterError>> {
        Box::pin(self.guard(async move { self.inner.delete(target, options).await }))
    }

    fn exec<'a>(&'a self, request: &'a ExecRequest) -> BoxFuture<'a, Result<ExecSession, ClusterError>> {
        Box::pin(self.guard(async move { self.inner.exec(request).await }))
    }

    fn acting_as(&self, user: &str) -> Arc<dyn ClusterPort> {
        Arc::new(Self::new(self.inner.acting_as(user), self.writer.clone()))
    }

    fn discovery(&self, freshness: Freshness) -> BoxFuture<'_, Result<Arc<Discovery>, ClusterError>> {
        self.inner.discovery(freshness)
    }

    fn facts(&self) -> BoxFuture<'_, Result<Value, ClusterError>> {
        self.inner.facts()
    }

    fn can_write(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        self.inner.can_write()
    }

    fn probe(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        self.inner.probe()
    }

    fn reported_apis(&self) -> tokio::sync::watch::Receiver<Option<Arc<Discovery>>> {
        self.inner.reported_apis()
    }

    fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        self.inner.get(target)
    }

    fn get_whole<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        self.inner.get_whole(target)
    }

    fn get_packed<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Packed>, ClusterError>> {
        self.inner.get_packed(target)
    }

    fn list_packed<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
        reduce: fn(Packed) -> Packed,
    ) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        self.inner.list_packed(resource, namespace, selector, reduce)
    }

    fn rights<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Rights, ClusterError>> {
        self.inner.rights(namespace)
    }

    fn dependents<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Dependent>, ClusterError>> {
        self.inner.dependents(resource, namespace)
    }

    fn inherited<'a>(&'a self, resource: &'a ResourceType) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        self.inner.inherited(resource)
    }

    fn names<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<BTreeSet<String>, ClusterError>> {
        self.inner.names(resource, namespace)
    }

    fn list<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        self.inner.list(resource, namespace, selector)
    }

    fn logs<'a>(&'a self, request: &'a LogRequest) -> BoxFuture<'a, Result<LogLines, ClusterError>> {
        self.inner.logs(request)
    }

    fn events<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        self.inner.events(namespace, name, uid)
    }

    fn watch(&self, resource: &ResourceType, changes: mpsc::Sender<Change>) -> WatchGuard {
        self.inner.watch(resource, changes)
    }

    fn watch_unlabelled(
        &self,
        resource: &ResourceType,
        filter: ObjectFilter,
        changes: mpsc::Sender<Change>,
    ) -> WatchGuard {
        self.inner.watch_unlabelled(resource, filter, changes)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::poll;
    use serde_json::json;
    use windlass_engine::writer::Writer;

    use super::*;
    use crate::cluster::EmbeddedCluster;

    fn permitted() -> Writer {
        let mut writer = Writer::new(None, None);
        writer.handle_identity("uid", "east");
        writer
    }

    /// Returns an active writer that cannot reach its Lease.
    fn unconfirmed() -> Writer {
        let mut writer = Writer::new(Some("pod".to_owned()), None);
        writer.handle_identity("uid", "east");
        writer.handle_lease_unreachable();
        writer.handle_probed(windlass_protocol::message::Occupancy::Vacant, Default::default());
        writer
    }

    fn active() -> GatedCluster {
        GatedCluster::new(Arc::new(EmbeddedCluster::new(0)), SharedWriter::new(permitted()))
    }

    #[tokio::test]
    async fn a_write_in_flight_ends_with_its_permit() {
        let gate = active();
        let mut write = pin!(gate.guard(pending::<Result<(), ClusterError>>()));
        assert!(poll!(&mut write).is_pending());
        gate.writer.update(|writer, _| writer.handle_revoked());
        assert_eq!(poll!(&mut write), Poll::Ready(Err(blocked(WriteBlock::NotActive))));
    }

    #[tokio::test]
    async fn writes_and_deletions_wait_for_a_permit_also_when_impersonating() {
        let gate = active();
        let discovery = gate.discovery(Freshness::Cached).await.unwrap();
        let resource = discovery.find("", "ConfigMap", None).unwrap().clone();
        let target = Target { resource, namespace: "default".to_owned(), name: "one".to_owned() };
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one", "namespace": "default"}});
        let (tenant, options) = (gate.acting_as("tenant"), DeleteOptions::default());

        gate.writer.update(|writer, _| *writer = unconfirmed());
        let mut write = tenant.write(&target, Write::Apply(&map), WriteOptions::default());
        assert!(poll!(&mut write).is_pending());
        assert_eq!(gate.get(&target).await, Ok(None));
        gate.writer.update(|writer, _| *writer = permitted());
        write.await.unwrap();

        gate.writer.update(|writer, _| *writer = unconfirmed());
        assert!(poll!(tenant.delete(&target, &options)).is_pending());
        assert!(gate.get(&target).await.unwrap().is_some());
    }
}
