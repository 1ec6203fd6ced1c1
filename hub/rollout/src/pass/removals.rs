//! Takes the deletion of an Application through the gates of its step. See [`crate::Removal`] for the records.
//!
//! Invariant: a deletion is released only by a rollout that has it as a member, when its step starts. Until then it is
//! in an open rollout, is blocked by a stopped one, or gets a new one, so it is never lost.

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_protocol::message::BundleRef;

use super::{EventKind, Pass, RENDER_WAIT_MAX};
use crate::{
    Action, Cause, Member, MemberState, Outcome, Removal, RemovalGates, RemovalRelease, Rollout, RolloutId, Rules,
    Stage, Step, Track, Version, Wait, Write,
};

/// The Applications that one rollout is going to delete.
type Names = Vec<NamespacedName>;

impl Pass<'_> {
    /// Records the deletions that Git asks for, and drops those that it no longer does.
    pub(super) fn update_removals(&mut self) {
        let wanted = self.fleet.removals();
        for (name, _) in self.pending_removals().into_iter().filter(|(name, _)| !wanted.contains_key(name)) {
            self.edit_track(&name, |track| track.extension.removal = None);
        }
        for (id, name, state) in self.live_removals() {
            let is_deleted = self.fleet.is_deleted(&name);
            if is_deleted && state == MemberState::Updating {
                if self.fleet.is_gone(&name) {
                    self.set_removal_state(id, &name, MemberState::Gone);
                }
            } else if is_deleted || self.scope.track(&name).is_none_or(|track| !track.is_leaving()) {
                self.set_removal_state(id, &name, MemberState::Superseded);
            }
        }
        for (name, revision) in wanted {
            if self.scope.track(&name).is_some_and(|track| !track.is_leaving()) {
                let removal = Removal { revision, since: self.now, ..Removal::default() };
                self.edit_track(&name, |track| track.extension.removal = Some(removal));
            }
        }
        self.cancel_installations();
        for event in self.events.clone() {
            let EventKind::Requested(action, _) = event.kind else { continue };
            self.apply_to_removals(event.rollout, action);
        }
        self.follow_rollouts();
    }

    /// Returns whether Git has dropped an Application, so that no new rollout may update or install it.
    pub(super) fn is_leaving(&self, application: &NamespacedName, track: &Track) -> bool {
        track.is_leaving() || (track.running().is_none() && self.fleet.is_dropped_without_gates(application))
    }

    /// Takes the Applications out of their rollouts that Git has dropped and that run nothing. After a restore, such
    /// an Application may be one that was deleted since the backup.
    fn cancel_installations(&mut self) {
        let scope = self.scope.clone();
        for (name, _) in scope
            .tracks()
            .filter(|(name, track)| track.running().is_none() && self.is_leaving(name, track))
            .collect::<Vec<_>>()
        {
            for (id, _) in scope.rollouts() {
                let state = scope.member(id, name).map(|member| member.state);
                if matches!(state, Some(MemberState::Waiting | MemberState::Deferred)) {
                    self.set_state(id, name, MemberState::Superseded);
                }
            }
        }
    }

    fn apply_to_removals(&mut self, id: RolloutId, action: Action) {
        let members: Vec<_> = self.scope.removals(id).map(|(name, it)| (name.clone(), Arc::clone(it))).collect();
        for (name, member) in members {
            if action == Action::Decide(Decision::Retry) {
                self.edit_removal(&name, |removal| removal.stopped_by = removal.stopped_by.filter(|by| *by != id));
            }
            // An urgent fix must not take an earlier deletion past its gates.
            let is_carried = member.origin != id && member.state == MemberState::Waiting;
            if action == Action::Decide(Decision::Emergency) && is_carried {
                self.set_removal_state(id, &name, MemberState::Superseded);
            }
        }
    }

    /// Blocks the deletions of stopped rollouts, and frees those of rollouts that have ended in another way.
    fn follow_rollouts(&mut self) {
        for (id, name, state) in self.live_removals() {
            // No abort or rollback stops a deletion that has begun.
            let Some(rollout) = self.rollout(id).filter(|_| !self.fleet.is_deleted(&name)) else { continue };
            let removal = self.scope.track(&name).and_then(|track| track.extension.removal.as_ref());
            if removal.is_some_and(|removal| removal.stopped_by.is_some()) {
                self.set_removal_state(id, &name, MemberState::Quarantined);
            } else if is_stopped(&rollout) {
                self.set_removal_state(id, &name, MemberState::Quarantined);
                // A deletion that was carried along stays in the care of its own rollout.
                if self.scope.rollouts_removing(&name).all(|other| other > id) {
                    self.edit_removal(&name, |removal| (removal.stopped_by, removal.release) = (Some(id), None));
                }
            } else if state == MemberState::Waiting && !rollout.is_open() {
                self.set_removal_state(id, &name, MemberState::Superseded);
            }
        }
    }

    /// Gives every deletion a rollout: that of its commit, one that replaces its rollout, or one of its own.
    pub(super) fn start_removals(&mut self) {
        self.follow_rollouts();
        self.end_emptied_rollouts();
        let mut started = self.rollouts(|rollout| rollout.name.is_some() && rollout.is_open());
        started.retain(|id| *id > self.before.header().newest);
        let mut related = BTreeMap::new();
        let mut added: BTreeMap<Option<RolloutId>, Names> = BTreeMap::new();
        let mut unreleased = self.pending_removals();
        unreleased.retain(|(name, removal)| removal.release.is_none() && !self.fleet.is_deleted(name));
        for (name, removal) in unreleased {
            let target = match removal.stopped_by.or_else(|| self.scope.rollouts_removing(&name).next_back()) {
                Some(old) => {
                    let Some(new) = *related.entry(old).or_insert_with(|| self.successor(old, &started)) else {
                        continue;
                    };
                    Some(new)
                }
                None if !self.fleet.knows_claims() && self.now < removal.since.plus(RENDER_WAIT_MAX) => continue,
                None if started.is_empty() && self.awaits_renders(&removal) => continue,
                None => {
                    let is_same =
                        |id: &&RolloutId| self.scope.rollout(**id).is_some_and(|it| it.revision == removal.revision);
                    started.iter().find(is_same).or_else(|| started.first()).copied()
                }
            };
            added.entry(target).or_default().push(name);
        }
        for (target, names) in added {
            self.add_removals(target, &names);
        }
    }

    /// Returns the new rollout that takes the deletions of an older one along. After a failure, that is the fix.
    fn successor(&self, old: RolloutId, started: &[RolloutId]) -> Option<RolloutId> {
        let rollout = self.scope.rollout(old)?;
        let is_by_user = matches!(rollout.stage, Stage::Ended(Outcome::Aborted(_)))
            || matches!(rollout.rollback_cause(), Some(Cause::User(_)));
        started.iter().copied().find(|new| !is_by_user && self.shares_member(old, *new))
    }

    /// Returns whether the other changes of a deletion's commit may still start a rollout.
    fn awaits_renders(&self, removal: &Removal) -> bool {
        self.now < removal.since.plus(RENDER_WAIT_MAX)
            && (self.scope.header().gathering_since.is_some() || !self.fleet.is_consistent())
    }

    /// Adds deletions to a rollout that has just started, or starts one if `target` is `None` or lacks their steps.
    fn add_removals(&mut self, target: Option<RolloutId>, names: &[NamespacedName]) {
        let Some(mut plan) = self.fleet.plan(names) else { return };
        let (joined, mut own) = (target.and_then(|id| Some((id, self.rollout(id)?))), None);
        let selected = names.iter().zip(&plan.selections);
        let homes: Vec<_> = selected.map(|(name, it)| self.place_removal(name, &mut plan.steps, it)).collect();
        for (name, step) in names.iter().zip(homes) {
            let Some((step, home)) = step.and_then(|step| Some((step, plan.steps.get(step)?))) else { continue };
            let Some(version) = self.absent_version(name) else { continue };
            let place = joined.as_ref().and_then(|(id, rollout)| {
                let is_same = |it: &Step| it.name == home.name && it.rules == home.rules;
                Some((*id, rollout.steps.iter().rposition(is_same)?))
            });
            let (id, step) = match place {
                Some(place) => place,
                None => (*own.get_or_insert_with(|| self.start_for_removals(&version, &plan.steps)), step),
            };
            let was_stopped = self.scope.track(name).and_then(|it| it.extension.removal.as_ref()?.stopped_by);
            let origin = was_stopped.or_else(|| self.scope.rollouts_removing(name).next()).unwrap_or(id);
            let member = Member::new(Some(Arc::new(version)), origin, vec![step]);
            self.scope.store(&Write::Member(id, name.clone(), Arc::new(member)));
            self.edit_removal(name, |removal| removal.stopped_by = None);
        }
    }

    fn start_for_removals(&mut self, absent: &Version, steps: &[Step]) -> RolloutId {
        let id = RolloutId(self.scope.header().newest.0 + 1);
        self.edit_header(|header| header.newest = id);
        let rollout = Rollout::new(Some(self.fleet.rollout_name(id)), absent.bundle.revision.clone(), steps.to_vec());
        self.scope.store(&Write::Rollout(id, Arc::new(rollout)));
        self.event(id, EventKind::Started);
        id
    }

    /// Records the gates of each Application's step. The earlier gates end when the Application has completed a rollout
    /// without them.
    pub(super) fn record_gates(&mut self) {
        let (fleet, newest) = (self.fleet, self.scope.header().newest);
        let mut names = Names::new();
        if !fleet.are_gates_recorded() {
            let governed = fleet.applications().iter().filter(|(_, facts)| facts.is_governed);
            names.extend(governed.map(|(name, _)| name.clone()));
        }
        let plan = (!names.is_empty()).then(|| fleet.plan(&names)).flatten().unwrap_or_default();
        for (name, selection) in names.iter().zip(&plan.selections) {
            let current = own_step(&plan.steps, selection).and_then(|index| RemovalGates::of(plan.steps.get(index)?));
            if let Some(gates) = self.scope.track(name).and_then(|track| track.extension.gates.with(current, newest)) {
                self.edit_track(name, |track| track.extension.gates = gates);
            }
        }
        for (name, track) in self.scope.clone().tracks().filter(|(_, track)| !track.is_leaving()) {
            if let Some(gates) = track.settled().and_then(|entry| track.extension.gates.since(entry.rollout)) {
                self.edit_track(name, |track| track.extension.gates = gates);
            }
        }
    }

    /// Returns the step of a deletion, and adds the recorded gates that it lacks. That is the Application's own step,
    /// unless it lacks a gate of an earlier step that still exists.
    fn place_removal(&self, application: &NamespacedName, steps: &mut [Step], selection: &[usize]) -> Option<usize> {
        let own = own_step(steps, selection)?;
        let (step, recorded) = (steps.get(own)?, &self.scope.track(application)?.extension.gates);
        let gates = recorded.with(RemovalGates::of(step), RolloutId::default()).as_ref().unwrap_or(recorded).all();
        let Some(gates) = gates.filter(|gates| !gates.are_in(&step.rules)) else { return Some(own) };
        let index = steps.iter().rposition(|step| step.name == gates.step).unwrap_or(own);
        gates.add_to(&mut steps.get_mut(index)?.rules);
        Some(index)
    }

    /// Returns the version in which an Application no longer exists. It names the manifests that it deletes.
    fn absent_version(&self, application: &NamespacedName) -> Option<Version> {
        let track = self.scope.track(application)?;
        let last = track.running().map(|entry| &entry.version).or(track.target.as_ref())?;
        let revision = &track.extension.removal.as_ref()?.revision;
        let revision = if revision.is_empty() { &last.bundle.revision } else { revision };
        let bundle = BundleRef { revision: revision.clone(), ..last.bundle.clone() };
        let mut version = Version::new(bundle, last.placement.clone());
        version.extension.is_absent = true;
        Some(version)
    }

    /// Ends the rollouts that had only deletions, and have none left.
    fn end_emptied_rollouts(&mut self) {
        for id in self.rollouts(Rollout::is_open) {
            let mut states = self.scope.removals(id).map(|(_, member)| member.state).peekable();
            let is_empty = states.peek().is_some()
                && states.all(|state| matches!(state, MemberState::Superseded | MemberState::Quarantined));
            drop(states);
            if is_empty && self.scope.members(id).next().is_none() {
                self.end(id, Outcome::Superseded);
            }
        }
    }

    /// Returns the gate that keeps the deletions of the current step from being released.
    pub(super) fn removal_gate(&self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Option<Wait> {
        let is_due = |member: &Member| member.state == MemberState::Waiting && member.step == rollout.step;
        if rollout.run.is_promoted || !self.scope.removals(id).any(|(_, member)| is_due(member)) {
            return None;
        }
        if rules.needs_approval_to_delete() && !rollout.run.is_approved {
            return Some(Wait::Approval);
        }
        rules.window.as_ref().is_some_and(|window| !self.fleet.is_open(window)).then_some(Wait::Window)
    }

    /// Returns a wait if a probable typo in the current step may have put a deletion into the wrong step.
    pub(super) fn misplaced_removal(&self, id: RolloutId, rollout: &Rollout) -> Option<Wait> {
        let is_misconfigured = rollout.steps.get(rollout.step).is_some_and(|step| step.misconfiguration.is_some());
        (is_misconfigured && !rollout.run.is_skipped && self.scope.has_waiting_removal(id))
            .then_some(Wait::Misconfigured)
    }

    /// Releases the deletions of a running step. Returns false if the step must pass its gates first.
    pub(super) fn release_removals(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> bool {
        if self.removal_gate(id, rollout, rules).is_some() {
            return false;
        }
        let due = self.scope.removals(id).filter(|(_, it)| it.state == MemberState::Waiting && it.step == rollout.step);
        let due: Names = due.map(|(name, _)| name.clone()).collect();
        let Some(rollout_name) = rollout.name.as_ref().filter(|_| !due.is_empty()) else { return true };
        let step = rollout.step_name().to_owned();
        let approved_by = rollout.extension.approvers.get(&step).cloned();
        let release = RemovalRelease { rollout: rollout_name.clone(), step, approved_by };
        for name in due {
            for other in self.scope.rollouts_removing(&name).collect::<Vec<_>>() {
                let state = if other == id { MemberState::Updating } else { MemberState::Superseded };
                self.set_removal_state(other, &name, state);
            }
            self.edit_removal(&name, |removal| removal.release = Some(release.clone()));
        }
        self.edit_rollout(id, |rollout| rollout.has_released = true);
        true
    }

    fn pending_removals(&self) -> Vec<(NamespacedName, Removal)> {
        let tracks = self.scope.tracks();
        tracks.filter_map(|(name, track)| track.extension.removal.clone().map(|it| (name.clone(), it))).collect()
    }

    /// Returns the members that wait for their step or are released, those of the oldest rollout first.
    fn live_removals(&self) -> Vec<(RolloutId, NamespacedName, MemberState)> {
        let all = self.scope.rollouts().flat_map(|(id, _)| self.scope.removals(id).map(move |member| (id, member)));
        let live = all.filter(|(_, (_, it))| matches!(it.state, MemberState::Waiting | MemberState::Updating));
        live.map(|(id, (name, member))| (id, name.clone(), member.state)).collect()
    }

    fn edit_removal(&mut self, application: &NamespacedName, edit: impl FnOnce(&mut Removal)) {
        if self.scope.track(application).is_some() {
            self.edit_track(application, |track| {
                if let Some(removal) = &mut track.extension.removal {
                    edit(removal);
                }
            });
        }
    }

    fn set_removal_state(&mut self, id: RolloutId, application: &NamespacedName, state: MemberState) {
        let Some(member) = self.scope.removal(id, application) else { return };
        let member = Member { state, since: Some(self.now), ..(**member).clone() };
        self.scope.store(&Write::Member(id, application.clone(), Arc::new(member)));
    }

    /// Returns the writes for the members with an absent version that this pass has changed.
    pub(super) fn removal_writes(&self) -> impl Iterator<Item = Write> + '_ {
        self.scope.rollouts().flat_map(move |(id, _)| {
            let changed = self.scope.removals(id).filter(move |(name, it)| self.before.removal(id, name) != Some(*it));
            changed.map(move |(name, member)| Write::Member(id, name.clone(), Arc::clone(member)))
        })
    }
}

/// Returns the step that updates an Application with this selection, or the last step if none does.
fn own_step(steps: &[Step], selection: &[usize]) -> Option<usize> {
    selection.last().copied().or_else(|| steps.len().checked_sub(1))
}

/// Returns whether a rollout was aborted, failed or was rolled back by a user. A revert of its other changes says nothing
/// against its deletions.
const fn is_stopped(rollout: &Rollout) -> bool {
    matches!(rollout.stage, Stage::Ended(Outcome::Aborted(_)))
        || !matches!(rollout.rollback_cause(), None | Some(Cause::Revert(_)))
}
