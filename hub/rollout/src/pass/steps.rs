//! Moves rollouts through the pipeline of steps. A step finishes its rollout, then takes the newest eligible one.

use std::sync::Arc;

use windlass_model::{
    ids::NamespacedName,
    status::blocker::{Guard, ReleaseAction, may_release},
};

use super::{EventKind, Pass};
use crate::{
    Cause, Member, MemberState, Outcome, PassedStep, Rollout, RolloutId, Rules, Stage, StepResult, StepRun, Wait,
    permits::SendPermit,
};

impl Pass<'_> {
    pub(super) fn advance_steps(&mut self) {
        // Running steps finish first, so that the newest rollout that is waiting can take a step that becomes free.
        for id in self.rollouts(Rollout::is_open) {
            self.end_if_overtaken(id);
            let has_passed = self.scope.rollout(id).is_some_and(|it| it.stage == Stage::Running) && self.advance(id);
            if has_passed && self.scope.rollout(id).is_some_and(|rollout| rollout.step == rollout.steps.len()) {
                self.succeed(id);
            }
        }
        for id in self.rollouts(|rollout| rollout.stage == Stage::Waiting).into_iter().rev() {
            // Each iteration starts or passes a step.
            while self.advance(id) {}
        }
    }

    /// Starts or continues the current step. Returns whether the rollout can go on at once.
    fn advance(&mut self, id: RolloutId) -> bool {
        self.tighten_step(id);
        let Some(rollout) = self.rollout(id).filter(|it| matches!(it.stage, Stage::Waiting | Stage::Running)) else {
            return false;
        };
        let Some(rules) = rollout.rules(rollout.step) else {
            self.succeed(id);
            return false;
        };
        if let Some(wait) = self.loss_wait(id, &rollout) {
            if wait == Wait::Disconnected {
                // The time without reports must not count towards the soak.
                self.soak(id, &rollout, rules);
            }
            self.record_wait(id, &rollout, wait);
            return false;
        }
        self.set_aside_own_failures(id, &rollout, rules);
        self.draw_canaries(id, rollout.step);
        if rollout.stage == Stage::Running
            && (self.must_start_again(id, &rollout, rules) || !self.release_removals(id, &rollout, rules))
        {
            self.edit_rollout(id, |rollout| rollout.stage = Stage::Waiting);
            return true;
        }
        let progress = match rollout.stage {
            _ if let Some(wait) = self.dependency_wait(id) => Err(wait),
            Stage::Waiting => self.try_start_step(id, &rollout, rules),
            _ => self.run_step(id, &rollout, rules).map(|result| self.pass_step(id, &rollout, result)),
        };
        if let Err(wait) = progress {
            self.record_wait(id, &rollout, wait);
            return false;
        }
        true
    }

    fn try_start_step(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Result<(), Wait> {
        let gate = self.gate(id, rollout, rules).or_else(|| self.removal_gate(id, rollout, rules));
        if let Some(wait) = self.keep_order(id, rollout, gate).or_else(|| self.obstacle(id, rollout)) {
            return Err(wait);
        }
        self.start_step(id, rollout);
        Ok(())
    }

    fn run_step(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Result<StepResult, Wait> {
        let wait = self
            .stop_for_failed_peer(id, rollout)
            .or_else(|| self.release_step(id, rollout, rules))
            .or_else(|| self.misplaced_removal(id, rollout));
        match wait {
            Some(wait) => Err(wait),
            None => self.verify_step(id, rollout, rules),
        }
    }

    fn record_wait(&mut self, id: RolloutId, rollout: &Rollout, wait: Wait) {
        if wait == rollout.wait {
            return;
        }
        if wait == Wait::Approval {
            self.event(id, EventKind::AwaitsApproval);
        } else if wait.is_blocked() && !rollout.wait.is_blocked() {
            self.event(id, EventKind::Blocked);
        }
        self.edit_rollout(id, |rollout| rollout.wait = wait);
    }

    /// Returns whether a running step has lost its approval, or has released nothing and could not start now. It may have
    /// started without a change to deploy, or have been blocked while its window closed or another rollout took the step.
    fn must_start_again(&self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> bool {
        let mut step = self.scope.members(id).filter(|(_, member)| member.step == rollout.step);
        let has_updated = step.any(|(name, member)| {
            let running = self.scope.track(name).and_then(|track| track.running());
            member.failure.is_some() || running.is_some_and(|entry| entry.rollout == id && !entry.is_manual)
        });
        let is_taken = || !rollout.is_active() && matches!(self.obstacle(id, rollout), Some(Wait::Busy(_)));
        match has_updated {
            true => self.awaits_consent(id, rollout, rules),
            false => self.gate(id, rollout, rules).is_some() || is_taken() || self.is_out_of_order(id, rollout),
        }
    }

    /// Returns the gate that keeps the current step from starting.
    fn gate(&self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Option<Wait> {
        let mut has_change = false;
        for (name, member) in self.scope.members(id).filter(|_| rules.approval || rules.window.is_some()) {
            // A step that only verifies again what it has already passed needs no second approval.
            let running = self.scope.track(name).and_then(|track| track.running());
            let has_passed = running.is_some_and(|it| member.deploys(&it.version) && it.is_healthy && !it.is_manual);
            let is_due =
                member.step == rollout.step || (member.step > rollout.step && member.selection.contains(&rollout.step));
            has_change |= is_due && matches!(member.state, MemberState::Waiting | MemberState::Deferred) && !has_passed;
        }
        let is_gated = has_change && !rollout.run.is_promoted;
        let is_unapproved = rules.approval && !rollout.run.is_approved && !rollout.run.is_promoted;
        let awaits_approval = (is_unapproved && has_change) || self.awaits_consent(id, rollout, rules);
        let is_closed = is_gated && rules.window.as_ref().is_some_and(|window| !self.fleet.is_open(window));
        let image_wait = self.image_wait(id, rollout);
        // The gates are the same for all members, so one of them answers for the step.
        let facts = self.scope.members(id).find_map(|(name, _)| self.facts(name))?;
        let guards = facts
            .guards
            .with(Guard::RolloutDecision, awaits_approval)
            .with(Guard::UnverifiedImage, image_wait.is_some())
            .with(Guard::RolloutStep, is_closed);
        match may_release(guards, ReleaseAction::AutomaticSync) {
            // The permission that an approval needs is known only after the images have been checked.
            Err(stopped) if stopped.by(Guard::UnverifiedImage) => image_wait,
            Err(stopped) if stopped.by(Guard::RolloutDecision) => Some(Wait::Approval),
            Err(stopped) if stopped.by(Guard::RolloutStep) => Some(Wait::Window),
            Ok(_) | Err(_) => None,
        }
    }

    /// Returns the unfinished work that the current step must not start beside.
    fn obstacle(&self, id: RolloutId, rollout: &Rollout) -> Option<Wait> {
        if let Some(older) = self.rollout_with_losses(id, rollout) {
            return Some(Wait::Busy(older));
        }
        let has_unhealthy = self.scope.members(id).any(|(_, member)| stops_later_steps(member, rollout));
        let is_in_way = |(other, running): &(RolloutId, &Arc<Rollout>)| {
            *other != id
                && running.is_active()
                && (!running.extension.is_for_values || rollout.extension.is_for_values)
                && self.contends(*other, running, id, rollout)
                && !self.needs_rollout(*other, id)
                && !self.fixes_stall(id, rollout, *other)
        };
        let busy = self.scope.rollouts().find(is_in_way).map(|(other, _)| Wait::Busy(other));
        busy.or_else(|| has_unhealthy.then_some(Wait::EarlierStep))
    }

    /// Returns whether the current steps of two rollouts would update the same Applications.
    fn contends(&self, other: RolloutId, running: &Rollout, id: RolloutId, rollout: &Rollout) -> bool {
        if running.step_name() == rollout.step_name() {
            return self.shares_member(other, id);
        }
        let mut own = self.scope.members(id).filter(|(_, member)| member.step == rollout.step);
        other < id && own.any(|(name, _)| self.scope.member(other, name).is_some_and(|it| it.step == running.step))
    }

    fn start_step(&mut self, id: RolloutId, rollout: &Rollout) {
        for older in self.rollouts(Rollout::is_open).into_iter().filter(|older| *older < id) {
            let Some(other) = self.rollout(older) else { continue };
            if other.is_active() && self.fixes_stall(id, rollout, older) {
                self.take_over_stall(id, rollout, older);
                continue;
            }
            // An older rollout stays if it has a change for the step that this one cannot deploy.
            let is_covered =
                |name: &NamespacedName| self.scope.member(id, name).is_some_and(|it| it.state == MemberState::Waiting);
            let mut waiting =
                self.scope.members(older).filter(|(_, it)| it.step == other.step && it.state == MemberState::Waiting);
            let is_passed_over = other.step_name() == rollout.step_name() && waiting.all(|(name, _)| is_covered(name));
            drop(waiting);
            let has_work =
                self.scope.members(id).any(|(_, it)| it.step == rollout.step && it.state == MemberState::Waiting);
            if is_passed_over && has_work && self.shares_member(older, id) && !self.has_drive_under_way(older, &other) {
                self.end(older, Outcome::Superseded);
            }
        }
        if rollout.wait == Wait::Window && !rollout.run.is_promoted {
            self.event(id, EventKind::WindowOpened);
        }
        let now = self.now;
        self.edit_rollout(id, |rollout| {
            (rollout.stage, rollout.wait, rollout.run.calm_since) = (Stage::Running, Wait::Updating, now);
        });
    }

    /// Updates as many members of the current step as `maxUpdate` allows. Returns a wait until all have an outcome.
    fn release_step(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Option<Wait> {
        for kept in self.unapproved_members(id, rollout) {
            self.set_state(id, &kept.application, MemberState::Quarantined);
        }
        let (mut size, mut updating, mut failed, mut has_led, mut is_leading) = (0, 0, 0, false, false);
        let (tested, mut is_stopped, mut unstarted) = (self.members_under_test(id, rollout, rules), false, 0);
        for (name, member) in self.scope.members(id).filter(|(_, member)| !member.is_late) {
            size += usize::from(member.step == rollout.step);
            updating += usize::from(member.is_in_progress());
            unstarted += usize::from(member.state == MemberState::Updating && self.awaits_queued_dependency(id, name));
            is_stopped |= stops_later_steps(member, rollout);
            failed += usize::from(member.state == MemberState::Failed && rollout.is_plain());
            let is_first = member.is_first && member.step == rollout.step;
            has_led |= is_first
                && member.state == MemberState::Verified
                && self.is_ready(rollout, name, member)
                && !tested.contains(name);
            is_leading |= is_first && matches!(member.state, MemberState::Updating | MemberState::Verified);
        }
        let mut waiting =
            self.members(id, |member| member.step == rollout.step && member.state == MemberState::Waiting);
        waiting.sort_by_key(|(_, member)| !member.is_first);
        let most = rules.max_update.map_or(usize::MAX, |most| most.of(size));
        let mut left = 0;
        for (name, member) in waiting {
            let Some((version, facts)) = member.version.as_ref().zip(self.facts(&name)) else { continue };
            let is_away = facts.is_deferred() || (self.is_unreachable(facts) && rules.skips_unreachable);
            let has_it = self.scope.track(&name).is_some_and(|track| track.runs(version));
            let has_room = !is_stopped && updating - unstarted + failed + tested.len() < most;
            let is_its_turn = has_it || (has_room && (member.is_first || has_led || !is_leading));
            let is_dependant = !has_it && is_its_turn && self.has_queued_dependency(id, &name, rollout.step);
            let guards = facts.guards.with(Guard::RolloutStep, !is_its_turn).with(Guard::Dependency, is_dependant);
            if self.scope.track(&name).is_some_and(|track| track.reached > id) {
                self.set_state(id, &name, MemberState::Superseded);
            } else if self.is_unchanged(&name, &member) {
                self.edit_track(&name, |track| track.reached = id);
                self.set_state(id, &name, MemberState::Unchanged);
            } else if is_away {
                self.set_state(id, &name, MemberState::Deferred);
            } else if let Some(permit) = SendPermit::for_step(guards, has_it) {
                self.release(id, &name, version, permit);
                if facts.site.is_some() && rules.skips_unreachable && !(has_it && facts.report.is_applied) {
                    // The next export carries the version. Until a report returns, the site is like a cluster that is offline.
                    self.set_state(id, &name, MemberState::Deferred);
                } else {
                    is_leading |= member.is_first;
                    updating += 1;
                }
            } else {
                left += 1;
            }
        }
        match (updating, failed, left) {
            (0, 0, 0) => None,
            (0, 0, _) if rules.is_manual() => Some(Wait::ManualSync),
            // This applies the step's deadline to the Jobs.
            (0, 0, _) if !tested.is_empty() => self.soak(id, rollout, rules).or(Some(Wait::Checks)),
            (0, 1.., _) => Some(Wait::Unhealthy),
            _ => Some(self.progress_wait(id, rollout.resumed_at)),
        }
    }

    /// Returns whether a member already runs its version after a completed rollout, so that it has nothing to verify.
    pub(super) fn is_unchanged(&self, application: &NamespacedName, member: &Member) -> bool {
        let running = self.scope.track(application).and_then(|track| track.running());
        running.is_some_and(|entry| entry.is_settled && member.deploys(&entry.version))
    }

    fn pass_step(&mut self, id: RolloutId, rollout: &Rollout, result: StepResult) {
        for (name, member) in self.members(id, |it| it.step == rollout.step && it.state == MemberState::Verified) {
            self.confirm(&name, &member, false);
        }
        self.accept_losses(id);
        self.leave_sites_behind(id, rollout);
        // A canary that did not verify the change returns to its own step, which must account for it.
        let is_unverified = |member: &Member| matches!(member.state, MemberState::Deferred | MemberState::Failed);
        for (name, _) in self.members(id, |it| it.step == rollout.step && it.is_canary() && is_unverified(it)) {
            self.edit_member(id, &name, |member| member.step = member.selection.last().copied().unwrap_or(member.step));
        }
        let has_members = self.scope.members(id).any(|(_, member)| member.step == rollout.step);
        if has_members && self.scope.members(id).any(|(_, member)| member.step > rollout.step) {
            self.event(id, EventKind::StepPassed);
        }
        let passed = PassedStep { step: rollout.step, at: self.fleet.wall(), result };
        self.edit_rollout(id, |rollout| {
            // `rollout verify` makes a step pass a second time.
            rollout.extension.passed.retain(|earlier| earlier.step < passed.step);
            if has_members || matches!(passed.result, StepResult::Waived(_)) {
                rollout.extension.passed.push(passed);
            }
            (rollout.stage, rollout.wait, rollout.run) = (Stage::Waiting, Wait::Updating, StepRun::default());
            rollout.step += 1;
        });
    }

    fn succeed(&mut self, id: RolloutId) {
        for (name, member) in self.members(id, |member| member.state == MemberState::Verified && !member.is_late) {
            self.confirm(&name, &member, true);
        }
        self.end(id, Outcome::Succeeded);
    }

    /// Records that an Application ran a member's version healthy, and whether its rollout has succeeded.
    pub(super) fn confirm(&mut self, application: &NamespacedName, member: &Member, is_settled: bool) {
        self.masked.get_mut().clear();
        self.edit_track(application, |track| {
            if let Some(entry) = track.history.iter_mut().rfind(|entry| member.deploys(&entry.version)) {
                entry.is_healthy = true;
                entry.is_settled |= is_settled;
            }
        });
    }

    /// Ends a rollout whose current step was taken over by newer versions, or that has nothing left to deploy.
    fn end_if_overtaken(&mut self, id: RolloutId) {
        use MemberState::{Deferred, Failed, Gone, Quarantined, Superseded, Unchanged, Updating, Verified, Waiting};
        let Some(rollout) = self.rollout(id) else { return };
        let members = || self.scope.members(id).map(|(_, member)| member);
        let step = || members().filter(|member| member.step == rollout.step).map(|member| member.state);
        let is_halted = matches!(rollout.stage, Stage::Halted(_));
        let is_alive = |state| {
            if is_halted { state == Failed } else { matches!(state, Waiting | Updating | Verified | Failed | Deferred) }
        };
        let is_over = members().all(|member| matches!(member.state, Superseded | Gone | Quarantined | Unchanged))
            && !members().all(|member| member.state == Unchanged);
        let is_taken = |(name, member): (&NamespacedName, &Arc<Member>)| {
            let is_reached = self.scope.track(name).is_some_and(|track| track.reached > id);
            is_reached || matches!(member.state, Gone | Unchanged | MemberState::Unrendered)
        };
        let is_replaced = !rollout.is_active()
            && self.scope.members(id).all(is_taken)
            && members().any(|member| !matches!(member.state, Gone | Unchanged | MemberState::Unrendered));
        if is_over && members().any(|member| member.state == Quarantined) {
            self.end(id, Outcome::RolledBack(Cause::Quarantined));
        } else if is_over || is_replaced || (step().any(|state| state == Superseded) && !step().any(is_alive)) {
            self.end(id, Outcome::Superseded);
        }
    }
}

/// Returns whether a member is no longer healthy after its step has passed.
const fn stops_later_steps(member: &Member, rollout: &Rollout) -> bool {
    member.is_in_progress() && !member.is_late && member.step < rollout.step
}
