//! The leader's loop for gated rollouts, without its I/O: it evaluates every scope and returns the work to do.

mod dry_run;
mod preview;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
};

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    applications::is_skipped,
    command::{self, Command},
    feature::Feature,
    gating::{PolicyIndex, named_by},
    operations::has_rollback_request,
    state::{ObjectKey, ObjectRecord, Owner, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName, StateRevision},
    manifest::{self, ResourceKey},
    resource::Kind,
    windows::Calendar,
};
use windlass_protocol::message::ResourceRef;
use windlass_rollout::{
    Comparison, Cursor, Decided, JoinRender, JoinRequest, Recipe, Repetition, RolloutId, Scope, ScopeId, Track, decide,
};

pub(crate) use self::preview::Preview;
use super::{
    fleet::{HubFleet, Surroundings},
    holds, objects,
    orders::{Orders, ScopeMembers},
    wanted_removals::WantedRemovals,
};
use crate::{
    planner::{self, Renders},
    windows,
};

/// The maximum number of remembered comparisons of bundles. Beyond that, those that are still needed are made again.
const REPETITIONS_MAX: usize = 500_000;

/// The caches of one leader. Losing them changes no decision.
#[derive(Debug)]
pub struct Controller {
    memory: Memory,
    applications: BTreeMap<NamespacedName, ApplicationEntry>,
    /// The ApplicationSets and projects that `policies` and `applications` were derived from.
    context: Vec<Arc<ObjectRecord>>,
    policies: PolicyIndex,
    /// The revision of the state that `applications` is up to date with.
    read_at: Option<StateRevision>,
    /// The hash of the objects that determine the steps in all scopes, as of `read_at`.
    selection_hash: u64,
    /// The selection hashes of the scopes whose tracks have the current gates. Applying a policy in every pass would be
    /// slow.
    recorded_gates: BTreeSet<u64>,
    /// Whether the last pass found that no policy applies to any Application.
    is_ungated: bool,
}

#[derive(Debug)]
pub(super) struct Memory {
    pub(super) led_since: Millis,
    pub(super) repetitions: BTreeMap<Comparison, Repetition>,
    /// The renders of new Applications, by their UID and the rollout whose recipe was used.
    pub(super) joins: BTreeMap<(String, RolloutId), JoinRender>,
    pub(super) removals: WantedRemovals,
}

/// The values that are parsed from one version of an Application object.
#[derive(Debug)]
pub(super) struct ApplicationEntry {
    pub(super) object: Arc<ObjectRecord>,
    /// The scope whose policy applies to the Application.
    pub(super) owner: Option<ScopeId>,
    pub(super) is_skipped: bool,
    pub(super) has_rollback_request: bool,
    /// The hash of the fields that determine the Application's step.
    pub(super) selection_hash: u64,
}

/// The result of one pass. After doing any of this work, run another pass.
#[derive(Debug, Default)]
pub struct Work {
    /// For each scope, the commands to propose in order. Drop the rest of a list if one is rejected.
    pub commands: Vec<Vec<Command>>,
    /// The comparisons to answer with [`Controller::compared`], or by field with [`Controller::remember`].
    pub comparisons: Vec<Comparison>,
    /// The renders to answer with [`Controller::joined`].
    pub joins: Vec<JoinWork>,
}

/// New Applications that must be rendered from the recipe of one rollout.
#[derive(Clone, Debug)]
pub struct JoinWork {
    pub set: ObjectKey,
    pub rollout: RolloutId,
    pub recipe: Arc<Recipe>,
    /// The UID of each Application.
    pub applications: BTreeMap<NamespacedName, String>,
}

impl Controller {
    /// Creates the controller of a hub that has just become the leader.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let memory = Memory {
            led_since: state.meta().now,
            repetitions: BTreeMap::new(),
            joins: BTreeMap::new(),
            removals: WantedRemovals::default(),
        };
        Self {
            memory,
            applications: BTreeMap::new(),
            context: Vec::new(),
            policies: PolicyIndex::default(),
            read_at: None,
            selection_hash: 0,
            recorded_gates: BTreeSet::new(),
            is_ungated: false,
        }
    }

    /// Returns whether a pass depends on statuses, renders or the time. If not, only a change to the definition of an
    /// object can give it work.
    #[must_use]
    pub fn reads_statuses(&self, state: &State) -> bool {
        !self.is_ungated || state.ledger().scopes().next().is_some() || state.holds().next().is_some()
    }

    /// Evaluates all scopes. `new_uid` supplies random UIDs.
    pub fn pass(
        &mut self,
        state: &State,
        renders: &Renders,
        calendar: &dyn Calendar,
        new_uid: &dyn Fn() -> String,
    ) -> Work {
        let mut work = Work::default();
        if state.has_legacy_rollouts() {
            return work;
        }
        if self.read_at.replace(state.meta().revision) != Some(state.meta().revision) {
            self.read_applications(state);
            self.selection_hash = shared_selection_hash(state, &self.context);
        }
        self.memory.removals.read(state, renders);
        let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
        let (policies, memory) = (&self.policies, &self.memory);
        let deadlocked = &std::cell::OnceCell::new();
        let scopes = self.scopes(state);
        let orders = &Orders::of(state, &scopes);
        let hub = Surroundings { state, renders, policies, calendar, memory, new_uid, has_windows, deadlocked, orders };
        let (mut is_joining, mut recorded_gates) = (false, BTreeSet::new());
        let (handing_over, is_ungated) = (handing_over(state, &scopes), scopes.is_empty());
        for (id, members) in scopes {
            let rest = objects::remaining_parts(state, id);
            if rest.is_some() || handing_over.contains(id) {
                is_joining = true;
                work.commands.extend(rest);
                continue;
            }
            let scope = state.ledger().scope(id).cloned().unwrap_or_default();
            let mut fleet = HubFleet::new(hub, id, &members);
            let selection = fleet.selection_hash(self.selection_hash, &members);
            // Earlier state versions cannot store the gates.
            fleet.are_gates_recorded =
                self.recorded_gates.contains(&selection) || !state.has(Feature::LedgerExtensions);
            let Decided { transition, comparisons, joins } = decide(&scope, &fleet);
            if state.has(Feature::LedgerExtensions)
                && (fleet.are_gates_recorded || (transition.is_none() && comparisons.is_empty()))
            {
                recorded_gates.insert(selection);
            }
            let awaits_values = |name: &NamespacedName| windlass_rollout::Fleet::awaits_values(&fleet, name);
            is_joining |= !joins.is_empty() || scope.tracks().any(|(name, it)| it.is_joining && !awaits_values(name));
            work.comparisons.extend(comparisons);
            work.joins.extend(self.join_work((id, &scope), joins));
            let transition = match transition {
                Some(transition) if !state.has(Feature::LedgerExtensions) => transition.positional(&scope),
                other => other,
            };
            work.commands.extend(transition.map(|transition| objects::commands(hub, id, &scope, transition)));
        }
        work.commands.extend(Some(holds::commands(state, renders, calendar)).filter(|it| !it.is_empty()));
        (self.recorded_gates, self.is_ungated) = (recorded_gates, is_ungated);
        if !is_joining {
            self.memory.joins.clear();
        }
        work
    }

    /// Groups the requested renders of new Applications by rollout.
    fn join_work(
        &self,
        (id, scope): (&ScopeId, &Scope),
        joins: impl IntoIterator<Item = JoinRequest>,
    ) -> Vec<JoinWork> {
        let mut by_rollout: BTreeMap<RolloutId, BTreeMap<NamespacedName, String>> = BTreeMap::new();
        for join in joins {
            let uid = self.applications.get(&join.application).map(|entry| entry.object.uid.clone());
            by_rollout.entry(join.rollout).or_default().insert(join.application, uid.unwrap_or_default());
        }
        let work = by_rollout.into_iter().filter_map(|(rollout, applications)| {
            let recipe = Arc::clone(scope.recipe(rollout)?);
            Some(JoinWork { set: Owner::from(id).key, rollout, recipe, applications })
        });
        work.collect()
    }

    /// Returns the Applications of every scope.
    fn scopes<'a>(&'a self, state: &'a State) -> ScopeMembers<'a> {
        let mut scopes: ScopeMembers<'a> = state.ledger().scopes().map(|(id, _)| (id, Vec::new())).collect();
        let has_pause = state.ledger().scopes().any(|(_, scope)| scope.pause().is_some());
        for (name, entry) in &self.applications {
            // An Application stays in its scope during a pause. If its policy was removed, it stays until its rollouts
            // have ended.
            let tracked = (has_pause || entry.owner.is_none()).then(|| state.ledger().track(name)).flatten();
            let stays = |scope: &Scope, track: &Track| {
                entry.owner.is_none() || (scope.pause().is_some() && track.uid == entry.object.uid)
            };
            let scope = tracked.filter(|(_, scope, track)| stays(scope, track)).map(|(id, ..)| id);
            let scope = scope.or(entry.owner.as_ref());
            scope.into_iter().for_each(|scope| scopes.entry(scope).or_default().push((name, entry)));
        }
        scopes
    }

    /// Makes a preview assume that a commit drops these Applications.
    pub fn assume_removed(&mut self, applications: impl IntoIterator<Item = NamespacedName>) {
        self.memory.removals.applications = applications.into_iter().map(|name| (name, String::new())).collect();
    }

    /// Records a comparison. `contents` are the resources of the bundles in [`Self::bundles`], or `None` if they
    /// cannot be read. The candidate then stays quarantined until a user retries it.
    pub fn compared(&mut self, comparison: Comparison, contents: Option<&[&[ResourceRef]]>) {
        self.remember(comparison, compare_objects(&comparison, contents));
    }

    /// Returns the result of a comparison, from the manifests of the bundles in [`Self::bundles`]. If one is missing, the
    /// candidate stays quarantined until a user retries it.
    #[must_use]
    pub fn compare_manifests(comparison: &Comparison, manifests: &[Vec<Value>]) -> Repetition {
        if comparison.is_by_field {
            let is_fixed =
                matches!(manifests, [candidate, bad, good] if !planner::keeps_any_field(good, bad, candidate));
            return if is_fixed { Repetition::Nothing } else { Repetition::All };
        }
        let index = |it: &Value| ResourceRef {
            key: ResourceKey::of(it),
            digest: Digest::of(&manifest::canonical(it)),
            size: 0,
            sealed: false,
        };
        let indexes: Vec<Vec<ResourceRef>> = manifests.iter().map(|all| all.iter().map(index).collect()).collect();
        compare_objects(comparison, Some(&indexes.iter().map(Vec::as_slice).collect::<Vec<_>>()))
    }

    /// Records the result of a comparison.
    pub fn remember(&mut self, comparison: Comparison, repetition: Repetition) {
        if self.memory.repetitions.len() >= REPETITIONS_MAX {
            self.memory.repetitions.clear();
        }
        self.memory.repetitions.insert(comparison, repetition);
    }

    /// Returns the bundles whose resources [`Self::compared`] needs.
    #[must_use]
    pub fn bundles(comparison: &Comparison) -> Vec<Digest> {
        [comparison.candidate, comparison.failed].into_iter().chain(comparison.good).collect()
    }

    /// Records the renders of new Applications. An Application without a result counts as failed.
    pub fn joined(&mut self, work: &JoinWork, results: Vec<(NamespacedName, JoinRender)>) {
        let mut results: BTreeMap<NamespacedName, JoinRender> = results.into_iter().collect();
        for (name, uid) in &work.applications {
            self.memory.joins.insert((uid.clone(), work.rollout), results.remove(name).unwrap_or(JoinRender::Failed));
        }
    }

    /// Updates the entries of the Applications that have changed.
    fn read_applications(&mut self, state: &State) {
        let context = state.objects(Kind::ApplicationSet, None).chain(state.objects(Kind::AppProject, None));
        let context: Vec<Arc<ObjectRecord>> = context.map(|(_, record)| Arc::clone(record)).collect();
        if !context.iter().map(|record| record.head_id()).eq(self.context.iter().map(|record| record.head_id())) {
            (self.context, self.policies) = (context, PolicyIndex::of(state));
            self.applications.clear();
        }
        let (mut count, mut changed, mut known) = (0, Vec::new(), Cursor::new(&self.applications));
        for (key, object) in state.objects(Kind::Application, None).filter(|(key, it)| is_present(state, &key.name, it))
        {
            count += 1;
            if known.seek(&key.name).is_none_or(|entry| entry.object.revision != object.revision) {
                changed.push((key, object));
            }
        }
        for (key, object) in changed {
            let owner = match object.deleting {
                true => state.ledger().track(&key.name).map(|(scope, ..)| scope.clone()),
                false => self.policies.of_application(state, &key.name).map(|(owner, _)| ScopeId::from(&owner)),
            };
            let owner = owner.or_else(|| orphaned_scope(state, key, object));
            let is_read = owner.is_some() || state.is_tracked(&key.name);
            let (is_skipped, has_rollback_request) =
                (is_read && (object.deleting || is_skipped(object)), is_read && has_rollback_request(object));
            let policy = is_read.then(|| named_by(key, object));
            let selection_hash = hash_of(&(&object.uid, &object.labels, object.project(), policy));
            let object = Arc::clone(object);
            let entry = ApplicationEntry { object, owner, is_skipped, has_rollback_request, selection_hash };
            self.applications.insert(key.name.clone(), entry);
        }
        if self.applications.len() > count {
            self.applications.retain(|name, _| {
                state.object(&ObjectKey::application(name)).is_some_and(|it| is_present(state, name, it))
            });
        }
    }
}

/// Returns the scopes that must wait until another scope has inherited a track from them, because their next pass removes
/// it. A scope that inherits a track itself does not wait, so that two scopes cannot wait for each other.
fn handing_over<'a>(state: &'a State, scopes: &ScopeMembers<'a>) -> BTreeSet<&'a ScopeId> {
    let (mut giving, mut receiving) = (BTreeSet::new(), BTreeSet::new());
    for (id, members) in scopes {
        let mut tracks = Cursor::new(state.ledger().scope(id).into_iter().flat_map(Scope::tracks));
        for (name, entry) in members.iter().filter(|(name, _)| tracks.seek(name).is_none()) {
            if let Some((from, ..)) = state.ledger().track(name).filter(|(.., track)| track.uid == entry.object.uid) {
                giving.insert(from);
                receiving.insert(*id);
            }
        }
    }
    giving.difference(&receiving).copied().collect()
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns a hash of the policies, of the objects that refer to them, and of the labels of clusters.
fn shared_selection_hash(state: &State, context: &[Arc<ObjectRecord>]) -> u64 {
    let policies = state.objects(Kind::RolloutPolicy, None).map(|(_, policy)| policy);
    let revisions = policies.chain(context).map(|it| it.revision.0);
    let clusters = state.objects(Kind::Cluster, None).map(|(_, it)| (&it.uid, &it.labels));
    hash_of(&(revisions.collect::<Vec<_>>(), clusters.collect::<Vec<_>>()))
}

/// Returns whether the rules see an Application. While its deletion can be cancelled, it counts as paused, so that it
/// keeps its history, its quarantines and its place in rollouts.
fn is_present(state: &State, name: &NamespacedName, object: &ObjectRecord) -> bool {
    !object.deleting || (state.has(Feature::DeletionRecords) && state.is_tracked(name) && state.is_cancellable(name))
}

/// Returns the scope of an Application whose project or ApplicationSet was deleted. Deleting them must not release the
/// changes that their policy holds back.
fn orphaned_scope(state: &State, key: &ObjectKey, object: &ObjectRecord) -> Option<ScopeId> {
    let (scope, ..) = state.ledger().track(&key.name)?;
    let project = ObjectKey::new(Kind::AppProject, state.control_namespace(), object.project());
    (state.object(&project).is_none() || state.goes_with_its_set(key, object)).then(|| scope.clone())
}

fn compare_objects(comparison: &Comparison, contents: Option<&[&[ResourceRef]]>) -> Repetition {
    let repeats = |good, failed, candidate| match planner::repeats(good, failed, candidate, comparison.has_sync_failed)
    {
        command::Repetition::Nothing => Repetition::Nothing,
        command::Repetition::Part => Repetition::Part,
        command::Repetition::All => Repetition::All,
    };
    match contents {
        Some([candidate, failed]) => repeats(&[], failed, candidate),
        Some([candidate, failed, good]) => repeats(good, failed, candidate),
        _ => Repetition::All,
    }
}
