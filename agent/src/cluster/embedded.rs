//! A [`ClusterPort`] backed by the engine's simulated cluster and driven by tokio's clock.
//!
//! `windlass demo` and the tests use it. They can edit objects or inject failures with [`EmbeddedCluster::with`], and
//! watches report those edits like any other change.

mod exec;
mod job_pods;
mod logs;
mod unlabelled;

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::{
    sync::{Notify, broadcast, mpsc},
    time::{Instant, sleep, sleep_until},
};
use windlass_engine::{
    Apply, ApplyMode, DryRun, Failure, FailureReason, GroupKind, Kinds, LiveChange, Outcome, Packed, Scope, Work,
    action::Validation, sim::SimulatedCluster,
};
use windlass_formats::json;
use windlass_model::{
    manifest::{self, OWNER_LABEL, ResourceKey},
    status::KUBERNETES_VERSION_FACT,
};

use super::{
    Change, ClusterError, ClusterPort, DeleteOptions, Deletion, Discovery, ExecRequest, ExecSession, Freshness,
    LogLines, LogRequest, ObjectFilter, ResourceType, Target, WatchGuard, Write, WriteOptions, watched::WatchedObjects,
};
use crate::clock::Clock;

/// The number of events that a slow watch may lag behind before it has to list again.
const LAG: usize = 4_096;

/// A simulated cluster that runs in this process. Clones refer to the same cluster.
#[derive(Clone)]
pub struct EmbeddedCluster {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: Mutex<Simulated>,
    clock: Clock,
    events: broadcast::Sender<Event>,
    /// Wakes the simulation task after an access that may have changed the time of its next event.
    poked: Notify,
}

struct Simulated {
    cluster: SimulatedCluster,
    was_down: bool,
    kinds: Arc<Kinds>,
    discovery: Arc<Discovery>,
}

#[derive(Clone, Debug)]
enum Event {
    Change(LiveChange),
    /// The simulated API server went down or came back up.
    Interrupted,
}

impl fmt::Debug for EmbeddedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedCluster").finish_non_exhaustive()
    }
}

impl EmbeddedCluster {
    /// Creates a simulated cluster whose uids derive from `seed`. Must be called inside a tokio runtime, whose clock
    /// drives the simulation.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let clock = Clock::start();
        let cluster = SimulatedCluster::new(seed, clock.now());
        let kinds = cluster.kinds();
        let discovery = Arc::new(discovery_of(&kinds));
        let simulated = Simulated { cluster, was_down: false, kinds, discovery };
        let (events, _) = broadcast::channel(LAG);
        let inner = Arc::new(Inner { cluster: Mutex::new(simulated), clock, events, poked: Notify::new() });
        tokio::spawn(drive(Arc::downgrade(&inner)));
        Self { inner }
    }

    /// Advances the simulation to the current time, and calls `visit` to inspect or modify the cluster.
    pub fn with<T>(&self, visit: impl FnOnce(&mut SimulatedCluster) -> T) -> T {
        let result = self.inner.visit(|simulated| visit(&mut simulated.cluster));
        self.inner.poked.notify_one();
        result
    }

    /// Simulates an API request. It waits for the configured latency, and fails while the simulated API server is down.
    async fn request<T>(
        &self,
        visit: impl FnOnce(&mut Simulated) -> Result<T, ClusterError> + Send,
    ) -> Result<T, ClusterError> {
        let latency = self.with(|cluster| cluster.faults.latency);
        if latency.0 > 0 {
            sleep(Duration::from_millis(latency.0)).await;
        }
        let result = self.inner.visit(|simulated| match &simulated.cluster.faults.down {
            Some(message) => Err(ClusterError::Unreachable(message.clone())),
            None => visit(simulated),
        });
        self.inner.poked.notify_one();
        result
    }
}

impl Inner {
    /// Advances the simulation to the current time, calls `visit` under the lock, and broadcasts the resulting changes.
    fn visit<T>(&self, visit: impl FnOnce(&mut Simulated) -> T) -> T {
        let mut guard = self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
        let simulated = &mut *guard;
        simulated.cluster.advance(self.clock.now());
        let result = visit(simulated);
        let kinds = simulated.cluster.kinds();
        if kinds != simulated.kinds {
            simulated.discovery = Arc::new(discovery_of(&kinds));
            simulated.kinds = kinds;
        }
        let down = simulated.cluster.faults.down.is_some();
        if down != simulated.was_down {
            simulated.was_down = down;
            // Sending fails only if no watch is subscribed.
            let _ = self.events.send(Event::Interrupted);
        }
        while let Some(change) = simulated.cluster.poll_change() {
            let _ = self.events.send(Event::Change(change));
        }
        result
    }
}

/// Advances the simulation over time until the cluster is dropped.
async fn drive(inner: Weak<Inner>) {
    // Wake at least this often to notice that the cluster was dropped.
    const IDLE: Duration = Duration::from_secs(5);
    while let Some(strong) = inner.upgrade() {
        let next = strong.visit(|simulated| simulated.cluster.next_event_at());
        let limit = Instant::now() + IDLE;
        let wake = next.map_or(limit, |at| strong.clock.instant(at).min(limit));
        tokio::select! {
            () = sleep_until(wake) => {}
            () = strong.poked.notified() => {}
        }
    }
}

impl ClusterPort for EmbeddedCluster {
    fn discovery(&self, _freshness: Freshness) -> BoxFuture<'_, Result<Arc<Discovery>, ClusterError>> {
        Box::pin(self.request(|simulated| Ok(Arc::clone(&simulated.discovery))))
    }

    fn facts(&self) -> BoxFuture<'_, Result<Value, ClusterError>> {
        Box::pin(self.request(|_| Ok(json!({KUBERNETES_VERSION_FACT: "simulated", "platform": "embedded"}))))
    }

    /// Returns the same cluster, because the simulation has no users or RBAC.
    fn acting_as(&self, _user: &str) -> Arc<dyn ClusterPort> {
        Arc::new(self.clone())
    }

    fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        Box::pin(
            self.request(move |simulated| Ok(simulated.cluster.get(&target.key()).map(|object| (**object).clone()))),
        )
    }

    fn list<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        Box::pin(self.request(move |simulated| {
            if let Some(pods) = job_pods::list(&mut simulated.cluster, &kind_of(resource), selector) {
                return Ok(pods.iter().map(|pod| (**pod).clone()).collect());
            }
            let objects = simulated.cluster.list(&kind_of(resource));
            let in_namespace = |object: &Value| namespace.is_empty() || manifest::namespace(object) == namespace;
            let chosen = objects.iter().filter(|object| in_namespace(object) && selected(object, selector));
            Ok(chosen.map(|object| (**object).clone()).collect())
        }))
    }

    fn write<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Value, ClusterError>> {
        Box::pin(self.request(move |simulated| {
            let apply = |mode: ApplyMode, object: &Value| Apply {
                key: target.key(),
                manifest: Arc::new(object.clone()),
                mode,
                dry_run: if options.dry_run { DryRun::Server } else { DryRun::No },
                validation: if options.strict { Validation::Strict } else { Validation::Ignore },
                may_merge: true,
                may_be_scaled: false,
                takes_over: false,
                reclaimed: None,
            };
            let work = match write {
                Write::Apply(object) => apply(ApplyMode::ServerSide, object),
                Write::ApplyPacked(object) => apply(ApplyMode::ServerSide, &object.parse()),
                Write::Create(object) => apply(ApplyMode::Create, object),
                Write::Replace(object) => apply(ApplyMode::Replace, object),
                // The only merge patches with dry runs are those of client-side applies, which contain the whole manifest.
                Write::Merge(patch) | Write::Strategic(patch) if options.dry_run => {
                    apply(ApplyMode::ServerSide, &windlass_engine::normalize::desired(patch))
                }
                Write::Operations(patch) => {
                    let patched = simulated.cluster.patch_by_operations(&target.key(), patch, options.field_manager());
                    return patched.map(|object| (*object).clone()).map_err(translate);
                }
                // A merge patch replaces whole lists. That is enough here, because the patches contain complete lists.
                Write::Merge(patch) | Write::MergeStatus(patch) | Write::Strategic(patch) => {
                    let patched = simulated.cluster.patch(&target.key(), patch, options.field_manager());
                    return patched.map(|object| (*object).clone()).map_err(translate);
                }
            };
            match simulated.cluster.perform(&Work::Apply(work)) {
                Outcome::Applied(object) => Ok((*object).clone()),
                Outcome::Failed(failure) => Err(translate(failure)),
                Outcome::Observed(_) | Outcome::Done | Outcome::Deleting | Outcome::Gone => {
                    Err(ClusterError::Unreadable(
                        "the simulated cluster returned an unexpected result for a write".to_owned(),
                    ))
                }
            }
        }))
    }

    fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deletion, ClusterError>> {
        Box::pin(self.request(move |simulated| {
            let key = target.key();
            let there = simulated.cluster.get(&key).is_some_and(|live| {
                options.uid.as_deref().is_none_or(|uid| uid == json::text(live, &["metadata", "uid"]))
            });
            if !there {
                return Ok(Deletion::NotThere);
            }
            let deleted = simulated.cluster.delete(&key, options.uid.as_deref(), options.propagation);
            deleted.map(|_| Deletion::Accepted).map_err(translate)
        }))
    }

    fn logs<'a>(&'a self, request: &'a LogRequest) -> BoxFuture<'a, Result<LogLines, ClusterError>> {
        Box::pin(self.open_logs(request))
    }

    fn exec<'a>(&'a self, request: &'a ExecRequest) -> BoxFuture<'a, Result<ExecSession, ClusterError>> {
        Box::pin(async { Ok(exec::start(request.clone())) })
    }

    fn events<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        Box::pin(self.events_about(namespace, name, uid))
    }

    fn watch(&self, resource: &ResourceType, changes: mpsc::Sender<Change>) -> WatchGuard {
        let watch =
            Watch { cluster: self.clone(), resource: resource.clone(), changes, known: WatchedObjects::default() };
        WatchGuard::new(tokio::spawn(watch.run()).abort_handle())
    }

    fn watch_unlabelled(
        &self,
        resource: &ResourceType,
        filter: ObjectFilter,
        changes: mpsc::Sender<Change>,
    ) -> WatchGuard {
        WatchGuard::new(tokio::spawn(unlabelled::watch(self.clone(), resource.clone(), filter, changes)).abort_handle())
    }
}

/// A simulated watch of the objects with the owner label. Like the real watch, it does not report a removed label as a
/// deletion.
struct Watch {
    cluster: EmbeddedCluster,
    resource: ResourceType,
    changes: mpsc::Sender<Change>,
    known: WatchedObjects,
}

impl Watch {
    async fn run(mut self) {
        loop {
            // Subscribe and list under the same lock, so that no change is lost in between.
            let kind = kind_of(&self.resource);
            let (mut events, listed) = self.cluster.inner.visit(|simulated| {
                let listed = match &simulated.cluster.faults.down {
                    Some(message) => Err(ClusterError::Unreachable(message.clone())),
                    None => Ok(simulated.cluster.list(&kind)),
                };
                (self.cluster.inner.events.subscribe(), listed)
            });
            let sent = match listed {
                Ok(objects) => self.report(objects).await,
                Err(error) => {
                    self.changes.send(Change::Interrupted { resource: self.resource.clone(), error }).await.is_ok()
                }
            };
            if !sent {
                return;
            }
            loop {
                let change = match events.recv().await {
                    Ok(Event::Change(change)) => change,
                    Ok(Event::Interrupted) | Err(broadcast::error::RecvError::Lagged(_)) => break,
                    Err(broadcast::error::RecvError::Closed) => return,
                };
                if let Some(change) = self.filter(change)
                    && self.changes.send(change).await.is_err()
                {
                    return;
                }
            }
        }
    }

    async fn report(&mut self, objects: Vec<Arc<Value>>) -> bool {
        let mut before = std::mem::take(&mut self.known);
        let mut changes = Vec::new();
        for object in objects {
            before.remove(&ResourceKey::of(&object));
            changes.extend(self.filter(LiveChange::Present(object)));
        }
        for (key, uid) in before.into_objects(&self.resource) {
            changes.push(Change::Vanished { resource: self.resource.clone(), key, uid });
        }
        changes.push(Change::Complete { resource: self.resource.clone() });
        for change in changes {
            if self.changes.send(change).await.is_err() {
                return false;
            }
        }
        true
    }

    fn filter(&mut self, change: LiveChange) -> Option<Change> {
        let resource = self.resource.clone();
        match change {
            LiveChange::Present(object) => {
                let key = ResourceKey::of(&object);
                if GroupKind::of(&key) != kind_of(&resource) {
                    return None;
                }
                if manifest::label(&object, OWNER_LABEL).is_some() {
                    self.known.insert(&key, json::text(&object, &["metadata", "uid"]));
                } else if !self.known.remove(&key) {
                    return None;
                }
                Some(Change::Present { resource, object: Packed::of(&object) })
            }
            LiveChange::Gone { key, uid } | LiveChange::Vanished { key, uid } => {
                let was_known = kind_of(&resource).is_kind_of(&key) && self.known.remove(&key);
                was_known.then_some(Change::Gone { resource, key, uid })
            }
        }
    }
}

fn kind_of(resource: &ResourceType) -> GroupKind {
    GroupKind::new(&*resource.group, &*resource.kind)
}

fn discovery_of(kinds: &Kinds) -> Discovery {
    let types = kinds.iter().flat_map(|(kind, scope)| {
        kinds.versions(kind).map(move |version| ResourceType {
            group: kind.group.clone(),
            version: version.to_owned(),
            kind: kind.kind.clone(),
            plural: windlass_engine::sim::plural(&kind.kind),
            namespaced: scope == Scope::Namespaced,
            watchable: true,
        })
    });
    Discovery::new(types.collect(), std::collections::BTreeSet::new())
}

/// Returns whether an object matches a label selector. Supports `key=value` and `key` terms, or a single `key in
/// (...)`.
fn selected(object: &Value, selector: &str) -> bool {
    if let Some((key, values)) = selector.split_once(" in (") {
        let mut values = values.trim_end_matches(')').split(',');
        return manifest::label(object, key).is_some_and(|label| values.any(|value| value == label));
    }
    selector.split(',').all(|term| match term.split_once('=') {
        Some((key, value)) => manifest::label(object, key) == Some(value),
        None => term.is_empty() || manifest::label(object, term).is_some(),
    })
}

fn translate(failure: Failure) -> ClusterError {
    let (code, reason) = match failure.reason {
        FailureReason::Invalid => (422, "Invalid"),
        FailureReason::Rejected
        | FailureReason::NotYet
        | FailureReason::Postponed
        | FailureReason::Blocked
        | FailureReason::Unapproved => (403, "Forbidden"),
        FailureReason::Internal | FailureReason::Disk => (500, "InternalError"),
        FailureReason::NoMatch | FailureReason::NotFound => (404, "NotFound"),
        FailureReason::AlreadyExists => (409, "AlreadyExists"),
        FailureReason::Conflict => (409, "Conflict"),
        FailureReason::Forbidden => (403, "Forbidden"),
        FailureReason::TimedOut => return ClusterError::Stalled(failure.message),
        FailureReason::Unavailable => return ClusterError::Unreachable(failure.message),
    };
    ClusterError::Refused { code, reason: reason.to_owned(), message: failure.message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_map(value: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "one", "namespace": "default", "labels": {OWNER_LABEL: "shop"}}, "data": {"key": value}})
    }

    async fn target(port: &EmbeddedCluster) -> Target {
        let discovery = port.discovery(Freshness::Cached).await.unwrap();
        let resource = discovery.find("", "ConfigMap", Some("v1")).unwrap().clone();
        Target { resource, namespace: "default".into(), name: "one".into() }
    }

    #[tokio::test]
    async fn watches_see_edits_lost_labels_and_outages() {
        let port = EmbeddedCluster::new(1);
        let map = target(&port).await;
        let (sender, mut changes) = mpsc::channel(16);
        let _watch = port.watch(&map.resource, sender);
        assert!(matches!(changes.recv().await, Some(Change::Complete { .. })));
        port.write(&map, Write::Apply(&config_map("a")), WriteOptions::default()).await.unwrap();
        assert!(matches!(changes.recv().await, Some(Change::Present { .. })));
        let unlabelled = json!({"metadata": {"labels": {OWNER_LABEL: null}}});
        port.with(|cluster| cluster.patch(&map.key(), &unlabelled, "kubectl")).unwrap();
        let Some(Change::Present { object, .. }) = changes.recv().await else { panic!("a lost label is no deletion") };
        assert_eq!(manifest::label(&object.parse(), OWNER_LABEL), None);

        port.with(|cluster| cluster.faults.down = Some("connection refused".into()));
        assert!(matches!(changes.recv().await, Some(Change::Interrupted { .. })));
        assert!(matches!(port.get(&map).await, Err(ClusterError::Unreachable(_))));
        port.with(|cluster| cluster.faults.down = None);
        assert!(matches!(changes.recv().await, Some(Change::Complete { .. })));
    }

    #[tokio::test]
    async fn deletions_are_bound_to_the_uid() {
        let port = EmbeddedCluster::new(1);
        let map = target(&port).await;
        let stored = port.write(&map, Write::Apply(&config_map("a")), WriteOptions::default()).await.unwrap();
        let mut options = DeleteOptions { uid: Some("other".into()), ..DeleteOptions::default() };
        assert_eq!(port.delete(&map, &options).await, Ok(Deletion::NotThere));
        options.uid = Some(json::text(&stored, &["metadata", "uid"]).into());
        assert_eq!(port.delete(&map, &options).await, Ok(Deletion::Accepted));
        assert_eq!(port.get(&map).await, Ok(None));
    }
}
