//! One evaluation of a scope. Each stage of [`Pass::run`] edits a copy of the scope, and the differences become the
//! [`Transition`].
//!
//! The evaluation depends only on the ledger and the current facts, so a missed event or a new leader changes nothing.

mod attempts;
mod blame;
mod bystanders;
mod canaries;
mod catch_up;
mod cluster_values;
mod dependencies;
mod evidence;
mod failures;
mod guards;
mod holds;
mod idle_steps;
mod images;
mod jobs;
mod joining;
mod losses;
mod masking;
mod observe;
mod ordering;
mod own_failures;
mod quarantine;
mod rejections;
mod removals;
mod requests;
mod restriction;
mod retention;
mod sites;
mod stalls;
mod start;
mod steps;
mod swaps;
mod tightening;
mod tracks;
mod transfers;
mod undo;
mod verification;
mod withdrawal;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

pub use self::{
    attempts::KeptChange,
    images::{has_waived_gates, is_chosen_by_user},
    observe::DEGRADED_MAX,
    retention::FINISHED_MAX,
    start::RENDER_WAIT_MAX,
    start::WAITING_MAX,
};
use crate::{
    Action, Comparison, Deploy, Entry, Facts, Fleet, Member, MemberState, Outcome, Report, Rollout, RolloutId, Scope,
    ScopeHeader, Stage, Track, Version, Wait, Write, permits::SendPermit,
};

/// The result of evaluating a scope.
#[derive(Clone, Debug, Default)]
pub struct Decided {
    /// The changes to store. It is `None` if nothing changes, or until all `comparisons` have been made.
    pub transition: Option<Transition>,
    pub comparisons: BTreeSet<Comparison>,
    /// The renders that new Applications are waiting for. They do not delay the transition.
    pub joins: BTreeSet<JoinRequest>,
}

/// The request to render a new Application from the recipe of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JoinRequest {
    pub rollout: RolloutId,
    pub application: NamespacedName,
}

/// The changes to one scope. They must be stored completely or not at all.
#[derive(Clone, Debug)]
pub struct Transition {
    /// The [`Scope::serial`] that the changes were decided for.
    pub serial: u64,
    pub writes: Vec<Write>,
    pub events: Vec<Event>,
    /// The members for whose sake each rollout waits for an approval.
    pub kept_changes: BTreeMap<RolloutId, Vec<KeptChange>>,
    /// The scope after the writes.
    pub scope: Scope,
}

impl Transition {
    /// Returns a transition without writes, with which a Rollout object alone can be updated.
    #[must_use]
    pub fn empty(scope: &Scope) -> Self {
        let (writes, events, kept_changes) = Default::default();
        Self { serial: scope.serial(), writes, events, kept_changes, scope: scope.clone() }
    }
}

/// A decision for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub rollout: RolloutId,
    /// The rollout's step at that moment.
    pub step: usize,
    pub kind: EventKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    Started,
    AwaitsApproval,
    WindowOpened,
    StepPassed,
    /// The step is blocked, but continues without a user's decision if the cause goes away.
    Blocked,
    /// The rollout has entered this stage: halted, undoing or ended.
    Entered(Stage),
    /// An Application is rolled back on its own.
    RolledBackAlone(NamespacedName),
    /// A user's action.
    Requested(Action, String),
    /// A user has synced the rollout's change to an Application.
    Synced(NamespacedName),
}

/// Evaluates all rules for one scope.
#[must_use]
pub fn decide(scope: &Scope, fleet: &dyn Fleet) -> Decided {
    let mut pass = Pass::new(scope, fleet);
    pass.run();
    pass.finish()
}

/// Returns a scope as it would be right after an action that the rollout `id` accepts.
///
/// # Errors
/// Returns the comparisons that must be made first.
pub fn preview(scope: &Scope, fleet: &dyn Fleet, id: RolloutId, action: Action) -> Result<Scope, BTreeSet<Comparison>> {
    let mut pass = Pass::new(scope, fleet);
    if let Some(rollout) = scope.rollout(id) {
        pass.carry_out(id, rollout, action, "");
    }
    let comparisons = pass.comparisons.take();
    if comparisons.is_empty() { Ok(pass.scope) } else { Err(comparisons) }
}

type Members = Vec<(NamespacedName, Arc<Member>)>;

struct Pass<'a> {
    before: &'a Scope,
    scope: Scope,
    fleet: &'a dyn Fleet,
    now: Millis,
    /// The records that were edited.
    tracks: BTreeSet<NamespacedName>,
    members: BTreeSet<(RolloutId, NamespacedName)>,
    deploys: BTreeMap<NamespacedName, Deploy>,
    events: Vec<Event>,
    joins: BTreeSet<JoinRequest>,
    /// The comparisons that were needed and are not known.
    comparisons: RefCell<BTreeSet<Comparison>>,
    quarantines: RefCell<quarantine::Cache>,
    masked: RefCell<masking::Cache>,
}

impl<'a> Pass<'a> {
    fn new(scope: &'a Scope, fleet: &'a dyn Fleet) -> Self {
        Self {
            before: scope,
            scope: scope.clone(),
            fleet,
            now: fleet.now(),
            tracks: BTreeSet::new(),
            members: BTreeSet::new(),
            deploys: BTreeMap::new(),
            events: Vec::new(),
            joins: BTreeSet::new(),
            comparisons: RefCell::default(),
            quarantines: RefCell::default(),
            masked: RefCell::default(),
        }
    }

    /// Runs the rules. Everything that can stop a release comes before everything that releases.
    fn run(&mut self) {
        self.end_outdated_rollouts();
        self.update_tracks();
        self.record_commits();
        self.note_manual_rollbacks();
        self.observe_members();
        self.record_job_results();
        self.handle_requests();
        self.withdraw_releases();
        self.withdraw_approvals();
        self.update_removals();
        if self.scope.pause().is_none() {
            self.undo_reverted();
            self.handle_failures();
            self.withdraw_approvals();
            self.finish_late_members();
            self.withhold_members();
            self.enrol_joiners();
            self.start_rollouts();
            self.start_removals();
            self.withhold_members();
            self.advance_steps();
            self.catch_up();
            self.release_ungoverned();
        }
        self.finish_rollbacks();
        self.update_guards();
        self.forget_finished();
        self.record_gates();
    }

    fn finish(self) -> Decided {
        let waiting = self.scope.rollouts().filter(|(_, it)| it.stage == Stage::Waiting && it.wait == Wait::Approval);
        let kept_changes = waiting.map(|(id, rollout)| (id, self.unapproved_members(id, rollout))).collect();
        let comparisons = self.comparisons.take();
        let writes = if comparisons.is_empty() { self.writes() } else { Vec::new() };
        let Self { before, scope, events, joins, .. } = self;
        let transition =
            (!writes.is_empty()).then(|| Transition { serial: before.serial(), writes, events, kept_changes, scope });
        Decided { transition, comparisons, joins }
    }

    /// Returns the differences to the stored scope. Rollouts come last, because a large transition is stored in parts
    /// and readers must not see a rollout without its members.
    fn writes(&self) -> Vec<Write> {
        let (before, after) = (self.before, &self.scope);
        let mut writes: Vec<Write> = self.removal_writes().collect();
        for (id, name) in &self.members {
            let member = after.member(*id, name).filter(|member| before.member(*id, name) != Some(member));
            writes.extend(member.map(|member| Write::Member(*id, name.clone(), Arc::clone(member))));
        }
        for name in &self.tracks {
            let deploy = self.deploys.get(name).copied();
            match (before.track(name), after.track(name)) {
                (old, new) if old == new && deploy.is_none() => {}
                (_, Some(track)) => writes.push(Write::Track(name.clone(), Arc::clone(track), deploy)),
                (_, None) => writes.push(Write::RemoveTrack(name.clone())),
            }
        }
        for (id, rollout) in after.rollouts().filter(|(id, rollout)| before.rollout(*id) != Some(rollout)) {
            let recipe = after.recipe(id).filter(|_| before.recipe(id).is_none());
            writes.extend(recipe.map(|recipe| Write::Recipe(id, Arc::clone(recipe))));
            writes.push(Write::Rollout(id, Arc::clone(rollout)));
        }
        let removed = before.rollouts().filter(|(id, _)| after.rollout(*id).is_none());
        writes.extend(removed.map(|(id, _)| Write::RemoveRollout(id)));
        writes.extend((before.header() != after.header()).then(|| Write::Header(after.header())));
        writes.extend((!before.requests().is_empty()).then(|| Write::Consumed(before.requests().len())));
        writes
    }

    fn facts(&self, application: &NamespacedName) -> Option<&'a Facts> {
        self.fleet.applications().get(application)
    }

    /// Returns the agent's report, unless it is about a version that this pass has replaced.
    fn report(&self, application: &NamespacedName) -> Report {
        let facts = self.facts(application).filter(|_| !self.deploys.contains_key(application));
        facts.map_or(Report::NONE, |facts| facts.report)
    }

    fn rollout(&self, id: RolloutId) -> Option<Arc<Rollout>> {
        self.scope.rollout(id).cloned()
    }

    /// Returns the rollouts that satisfy `is_wanted`, oldest first.
    fn rollouts(&self, is_wanted: impl Fn(&Rollout) -> bool) -> Vec<RolloutId> {
        self.scope.rollouts().filter(|(_, rollout)| is_wanted(rollout)).map(|(id, _)| id).collect()
    }

    /// Returns the members that satisfy `is_wanted`, so that they can be edited while iterating.
    fn members(&self, id: RolloutId, is_wanted: impl Fn(&Member) -> bool) -> Members {
        let wanted = self.scope.members(id).filter(|(_, member)| is_wanted(member));
        wanted.map(|(name, member)| (name.clone(), Arc::clone(member))).collect()
    }

    fn edit_header(&mut self, edit: impl FnOnce(&mut ScopeHeader)) {
        let mut header = self.scope.header();
        edit(&mut header);
        self.scope.store(&Write::Header(header));
    }

    fn edit_rollout(&mut self, id: RolloutId, edit: impl FnOnce(&mut Rollout)) {
        let Some(mut rollout) = self.rollout(id) else { return };
        edit(Arc::make_mut(&mut rollout));
        self.scope.store(&Write::Rollout(id, rollout));
    }

    fn edit_track(&mut self, application: &NamespacedName, edit: impl FnOnce(&mut Track)) {
        let mut track = self.scope.track(application).cloned().unwrap_or_default();
        edit(Arc::make_mut(&mut track));
        self.scope.store(&Write::Track(application.clone(), track, None));
        self.tracks.insert(application.clone());
    }

    fn put_member(&mut self, id: RolloutId, application: &NamespacedName, member: Member) {
        if member.state == MemberState::Deferred && self.scope.track(application).is_some_and(|it| !it.is_deferred) {
            self.edit_track(application, |track| track.is_deferred = true);
        }
        self.scope.store(&Write::Member(id, application.clone(), Arc::new(member)));
        self.members.insert((id, application.clone()));
    }

    fn edit_member(&mut self, id: RolloutId, application: &NamespacedName, edit: impl FnOnce(&mut Member)) {
        let Some(mut member) = self.scope.member(id, application).map(|member| (**member).clone()) else { return };
        edit(&mut member);
        self.put_member(id, application, member);
    }

    /// Moves a member to another state, and starts that state's timer.
    fn set_state(&mut self, id: RolloutId, application: &NamespacedName, state: MemberState) {
        let now = self.now;
        self.edit_member(id, application, |member| {
            member.enter(state, Some(now), None);
        });
    }

    fn event(&mut self, id: RolloutId, kind: EventKind) {
        let step = self.scope.rollout(id).map_or(0, |rollout| rollout.step);
        self.events.push(Event { rollout: id, step, kind });
    }

    /// Halts, undoes or ends a rollout.
    fn enter(&mut self, id: RolloutId, stage: Stage) {
        self.edit_rollout(id, |rollout| rollout.stage = stage.clone());
        self.event(id, EventKind::Entered(stage));
    }

    fn end(&mut self, id: RolloutId, outcome: Outcome) {
        // A rollback of a single Application is watched until it has finished.
        let is_back = |member: &Member| matches!(member.state, MemberState::RollingBack | MemberState::RollbackFailed);
        for (name, _) in self.members(id, is_back) {
            self.edit_member(id, &name, |member| member.is_late = true);
            self.edit_rollout(id, |rollout| rollout.has_late_members = true);
        }
        self.enter(id, Stage::Ended(outcome));
    }

    /// Gives a member the rollout's version. This is the only way in which an Application moves forward under a
    /// policy.
    fn release(&mut self, id: RolloutId, application: &NamespacedName, version: &Arc<Version>, _: SendPermit) {
        let is_new = self.scope.track(application).is_some_and(|track| !track.runs(version));
        let running = self.scope.track(application).and_then(|track| track.running());
        // An agent does not repeat a failed sync of the same manifests, even if new sync rules would fix it.
        let is_attempted = running.is_some_and(|entry| entry.version.has_same_manifests(version));
        let repeats_sync = is_attempted && self.report(application).has_sync_failed && !self.is_undone(application);
        self.note_failing_inputs(id, application);
        self.edit_track(application, |track| {
            track.reached = id;
            if is_new {
                let version = Arc::clone(version);
                track.push(Entry { version, rollout: id, is_healthy: false, is_settled: false, is_manual: false });
            }
        });
        if is_new || repeats_sync {
            self.deploy(application, repeats_sync);
        }
        if self.scope.rollout(id).is_some_and(|rollout| !rollout.has_released) {
            self.edit_rollout(id, |rollout| rollout.has_released = true);
        }
        self.set_state(id, application, MemberState::Updating);
        self.note_unsent(id, application);
    }

    /// Sends an Application's running version to its agent.
    fn deploy(&mut self, application: &NamespacedName, repeats_sync: bool) {
        let Some(facts) = self.facts(application) else { return };
        let deploy =
            Deploy { replaces: facts.ordinal, syncs_manual: facts.is_governed, repeats_sync, is_withdrawal: false };
        self.deploys.insert(application.clone(), deploy);
        self.edit_track(application, |track| track.ordinal = facts.ordinal.next());
    }
}
