//! Keeps an Application whose own change has failed, such as one tenant's image, out of the way of later shared changes.
//!
//! Invariant: a shared change brings the failed change back only with an approval, in any step. The other members wait for the
//! Application only if no other member of its step can test the shared change.

use std::collections::BTreeSet;

use windlass_model::ids::NamespacedName;

use super::{DEGRADED_MAX, KeptChange, Pass};
use crate::{
    Failure, FailureReason, Input, Inputs, Member, MemberState, Rollout, RolloutId, Rules, Stage, Version, Wait,
};

impl Pass<'_> {
    /// Returns whether a member's version keeps its own failed change, and has new inputs that other Applications read too.
    pub(super) fn carries_own_failure(&self, id: RolloutId, application: &NamespacedName, member: &Member) -> bool {
        member.version.as_ref().is_some_and(|version| self.keeps_own_failure(id, application, version))
    }

    /// Returns the same for any version. Such a version is no fix, although its manifests differ from the failed ones.
    pub(super) fn keeps_own_failure(&self, id: RolloutId, application: &NamespacedName, version: &Version) -> bool {
        let Some(kept) = self.kept_failure(id, application, version).filter(|it| !it.is_shared) else { return false };
        let Some(failed) = self.scope.member(kept.rollout, application).and_then(|it| it.version.as_ref()) else {
            return false;
        };
        self.adds_shared_input(application, failed, version)
    }

    /// Returns whether only shared changes lie between a failed member and a version. They can alter a field of the failed change
    /// without fixing it, such as the checksum of a ConfigMap.
    pub(super) fn keeps_own_inputs(&self, application: &NamespacedName, member: &Member, version: &Version) -> bool {
        let mut own = self.suspects(application, member);
        own.retain(|input| {
            let mut others = self.scope.tracks().filter(|(name, _)| *name != application);
            !others.any(|(_, track)| track.history.iter().any(|entry| entry.version.inputs.contains(*input)))
        });
        !own.is_empty()
            && own.iter().all(|input| version.inputs.contains(*input))
            && member.version.as_ref().is_some_and(|failed| self.adds_shared_input(application, failed, version))
    }

    /// Returns the changed inputs that a member's step must verify. An earlier rollout that left the member out for its own
    /// failure may have verified some, on Applications that are no members now.
    pub(super) fn inputs_to_verify(&self, id: RolloutId, application: &NamespacedName, member: &Member) -> Vec<Input> {
        let mut inputs: Vec<Input> = member.changed_inputs().collect();
        let is_rolled_back = self.scope.track(application).is_some_and(|track| track.is_rolled_back);
        if !is_rolled_back || !self.carries_own_failure(id, application, member) {
            return inputs;
        }
        for earlier in self.rollouts(Rollout::has_succeeded) {
            let Some(own) = self.scope.member(earlier, application) else { continue };
            for (_, other) in self.scope.members(earlier) {
                if other.step == own.step && other.state == MemberState::Verified {
                    inputs.retain(|input| !other.changed_inputs().any(|it| it == *input));
                }
            }
        }
        inputs
    }

    fn adds_shared_input(&self, application: &NamespacedName, failed: &Version, version: &Version) -> bool {
        let added: Inputs = version.inputs.iter().filter(|input| !failed.inputs.contains(*input)).collect();
        // The other readers need not be members: they may have completed the change without this Application.
        let mut others = self.scope.tracks().filter(|(name, _)| *name != application);
        others.any(|(_, track)| track.target.as_ref().is_some_and(|target| target.inputs.overlaps(&added)))
    }

    /// Returns whether a member is expected to fail whatever the rollout's shared change does, so that it is no test of it.
    pub(super) fn is_expected_to_fail(&self, id: RolloutId, application: &NamespacedName, member: &Member) -> bool {
        self.carries_own_failure(id, application, member)
            || self.is_private_failure(id, application, member, &self.failing_inputs(application, member))
    }

    /// Returns whether a member shares a change with other members, but none of the inputs that it is `failing` with.
    fn is_private_failure(
        &self,
        id: RolloutId,
        application: &NamespacedName,
        member: &Member,
        failing: &Inputs,
    ) -> bool {
        let others =
            || self.scope.members(id).filter(|(name, it)| *name != application && it.state != MemberState::Gone);
        !failing.is_empty()
            && !others().any(|(_, other)| other.change.overlaps(failing))
            && others().any(|(_, other)| member.changed_inputs().any(|input| other.change.contains(input)))
    }

    /// Takes those members out of a step that has not started, where others can take their place.
    pub(super) fn set_aside_own_failures(&mut self, id: RolloutId, rollout: &Rollout, rules: &Rules) {
        if rollout.stage != Stage::Waiting {
            return;
        }
        let kept = self.unapproved_members(id, rollout);
        let mut is_needed = None;
        for name in kept.iter().filter(|it| !it.is_by_user).map(|it| &it.application) {
            let Some(member) = self.scope.member(id, name).cloned() else { continue };
            if !self.carries_own_failure(id, name, &member) {
                continue;
            }
            if member.is_canary() {
                // It may have been drawn before it failed. A request for an approval stays as the user has seen it.
                if rollout.wait != Wait::Approval && member.state == MemberState::Waiting {
                    self.edit_member(id, name, |it| it.step = it.selection.last().copied().unwrap_or(it.step));
                }
            } else if rules.approval && !*is_needed.get_or_insert_with(|| self.needs_members(id, rollout, &kept)) {
                // Otherwise a user could not approve the shared change without breaking this Application again.
                self.set_state(id, name, MemberState::Quarantined);
            }
        }
    }

    /// Returns whether the rollout has no work without these members, or could not test an input for a later step.
    pub(super) fn needs_members(&self, id: RolloutId, rollout: &Rollout, kept: &[KeptChange]) -> bool {
        let mut untested = BTreeSet::new();
        // A request for an approval stays as the user has seen it.
        let mut may_pass_idle = rollout.wait != Wait::Approval;
        for name in kept.iter().map(|it| &it.application) {
            let Some(member) = self.scope.member(id, name) else { continue };
            untested.extend(self.inputs_to_verify(id, name, member));
            may_pass_idle = may_pass_idle && self.carries_own_failure(id, name, member);
        }
        let mut has_work = false;
        for (name, member) in self.scope.members(id).filter(|(_, member)| member.step >= rollout.step) {
            if member.step > rollout.step {
                has_work = has_work
                    || (may_pass_idle && self.has_work(name, member) && self.kept_change(id, name, member).is_none());
                continue;
            }
            if kept.binary_search_by(|it| it.application.cmp(name)).is_ok() {
                continue;
            }
            has_work = has_work || self.has_work(name, member);
            if let Some(version) = &member.version
                && matches!(member.state, MemberState::Waiting | MemberState::Updating | MemberState::Verified)
            {
                untested.retain(|input| !version.inputs.contains(*input));
            }
        }
        let untested: Inputs = untested.into_iter().collect();
        let mut later =
            self.scope.members(id).filter(|(_, it)| it.step > rollout.step && it.state == MemberState::Waiting);
        !has_work || later.any(|(_, member)| member.change.overlaps(&untested))
    }

    /// Ends the wait for members that had nothing to roll back to and are still unhealthy, once another member of their step
    /// has verified the change. They keep the version, and can recover.
    pub(super) fn stop_awaiting_broken_members(&mut self, id: RolloutId) {
        let is_broken = |it: &Member| it.state == MemberState::Updating && !it.extension.failing_inputs.is_empty();
        for (name, member) in self.members(id, |it| is_broken(it) && !it.is_late) {
            let Some((facts, track)) = self.facts(&name).zip(self.scope.track(&name)) else { continue };
            let is_pointless = facts.site.is_none()
                && facts.has_attempted()
                && !track.history.iter().any(|entry| entry.is_healthy)
                && self.has_expired(member.since, DEGRADED_MAX)
                && self.is_private_failure(id, &name, &member, &member.extension.failing_inputs)
                && self.scope.members(id).any(|(_, it)| it.step == member.step && it.state == MemberState::Verified);
            if is_pointless {
                let detail = self.fleet.detail(&name, &[]);
                let failure = Failure { reason: FailureReason::Degraded, detail, counted_in: None };
                self.set_state(id, &name, MemberState::Failed);
                self.edit_member(id, &name, |member| member.failure = Some(failure));
            }
        }
    }
}
