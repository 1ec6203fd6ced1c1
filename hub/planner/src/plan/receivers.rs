//! Finds the Applications and ApplicationSets whose newest manifests are unknown, and the event that a removal must wait for.

mod evaluations;
pub(crate) mod standing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use windlass_decide::planner::{
    Applications, previews,
    receivers::{Awaited, Claim, Contents, Delay, Place, Reach, Receiver, Unsettled, stored, unsynced_children},
};
use windlass_hub_core::{ObjectKey, State, app_of_apps};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    application::project_or_default,
    data_kinds::DataKinds,
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::Kind,
    status::ResourceStatus,
};

use self::evaluations::Evaluations;
use super::{
    Planner,
    data_moves::{have_data, removed_children, with_descendants},
};
use crate::rendering::Renderer;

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

/// The results of a search. Many removals share a time and a cluster.
#[derive(Default)]
struct SearchCache {
    /// The Applications whose spec is not planned or is refused. Their assignment may be missing or name another cluster.
    unplanned: Option<BTreeMap<Reach, Vec<NamespacedName>>>,
    /// The objects that their owner has dropped. They receive nothing, and often fail because their source is gone too.
    dropped: Option<BTreeSet<ObjectKey>>,
    found: BTreeMap<(Reach, Instant), Vec<Receiver>>,
}

/// A search in one snapshot of the state.
pub(super) struct ReceiverSearch<'a> {
    state: &'a State,
    applications: Arc<Applications>,
    pub(super) kinds: DataKinds,
    renderer: &'a Renderer,
    /// `None` in a forecast, which finds only the receivers that the state shows.
    evaluations: Option<Evaluations<'a>>,
    cache: SearchCache,
    previous: SearchMemory,
    memory: SearchMemory,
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
        let search = Self::in_state(state, Arc::clone(&applications), renderer);
        let outdated = Vec::new();
        let evaluations =
            Evaluations { state, applications, repositories, sources, renderer, tracker, sets, watches, outdated };
        Self { evaluations: Some(evaluations), previous, ..search }
    }

    fn in_state(state: &'a State, applications: Arc<Applications>, renderer: &'a Renderer) -> Self {
        let (cache, previous, memory) = Default::default();
        let kinds = windlass_decide::agents::rules::data_kinds(state);
        Self { state, applications, kinds, renderer, evaluations: None, cache, previous, memory }
    }

    /// Returns the memory for the next search, and the Applications to pass to [`Planner::plan_again`].
    pub(super) fn finish(self) -> (SearchMemory, Vec<NamespacedName>) {
        (self.memory, self.evaluations.map(|it| it.outdated).unwrap_or_default())
    }

    /// Returns the event that an Application waits for before it prunes data, which may be in `earlier_namespace`.
    pub(super) async fn awaited_by_prune(
        &mut self,
        name: &NamespacedName,
        earlier_namespace: &str,
        start: &WaitStart,
    ) -> Option<Awaited> {
        let (state, renderer) = (self.state, self.renderer);
        let mut previous_owners = with_descendants(state, removed_children(renderer, state, name).await);
        let has_data = have_data(renderer, state, &previous_owners).await;
        let bare = if has_data { BTreeSet::new() } else { previous_owners.clone() };
        previous_owners.insert(ObjectKey::application(name));
        self.awaited(&previous_owners, &bare, Some((name, earlier_namespace)), start).await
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
        let has_receivers = self.cache.found.iter().any(|((_, since), all)| *since == found && !all.is_empty());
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
        if !self.cache.found.contains_key(&key) {
            let mut found = Vec::new();
            for name in self.applications_with(&key.0) {
                found.extend(match &mut self.evaluations {
                    Some(evaluations) => evaluations.application(&name, &key.0, since).await,
                    None => stored::application((self.state, &self.applications), &name, &key.0),
                });
            }
            if key.0 == Reach::AnyCluster {
                let state = self.state;
                for (parent, known) in state.assignments_of(app_of_apps::CLUSTER) {
                    let Some(target) = &known.target else { continue };
                    found.extend(children(self.renderer, (state, &self.applications), parent, target.digest).await);
                }
                for (set, record) in state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting) {
                    found.extend(match &mut self.evaluations {
                        Some(evaluations) => evaluations.set(set, record, since).await,
                        None => stored::set(state, set, record),
                    });
                }
            }
            let (state, renders) = (self.state, self.evaluations.as_ref().map(|it| &it.tracker.renders));
            let abandoned = || renders.map_or_else(|| stored::dropped(state), |renders| renders.abandoned(state));
            let dropped = self.cache.dropped.get_or_insert_with(|| with_descendants(state, abandoned()));
            found.retain(|it| matches!(it.delay, Delay::UnsyncedBy(_)) || !dropped.contains(&it.key));
            self.memory.entry(since).or_default().record(self.previous.get(&since), state, &key.0, &mut found);
            self.cache.found.insert(key.clone(), found);
        }
        self.cache.found.get(&key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the Applications that have this reach, or may be about to.
    fn applications_with(&mut self, reach: &Reach) -> BTreeSet<NamespacedName> {
        let (state, applications) = (self.state, &self.applications);
        let tracker = self.evaluations.as_ref().map(|it| it.tracker);
        let unplanned = self.cache.unplanned.get_or_insert_with(|| {
            let mut unplanned: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, record) in state.objects(Kind::Application, None) {
                let is_planned = match tracker {
                    Some(tracker) => tracker.planned_sources(&key.name, record).is_some(),
                    None => !record.status_flags().has_invalid_spec,
                };
                if !is_planned || state.assignment(&key.name).is_none() {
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
        let claim = state.object(&key).map(|record| Claim::of_application(state, record, &Reach::AnyCluster));
        return vec![Receiver::creator(key, Delay::Stopped, claim.unwrap_or_default())];
    };
    let applied = match applied {
        Some(applied) => renderer.manifests(&applied).await.unwrap_or_default(),
        None => Vec::new(),
    };
    unsynced_children(state, applications, parent, &applied, &target)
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
