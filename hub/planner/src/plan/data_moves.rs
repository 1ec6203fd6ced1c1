//! Postpones the pruning of data that a change may have moved to another Application.
//!
//! Invariant: a target that removes a resource with data is committed together with the condition `PrunePending`. The
//! condition stays until every other Application of that cluster and repository has a committed result from a successful
//! poll that started after the removal was found. It does not matter why an Application is late: its URL may have
//! another poller, its poll may fail, or its plugin may still run. If a parent or an ApplicationSet removes
//! Applications, their deletion waits in the same way.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use windlass_decide::planner::Applications;
use windlass_engine::neighbours::may_hold_data;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped, command::TargetChange};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    ids::{Digest, NamespacedName},
    repository_url::RepositoryUrl,
    resource::Kind,
    status::{Condition, conditions},
};

use super::{Planner, tracked_refs::snapshot};
use crate::rendering::Renderer;

/// The postponed pruning of one Application.
#[derive(Debug)]
pub(super) struct PendingPrune {
    uid: String,
    /// The time at which the removal was found.
    since: Instant,
    /// The Application's newest rendered bundle. Planning it again does not restart the wait.
    bundle: Option<Digest>,
    /// An Application that is not evaluated yet, or `None` once the wait has ended.
    awaited: Option<NamespacedName>,
}

/// The search for Applications that are not evaluated yet, with its results for one snapshot of the state.
pub(super) struct MoveSearch<'a> {
    state: &'a State,
    applications: &'a Applications,
    repositories: &'a Repositories,
    /// All removals that this search is used for share this time, and therefore one poll.
    started_at: Instant,
    /// The Applications whose spec is not planned, by the UID of their destination. Their assignment may be missing or
    /// name another cluster.
    unplanned: Option<BTreeMap<Option<String>, Vec<NamespacedName>>>,
    /// The late Applications, by cluster, repository and time of the removal.
    late: BTreeMap<(String, String, Instant), BTreeSet<NamespacedName>>,
}

impl<'a> MoveSearch<'a> {
    pub(super) fn new(state: &'a State, applications: &'a Applications, repositories: &'a Repositories) -> Self {
        Self { state, applications, repositories, started_at: Instant::now(), unplanned: None, late: BTreeMap::new() }
    }
}

/// Returns whether the bundle `old` has a resource that may contain data, and `new` lacks it. Returns true if in doubt.
pub(super) async fn removes_data(renderer: &Renderer, old: Option<Digest>, new: Digest) -> bool {
    let Some(old) = old.filter(|old| *old != new) else { return false };
    let indexes = renderer.indexes(vec![old, new]).await;
    let Some([old, new]) = indexes.as_deref() else { return true };
    let kept: BTreeSet<_> = new.iter().map(|resource| &resource.key).filter(|key| may_hold_data(key)).collect();
    old.iter().any(|resource| may_hold_data(&resource.key) && !kept.contains(&resource.key))
}

/// Returns each cluster of an Application, paired with each of its repositories.
fn places_of(state: &State, name: &NamespacedName, record: &ObjectRecord) -> BTreeSet<(String, String)> {
    // A parent can have objects in the hub and resources in a cluster.
    let assigned = state.assignment(name).map(|known| &known.cluster);
    let mut places = BTreeSet::new();
    for cluster in assigned.into_iter().chain(state.on_agent(name).map(|known| &known.cluster)) {
        places.extend(record.repository_identities().iter().map(|repository| (cluster.clone(), repository.clone())));
    }
    places
}

/// Returns the Applications that a parent deletes by syncing `bundle`, including those of removed ApplicationSets and
/// parents. Uses the parent's target if `bundle` is `None`.
async fn removed_applications(
    renderer: &Renderer,
    state: &State,
    parent: &NamespacedName,
    bundle: Option<Digest>,
) -> BTreeSet<NamespacedName> {
    let mut open = children_of(state, parent);
    if open.is_empty() {
        return BTreeSet::new();
    }
    let bundle = bundle.or_else(|| Some(state.assignment(parent)?.target.as_ref()?.digest));
    let indexes = renderer.indexes(bundle.into_iter().collect()).await.unwrap_or_default();
    let Some(index) = indexes.first() else { return BTreeSet::new() };
    let kept: BTreeSet<_> =
        index.iter().map(|it| (it.key.kind.as_str(), it.key.namespace.as_str(), it.key.name.as_str())).collect();
    let destination = state.assignment(parent).map_or("", |known| known.namespace.as_str());
    open.retain(|key| {
        let (kind, namespace, name) = (key.kind.info().name, key.name.namespace.as_str(), key.name.name.as_str());
        let is_kept =
            kept.contains(&(kind, namespace, name)) || (namespace == destination && kept.contains(&(kind, "", name)));
        !is_kept
    });
    let mut removed = BTreeSet::new();
    while let Some(key) = open.pop() {
        let Some(record) = state.object(&key) else { continue };
        if key.kind == Kind::ApplicationSet {
            open.extend(state.applications_owned_by(&record.uid, &key.name.namespace).map(|(owned, _)| owned.clone()));
        } else if removed.insert(key.name.clone()) {
            open.extend(children_of(state, &key.name));
        }
    }
    removed
}

/// Returns the Applications and ApplicationSets that an Application manages.
fn children_of(state: &State, parent: &NamespacedName) -> Vec<ObjectKey> {
    if state.assignment(parent).is_none_or(|known| known.cluster != app_of_apps::CLUSTER) {
        return Vec::new();
    }
    let objects = state.objects(Kind::Application, None).chain(state.objects(Kind::ApplicationSet, None));
    let children = objects.filter(|(_, child)| child.parent(state.control_namespace()) == Some(parent));
    children.map(|(key, _)| key.clone()).collect()
}

impl Planner {
    /// Adds the condition `PrunePending` to a change while the Application must wait. Every change needs this call,
    /// because a change replaces all conditions.
    pub(super) async fn postpone_data_pruning(
        &mut self,
        search: &mut MoveSearch<'_>,
        record: &ObjectRecord,
        change: &mut TargetChange,
        removes_data: bool,
    ) {
        let (name, bundle) = (&change.application, change.target.as_ref().map(|target| target.digest));
        let is_new = match self.pending_prunes.get(name).filter(|known| known.uid == record.uid) {
            Some(known) => removes_data && known.bundle != bundle,
            // An earlier leader may have set the condition.
            None => removes_data || record.status_flags().has_pending_prune,
        };
        if is_new {
            let since = search.started_at;
            let awaited = self.awaited_application(search, (name, record), bundle, since).await;
            self.pending_prunes.insert(name.clone(), PendingPrune { uid: record.uid.clone(), since, bundle, awaited });
        }
        let Some(pending) = self.pending_prunes.get_mut(name).filter(|known| known.uid == record.uid) else { return };
        pending.bundle = bundle.or(pending.bundle);
        if let Some(awaited) = &pending.awaited {
            let message = format!(
                "Resources that may contain data are not pruned until the hub has evaluated the newest commit for \
                 Application {awaited}, to which they may have moved"
            );
            change.conditions.push(Condition::new(conditions::PRUNE_PENDING, message));
        }
    }

    /// Makes the next pass plan the Applications whose condition `PrunePending` is outdated.
    pub(super) async fn review_pending_prunes(&mut self, repositories: &Repositories) {
        if self.pending_prunes.is_empty() {
            return;
        }
        let state = self.replica.state();
        let read = |state: &State| repositories.applications(state);
        let (applications, _) = self.cluster_cache.applications(&state, repositories.version, read);
        let mut search = MoveSearch::new(&state, &applications, repositories);
        let mut outdated = Vec::new();
        for (name, mut pending) in std::mem::take(&mut self.pending_prunes) {
            let record = state.object(&ObjectKey::application(&name));
            let Some(record) = record.filter(|record| record.uid == pending.uid && !record.deleting) else { continue };
            if pending.awaited.is_some() {
                let awaited =
                    self.awaited_application(&mut search, (&name, record), pending.bundle, pending.since).await;
                if awaited != pending.awaited {
                    pending.awaited = awaited;
                    outdated.push(name.clone());
                }
            }
            let target = state.assignment(&name).and_then(|known| Some(known.target.as_ref()?.digest));
            if pending.awaited.is_some() || record.status_flags().has_pending_prune || target != pending.bundle {
                self.pending_prunes.insert(name, pending);
            }
        }
        if !outdated.is_empty() {
            self.tracker.retry(outdated);
            self.watches.schedule_pass();
        }
    }

    /// Returns another Application of the same cluster and repository that has not been evaluated after `since`. `bundle`
    /// is the Application's newest rendered bundle.
    async fn awaited_application(
        &mut self,
        search: &mut MoveSearch<'_>,
        (name, record): (&NamespacedName, &ObjectRecord),
        bundle: Option<Digest>,
        since: Instant,
    ) -> Option<NamespacedName> {
        let state = search.state;
        let mut removed = removed_applications(&self.renderer, state, name, bundle).await;
        let mut places = places_of(state, name, record);
        for child in &removed {
            if let Some(record) = state.object(&ObjectKey::application(child)) {
                places.extend(places_of(state, child, record));
            }
        }
        removed.insert(name.clone());
        self.late_receiver(search, places, &removed, since).await
    }

    /// Returns an Application that the deletion of `removed` by their ApplicationSet must wait for. Only another poller
    /// can be late, because a pass plans generators and Applications at the same commit.
    pub(super) async fn awaited_by_deletion(
        &mut self,
        state: &State,
        repositories: &Repositories,
        removed: &BTreeSet<NamespacedName>,
        since: Instant,
    ) -> Option<NamespacedName> {
        let records = removed.iter().filter_map(|name| Some((name, state.object(&ObjectKey::application(name))?)));
        let mut places: BTreeSet<_> = records.flat_map(|(name, record)| places_of(state, name, record)).collect();
        let mut shared: BTreeSet<String> = places.iter().map(|(_, repository)| repository.clone()).collect();
        shared.retain(|repository| self.watches.has_several_origins(repository));
        places.retain(|(_, repository)| shared.contains(repository));
        if places.is_empty() {
            return None;
        }
        let read = |state: &State| repositories.applications(state);
        let (applications, _) = self.cluster_cache.applications(state, repositories.version, read);
        self.late_receiver(&mut MoveSearch::new(state, &applications, repositories), places, removed, since).await
    }

    /// Returns a late Application in one of these clusters and repositories that may receive resources from `givers`.
    async fn late_receiver(
        &mut self,
        search: &mut MoveSearch<'_>,
        places: BTreeSet<(String, String)>,
        givers: &BTreeSet<NamespacedName>,
        since: Instant,
    ) -> Option<NamespacedName> {
        let may_receive = |other: &&NamespacedName| !givers.contains(*other);
        let mut awaited = None;
        for (cluster, repository) in places {
            let key = (cluster, repository, since);
            if !search.late.contains_key(&key) {
                let late = self.late_applications(search, &key.0, &key.1, since).await;
                search.late.insert(key.clone(), late);
            }
            awaited = awaited.or_else(|| search.late.get(&key)?.iter().find(may_receive).cloned());
        }
        awaited
    }

    /// Returns the Applications of a cluster that read `repository` and have not been evaluated after `since`. Triggers
    /// the polls that they need.
    async fn late_applications(
        &mut self,
        search: &mut MoveSearch<'_>,
        cluster: &str,
        repository: &str,
        since: Instant,
    ) -> BTreeSet<NamespacedName> {
        let mut late = BTreeSet::new();
        for name in self.applications_of(search, cluster) {
            let record = search.state.object(&ObjectKey::application(&name));
            // The agent's rules cover a skipped Application, which is never evaluated.
            let Some(record) = record.filter(|record| !record.deleting && !is_skipped(record)) else { continue };
            let Some(sources) = self.tracker.planned_sources(&name, record) else {
                late.extend(record.repository_identities().iter().any(|own| own == repository).then_some(name));
                continue;
            };
            let is_shared = |url: &str| RepositoryUrl::new(url).identity() == repository;
            let shared: Vec<_> = sources.filter(|((origin, _), _)| origin.is_git() && is_shared(&origin.url)).collect();
            for ((origin, reference), planned) in shared {
                let polled = self.watches.read_since(&search.repositories.at(origin), reference, since).await;
                if polled.is_none_or(|polled| polled.error.is_some() || snapshot(&polled) != *planned) {
                    late.insert(name.clone());
                }
            }
        }
        late
    }

    /// Returns the Applications that are assigned to a cluster, or may be about to be.
    fn applications_of(&self, search: &mut MoveSearch<'_>, cluster: &str) -> BTreeSet<NamespacedName> {
        let (state, applications) = (search.state, search.applications);
        let unplanned = search.unplanned.get_or_insert_with(|| {
            let mut unplanned: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, record) in state.objects(Kind::Application, None) {
                let is_unplanned = self.tracker.planned_sources(&key.name, record).is_none();
                if is_unplanned && !applications.stays_paused(state, &key.name, record) {
                    unplanned.entry(applications.cluster_of(record)).or_default().push(key.name.clone());
                }
            }
            unplanned
        });
        // A parent's destination need not be a registered Cluster.
        let destination = (cluster != app_of_apps::CLUSTER).then(|| cluster.to_owned());
        let arriving = unplanned.get(&destination).into_iter().flatten();
        state.assignments_of(cluster).map(|(name, _)| name).chain(arriving).cloned().collect()
    }
}
