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
use windlass_decide::planner::references::{RefSnapshot, SourceLag, SourcePoll, lag_of};
use windlass_model::repository_url::without_login;
use windlass_source::{CommitId, Origin, RefState, Repository, SourceError, Sources};

use super::tracked_refs::snapshot;
use crate::rendering::SourceRef;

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
    /// The start of a refresh that no poll has answered in time, and the error that shows it.
    overdue: Option<(Instant, SourceError)>,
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
        for WatchedRef { state, current, overdue, .. } in self.refs.values_mut() {
            *current = state.borrow().clone();
            overdue.take_if(|(since, _)| current.read_at >= Some(*since));
            current.error = current.error.take().or_else(|| overdue.as_ref().map(|(_, error)| error.clone()));
        }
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
        let watched = self.refs.get(key)?;
        let state = watched.state.borrow();
        let is_overdue = watched.overdue.as_ref().is_some_and(|(since, _)| state.read_at < Some(*since));
        Some(snapshot(if is_overdue { &watched.current } else { &state }))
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
            overdue: None,
            follower: follower.abort_handle(),
        };
        self.refs.insert(key, watched);
        now
    }
    /// Returns the states of an Application's sources, without the commits of those that [lag](lag_of) behind another
    /// source of their repository. Triggers the polls that they need.
    pub(super) async fn without_lagging(
        &mut self,
        named: &[SourceRef],
        read: &[RefState],
    ) -> Vec<RefSnapshot<CommitId>> {
        let states: Vec<_> = read.iter().map(snapshot).collect();
        if named.len() < 2 {
            return states;
        }
        let polls = named.iter().zip(read).zip(&states).map(|((source, read), state)| SourcePoll {
            url: &source.repository.url,
            resolved: read.resolved.as_deref().filter(|_| source.repository.chart.is_none()),
            state,
            moved_at: read.changed_at,
            read_at: read.read_at,
        });
        let (polls, mut result) = (Vec::from_iter(polls), states.clone());
        for ((source, poll), state) in named.iter().zip(&polls).zip(&mut result) {
            match lag_of(poll, &polls) {
                None => {}
                Some(SourceLag::Failing) => state.commit = None,
                Some(SourceLag::Unpolled(since)) => {
                    *state = RefSnapshot::PENDING;
                    // A finished poll that found no change, or that a generator's commit hides, wakes no pass.
                    if self.read_since(&source.repository, &source.reference, since).await.is_some() {
                        self.schedule_pass();
                    }
                }
            }
        }
        result
    }

    /// Gives a reference an error until a poll that started at or after `since` has finished. Its Applications would
    /// otherwise look as if a refresh had found no commit.
    pub(super) fn mark_overdue(&mut self, key: &RefKey, since: Instant, limit: Duration) {
        let unanswered = self.refs.get_mut(key).filter(|it| it.current.read_at < Some(since) && it.overdue.is_none());
        let Some(watched) = unanswered.filter(|_| CommitId::parse(&key.1).is_none()) else { return };
        let repository = without_login(&watched.repository.url);
        watched.overdue = Some((since, SourceError::TimedOut { repository, seconds: limit.as_secs() }));
        self.changed.notify_one();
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
