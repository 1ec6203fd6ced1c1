//! Finds the Applications and ApplicationSets whose newest manifests are unknown, and triggers the polls that they need.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::Instant;
use windlass_decide::planner::{
    Applications,
    receivers::{Awaited, Claim, Delay, Place, Reach, Receiver, Waited, project_of, unchanged_for, unsynced_children},
    references::{RefSnapshot, SourceTypes as _},
    tracker::Tracker,
};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped};
use windlass_hub_state::{clock::time_of_day, repositories::Repositories};
use windlass_model::{application::project_or_default, ids::NamespacedName, resource::Kind};
use windlass_source::{CommitId, Sources};

use super::{
    Planner,
    data_moves::with_descendants,
    sets::SetCache,
    tracked_refs::{Polled, snapshot},
    watch::{RefKey, Watches},
};
use crate::{generator_trees, rendering::Renderer};

/// The time within which one pass finds all edits that were made together.
const SAME_PASS: Duration = Duration::from_secs(1);

/// The times at which the removals of one wait were found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    /// Only polls that started at or after this time count.
    pub(super) newest: Instant,
    /// `None` if the wait began before this leader knew of it.
    pub(super) first: Option<Instant>,
}

impl Found {
    /// Returns the times after a removal was found `at` this time. `was_waiting` is what the stored status says.
    pub(super) fn after(earlier: Option<Self>, at: Instant, was_waiting: bool) -> Self {
        Self { newest: at, first: earlier.map_or_else(|| (!was_waiting).then_some(at), |earlier| earlier.first) }
    }

    fn waited(self) -> Waited {
        Waited { newest: self.newest.elapsed(), first: self.first.map(|first| first.elapsed()) }
    }
}

/// A search in one snapshot of the state. It remembers its results, because many removals share a time and a cluster.
pub(super) struct ReceiverSearch<'a> {
    state: &'a State,
    applications: Arc<Applications>,
    repositories: &'a Repositories,
    sources: &'a Sources,
    renderer: &'a Renderer,
    tracker: &'a Tracker<Polled>,
    sets: &'a BTreeMap<ObjectKey, SetCache>,
    watches: &'a mut Watches,
    /// The Applications whose spec is not planned or is refused. Their assignment may be missing or name another cluster.
    unplanned: Option<BTreeMap<Reach, Vec<NamespacedName>>>,
    /// The objects that their owner has dropped. They receive nothing, and often fail because their source is gone too.
    dropped: Option<BTreeSet<ObjectKey>>,
    found: BTreeMap<(Reach, Instant), Vec<Receiver>>,
}

impl<'a> ReceiverSearch<'a> {
    pub(super) fn new(planner: &'a mut Planner, state: &'a State, repositories: &'a Repositories) -> Self {
        let read = |state: &State| repositories.applications(state);
        let (applications, _) = planner.cluster_cache.applications(state, repositories.version, read);
        let Planner { sources, renderer, tracker, sets, watches, .. } = planner;
        let (unplanned, dropped, found) = (None, None, BTreeMap::new());
        Self { state, applications, repositories, sources, renderer, tracker, sets, watches, unplanned, dropped, found }
    }

    /// Returns the event that the data of `givers` waits for. The givers in `bare` have no data. The data may also
    /// be in `earlier_namespace`, unless that is empty.
    pub(super) async fn awaited(
        &mut self,
        givers: &BTreeSet<ObjectKey>,
        bare: &BTreeSet<ObjectKey>,
        earlier_namespace: &str,
        found: Found,
    ) -> Option<Awaited> {
        let (state, applications, waited) = (self.state, Arc::clone(&self.applications), found.waited());
        let mut places: BTreeSet<Place> =
            givers.iter().flat_map(|giver| places_of(state, giver, !bare.contains(giver))).collect();
        let moved = places.iter().filter(|place| !place.namespace.is_empty() && !earlier_namespace.is_empty());
        let moved: Vec<Place> =
            moved.map(|it| Place { namespace: earlier_namespace.to_owned(), ..it.clone() }).collect();
        places.extend(moved);
        // A parent can move the data of one child to another.
        let may_receive = |it: &&Receiver| matches!(it.delay, Delay::UnsyncedBy(_)) || !givers.contains(&it.key);
        let mut awaited = None;
        for place in places {
            for reach in [Reach::AnyCluster, Reach::Cluster(place.cluster.clone())] {
                let receivers = self.receivers(reach, found.newest).await.iter().filter(may_receive);
                awaited = receivers.filter_map(|it| it.awaited_in(&applications, &place, waited)).chain(awaited).min();
            }
        }
        awaited
    }

    async fn receivers(&mut self, reach: Reach, since: Instant) -> &[Receiver] {
        let key = (reach, since);
        if !self.found.contains_key(&key) {
            let mut found = Vec::new();
            for name in self.applications_with(&key.0) {
                found.extend(self.application(&name, &key.0, since).await);
            }
            if key.0 == Reach::AnyCluster {
                let state = self.state;
                for (parent, _) in state.assignments_of(app_of_apps::CLUSTER) {
                    found.extend(self.children(parent).await);
                }
                for (set, record) in state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting) {
                    found.extend(self.set(set, record, since).await);
                }
            }
            let (state, renders) = (self.state, &self.tracker.renders);
            let dropped = self.dropped.get_or_insert_with(|| with_descendants(state, renders.abandoned(state)));
            found.retain(|it| matches!(it.delay, Delay::UnsyncedBy(_)) || !dropped.contains(&it.key));
            self.found.insert(key.clone(), found);
        }
        self.found.get(&key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the Applications that have this reach, or may be about to.
    fn applications_with(&mut self, reach: &Reach) -> BTreeSet<NamespacedName> {
        let (state, applications, tracker) = (self.state, &self.applications, self.tracker);
        let unplanned = self.unplanned.get_or_insert_with(|| {
            let mut unplanned: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, record) in state.objects(Kind::Application, None) {
                if tracker.planned_sources(&key.name, record).is_none() || state.assignment(&key.name).is_none() {
                    let destination = Applications::destination_of(record);
                    // An Application for `in-cluster` is a parent only if it has children or has never been planned.
                    let known = state.assignment(&key.name).filter(|known| known.cluster != app_of_apps::CLUSTER);
                    let own = known.and_then(|_| applications.cluster_of(record)).map(Reach::Cluster);
                    let reach = own.unwrap_or_else(|| applications.reach(&destination));
                    unplanned.entry(reach).or_default().push(key.name.clone());
                }
            }
            unplanned
        });
        let cluster = match reach {
            Reach::AnyCluster => app_of_apps::CLUSTER,
            Reach::Cluster(cluster) if cluster != app_of_apps::CLUSTER => cluster,
            Reach::Cluster(_) | Reach::Nowhere => return BTreeSet::new(),
        };
        let arriving = unplanned.get(reach).into_iter().flatten();
        state.assignments_of(cluster).map(|(name, _)| name).chain(arriving).cloned().collect()
    }

    /// Returns an Application as a receiver, unless it has been evaluated since `since`.
    async fn application(&mut self, name: &NamespacedName, reach: &Reach, since: Instant) -> Option<Receiver> {
        let (state, tracker, key) = (self.state, self.tracker, ObjectKey::application(name));
        let record = state.object(&key).filter(|record| !record.deleting)?;
        let is_parent = state.assignment(name).is_some_and(|known| known.cluster == app_of_apps::CLUSTER);
        let is_paused = is_skipped(record) || self.applications.stays_paused(state, name, record);
        let is_failing = state.status_inputs(name, &record.uid).is_failing();
        // An agent knows which of its own Applications are paused, but knows nothing about parents.
        let is_assigned = state.assignment(name).is_some();
        let mut is_polled = true;
        let delay = match tracker.planned_sources(name, record) {
            _ if is_paused && !is_parent => return None,
            _ if is_parent && (is_paused || is_failing) => Delay::Stopped,
            None => edit_delay(tracker.is_recent(record), tracker.edited_at(name).copied(), since),
            Some(_) if !is_assigned => Delay::Stopped,
            Some(sources) => {
                let mut delays = Vec::new();
                for (source, planned) in sources.collect::<Vec<_>>() {
                    delays.extend(self.poll(source, since, |polled| polled == planned).await);
                }
                is_polled = !delays.contains(&Delay::Evaluating);
                first_delay(delays).or_else(|| is_failing.then_some(Delay::Unrendered))?
            }
        };
        let delay = if is_failing && delay != Delay::Unrendered { Delay::Stopped } else { delay };
        // A poll may find the commit that repairs the Application.
        let unchanged_for = match delay {
            Delay::Stopped if is_paused => Duration::MAX,
            Delay::Stopped | Delay::Unrendered if is_polled => unchanged_for(record, time_of_day(state)),
            _ => Duration::ZERO,
        };
        let spec = record.spec().unwrap_or_default();
        let mut claim = Claim::of_spec(&self.applications, project_of(&spec), &spec);
        if *reach == Reach::AnyCluster {
            claim.extend_to_children(state, project_of(&spec));
        }
        Some(Receiver { key, delay, reach: reach.clone(), claim, unchanged_for })
    }

    /// Returns the children that a parent has yet to create or change.
    async fn children(&self, parent: &NamespacedName) -> Vec<Receiver> {
        let Some(assignment) = self.state.assignment(parent) else { return Vec::new() };
        let applied = assignment.receipt.as_ref().and_then(|receipt| receipt.applied);
        let Some(target) = assignment.target.as_ref().filter(|target| Some(target.digest) != applied) else {
            return Vec::new();
        };
        let Ok(target) = self.renderer.manifests(&target.digest).await else {
            let key = ObjectKey::application(parent);
            let spec = self.state.object(&key).and_then(|record| record.spec()).unwrap_or_default();
            let mut claim = Claim::of_spec(&self.applications, project_of(&spec), &spec);
            claim.extend_to_children(self.state, project_of(&spec));
            return vec![creator(key, Delay::Stopped, claim)];
        };
        let applied = match applied {
            Some(applied) => self.renderer.manifests(&applied).await.unwrap_or_default(),
            None => Vec::new(),
        };
        unsynced_children(self.state, &self.applications, parent, &applied, &target)
    }

    /// Returns an ApplicationSet as a receiver, unless its Applications have been generated since `since`.
    async fn set(&mut self, key: &ObjectKey, record: &ObjectRecord, since: Instant) -> Option<Receiver> {
        let (value, cache) = (record.value(), self.sets.get(key));
        let reader = self.repositories.reader_for_set(self.sources, self.state, &value);
        let template = json::at(&value, &["spec", "template", "spec"]).unwrap_or(&Value::Null);
        let project = project_of(template);
        let mut claim = Claim::of_spec(&self.applications, project, template);
        let own = cache.map_or(Some(Delay::Evaluating), |cache| cache.delay(record)).map(|delay| match delay {
            Delay::Evaluating => edit_delay(self.tracker.is_recent(record), cache.and_then(|it| it.fresh), since),
            Delay::EditedLater | Delay::Stopped | Delay::Unrendered | Delay::UnsyncedBy(_) => delay,
        });
        let mut delays = Vec::from_iter(own);
        for (url, revision) in cache.map(SetCache::references).unwrap_or_default() {
            let mut own = Claim::default();
            own.add_repository(&self.applications, project, url);
            // A generator may list a repository that the project cannot deploy from.
            claim.repositories.extend(own.repositories.into_iter().filter(|_| own.denied_by.is_none()));
            let repository = reader.repository(url);
            let source = (repository.origin(), generator_trees::reference(revision).to_owned());
            let generated = cache.and_then(|cache| cache.revision(&source));
            let polled = self.watches.read_since(&repository, &source.1, since).await.map(|it| snapshot(&it));
            delays.extend(poll_delay(polled, |polled| polled.pinned(Polled::name(&source)).as_ref() == generated));
        }
        let mut receiver = creator(key.clone(), first_delay(delays)?, claim);
        if receiver.delay == Delay::Stopped {
            receiver.unchanged_for = unchanged_for(record, time_of_day(self.state));
        }
        Some(receiver)
    }

    async fn poll(
        &mut self,
        (origin, reference): &RefKey,
        since: Instant,
        is_evaluated: impl Fn(&RefSnapshot<CommitId>) -> bool,
    ) -> Option<Delay> {
        let polled = self.watches.read_since(&self.repositories.at(origin), reference, since).await;
        poll_delay(polled.map(|it| snapshot(&it)), is_evaluated)
    }
}

/// Returns the delay of an object whose spec is not evaluated. `is_recent` is whether it was written under this leader,
/// and `found_at` is the time at which a pass found that.
fn edit_delay(is_recent: bool, found_at: Option<Instant>, since: Instant) -> Delay {
    let is_later = is_recent && found_at.unwrap_or_else(Instant::now) > since + SAME_PASS;
    if is_later { Delay::EditedLater } else { Delay::Evaluating }
}

/// Returns the delay that one reference causes. `polled` is `None` until its poll has finished.
fn poll_delay(
    polled: Option<RefSnapshot<CommitId>>,
    is_evaluated: impl Fn(&RefSnapshot<CommitId>) -> bool,
) -> Option<Delay> {
    match polled {
        Some(polled) if polled.error.is_some() => Some(Delay::Stopped),
        Some(polled) if is_evaluated(&polled) => None,
        Some(_) | None => Some(Delay::Evaluating),
    }
}

/// Combines the delays of an object's inputs. An evaluation in progress comes first, because more data waits for it.
fn first_delay(mut delays: Vec<Delay>) -> Option<Delay> {
    if delays.contains(&Delay::Evaluating) { Some(Delay::Evaluating) } else { delays.pop() }
}

/// Returns a receiver that may create Applications.
const fn creator(key: ObjectKey, delay: Delay, claim: Claim) -> Receiver {
    Receiver { key, delay, reach: Reach::AnyCluster, claim, unchanged_for: Duration::ZERO }
}

/// Returns each cluster of an Application, paired with each of its repositories.
fn places_of(state: &State, giver: &ObjectKey, has_data: bool) -> Vec<Place> {
    let Some(record) = state.object(giver).filter(|_| giver.kind == Kind::Application) else { return Vec::new() };
    let mut places = Vec::new();
    // A parent can have objects in the hub and resources in a cluster.
    for known in state.assignment(&giver.name).map(Arc::as_ref).into_iter().chain(state.on_agent(&giver.name)) {
        let namespace = if known.cluster == app_of_apps::CLUSTER { "" } else { known.namespace.as_str() };
        places.extend(record.repository_identities().iter().map(|repository| Place {
            cluster: known.cluster.clone(),
            repository: repository.clone(),
            namespace: namespace.to_owned(),
            project: project_or_default(record.project()).to_owned(),
            has_data: has_data && known.cluster != app_of_apps::CLUSTER,
        }));
    }
    places
}
