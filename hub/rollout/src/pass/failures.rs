//! Decides who is rolled back when members fail: the failed Application alone, or all that share its change.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::{ids::NamespacedName, status::HealthStatus};

use super::{EventKind, Members, Pass};
use crate::{
    Cause, Entry, Halt, Input, Inputs, Member, MemberState, OnFailure, QuarantineScope, Rollout, RolloutId, Stage,
};

impl Pass<'_> {
    pub(super) fn handle_failures(&mut self) {
        for id in self.rollouts(|rollout| !rollout.is_plain() && (!rollout.is_finished() || rollout.has_late_members)) {
            let Some(rollout) = self.rollout(id) else { continue };
            self.stop_awaiting_broken_members(id);
            self.excuse_earlier_failures(id);
            self.excuse_value_failures(id, &rollout);
            let is_new = |member: &Member| {
                member.state == MemberState::Failed && !matches!(member.hold, Some(QuarantineScope::Own { .. }))
            };
            let (late, failed): (Members, Members) =
                self.members(id, is_new).into_iter().partition(|(_, it)| it.is_late);
            for (name, member) in late {
                if rollout.rules(member.step).is_some_and(|rules| rules.on_failure == OnFailure::Rollback) {
                    self.roll_back_alone(id, &name, &member);
                }
            }
            if !failed.is_empty() && matches!(rollout.stage, Stage::Waiting | Stage::Running | Stage::Undoing(_)) {
                self.handle_failed(id, &rollout, &failed);
            }
        }
    }

    fn handle_failed(&mut self, id: RolloutId, rollout: &Rollout, failed: &Members) {
        let Some(rules) = rollout.rules(rollout.step).or_else(|| rollout.steps.last().map(|step| &step.rules)) else {
            return;
        };
        let is_counted =
            |member: &Member| member.failure.as_ref().is_some_and(|it| it.counted_in == Some(rollout.step));
        let counted = self.members(id, is_counted);
        let is_undoing = matches!(rollout.stage, Stage::Undoing(_));
        let shared = self.shared_inputs(id);
        let culprits: Inputs = counted.iter().flat_map(|(name, member)| self.culprits(name, member, &shared)).collect();
        // If every member is rolled back alone, nothing is left for `maxFailures` to let through.
        let is_total = culprits.is_empty()
            && rules.on_failure == OnFailure::Rollback
            && self.scope.members(id).all(|(_, member)| is_counted(member));
        let is_beyond = counted.len() > rules.max_failures || is_undoing || is_total;
        let halt = match is_beyond && !is_undoing {
            true if rules.on_failure == OnFailure::Pause => Some(Halt::Failed),
            true => self.unrelated_failure(id, &counted, rules.max_failures),
            false => None,
        };
        if is_beyond {
            self.quarantine_failure(id, &counted, &culprits);
        }
        if let Some(halt) = halt {
            return self.enter(id, Stage::Halted(halt));
        }
        if !is_beyond {
            for (name, member) in failed.iter().filter(|_| rules.on_failure == OnFailure::Rollback) {
                let is_private = is_counted(member) && self.culprits(name, member, &shared).is_empty();
                if is_private || !self.retried_inputs(id, name, member).is_empty() {
                    self.roll_back_alone(id, name, member);
                }
            }
            return;
        }
        let mut affected = self.members(id, |_| true);
        affected.retain(|(name, member)| is_counted(member) || self.has_received(name, &culprits));
        for (name, member) in affected {
            self.undo_member(id, &name, &member, |entry| entry.is_settled || !entry.version.inputs.overlaps(&culprits));
        }
        let is_rolled_back = |(name, member): (&NamespacedName, &std::sync::Arc<Member>)| {
            let has_left = |version| self.scope.track(name).is_some_and(|track| !track.runs(version));
            (member.failure.is_some() || member.state == MemberState::RollingBack)
                && member.version.as_deref().is_some_and(has_left)
        };
        if !is_undoing && !self.scope.members(id).any(is_rolled_back) {
            self.enter(id, Stage::Halted(Halt::NothingToRestore));
        } else if !is_undoing || (!culprits.is_empty() && rollout.stage == Stage::Undoing(Cause::PrivateFailure)) {
            let cause = if culprits.is_empty() { Cause::PrivateFailure } else { Cause::SharedFailure };
            self.edit_rollout(id, |rollout| rollout.extension.completes_after_fix = culprits.is_empty());
            self.enter(id, Stage::Undoing(cause));
        }
    }

    /// Returns the rollouts that ended on private failures, whose failed members have all completed a later rollout.
    pub(super) fn fixed_rollouts(&self) -> Vec<RolloutId> {
        let mut failed = self.rollouts(|rollout| {
            rollout.extension.completes_after_fix && rollout.rollback_cause() == Some(&Cause::PrivateFailure)
        });
        failed.retain(|id| {
            let is_fixed = |name| self.scope.track(name).and_then(|it| it.settled()).is_some_and(|it| it.rollout > *id);
            self.scope.members(*id).all(|(name, member)| member.failure.is_none() || is_fixed(name))
        });
        failed
    }

    /// Returns whether an Application runs one of these inputs, and did not after its last completed rollout.
    fn has_received(&self, application: &NamespacedName, inputs: &Inputs) -> bool {
        let Some(track) = self.scope.track(application) else { return false };
        let reads = |entry: Option<&Entry>, input| entry.is_some_and(|entry| entry.version.inputs.contains(input));
        inputs.iter().any(|input| reads(track.running(), input) && !reads(track.settled(), input))
    }

    pub(super) fn roll_back_alone(&mut self, id: RolloutId, application: &NamespacedName, member: &Member) {
        self.hold_own(id, application, member);
        if self.undo_member(id, application, member, |_| true) {
            self.event(id, EventKind::RolledBackAlone(application.clone()));
        }
    }

    /// Returns the inputs that are part of the change of several members.
    pub(super) fn shared_inputs(&self, id: RolloutId) -> BTreeSet<Input> {
        let (mut seen, mut shared) = (BTreeSet::new(), BTreeSet::new());
        for input in self.scope.members(id).flat_map(|(_, member)| member.change.iter()) {
            if !seen.insert(input) {
                shared.insert(input);
            }
        }
        shared
    }

    /// Returns the inputs that a failed member was already failing with, or else the changed ones that it has not run
    /// healthy before.
    pub(super) fn suspects(&self, application: &NamespacedName, member: &Member) -> Vec<Input> {
        let failing = &member.extension.failing_inputs;
        let good =
            self.scope.track(application).zip(member.version.as_ref()).and_then(|(track, it)| track.healthy_before(it));
        let is_untested = |input: &Input| good.is_none_or(|good| !good.version.inputs.contains(*input));
        let earlier: Vec<Input> = failing.iter().filter(is_untested).collect();
        if earlier.is_empty() { member.changed_inputs().filter(is_untested).collect() } else { earlier }
    }

    /// Returns the shared suspects of a failed member. They are empty if its change is private.
    pub(super) fn culprits(
        &self,
        application: &NamespacedName,
        member: &Member,
        shared: &BTreeSet<Input>,
    ) -> Vec<Input> {
        self.suspects(application, member).into_iter().filter(|input| shared.contains(input)).collect()
    }

    /// Quarantines the change for the failed members, for all that read a culprit, and for all that are still waiting
    /// for a related change from the same commits.
    fn quarantine_failure(&mut self, id: RolloutId, failed: &Members, culprits: &Inputs) {
        let healthy_in = |(name, member): &(NamespacedName, std::sync::Arc<Member>)| {
            let good =
                self.scope.track(name).zip(member.version.as_ref()).and_then(|(track, it)| track.healthy_before(it));
            good.map(|entry| entry.rollout).unwrap_or_default()
        };
        // Changes that were carried along from before then are not suspected.
        let unsuspected = failed.iter().map(healthy_in).min().unwrap_or_default();
        for (name, member) in
            failed.iter().filter(|(_, member)| !matches!(member.hold, Some(QuarantineScope::Own { .. })))
        {
            self.hold_own(id, name, member);
        }
        let is_dependent = |member: &Member| {
            let is_waiting = matches!(member.state, MemberState::Waiting | MemberState::Deferred);
            let is_suspected = member.origin > unsuspected || member.origin == id;
            member.hold.is_none() && (member.change.overlaps(culprits) || (is_waiting && is_suspected))
        };
        let mut dependent = self.members(id, is_dependent);
        if dependent.iter().any(|(_, member)| !member.change.overlaps(culprits)) {
            let concerned = self.concerned_members(id, failed);
            dependent.retain(|(name, _)| concerned.contains(name));
        }
        for (name, _) in dependent {
            self.edit_member(id, &name, |member| member.hold = Some(QuarantineScope::Dependent));
        }
        // An Application that is added or rendered later can read an input that is private so far.
        let suspects = failed.iter().flat_map(|(name, member)| self.suspects(name, member)).collect();
        self.open_quarantine(id, &suspects);
    }

    /// Returns a halt if Applications without the change have started to fail in the same way, at least as often as
    /// those with it. A rollback would then fix nothing.
    fn unrelated_failure(&self, id: RolloutId, failed: &Members, tolerated: usize) -> Option<Halt> {
        let mut with = BTreeMap::<String, usize>::new();
        failed.iter().filter_map(|(name, _)| self.fleet.symptom(name)).for_each(|it| *with.entry(it).or_default() += 1);
        let (mut without, mut updated, mut of) = (BTreeMap::<String, usize>::new(), 0_usize, 0_usize);
        for (name, member) in self.scope.members(id) {
            let Some(running) = self.scope.track(name).and_then(|track| track.running()) else { continue };
            if member.deploys(&running.version) {
                updated += 1;
            } else if running.is_settled && self.facts(name).is_some_and(|facts| !facts.is_observed()) {
                // An Application could be failing because of another unfinished change, or of what another tool deploys.
                of += 1;
                let is_failing = !member.was_unhealthy && self.report(name).health != HealthStatus::Healthy;
                let symptom = is_failing.then(|| self.fleet.symptom(name)).flatten();
                symptom.into_iter().for_each(|it| *without.entry(it).or_default() += 1);
            }
        }
        let (mut explained, mut failing) = (0, 0);
        for (symptom, count) in with {
            let elsewhere = without.get(&symptom).copied().unwrap_or_default();
            if elsewhere > 0 && elsewhere.saturating_mul(updated) >= count.saturating_mul(of) {
                (explained, failing) = (explained + count, failing + elsewhere);
            }
        }
        (failing > 0 && failed.len().saturating_sub(explained) <= tolerated).then_some(Halt::Unrelated { failing, of })
    }
}
