//! Decides whether a step whose members all have an outcome is evidence for the change.

use std::collections::BTreeSet;

use windlass_protocol::time::Millis;

use super::Pass;
use crate::{CheckState, Halt, Input, Link, Member, MemberState, Rollout, RolloutId, Rules, Stage, Unverified, Wait};

/// The time that reconnected agents get to report their status before a soak can end.
const RECONNECT_GRACE: Millis = Millis::from_secs(10);

impl Pass<'_> {
    /// Returns why the current step has not passed yet.
    pub(super) fn verify_step(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Option<Wait> {
        let is_later = |member: &Member| member.step > rollout.step && member.state == MemberState::Waiting;
        let has_later = self.scope.members(id).any(|(_, member)| is_later(member));
        let is_misconfigured = rollout.steps.get(rollout.step).is_some_and(|step| step.misconfiguration.is_some());
        let uncovered = if rollout.run.is_skipped { Vec::new() } else { self.uncovered(id, rollout) };
        if !rollout.run.is_skipped {
            if is_misconfigured && has_later {
                return Some(Wait::Misconfigured);
            }
            if let Some(too_few) = self.too_few(id, rollout, has_later) {
                return Some(Wait::Unverified(too_few));
            }
            let is_reachable =
                |name| self.facts(name).is_some_and(|it| matches!(it.link, Link::Connected | Link::Disconnected));
            if let Some(name) = uncovered.iter().find(|name| is_reachable(name)) {
                return Some(Wait::Unverified(Unverified::Input(name.clone())));
            }
        }
        let wait = if rollout.run.is_promoted { None } else { self.soak(id, rollout, rules) };
        // Unreachable clusters must not block the others, and must not get an unverified change when they return.
        for name in uncovered.iter().filter(|_| wait.is_none()) {
            self.set_state(id, name, MemberState::Excluded);
        }
        wait
    }

    fn too_few(&self, id: RolloutId, rollout: &Rollout, has_later: bool) -> Option<Unverified> {
        let (mut verified, mut silent, mut unrendered, mut candidates) = (0, 0, 0, 0);
        for (name, member) in self.scope.members(id) {
            match member.state {
                MemberState::Waiting if member.step > rollout.step && member.selection.contains(&rollout.step) => {
                    candidates += usize::from(!self.is_unchanged(name, member));
                }
                _ if member.step != rollout.step => {}
                MemberState::Verified => verified += 1,
                MemberState::Unrendered => unrendered += usize::from(has_later),
                MemberState::Deferred => silent += 1,
                // Deleting an Application is no evidence for the change.
                MemberState::Gone => silent += usize::from(has_later || member.failure.is_some()),
                _ => silent += usize::from(member.failure.is_some()),
            }
        }
        let draws = rollout.steps.get(rollout.step).and_then(|step| step.take).is_some_and(|take| take.of(1) > 0);
        let is_unverified = verified == 0 && (silent > 0 || draws && candidates > 0);
        let is_minority = unrendered > verified + silent || rollout.is_plain() && silent > verified;
        let of = (verified + silent + unrendered).max(usize::from(draws));
        (is_unverified || is_minority).then_some(Unverified::TooFew { verified, of })
    }

    /// Returns the members of later steps with a changed input that this step reads too, but has not verified.
    fn uncovered(&self, id: RolloutId, rollout: &Rollout) -> Vec<windlass_protocol::ids::NamespacedName> {
        let (mut needed, mut verified) = (BTreeSet::<Input>::new(), BTreeSet::<Input>::new());
        let is_drawing = rollout.steps.get(rollout.step).is_some_and(|step| step.take.is_some());
        let shared = if is_drawing { self.shared_inputs(id) } else { BTreeSet::new() };
        for (_, member) in self.scope.members(id) {
            if member.step == rollout.step && member.state == MemberState::Verified {
                verified.extend(member.change.iter().chain(member.version.iter().flat_map(|it| it.inputs.iter())));
            } else if member.step == rollout.step && !matches!(member.state, MemberState::Unchanged | MemberState::Gone)
            {
                needed.extend(member.changed_inputs());
            } else if member.step > rollout.step
                && member.state == MemberState::Waiting
                && member.selection.contains(&rollout.step)
            {
                needed.extend(member.changed_inputs().filter(|input| shared.contains(input)));
            }
        }
        let missing: BTreeSet<&Input> = needed.difference(&verified).collect();
        let later = self.scope.members(id).filter(|(_, it)| it.step > rollout.step && it.state == MemberState::Waiting);
        let uncovered = later.filter(|(_, member)| member.change.iter().any(|input| missing.contains(&input)));
        uncovered.map(|(name, _)| name.clone()).collect()
    }

    /// Runs the soak, `minReady` and the checks. Returns a wait until all of them are complete.
    fn soak(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) -> Option<Wait> {
        let (mut healthy_since, mut count, mut disconnected, mut checks) = (None, 0_usize, 0_usize, CheckState::Within);
        let step =
            self.scope.members(id).filter(|(_, it)| it.step == rollout.step && it.state == MemberState::Verified);
        for (name, member) in step {
            healthy_since = healthy_since.max(member.since);
            count += 1;
            disconnected += usize::from(self.facts(name).is_some_and(|facts| facts.link != Link::Connected));
            if !rules.checks.is_empty() {
                checks = checks.min(self.fleet.checks(name, &rules.checks));
            }
        }
        let healthy_since = healthy_since?;
        let stall = match checks {
            CheckState::Within => {
                (rules.soak > Millis(0) && disconnected > count - disconnected).then_some(Wait::Disconnected)
            }
            _ => Some(Wait::Checks),
        };
        let (now, mut run) = (self.now, rollout.run.clone());
        run.calm_since = run.calm_since.max(healthy_since);
        if let Some(since) = run.stalled_since.filter(|_| stall.is_none()) {
            let soaked = since.since(run.calm_since);
            let limit = if rollout.wait == Wait::Disconnected { rules.soak.since(RECONNECT_GRACE) } else { soaked };
            run.calm_since = now.since(soaked.min(limit));
        }
        run.stalled_since = stall.as_ref().map(|_| run.stalled_since.unwrap_or(now).max(healthy_since));
        let is_overdue =
            run.stalled_since.is_some_and(|since| since.max(rollout.resumed_at).plus(rules.deadline) <= now);
        let end = run.calm_since.plus(rules.soak).max(healthy_since.plus(rules.min_ready));
        self.edit_rollout(id, |rollout| rollout.run = run);
        if is_overdue && checks == CheckState::Waiting {
            self.enter(id, Stage::Halted(Halt::ChecksStalled));
        }
        stall.or_else(|| (now < end).then_some(Wait::Soak(end)))
    }
}
