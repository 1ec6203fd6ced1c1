//! The leader's loop for gated rollouts, without its I/O: it evaluates every scope and returns the work to do.

mod applications;
mod dry_run;
mod preview;
mod rehearsal;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    command::Command,
    state::{ObjectKey, Owner, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
    windows::Calendar,
};
use windlass_rollout::{
    Comparison, Cursor, Decided, JoinRender, JoinRequest, KeptFields, Recipe, RolloutId, Scope, ScopeId, Track,
    Transition, decide,
};

pub(super) use self::applications::ApplicationEntry;
use self::applications::GatedApplications;
pub(crate) use self::preview::Preview;
use super::{
    causes::HealthQuestion,
    fleet::{HubFleet, Surroundings},
    holds, hotfixes,
    image_checks::{ImageChecks, ImageMemory},
    kept_fields, objects,
    orders::{Orders, ScopeMembers},
    wanted_removals::WantedRemovals,
};
use crate::{
    planner::Renders,
    projects::windows,
    rollouts::images::{ImageReader, Pipelines, rollouts_to_keep},
};

/// The maximum number of remembered comparisons of bundles. Beyond that, those that are still needed are made again.
const REPETITIONS_MAX: usize = 200_000;
/// The same limit for the answers about unhealthy resources.
const ANSWERS_MAX: usize = 100_000;

/// The caches of one leader. Losing them changes no decision.
#[derive(Debug)]
pub struct Controller {
    memory: Memory,
    /// The bundles whose images a pass needs. After reading any of them, run another pass.
    pub images: ImageMemory,
    applications: GatedApplications,
    /// The selection hashes of the scopes whose tracks have the current gates. Applying a policy in every pass would be
    /// slow.
    recorded_gates: BTreeSet<u64>,
    /// Whether the last pass found that no policy applies to any Application.
    is_ungated: bool,
}

#[derive(Debug)]
pub(super) struct Memory {
    pub(super) led_since: Millis,
    pub(super) repetitions: BTreeMap<Comparison, KeptFields>,
    pub(super) answers: BTreeMap<HealthQuestion, bool>,
    /// The time at which the latest question was asked that each cluster's agent has answered, by the cluster's UID.
    pub(super) answered_at: BTreeMap<String, Millis>,
    /// The renders of new Applications, by their UID and the rollout whose recipe was used.
    pub(super) joins: BTreeMap<(String, RolloutId), JoinRender>,
    pub(super) removals: WantedRemovals,
}

/// The result of one pass. After doing any of this work, run another pass.
#[derive(Debug, Default)]
pub struct Work {
    /// For each scope, the commands to propose in order. Drop the rest of a list if one is rejected.
    pub commands: Vec<Vec<Command>>,
    /// The comparisons to answer with [`Controller::remember`].
    pub comparisons: Vec<Comparison>,
    /// The renders to answer with [`Controller::joined`].
    pub joins: Vec<JoinWork>,
    /// The questions to answer with [`Controller::answered`].
    pub questions: Vec<HealthQuestion>,
    /// The UIDs of the clusters whose agents must be asked whether they are there. Report an answer with [`Controller::reached`].
    pub roll_call: BTreeSet<String>,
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
            answers: BTreeMap::new(),
            answered_at: BTreeMap::new(),
            joins: BTreeMap::new(),
            removals: WantedRemovals::default(),
        };
        Self {
            memory,
            images: ImageMemory::default(),
            applications: GatedApplications::default(),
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
        self.applications.update(state);
        self.memory.removals.read(state, renders);
        let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
        let (policies, memory) = (&self.applications.policies, &self.memory);
        let deadlocked = &std::cell::OnceCell::new();
        let scopes = self.scopes(state);
        let orders = &Orders::of(state, policies, &scopes);
        let hub = Surroundings { state, renders, policies, calendar, memory, new_uid, has_windows, deadlocked, orders };
        let (mut is_joining, mut recorded_gates) = (false, BTreeSet::new());
        let (handing_over, is_ungated) = (handing_over(state, &scopes), scopes.is_empty());
        let reader = ImageReader::new(&self.images.index);
        let checks = ImageChecks::new(state, Pipelines::new(state, policies, &reader), &self.images);
        for (id, members) in scopes {
            let rest = objects::remaining_parts(state, id);
            if rest.is_some() || handing_over.contains(id) {
                is_joining = true;
                work.commands.extend(rest);
                continue;
            }
            let scope = state.ledger().scope(id).cloned().unwrap_or_default();
            let images = checks.review(id);
            let image_gate = |rollout, step| checks.gate(&images, &members, (rollout, step));
            let lacks_images = std::cell::Cell::new(false);
            let image_versions = |version: &windlass_rollout::Version| reader.versions(version, &lacks_images);
            let image_records = |scope: &_, expired: &[_]| rollouts_to_keep(state, &reader, scope, expired);
            let mut fleet = HubFleet::new(hub, id, &members);
            fleet.images = &image_versions;
            fleet.image_gate = &image_gate;
            fleet.image_records = &image_records;
            let selection = fleet.selection_hash(self.applications.selection_hash, &members);
            fleet.are_gates_recorded = self.recorded_gates.contains(&selection);
            let Decided { transition, comparisons, joins } = decide(&scope, &fleet);
            if lacks_images.get() {
                // The extent of a quarantine depends on them, and the next pass has them.
                is_joining = true;
                continue;
            }
            if fleet.are_gates_recorded || (transition.is_none() && comparisons.is_empty()) {
                recorded_gates.insert(selection);
            }
            let awaits_values = |name: &NamespacedName| windlass_rollout::Fleet::awaits_values(&fleet, name);
            is_joining |= !joins.is_empty() || scope.tracks().any(|(name, it)| it.is_joining && !awaits_values(name));
            work.comparisons.extend(comparisons);
            work.questions.extend(fleet.questions.take());
            work.roll_call.extend(fleet.unanswered.take());
            work.joins.extend(self.join_work((id, &scope), joins));
            work.commands.extend(
                Some(hotfixes::outdated_syncs(state, &scope)).filter(|it| !it.is_empty() && transition.is_none()),
            );
            let is_outdated = || !images.changed.is_empty() || !objects::outdated_phases(state, id, &scope).is_empty();
            let transition = transition.or_else(|| is_outdated().then(|| Transition::empty(&scope)));
            work.commands.extend(transition.map(|it| objects::commands(hub, id, &scope, it, &images.changed)));
        }
        let (settled, unread) = (checks.into_settled(), reader.take_unread());
        work.commands.extend(Some(holds::commands(state, renders, calendar)).filter(|it| !it.is_empty()));
        self.images.end_pass(state, settled, unread);
        (self.recorded_gates, self.is_ungated) = (recorded_gates, is_ungated);
        if !is_joining {
            self.memory.joins.clear();
        }
        if work.roll_call.is_empty() && work.commands.is_empty() {
            self.memory.answered_at.clear();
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
            let uid = self.applications.entries.get(&join.application).map(|entry| entry.object.uid.clone());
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
        for (name, entry) in &self.applications.entries {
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

    /// Returns the result of a comparison, from the manifests of the bundles in [`Self::bundles`].
    #[must_use]
    pub fn compare_manifests(comparison: &Comparison, manifests: &[Vec<Value>]) -> KeptFields {
        match (manifests, comparison.good) {
            ([candidate, bad], None) => kept_fields::of_manifests(&[], bad, candidate),
            ([candidate, bad, good], _) => kept_fields::of_manifests(good, bad, candidate),
            _ => KeptFields::unknown(),
        }
    }

    /// Records the result of a comparison.
    pub fn remember(&mut self, comparison: Comparison, repetition: KeptFields) {
        if self.memory.repetitions.len() >= REPETITIONS_MAX {
            self.memory.repetitions.clear();
        }
        self.memory.repetitions.insert(comparison, repetition);
    }

    /// Records whether a release has changed a resource that is unhealthy.
    pub fn answered(&mut self, question: HealthQuestion, is_changed: bool) {
        if self.memory.answers.len() >= ANSWERS_MAX {
            self.memory.answers.clear();
        }
        self.memory.answers.insert(question, is_changed);
    }

    /// Records that a cluster's agent has answered a question, which was asked when the state's time was `asked_at`.
    pub fn reached(&mut self, cluster: String, asked_at: Millis) {
        self.memory.answered_at.insert(cluster, asked_at);
    }

    /// Returns the bundles whose manifests [`Self::compare_manifests`] needs.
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
