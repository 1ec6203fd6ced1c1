//! Finds the receivers that the leader has not evaluated since a removal, and triggers the polls that they need.

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::Instant;
use windlass_decide::planner::{
    Applications,
    receivers::{Claim, Delay, Reach, Receiver},
    references::{RefSnapshot, SourceTypes as _},
    tracker::{RemoteInput, Tracker},
};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped};
use windlass_hub_state::repositories::Repositories;
use windlass_model::ids::NamespacedName;
use windlass_source::{CommitId, Sources};

use crate::{
    generator_trees,
    plan::{
        sets::SetCache,
        tracked_refs::{Polled, snapshot},
        watch::{RefKey, Watches},
    },
    rendering::Renderer,
};

/// The polls, renders and generator runs that the leader remembers.
pub(super) struct Evaluations<'a> {
    pub(super) state: &'a State,
    pub(super) applications: Arc<Applications>,
    pub(super) repositories: &'a Repositories,
    pub(super) sources: &'a Sources,
    pub(super) renderer: &'a Renderer,
    pub(super) tracker: &'a Tracker<Polled>,
    pub(super) sets: &'a BTreeMap<ObjectKey, SetCache>,
    pub(super) watches: &'a mut Watches,
    /// The receivers with an outdated remote input, which no poll plans.
    pub(super) outdated: Vec<NamespacedName>,
}

impl Evaluations<'_> {
    /// Returns an Application as a receiver, unless it has been evaluated since `since`.
    pub(super) async fn application(
        &mut self,
        name: &NamespacedName,
        reach: &Reach,
        since: Instant,
    ) -> Option<Receiver> {
        let (state, tracker, key) = (self.state, self.tracker, ObjectKey::application(name));
        let record = state.object(&key).filter(|record| !record.deleting)?;
        let is_parent = state.assignment(name).is_some_and(|known| known.cluster == app_of_apps::CLUSTER);
        let is_paused = is_skipped(record) || self.applications.stays_paused(state, name, record);
        let is_failing = state.status_inputs(name, &record.uid).is_failing();
        let is_assigned = state.assignment(name).is_some();
        let sources: Option<Vec<_>> = tracker.planned_sources(name, record).map(Iterator::collect);
        let read = sources.iter().flatten().filter(|(_, planned)| planned.error.is_none());
        let read: Vec<&RefKey> = read.map(|(source, _)| *source).collect();
        let delay = match sources {
            _ if is_paused || (is_parent && is_failing) => Delay::Stopped,
            None => Delay::Evaluating,
            Some(_) if !is_assigned => Delay::Stopped,
            Some(sources) => {
                let mut delays = self.remote_delays(name, since).await;
                for (source, planned) in sources {
                    delays.extend(self.poll(source, since, |polled| polled == planned).await);
                }
                first_delay(delays).or_else(|| is_failing.then_some(Delay::Unrendered))?
            }
        };
        let delay = if is_failing && delay != Delay::Unrendered { Delay::Stopped } else { delay };
        let mut claim = Claim::of_application(state, record, reach);
        read.into_iter().for_each(|(origin, _)| claim.add_readable(&origin.url));
        for remote in tracker.remotes(name) {
            if let RemoteInput::Reference((origin, _), _) = remote {
                claim.add_repository(&origin.url);
            }
        }
        Some(Receiver { key, delay, reach: reach.clone(), claim })
    }

    /// Returns the delays that an Application's remote inputs cause, and notes whether it must be rendered again.
    async fn remote_delays(&mut self, name: &NamespacedName, since: Instant) -> Vec<Delay> {
        let (tracker, mut delays, mut is_outdated) = (self.tracker, Vec::new(), false);
        for remote in tracker.remotes(name) {
            match remote {
                RemoteInput::Reference(key, commit) => {
                    let is_evaluated = |polled: &RefSnapshot<CommitId>| {
                        is_outdated |= polled.commit.as_ref() != Some(commit);
                        !is_outdated
                    };
                    delays.extend(self.poll(key, since, is_evaluated).await);
                }
                RemoteInput::File(url, read_at) if *read_at < since => {
                    self.renderer.expire_remote_file(url, since);
                    delays.push(Delay::Evaluating);
                    is_outdated = true;
                }
                RemoteInput::File(..) => {}
            }
        }
        self.outdated.extend((is_outdated && !tracker.is_incomplete(name)).then(|| name.clone()));
        delays
    }

    /// Returns an ApplicationSet as a receiver, unless its Applications have been generated since `since`.
    pub(super) async fn set(&mut self, key: &ObjectKey, record: &ObjectRecord, since: Instant) -> Option<Receiver> {
        let (value, cache) = (record.value(), self.sets.get(key));
        let reader = self.repositories.reader_for_set(self.sources, self.state, &value);
        let mut claim = Claim::of_set(self.state, record);
        let mut delays = Vec::from_iter(cache.map_or(Some(Delay::Evaluating), |cache| cache.delay(record)));
        for (url, revision) in cache.map(SetCache::references).unwrap_or_default() {
            claim.add_repository(url);
            let repository = reader.repository(url);
            let source = (repository.origin(), generator_trees::reference(revision).to_owned());
            let generated = cache.and_then(|cache| cache.revision(&source));
            if generated.is_some() {
                claim.add_readable(url);
            }
            let polled = self.watches.read_since(&repository, &source.1, since).await.map(|it| snapshot(&it));
            delays.extend(poll_delay(polled, |polled| polled.pinned(Polled::name(&source)).as_ref() == generated));
        }
        Some(Receiver::creator(key.clone(), first_delay(delays)?, claim))
    }

    async fn poll(
        &mut self,
        (origin, reference): &RefKey,
        since: Instant,
        is_evaluated: impl FnOnce(&RefSnapshot<CommitId>) -> bool,
    ) -> Option<Delay> {
        let polled = self.watches.read_since(&self.repositories.at(origin), reference, since).await;
        poll_delay(polled.map(|it| snapshot(&it)), is_evaluated)
    }
}

/// Returns the delay that one reference causes. `polled` is `None` until its poll has finished.
fn poll_delay(
    polled: Option<RefSnapshot<CommitId>>,
    is_evaluated: impl FnOnce(&RefSnapshot<CommitId>) -> bool,
) -> Option<Delay> {
    match polled {
        Some(polled) if polled.error.is_some() => Some(Delay::Stopped),
        Some(polled) => (!is_evaluated(&polled)).then_some(Delay::Evaluating),
        None => Some(Delay::Evaluating),
    }
}

/// Combines the delays of an object's inputs. An evaluation in progress comes first, because more data waits for it.
fn first_delay(mut delays: Vec<Delay>) -> Option<Delay> {
    if delays.contains(&Delay::Evaluating) { Some(Delay::Evaluating) } else { delays.pop() }
}
