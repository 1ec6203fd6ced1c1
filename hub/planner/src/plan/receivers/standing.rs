//! Finds the lasting waits for receivers in a copy of the state, for a forecast. An evaluation ends by itself, so none counts.

use std::{collections::BTreeSet, sync::Arc};

use tokio::time::Instant;
use windlass_decide::{
    planner::{
        Applications,
        breakages::is_broken,
        receivers::{Awaited, stored},
    },
    status::blockers::stored_delay,
};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{ids::NamespacedName, status::blocker::Reason};

use super::{ReceiverSearch, SearchCache, WaitStart, children};
use crate::{
    plan::data_moves::{have_data, with_descendants},
    rendering::Renderer,
};

/// The maximum number of rollout steps through which a wait is followed.
const STEPS_MAX: usize = 32;

/// The waits of one Application's prunes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PruneWaits {
    pub(crate) data: Option<Awaited>,
    /// The reason why the other resources wait too.
    pub(crate) all: Option<Reason>,
}

/// The search in one version of a state. Pass that version to every call.
pub(crate) struct StandingReceivers {
    renderer: Renderer,
    applications: Arc<Applications>,
    cache: SearchCache,
    found: Instant,
}

impl StandingReceivers {
    pub(crate) fn new(renderer: Renderer, applications: Applications) -> Self {
        Self { renderer, applications: Arc::new(applications), cache: SearchCache::default(), found: Instant::now() }
    }

    /// Leaves out receivers that their owner has dropped, although `state` does not show it.
    pub(crate) fn without_dropped(mut self, state: &State, mut dropped: Vec<ObjectKey>) -> Self {
        dropped.extend(stored::dropped(state));
        self.cache.dropped = Some(with_descendants(state, dropped));
        self
    }

    fn start(&self, stored: Option<Awaited>) -> WaitStart {
        WaitStart { found: self.found, stored, broken: BTreeSet::new() }
    }

    /// Returns the event that an ApplicationSet waits for before it deletes the `removed` Applications.
    pub(crate) async fn of_set(self, state: &State, set: &ObjectKey, removed: Vec<ObjectKey>) -> Option<Awaited> {
        let mut previous_owners = with_descendants(state, removed);
        if !have_data(&self.renderer, state, &previous_owners).await {
            return None;
        }
        previous_owners.insert(set.clone());
        let start = self.start(state.object(set).and_then(|set| Awaited::stored_in(set)));
        let mut search = ReceiverSearch::in_state(state, self.applications, &self.renderer);
        search.awaited(&previous_owners, &BTreeSet::new(), None, &start).await
    }

    /// Returns the waits of an Application in `draft`. Those that `live` has last only while their cause does.
    pub(crate) async fn of_prunes(
        &mut self,
        (live, draft): (&State, &State),
        name: &NamespacedName,
        removes_data: bool,
    ) -> PruneWaits {
        let mut waits = self.own_waits((live, draft), name, removes_data).await;
        let (mut current, mut earlier) = (name.clone(), PruneWaits::default());
        for _ in 0..STEPS_MAX {
            let Some(step) = stored::earlier_step(live, &current) else { break };
            earlier = self.own_waits((live, draft), &step, false).await;
            current = step;
            if earlier != PruneWaits::default() {
                break;
            }
        }
        waits.data = waits.data.or_else(|| earlier.data.map(|_| Awaited::EarlierStep(current)));
        waits.all = waits.all.or_else(|| earlier.all.map(|_| Reason::EarlierStep));
        waits
    }

    async fn own_waits(
        &mut self,
        (live, draft): (&State, &State),
        name: &NamespacedName,
        removes_data: bool,
    ) -> PruneWaits {
        let (key, mut waits) = (ObjectKey::application(name), PruneWaits::default());
        let Some(record) = live.object(&key).filter(|_| draft.object(&key).is_some_and(|it| !it.deleting)) else {
            return waits;
        };
        if removes_data || record.status_flags().has_pending_prune {
            let start = self.start(Awaited::stored_in(record));
            let namespace = live.assignment(name).map_or("", |known| known.namespace.as_str());
            let mut search = ReceiverSearch::in_state(draft, Arc::clone(&self.applications), &self.renderer);
            search.cache = std::mem::take(&mut self.cache);
            waits.data = search.awaited_by_prune(name, namespace, &start).await;
            self.cache = search.cache;
        }
        if let Some(delay) = stored_delay(record).filter(|delay| delay.reason != Reason::EarlierStep) {
            let cause = delay.object.map(|object| NamespacedName::new(object.namespace, object.name));
            let lasts = match cause {
                Some(cause) => self.is_unknown(draft, &cause, delay.reason).await,
                None => true,
            };
            waits.all = lasts.then_some(delay.reason);
        }
        waits
    }

    /// Returns whether a receiver is still broken, or a parent has yet to sync its children.
    async fn is_unknown(&self, state: &State, cause: &NamespacedName, reason: Reason) -> bool {
        let Some(record) = state.object(&ObjectKey::application(cause)).filter(|it| !it.deleting) else { return false };
        match state.assignment(cause).and_then(|known| known.target.as_ref()) {
            Some(target) if reason == Reason::UnknownReceiver => {
                !children(&self.renderer, (state, &self.applications), cause, target.digest).await.is_empty()
            }
            _ => is_broken(state, cause, record),
        }
    }
}
