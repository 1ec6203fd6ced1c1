//! Finds the Applications and ApplicationSets whose newest manifests are unknown, and triggers the polls that they need.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::Instant;
use windlass_decide::planner::{
    Applications, previews,
    receivers::{Awaited, Claim, Contents, Delay, Place, Reach, Receiver, Unsettled, project_of, unsynced_children},
    references::{RefSnapshot, SourceTypes as _},
    tracker::{RemoteInput, Tracker},
};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    application::project_or_default,
    data_kinds::DataKinds,
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::Kind,
    status::ResourceStatus,
};
use windlass_source::{CommitId, Sources};

use super::{
    Planner,
    data_moves::with_descendants,
    sets::SetCache,
    tracked_refs::{Polled, snapshot},
    watch::{RefKey, Watches},
};
use crate::{generator_trees, rendering::Renderer};

/// The start of a wait for receivers.
#[derive(Clone, Debug)]
pub(super) struct WaitStart {
    /// The time at which this leader found the newest removal.
    pub(super) found: Instant,
    /// The wait of an earlier leader; see [`Awaited::stored_in`].
    pub(super) stored: Option<Awaited>,
    /// The Applications that the same change has broken.
    pub(super) broken: BTreeSet<ObjectKey>,
}

/// The receivers that the waits of one search still had, by the start of the wait. The next search continues from them.
pub(super) type SearchMemory = BTreeMap<Instant, Unsettled>;

/// A search in one snapshot of the state. It remembers its results, because many removals share a time and a cluster.
pub(super) struct ReceiverSearch<'a> {
    state: &'a State,
    applications: Arc<Applications>,
    pub(super) kinds: DataKinds,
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
    previous: SearchMemory,
    pub(super) memory: SearchMemory,
    /// The receivers with an outdated remote input. No poll plans them, so pass them to [`Planner::plan_again`].
    pub(super) outdated: Vec<NamespacedName>,
}

impl<'a> ReceiverSearch<'a> {
    pub(super) fn new(
        planner: &'a mut Planner,
        state: &'a State,
        repositories: &'a Repositories,
        previous: SearchMemory,
    ) -> Self {
        let read = |state: &State| repositories.applications(state);
        let (applications, _) = planner.cluster_cache.applications(state, repositories.version, read);
        let Planner { sources, renderer, tracker, sets, watches, .. } = planner;
        let (unplanned, dropped, found, outdated) = (None, None, BTreeMap::new(), Vec::new());
        Self {
            state,
            applications,
            kinds: windlass_decide::agents::rules::data_kinds(state),
            repositories,
            sources,
            renderer,
            tracker,
            sets,
            watches,
            unplanned,
            dropped,
            found,
            previous,
            memory: SearchMemory::new(),
            outdated,
        }
    }

    /// Returns the event that the data of `previous_owners` waits for. The owners in `bare` have no data. All are deleted,
    /// except the Application in `pruning`, whose data may also be in the namespace beside it. Only polls that started at or after `found` count.
    pub(super) async fn awaited(
        &mut self,
        previous_owners: &BTreeSet<ObjectKey>,
        bare: &BTreeSet<ObjectKey>,
        pruning: Option<(&NamespacedName, &str)>,
        start: &WaitStart,
    ) -> Option<Awaited> {
        let found = start.found;
        let (state, earlier_namespace) = (self.state, pruning.map_or("", |(_, namespace)| namespace));
        let stays = |previous_owner: &ObjectKey| pruning.is_some_and(|(name, _)| *name == previous_owner.name);
        let places = |previous_owner: &ObjectKey| {
            let contents = if bare.contains(previous_owner) { Contents::Objects } else { Contents::Data };
            let is_deleted = !stays(previous_owner);
            let all = places_of(state, previous_owner, contents, earlier_namespace);
            all.into_iter().map(move |place| Place { is_deleted, changed_with: start.broken.clone(), ..place })
        };
        let awaited = self.awaited_in(previous_owners.iter().flat_map(places).collect(), previous_owners, start).await;
        let has_receivers = self.found.iter().any(|((_, since), all)| *since == found && !all.is_empty());
        if !has_receivers || awaited.as_ref().is_some_and(|it| *it != Awaited::Others) {
            return awaited;
        }
        // The destination namespaces usually decide, so the status reports are read only now.
        let mut exact = BTreeSet::new();
        for previous_owner in previous_owners {
            for place in places(previous_owner).filter(Place::has_data) {
                let mut place =
                    Place { resources: self.reported_data(&previous_owner.name, stays(previous_owner)).await, ..place };
                place.find_related_owners(state);
                exact.insert(place);
            }
        }
        self.awaited_in(exact, previous_owners, start).await.into_iter().chain(awaited).min()
    }

    /// Returns the event that `resources` without data wait for, which an Application has removed at `found`. The same change
    /// has given `parents` a new target. `resources` is `None` if an earlier leader found the removal.
    pub(super) async fn unevaluated(
        &mut self,
        name: &NamespacedName,
        resources: Option<&BTreeSet<ResourceKey>>,
        mut parents: BTreeSet<ObjectKey>,
        found: Instant,
    ) -> Option<Awaited> {
        if resources.is_none() {
            let all = self.state.assignments_of(app_of_apps::CLUSTER);
            parents.extend(all.map(|(parent, _)| ObjectKey::application(parent)));
        }
        let applications = Arc::clone(&self.applications);
        let own = ObjectKey::application(name);
        let mut awaited = None;
        for place in places_of(self.state, &own, Contents::Stateless, "") {
            let place = Place { resources: resources.cloned(), changed_with: parents.clone(), ..place };
            for reach in [Reach::AnyCluster, Reach::Cluster(place.cluster.clone())] {
                let others = self.receivers(reach, found).await.iter().filter(|it| it.key != own);
                awaited =
                    others.filter_map(|it| it.awaited_in(&applications, &place, Duration::ZERO)).chain(awaited).min();
            }
        }
        awaited
    }

    async fn awaited_in(
        &mut self,
        places: BTreeSet<Place>,
        previous_owners: &BTreeSet<ObjectKey>,
        start: &WaitStart,
    ) -> Option<Awaited> {
        let found = start.found;
        let stored = start.stored.as_ref().and_then(Awaited::receiver);
        let (applications, waited) = (Arc::clone(&self.applications), found.elapsed());
        // A parent can move the data of one child to another.
        let may_receive =
            |it: &&Receiver| matches!(it.delay, Delay::UnsyncedBy(_)) || !previous_owners.contains(&it.key);
        let mut awaited = None;
        for place in places {
            for reach in [Reach::AnyCluster, Reach::Cluster(place.cluster.clone())] {
                let receivers = self.receivers(reach, found).await.iter().filter(may_receive);
                let event = |it: &Receiver| {
                    let is_continued =
                        stored == Some(&it.key) && place.has_data() && it.delay != Delay::EvaluatingLaterChange;
                    if is_continued { Some(it.event()) } else { it.awaited_in(&applications, &place, waited) }
                };
                awaited = receivers.filter_map(event).chain(awaited).min();
            }
        }
        awaited
    }

    /// Returns the resources with data in an Application's last status report, or `None` if that cannot be read. If the
    /// Application `stays`, those of its target are left out.
    pub(super) async fn reported_data(&self, name: &NamespacedName, stays: bool) -> Option<BTreeSet<ResourceKey>> {
        let digest = self.state.on_agent(name).and_then(|known| known.receipt.as_ref()?.detail);
        let Some(digest) = digest else { return Some(BTreeSet::new()) };
        let detail = self.renderer.reported_detail(digest).await?;
        let target =
            self.state.assignment(name).filter(|_| stays).and_then(|known| Some(known.target.as_ref()?.digest));
        let indexes = self.renderer.indexes(target.into_iter().collect()).await?;
        let kept: BTreeSet<&ResourceKey> = indexes.iter().flat_map(|index| index.iter().map(|it| &it.key)).collect();
        // A manifest without a namespace is cluster-scoped or in a destination namespace, which counts anyway.
        let is_kept = |key: &ResourceKey| {
            kept.contains(key) || kept.contains(&ResourceKey { namespace: String::new(), ..key.clone() })
        };
        // After a new destination namespace, the old resources still match such a manifest.
        let leaving = detail.resources.iter().filter(|line| line.requires_pruning || !is_kept(&line.key()));
        Some(leaving.map(ResourceStatus::key).filter(|key| self.kinds.may_own(key)).collect())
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
                for (parent, known) in state.assignments_of(app_of_apps::CLUSTER) {
                    let Some(target) = &known.target else { continue };
                    found.extend(children(self.renderer, (state, &self.applications), parent, target.digest).await);
                }
                for (set, record) in state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting) {
                    found.extend(self.set(set, record, since).await);
                }
            }
            let (state, renders) = (self.state, &self.tracker.renders);
            let dropped = self.dropped.get_or_insert_with(|| with_descendants(state, renders.abandoned(state)));
            found.retain(|it| matches!(it.delay, Delay::UnsyncedBy(_)) || !dropped.contains(&it.key));
            self.memory.entry(since).or_default().record(self.previous.get(&since), state, &key.0, &mut found);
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
        let spec = record.spec().unwrap_or_default();
        let mut claim = Claim::of_spec(project_of(&spec), &spec);
        read.into_iter().for_each(|(origin, _)| claim.add_readable(&origin.url));
        for remote in tracker.remotes(name) {
            if let RemoteInput::Reference((origin, _), _) = remote {
                claim.add_repository(&origin.url);
            }
        }
        claim.add_owners(state, record);
        if *reach == Reach::AnyCluster {
            claim.extend_to_children(state, project_of(&spec));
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
    async fn set(&mut self, key: &ObjectKey, record: &ObjectRecord, since: Instant) -> Option<Receiver> {
        let (value, cache) = (record.value(), self.sets.get(key));
        let reader = self.repositories.reader_for_set(self.sources, self.state, &value);
        let template = json::at(&value, &["spec", "template", "spec"]).unwrap_or(&Value::Null);
        let project = project_of(template);
        let mut claim = Claim::of_spec(project, template);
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
        claim.add_owners(self.state, record);
        Some(creator(key.clone(), first_delay(delays)?, claim))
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

/// Returns the children that a parent has yet to create or change for `target`.
pub(super) async fn children(
    renderer: &Renderer,
    (state, applications): (&State, &Applications),
    parent: &NamespacedName,
    target: Digest,
) -> Vec<Receiver> {
    let applied = state.assignment(parent).and_then(|known| known.receipt.as_ref()?.applied);
    if applied == Some(target) {
        return Vec::new();
    }
    let Ok(target) = renderer.manifests(&target).await else {
        let key = ObjectKey::application(parent);
        let spec = state.object(&key).and_then(|record| record.spec()).unwrap_or_default();
        let mut claim = Claim::of_spec(project_of(&spec), &spec);
        claim.extend_to_children(state, project_of(&spec));
        return vec![creator(key, Delay::Stopped, claim)];
    };
    let applied = match applied {
        Some(applied) => renderer.manifests(&applied).await.unwrap_or_default(),
        None => Vec::new(),
    };
    unsynced_children(state, applications, parent, &applied, &target)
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

/// Returns a receiver that may create Applications.
const fn creator(key: ObjectKey, delay: Delay, claim: Claim) -> Receiver {
    Receiver { key, delay, reach: Reach::AnyCluster, claim }
}

/// Returns each cluster of an Application, paired with each of its repositories and namespaces.
pub(super) fn places_of(
    state: &State,
    previous_owner: &ObjectKey,
    contents: Contents,
    earlier_namespace: &str,
) -> Vec<Place> {
    let Some(record) = state.object(previous_owner).filter(|_| previous_owner.kind == Kind::Application) else {
        return Vec::new();
    };
    let mut places = Vec::new();
    let is_preview = previews::is_preview(state, record);
    // A parent can have objects in the hub and resources in a cluster.
    for known in
        state.assignment(&previous_owner.name).map(Arc::as_ref).into_iter().chain(state.on_agent(&previous_owner.name))
    {
        let is_in_hub = known.cluster == app_of_apps::CLUSTER;
        let namespace = if is_in_hub { "" } else { known.namespace.as_str() };
        places.extend(record.repository_identities().iter().map(|repository| Place {
            cluster: known.cluster.clone(),
            repository: repository.clone(),
            namespace: namespace.to_owned(),
            project: project_or_default(record.project()).to_owned(),
            contents: if is_in_hub && contents == Contents::Data { Contents::Objects } else { contents },
            resources: Some(BTreeSet::new()),
            is_preview,
            ..Place::default()
        }));
    }
    let moved = places.iter().filter(|place| !place.namespace.is_empty() && !earlier_namespace.is_empty());
    let moved: Vec<Place> = moved.map(|it| Place { namespace: earlier_namespace.to_owned(), ..it.clone() }).collect();
    places.extend(moved);
    places
}
