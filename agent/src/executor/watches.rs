//! Manages the watches for each resource type, and delays reads of live objects (observations) until no change can be
//! missed.
//!
//! Invariant: every object that an assignment has observed is covered by a watch, whether or not it exists and whatever its labels
//! are. Each type has two watches for that, one for the objects with the owner label and one for those without. Nothing is written
//! to an object in order to watch it. An observation begins only after both have started. The second watch lists nothing, so after
//! an interruption the objects without the label are read again ([`WatchUpdate::Restarted`]).
//!
//! The API server scans all objects of a type for each list by label, so a new Application lists only the types of which a watch
//! has seen an object with its label. If such an object appears later, the watch delivers it.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use futures::future::BoxFuture;
use tokio::{sync::mpsc, task::JoinSet};
use windlass_engine::{GroupKind, LiveChange, Metadata as _, Outage, Outcome, Packed};
use windlass_formats::time::Millis;

use super::{Executor, TaskResult, interest::Interest, perform};
use crate::cluster::{Change, ClusterError, ClusterPort, ResourceType, WatchGuard};

/// A read of live objects that starts once the watches for its type are running.
pub(super) struct PendingRead {
    /// The Application's value of the owner label.
    pub(super) owner: String,
    /// Starts the read. Its argument is `owner`, or `None` if no object has that label.
    pub(super) begin: Box<dyn FnOnce(Option<String>) -> BoxFuture<'static, TaskResult> + Send>,
    /// Completes the read with a failure if the type cannot be watched.
    pub(super) fail: Box<dyn FnOnce(Outcome<Packed>) -> TaskResult + Send>,
}

impl std::fmt::Debug for PendingRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pending")
    }
}

/// A watch event that must be passed to the assignments.
#[derive(Debug)]
pub(super) enum WatchUpdate {
    /// An object has changed.
    Changed(ResourceType, LiveChange<Packed>),
    /// Changes to objects of this type that lack the owner label may have been missed.
    Restarted(ResourceType),
}

/// The watches of all assignments.
#[derive(Debug)]
pub(super) struct Watches {
    port: Arc<dyn ClusterPort>,
    changes: mpsc::Sender<Change>,
    interest: Interest,
    open: BTreeMap<ResourceType, WatchedType>,
    outage: Outage,
    /// Whether the last probe of the API server got no response.
    is_unresponsive: bool,
    /// The outage that lasts while the agent cannot authenticate. Open watches keep delivering events during it, so an
    /// event does not end it.
    unauthorized: Outage,
}

#[derive(Debug)]
struct WatchedType {
    labelled: WatchState,
    unlabelled: WatchState,
    pending: Vec<PendingRead>,
    owners: SeenOwners,
}

/// The values of the owner label that the watches of one type have ever reported. A short hash of each value bounds the
/// memory, and a collision only causes a needless list.
#[derive(Debug, Default)]
struct SeenOwners(BTreeSet<[u8; 2]>);

impl SeenOwners {
    fn insert(&mut self, owner: &str) {
        self.0.insert(Self::hash(owner));
    }

    fn may_contain(&self, owner: &str) -> bool {
        self.0.contains(&Self::hash(owner))
    }

    fn hash(owner: &str) -> [u8; 2] {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        let [first, second, ..] = hasher.finish().to_le_bytes();
        [first, second]
    }
}

#[derive(Debug)]
struct WatchState {
    _guard: WatchGuard,
    /// Whether the watch has started at least once.
    has_started: bool,
    is_interrupted: bool,
}

impl WatchState {
    const fn new(guard: WatchGuard) -> Self {
        Self { _guard: guard, has_started: false, is_interrupted: false }
    }

    fn start(&mut self, resource: &ResourceType) {
        self.has_started = true;
        if std::mem::take(&mut self.is_interrupted) {
            tracing::info!(kind = %resource.kind, "the watch on this kind has recovered");
        }
    }

    fn interrupt(&mut self, resource: &ResourceType, error: &ClusterError) {
        if !std::mem::replace(&mut self.is_interrupted, true) {
            tracing::warn!(kind = %resource.kind, %error, "the watch on this kind failed; retrying");
        }
    }
}

impl WatchedType {
    const fn has_started(&self) -> bool {
        self.labelled.has_started && self.unlabelled.has_started
    }

    fn begin_pending(&mut self, tasks: &mut JoinSet<TaskResult>) {
        if self.has_started() {
            for pending in self.pending.drain(..) {
                let may_exist = self.labelled.is_interrupted || self.owners.may_contain(&pending.owner);
                tasks.spawn((pending.begin)(may_exist.then_some(pending.owner)));
            }
        }
    }

    fn fail_pending(&mut self, error: &ClusterError, tasks: &mut JoinSet<TaskResult>) {
        for pending in self.pending.drain(..) {
            let done = (pending.fail)(Outcome::Failed(perform::failure(error)));
            tasks.spawn(async move { done });
        }
    }
}

impl Watches {
    pub(super) fn new(port: Arc<dyn ClusterPort>, changes: mpsc::Sender<Change>, interest: Interest) -> Self {
        let (outage, unauthorized) = (Outage::default(), Outage::default());
        Self { port, changes, interest, open: BTreeMap::new(), outage, is_unresponsive: false, unauthorized }
    }

    /// Starts the watches for a type if necessary, and starts the pending read once both are running.
    pub(super) fn observe(&mut self, resource: &ResourceType, pending: PendingRead, tasks: &mut JoinSet<TaskResult>) {
        let watched = self.open.entry(resource.clone()).or_insert_with(|| WatchedType {
            labelled: WatchState::new(self.port.watch(resource, self.changes.clone())),
            unlabelled: WatchState::new(self.port.watch_unlabelled(
                resource,
                self.interest.filter(),
                self.changes.clone(),
            )),
            pending: Vec::new(),
            owners: SeenOwners::default(),
        });
        watched.pending.push(pending);
        watched.begin_pending(tasks);
    }

    /// Returns the outage state if the API server does not respond, rejects the agent's credentials, or has no working
    /// watch.
    pub(super) fn outage(&self) -> Option<&Outage> {
        if self.unauthorized.reason().is_some() {
            return Some(&self.unauthorized);
        }
        (self.is_unresponsive || self.open.values().all(|watched| watched.labelled.is_interrupted))
            .then_some(&self.outage)
    }

    /// Returns why the agent cannot authenticate, if that is so.
    pub(super) fn authentication_error(&self) -> Option<&str> {
        self.unauthorized.reason()
    }

    /// Records that the API server did not respond to a probe sent at `asked_at`.
    pub(super) fn record_no_response(&mut self, error: &ClusterError, asked_at: Millis) {
        self.is_unresponsive = true;
        self.outage.begin(&error.to_string(), asked_at);
    }

    /// Records that a request sent at `asked_at` failed with 401.
    pub(super) fn rejected(&mut self, error: &ClusterError, asked_at: Millis) {
        self.record_response();
        self.unauthorized.begin(&error.status_message(), asked_at);
    }

    /// Records that the API server has accepted a new request.
    pub(super) fn accepted(&mut self) {
        self.record_response();
        self.unauthorized.end();
    }

    /// Records that the API server has responded, which ends an outage that a probe detected.
    fn record_response(&mut self) {
        if std::mem::take(&mut self.is_unresponsive) {
            self.outage.end();
        }
    }

    /// Stops the watches of types that are not in `needed` and have no pending read.
    pub(super) fn retain(&mut self, needed: &BTreeSet<ResourceType>) {
        self.open.retain(|resource, watched| needed.contains(resource) || !watched.pending.is_empty());
    }

    /// Handles a report of a watch, and returns the update for the assignments if there is one.
    pub(super) fn handle(
        &mut self,
        change: Change,
        tasks: &mut JoinSet<TaskResult>,
        now: Millis,
    ) -> Option<WatchUpdate> {
        if !matches!(change, Change::Interrupted { .. } | Change::UnlabelledInterrupted { .. }) {
            self.record_response();
        }
        match change {
            Change::Present { resource, object } => {
                if let Some((watched, owner)) = self.open.get_mut(&resource).zip(object.owner_label()) {
                    watched.owners.insert(owner);
                }
                Some(WatchUpdate::Changed(resource, LiveChange::Present(object)))
            }
            Change::Gone { resource, key, uid } => Some(WatchUpdate::Changed(resource, LiveChange::Gone { key, uid })),
            Change::Complete { resource } => {
                self.outage.end();
                self.accepted();
                let watched = self.open.get_mut(&resource)?;
                watched.labelled.start(&resource);
                watched.begin_pending(tasks);
                None
            }
            Change::UnlabelledStarted { resource } => {
                let watched = self.open.get_mut(&resource)?;
                let is_restart = watched.has_started();
                watched.unlabelled.start(&resource);
                watched.begin_pending(tasks);
                is_restart.then_some(WatchUpdate::Restarted(resource))
            }
            Change::Interrupted { resource, error } => {
                if matches!(error, ClusterError::Unreachable(_) | ClusterError::Timeout(_)) {
                    self.outage.begin(&error.to_string(), now);
                }
                let watched = self.open.get_mut(&resource)?;
                watched.labelled.interrupt(&resource, &error);
                watched.fail_pending(&error, tasks);
                None
            }
            Change::UnlabelledInterrupted { resource, error } => {
                let watched = self.open.get_mut(&resource)?;
                watched.unlabelled.interrupt(&resource, &error);
                watched.fail_pending(&error, tasks);
                None
            }
        }
    }
}

impl Executor {
    /// Makes the assignments read again the objects of a type whose changes may have been missed.
    pub(super) fn refresh_unlabelled(&mut self, resource: &ResourceType) {
        let kind = GroupKind::new(&*resource.group, &*resource.kind);
        for (key, slot) in &mut self.slots {
            if slot.observed().any(|observed| observed == resource) {
                slot.reconciler.refresh_unlabelled(&kind);
                self.dirty.insert(key.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use windlass_engine::outage::STATUS_GRACE;
    use windlass_model::manifest::{OWNER_LABEL, ResourceKey};

    use super::*;
    use crate::cluster::EmbeddedCluster;

    #[tokio::test]
    async fn a_read_lists_by_label_unless_a_working_watch_has_seen_no_such_object() {
        let mut watches = Watches::new(Arc::new(EmbeddedCluster::new(1)), mpsc::channel(1).0, Interest::default());
        let (resource, mut tasks, (begun, listed)) =
            (ResourceType::default(), JoinSet::new(), std::sync::mpsc::channel());
        let read = |owner: &str| {
            let begun = begun.clone();
            let begin = move |owner: Option<String>| -> BoxFuture<'static, TaskResult> {
                begun.send(owner).unwrap();
                Box::pin(async { TaskResult::Nothing })
            };
            PendingRead { owner: owner.to_owned(), begin: Box::new(begin), fail: Box::new(|_| TaskResult::Nothing) }
        };
        watches.observe(&resource, read("shop"), &mut tasks);
        watches.observe(&resource, read("new"), &mut tasks);
        let object = Packed::of(&serde_json::json!({"metadata": {"labels": {OWNER_LABEL: "shop"}}}));
        for change in [
            Change::UnlabelledStarted { resource: resource.clone() },
            Change::Present { resource: resource.clone(), object },
            Change::Complete { resource: resource.clone() },
        ] {
            watches.handle(change, &mut tasks, Millis(0));
        }
        assert_eq!(Vec::from_iter(listed.try_iter()), [Some("shop".to_owned()), None]);

        let interrupted = Change::Interrupted { resource: resource.clone(), error: ClusterError::Timeout(1) };
        watches.handle(interrupted, &mut tasks, Millis(1));
        watches.observe(&resource, read("new"), &mut tasks);
        assert_eq!(Vec::from_iter(listed.try_iter()), [Some("new".to_owned())]);
    }

    #[tokio::test]
    async fn rejected_credentials_are_reported_although_open_watches_deliver_events() {
        let mut watches = Watches::new(Arc::new(EmbeddedCluster::new(1)), mpsc::channel(1).0, Interest::default());
        let error = ClusterError::Refused { code: 401, reason: String::new(), message: "Unauthorized".to_owned() };
        watches.rejected(&error, Millis(0));
        let key = ResourceKey::of(&serde_json::json!({}));
        let event = Change::Gone { resource: ResourceType::default(), key, uid: String::new() };
        watches.handle(event, &mut JoinSet::new(), Millis(1));
        assert!(watches.authentication_error().unwrap().contains("Unauthorized"));
        assert!(watches.authentication_error().unwrap().contains("credentials"));
        assert!(watches.outage().unwrap().error(STATUS_GRACE).is_some(), "the Applications become Unknown");
        watches.accepted();
        assert_eq!((watches.authentication_error(), watches.outage().and_then(Outage::due)), (None, None));
    }
}
