//! Computes the stored dependency records of a cluster. In state version 7, `State::apply` calls this, so the result for
//! that version must not change.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use windlass_formats::json;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{ApplicationSpec, Kind, parse},
    sources,
};
use windlass_protocol::{
    dependencies::{LogPosition, TargetPeriod, satisfies},
    message::{BundleRef, Cascade},
};

use super::{
    ClusterDependencies, DependencyRecord,
    graph::{self, ClusterApplication, DependencyProblem},
    parents::{self, ParentWaves},
    released,
    source_reference::SourceReference,
};
use crate::{
    app_of_apps,
    applications::parameters,
    feature::Feature,
    names::cluster_aliases,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
};

/// The number of bundles that are remembered for each dependant and each dependency. The released one is always among them.
const BUNDLES_MAX: usize = 12;

/// The Applications without an assignment, by the cluster name or URL in their destination.
pub(crate) type Unassigned<'a> = BTreeMap<String, Vec<(&'a NamespacedName, &'a ObjectRecord)>>;

pub(crate) fn unassigned(state: &State) -> Unassigned<'_> {
    let mut found = Unassigned::new();
    let applications = state.objects(Kind::Application, None);
    for (key, object) in applications.filter(|(key, it)| !it.deleting && state.assignment(&key.name).is_none()) {
        let value = object.value();
        let [name, server] = ["name", "server"].map(|field| json::text(&value, &["spec", "destination", field]));
        found.entry(if name.is_empty() { server } else { name }.to_owned()).or_default().push((&key.name, object));
    }
    found
}

/// Returns the clusters whose records contain one of these Applications although it is not assigned to them.
pub(crate) fn clusters_with_departures(state: &State, changed: &BTreeSet<NamespacedName>) -> Vec<String> {
    // An Application that had no assignment before this envelope has no status report now.
    if changed.iter().all(|name| state.assignment(name).is_some_and(|it| it.receipt.is_some())) {
        return Vec::new();
    }
    let is_affected = |records: &ClusterDependencies| {
        records.iter().any(|(name, it)| {
            (it.is_unassigned || !it.deleted_after.is_empty()) && {
                changed.contains(name) || it.deleted_after.iter().any(|dependant| changed.contains(dependant))
            }
        })
    };
    state.dependencies.iter().filter(|(_, records)| is_affected(records)).map(|(uid, _)| uid.clone()).collect()
}

/// Returns the clusters on which a bundle waits for its dependencies to be rendered.
pub(crate) fn clusters_awaiting_renders(state: &State) -> impl Iterator<Item = &String> {
    let waiting = state.dependencies.iter().filter(|(_, records)| records.values().any(|it| !it.unrendered.is_empty()));
    waiting.map(|(uid, _)| uid)
}

/// Returns the dependants whose status changes with the records, or because a dependency is among `changed`.
pub(crate) fn outdated_statuses(
    state: &State,
    (old, new): (&ClusterDependencies, &ClusterDependencies),
    changed: &BTreeSet<NamespacedName>,
) -> Vec<NamespacedName> {
    let is_outdated = |name: &&NamespacedName| {
        let [before, after] = [old, new].map(|records| records.get(*name).and_then(|record| record.shown()));
        let is_waiting = super::Dependant::of(state, name).is_some_and(|dependant| {
            dependant.has_unstarted_release() && dependant.requires().iter().any(|it| changed.contains(it))
        });
        state.assignment(name).is_some() && (is_waiting || before != after)
    };
    old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))).filter(is_outdated).cloned().collect()
}

/// Returns the records of a cluster at the position `now`.
pub(crate) fn records<'a, 'u>(
    state: &'a State,
    cluster: &'a str,
    old: &ClusterDependencies,
    (waves, now): (&ParentWaves, LogPosition),
    unassigned: impl FnOnce() -> &'u Unassigned<'a>,
) -> ClusterDependencies
where
    'a: 'u,
{
    let mut objects = deployed(state, cluster);
    let deployed: BTreeSet<&NamespacedName> = objects.keys().copied().collect();
    // On a new cluster, a dependant can be rendered before its dependencies.
    let is_deployed = |name: &NamespacedName| deployed.contains(name);
    if objects.iter().any(|(name, object)| graph::may_refer_to_others(&describe(name, object), is_deployed)) {
        let (unassigned, names) = (unassigned(), cluster_aliases(state, cluster));
        let projects: BTreeSet<&str> = objects.values().map(|object| object.project()).collect();
        let mut is_allowed = BTreeMap::new();
        // Any project can name the cluster, and would then use up the share of those that deploy there.
        let is_relevant = |(_, object): &(&NamespacedName, &'a ObjectRecord)| {
            let project = object.project();
            let allows_any = || projects.iter().any(|dependant| allows(state, project, dependant));
            !state.has(Feature::LeaderDependencies)
                || projects.contains(project)
                || (!object.status_flags().has_invalid_spec && *is_allowed.entry(project).or_insert_with(allows_any))
        };
        objects.extend(names.iter().filter_map(|name| unassigned.get(name)).flatten().copied().filter(is_relevant));
    }
    let described: Vec<_> = objects.iter().map(|(name, object)| describe(name, object)).collect();
    let resolved = released::resolve(state, &described, |dependency, dependant| allows(state, dependency, dependant));
    let required: BTreeSet<NamespacedName> = resolved.values().flat_map(|it| it.requires.clone()).collect();
    let mut records = ClusterDependencies::new();
    for (name, resolved) in resolved {
        let Some(object) = objects.get(&name) else { continue };
        let known =
            old.get(&name).filter(|known| known.uid == object.uid).map(Arc::as_ref).cloned().unwrap_or_default();
        let has_new_dependency = resolved.requires.iter().any(|it| !known.requires.contains(it));
        let is_hidden = resolved.problems.iter().any(DependencyProblem::hides_dependencies);
        let is_revoked = |dependency: &NamespacedName| {
            let theirs = objects.get(dependency).map(|it| it.project()).filter(|it| *it != object.project());
            state.has(Feature::LeaderDependencies) && theirs.is_some_and(|it| !allows(state, it, object.project()))
        };
        let earlier = known.requires.iter().chain(&known.retained);
        let retained = earlier.filter(|it| is_hidden && !is_revoked(it)).cloned().collect();
        let mut record = DependencyRecord {
            retained,
            uid: object.uid.clone(),
            is_unassigned: !deployed.contains(&name),
            requires: resolved.requires,
            problems: resolved.problems,
            deleted_after: resolved.deleted_after,
            ..known
        };
        if let Some(assignment) = state.assignment(&name).filter(|it| it.cluster == cluster) {
            record.note_target(assignment, required.contains(&name), now);
            record.note_bundles(assignment, has_new_dependency);
        }
        records.insert(name, Arc::new(record));
    }
    let sources = SourcesCache::default();
    let positioned: Vec<_> = records
        .keys()
        .filter_map(|name| {
            Some((name.clone(), Arc::new(with_positions(state, &records, name, (waves, &sources), now)?)))
        })
        .collect();
    records.extend(positioned);
    order_retained_deletions(&mut records, &objects);
    records
}

/// Makes deletions wait for the dependants whose annotation is broken, so that a typo cannot cause a loss of data.
fn order_retained_deletions(records: &mut ClusterDependencies, objects: &BTreeMap<&NamespacedName, &ObjectRecord>) {
    let mut edges = Vec::new();
    for (dependant, record) in &*records {
        edges.extend(record.retained.iter().map(|dependency| (dependant.clone(), dependency.clone())));
    }
    for (dependant, dependency) in edges {
        let Some(object) = objects.get(&dependency).filter(|object| object.deleting) else { continue };
        // Two deletions must not wait for each other.
        if !is_deleted_after(records, &dependant, &dependency) {
            let new = || Arc::new(DependencyRecord { uid: object.uid.clone(), ..DependencyRecord::default() });
            Arc::make_mut(records.entry(dependency).or_insert_with(new)).deleted_after.push(dependant);
        }
    }
}

/// Returns whether the deletion of `later` waits for that of `earlier`, directly or through other Applications.
fn is_deleted_after(records: &ClusterDependencies, later: &NamespacedName, earlier: &NamespacedName) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![later]);
    while let Some(name) = pending.pop() {
        if seen.insert(name) {
            pending.extend(records.get(name).into_iter().flat_map(|record| &record.deleted_after));
        }
    }
    seen.contains(earlier)
}

/// Returns the Applications that a cluster runs, or whose resources it is deleting.
pub(super) fn deployed<'a>(state: &'a State, cluster: &'a str) -> BTreeMap<&'a NamespacedName, &'a ObjectRecord> {
    // The agent's share of an app-of-apps is ordered by the hub.
    let is_whole = |name: &NamespacedName| state.assignment(name).is_some_and(|it| it.cluster == cluster);
    let assigned = state.assignments_of(cluster).filter(|(name, _)| is_whole(name)).map(|(name, it)| (name, &it.uid));
    let tombstones = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    let deleted = tombstones.filter(|it| it.cascade != Cascade::Orphan).map(|it| (&it.application, &it.uid));
    let object = |(name, uid): (&'a NamespacedName, &String)| {
        Some((name, &**state.object(&ObjectKey::application(name)).filter(|object| object.uid == *uid)?))
    };
    assigned.chain(deleted).filter_map(object).collect()
}

/// Returns whether the project `dependency` lets the Applications of the project `dependant` depend on its own.
pub fn allows(state: &State, dependency: &str, dependant: &str) -> bool {
    let project = state.object(&ObjectKey::new(Kind::AppProject, state.control_namespace(), dependency));
    project.is_some_and(|project| graph::allows_dependants(&project.value(), dependant))
}

pub fn describe<'a>(name: &'a NamespacedName, object: &'a ObjectRecord) -> ClusterApplication<'a> {
    ClusterApplication {
        name,
        project: object.project(),
        labels: &object.labels,
        depends_on: object.depends_on(),
        is_deleting: object.deleting,
    }
}

fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}

/// Removes the oldest entry other than that of the released bundle, if there are too many.
fn trim<T>(entries: &mut Vec<T>, assignment: &AssignmentRecord, bundle: fn(&T) -> Digest) {
    while entries.len() > BUNDLES_MAX {
        let is_released = |entry: &T| Some(bundle(entry)) == digest(assignment.released.as_ref());
        entries.remove(entries.iter().position(|entry| !is_released(entry)).unwrap_or_default());
    }
}

impl DependencyRecord {
    /// Starts a new period if the target of a dependency has changed.
    pub(super) fn note_target(&mut self, assignment: &AssignmentRecord, is_required: bool, now: LogPosition) {
        let Some(bundle) = digest(assignment.target.as_ref()).filter(|_| is_required) else {
            return self.targets.clear();
        };
        if self.targets.last().is_none_or(|last| last.bundle != bundle) {
            self.targets.last_mut().into_iter().for_each(|last| last.until = Some(now));
            self.targets.push(TargetPeriod { bundle, from: now, until: None });
            trim(&mut self.targets, assignment, |period| period.bundle);
        }
    }

    /// Adds the new bundles of a dependant, which have no position yet.
    pub(super) fn note_bundles(&mut self, assignment: &AssignmentRecord, has_new_dependency: bool) {
        if !self.is_dependant() {
            (self.target, self.positions, self.unrendered) = (None, Vec::new(), Vec::new());
            return;
        }
        let target = digest(assignment.target.as_ref());
        if std::mem::replace(&mut self.target, target) != target {
            self.positions.retain(|(bundle, _)| Some(*bundle) != target);
        }
        for bundle in digest(assignment.released.as_ref()).into_iter().chain(target) {
            if self.positions.iter().all(|(known, _)| *known != bundle) {
                self.positions.push((bundle, None));
            }
        }
        trim(&mut self.positions, assignment, |(bundle, _)| *bundle);
        let applied = assignment.receipt.as_ref().and_then(|receipt| receipt.applied);
        for (_, position) in self.positions.iter_mut().filter(|it| has_new_dependency && Some(it.0) != applied) {
            *position = None;
        }
    }
}

/// Returns a dependant's record with the positions that are known now, or `None` if it needs none.
fn with_positions<'a>(
    state: &'a State,
    records: &ClusterDependencies,
    name: &NamespacedName,
    (waves, sources): (&ParentWaves, &SourcesCache<'a>),
    now: LogPosition,
) -> Option<DependencyRecord> {
    let (known, assignment) = (records.get(name).filter(|it| it.is_dependant())?, state.assignment(name)?);
    let (target, released) = (known.target?, digest(assignment.released.as_ref()));
    // Git has reverted a dependency. If the dependant's target is the same at that commit, it belongs to the revert.
    let is_reverted = known.position_of(target).is_some_and(|position| {
        let mut all = known.requires.iter().filter_map(|it| records.get(it)).map(|it| &it.targets);
        all.any(|targets| targets.last().is_some_and(|last| !satisfies(targets, last.bundle, position)))
    });
    let is_joining = is_joining(state, name, assignment, &known.requires);
    if !is_reverted && !is_joining && known.unrendered.is_empty() && known.positions.iter().all(|it| it.1.is_some()) {
        return None;
    }
    let own = RenderedSources::of(state, name);
    let is_rendered = |dependency: &NamespacedName| {
        let theirs = sources.get(state, dependency).filter(|it| it.is_planned);
        own.as_ref().zip(theirs).is_some_and(|(own, theirs)| {
            let mut above = parents::ancestors(state, dependency).into_iter().filter(|(parent, _)| parent != name);
            own.agrees_with(&theirs)
                && above.all(|(parent, child)| own.agrees_with_parent(state, waves, &parent, &child))
        })
    };
    let mut record = DependencyRecord::clone(known);
    record.unrendered = known.requires.iter().filter(|it| !is_rendered(it)).cloned().collect();
    let is_same_commit = record.unrendered.is_empty() && record.problems.is_empty();
    // A revert counts only once the dependant has been rendered from it too.
    let follows_revert = is_reverted && own.is_some_and(|own| own.is_planned && own.agrees_with_newest(state, known));
    for (bundle, position) in &mut record.positions {
        if is_joining && Some(*bundle) == released {
            *position = Some(LogPosition::ANY);
        } else if is_same_commit && (position.is_none() || (follows_revert && *bundle == target)) {
            *position = Some(now);
        }
    }
    Some(record)
}

/// Returns whether a new cluster gets the dependant from a rollout that has passed its step. It then works with the
/// versions that the rollouts of its dependencies give the cluster, unless one of them still lacks the same commit.
fn is_joining(state: &State, name: &NamespacedName, own: &AssignmentRecord, requires: &[NamespacedName]) -> bool {
    let is_late = state.ledger().track(name).is_some_and(|(_, scope, track)| {
        track.history.len() == 1 && scope.member(track.reached, name).is_some_and(|member| member.is_late)
    });
    let lacks_commit = |dependency: &NamespacedName| {
        let Some((other, target)) = state.assignment(dependency).and_then(|it| Some((it, it.target.as_ref()?))) else {
            return true;
        };
        digest(other.released.as_ref()) != Some(target.digest)
            && own.released.as_ref().is_some_and(|released| released.revision == target.revision)
    };
    is_late && !requires.iter().any(lacks_commit)
}

/// The sources of an Application, and the revisions that the planner has rendered them from.
struct RenderedSources<'a> {
    references: Vec<SourceReference>,
    /// The revision that first produced the target.
    first: &'a str,
    newest: &'a str,
    /// Whether the target belongs to the current spec and the newest revision.
    is_planned: bool,
}

/// The sources of each dependency. Reading them parses the Application, and many dependants can share it.
#[derive(Default)]
struct SourcesCache<'a>(RefCell<BTreeMap<NamespacedName, Option<Rc<RenderedSources<'a>>>>>);

impl<'a> SourcesCache<'a> {
    fn get(&self, state: &'a State, name: &NamespacedName) -> Option<Rc<RenderedSources<'a>>> {
        let read = || RenderedSources::of(state, name).map(Rc::new);
        self.0.borrow_mut().entry(name.clone()).or_insert_with(read).clone()
    }
}

impl<'a> RenderedSources<'a> {
    fn of(state: &'a State, name: &NamespacedName) -> Option<Self> {
        let (assignment, value) = (state.assignment(name)?, state.object(&ObjectKey::application(name))?.value());
        let inputs = state.status_inputs(name, &assignment.uid);
        let spec = parse::<ApplicationSpec>("spec", value.get("spec")?).ok()?.value;
        let parameters = parameters(state, &spec, assignment.cluster == app_of_apps::CLUSTER);
        Some(Self {
            references: sources::of_application(&value)
                .iter()
                .map(|source| SourceReference::of(state, source))
                .collect(),
            first: &assignment.target.as_ref()?.revision,
            newest: inputs.revision().unwrap_or_default(),
            is_planned: !inputs.is_failing()
                && parameters.is_none_or(|it| it == state.requested_parameters(name, assignment)),
        })
    }

    /// Returns whether a dependency was rendered from a commit that produces this Application's target.
    fn agrees_with(&self, dependency: &Self) -> bool {
        self.is_at(self.first, dependency) || self.is_at(self.newest, dependency)
    }

    /// Returns whether an ancestor of a dependency has written `child` as of this Application's commit. One that follows
    /// another reference, or that users sync manually, is not waited for.
    fn agrees_with_parent(
        &self,
        state: &State,
        waves: &ParentWaves,
        parent: &NamespacedName,
        child: &ObjectKey,
    ) -> bool {
        let is_automated = state.assignment(parent).is_some_and(|it| it.policy.automated.is_some());
        let Some(theirs) = RenderedSources::of(state, parent).filter(|_| is_automated) else { return true };
        if self.references.iter().all(|reference| reference.position_in(&theirs.references).is_none()) {
            return true;
        }
        let is_same_commit = sources::split(self.first).iter().any(|it| sources::split(theirs.first).contains(it));
        theirs.is_planned && self.agrees_with(&theirs) && waves.has_written(state, parent, child, is_same_commit)
    }

    fn agrees_with_newest(&self, state: &State, record: &DependencyRecord) -> bool {
        let is_same = |name| RenderedSources::of(state, name).is_some_and(|other| self.is_at(self.newest, &other));
        record.requires.iter().all(is_same)
    }

    /// Returns whether each reference that both Applications follow has the same commit in `revision` and in the newest
    /// revision of `other`.
    fn is_at(&self, revision: &str, other: &RenderedSources<'_>) -> bool {
        let (own, theirs) = (sources::split(revision), sources::split(other.newest));
        self.references.iter().enumerate().all(|(index, reference)| {
            let shared = reference.position_in(&other.references);
            shared.is_none_or(|shared| own.get(index) == theirs.get(shared))
        })
    }
}
