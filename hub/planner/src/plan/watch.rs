//! The planner's subscriptions to polled references: one per (repository, reference), kept as long as each pass uses
//! it.
//!
//! A pass sees each reference in the state that it had when the pass began. Generators and Applications are therefore
//! planned at the same commit, however often new commits arrive.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use windlass_decide::planner::references::RefSnapshot;
use windlass_source::{CommitId, Origin, RefState, Repository, Sources};

use super::tracked_refs::snapshot;

/// The delay before another pass while a request is waiting for a poll result.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

/// Identifies a polled reference: the repository or chart, and its `targetRevision`.
pub(super) type RefKey = (Origin, String);

#[derive(Debug)]
pub(super) struct Watches {
    sources: Sources,
    refs: BTreeMap<RefKey, WatchedRef>,
    used: BTreeSet<RefKey>,
    changed: Arc<Notify>,
}

#[derive(Debug)]
struct WatchedRef {
    repository: Repository,
    state: watch::Receiver<RefState>,
    /// The state that this pass uses. A newer one wakes the planner for another pass.
    current: RefState,
    /// The time at which the planner last triggered a poll of this reference.
    asked: Option<Instant>,
    follower: tokio::task::AbortHandle,
}

impl Drop for WatchedRef {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl Watches {
    pub(super) fn new(sources: Sources) -> Self {
        Self { sources, refs: BTreeMap::new(), used: BTreeSet::new(), changed: Arc::new(Notify::new()) }
    }

    /// Waits until the commit or error of a watched reference changes, or another pass has been requested.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Schedules another pass after a short delay. Use this when the awaited result may not wake the planner.
    pub(super) fn schedule_pass(&self) {
        let changed = Arc::clone(&self.changed);
        tokio::spawn(async move {
            tokio::time::sleep(RECHECK_DELAY).await;
            changed.notify_one();
        });
    }

    /// Marks all references as unused and reads their states, at the start of a pass.
    pub(super) fn begin(&mut self) {
        self.used.clear();
        self.refs.values_mut().for_each(|watched| watched.current = watched.state.borrow().clone());
    }

    /// Unsubscribes from the references that this pass did not use.
    pub(super) fn end(&mut self) {
        let used = &self.used;
        self.refs.retain(|key, _| used.contains(key));
    }

    pub(super) fn keep(&mut self, key: &RefKey) {
        self.used.insert(key.clone());
    }

    pub(super) fn state(&self, key: &RefKey) -> Option<RefState> {
        Some(self.refs.get(key)?.current.clone())
    }

    pub(super) fn snapshot(&self, key: &RefKey) -> RefSnapshot<CommitId> {
        self.refs.get(key).map_or(RefSnapshot::PENDING, |watched| snapshot(&watched.current))
    }

    /// Returns the result of the newest poll, which may be newer than the one that this pass uses.
    pub(super) fn newest(&self, key: &RefKey) -> Option<RefSnapshot<CommitId>> {
        self.refs.get(key).map(|watched| snapshot(&watched.state.borrow()))
    }

    /// Returns the references that this pass has used so far.
    pub(super) fn used(&self) -> BTreeSet<RefKey> {
        self.used.clone()
    }

    /// Returns the references whose repository has been waiting long for a fetch slot.
    pub(super) fn awaiting_slot(&self) -> BTreeSet<&RefKey> {
        let repositories = self.refs.iter().map(|(key, watched)| (key, &watched.repository));
        self.sources.awaiting_slot(repositories).into_iter().collect()
    }

    /// Returns the signal that starts another pass.
    pub(super) fn signal(&self) -> Arc<Notify> {
        Arc::clone(&self.changed)
    }

    pub(super) async fn watch_ref(&mut self, repository: &Repository, reference: &str) -> RefState {
        let key = (repository.origin(), reference.to_owned());
        self.used.insert(key.clone());
        if let Some(watched) = self.refs.get(&key).filter(|watched| watched.repository == *repository) {
            return watched.current.clone();
        }
        let state = self.sources.subscribe(repository, reference).await;
        let (changed, mut follow) = (Arc::clone(&self.changed), state.clone());
        let follower = tokio::spawn(async move {
            // The first poll result may have arrived before this task started.
            changed.notify_one();
            while follow.changed().await.is_ok() {
                changed.notify_one();
            }
        });
        let now = state.borrow().clone();
        let watched = WatchedRef {
            repository: repository.clone(),
            state,
            current: now.clone(),
            asked: None,
            follower: follower.abort_handle(),
        };
        self.refs.insert(key, watched);
        now
    }
    /// Returns the state of a reference from a poll that started at or after `since`. If there is none yet, triggers
    /// one and returns `None`; the finished poll wakes the planner. Concurrent requests share the poll.
    pub(super) async fn read_since(
        &mut self,
        repository: &Repository,
        reference: &str,
        since: Instant,
    ) -> Option<RefState> {
        let state = self.watch_ref(repository, reference).await;
        let read_at = state.read_at?;
        let watched = self.refs.get_mut(&(repository.origin(), reference.to_owned()))?;
        // A commit ID never changes, and neither does the error of a reference that cannot be polled.
        let is_fixed = CommitId::parse(reference).is_some() || watched.state.has_changed().is_err();
        if read_at >= since || is_fixed {
            return Some(state);
        }
        if watched.asked.is_none_or(|asked| asked < since) {
            watched.asked = Some(Instant::now());
            self.sources.refresh(&repository.url, Some(reference)).await;
        }
        None
    }
}
