//! Determines which decisions a Rollout currently accepts. Rejections and suggested commands both come from here, so
//! users are never offered a command that has no effect.

use windlass_model::{
    ids::NamespacedName,
    resource::{Decision, RolloutMember},
};
use windlass_protocol::message::BundleRef;

use crate::{
    legacy::{GatesRecord, Stage},
    state::{MemberState, ObjectKey, RolloutRecord, State, Wait},
};

impl State {
    /// Returns why a Rollout rejects a decision at this moment, or `None` if it accepts it.
    pub(crate) fn refusal(&self, name: &NamespacedName, decision: Decision) -> Option<String> {
        let Some((gates, rollout)) = self.gates(name).zip(self.rollout(name)) else {
            return Some("it follows no policy, so it has no gates".to_owned());
        };
        let (stage, paused_by) = (gates.stage, &gates.paused_by);
        let is_open = matches!(stage, Stage::Approval | Stage::Window | Stage::Releasing);
        let has_stopped = matches!(stage, Stage::Halted | Stage::Unhealthy);
        let has_failed = has_stopped || matches!(stage, Stage::Stranded | Stage::RolledBack | Stage::Aborted);
        let why = match decision {
            Decision::Retry if !has_failed => "nothing of it has failed",
            Decision::Retry if !paused_by.is_empty() => {
                return Some(format!("{paused_by} has paused it: resume it first"));
            }
            Decision::Retry if !rollout.members().any(|member| self.awaits_retry(gates, member)) => {
                let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
                let is_wanted = rollout.members().any(|member| {
                    self.assignment(&member.application).is_some_and(|it| digest(&it.target) == Some(member.digest))
                });
                if is_wanted {
                    "nobody is left to release it to; windlass app sync tries it again where it runs"
                } else {
                    "nobody is left to release it to: Git has something else by now"
                }
            }
            // No new Rollout could start, and the retry would end this one, which could then no longer roll back.
            Decision::Retry
                if !gates.is_finished()
                    && rollout.members().all(|it| !self.awaits_again(it) || self.is_unreachable(&it.application)) =>
            {
                "only members that cannot be reached are left to release it to"
            }
            Decision::Retry => return None,
            Decision::Rollback if stage == Stage::Succeeded => {
                "it is over: git revert takes everyone back step by step, windlass app rollback one member at once"
            }
            Decision::Pause if !paused_by.is_empty() => return Some(format!("{paused_by} has paused it already")),
            Decision::Resume if paused_by.is_empty() => "nobody has paused it",
            Decision::Resume => return None,
            Decision::Pause if gates.is_finished() && self.is_newest(name, gates, rollout) => return None,
            _ if gates.is_finished() => "it is over",
            Decision::Promote | Decision::Emergency | Decision::Skip if !paused_by.is_empty() => {
                return Some(format!("{paused_by} has paused it: resume it first"));
            }
            Decision::Approve if stage != Stage::Approval => "its current step waits for no approval",
            Decision::Promote | Decision::Emergency if !is_open => "no step of it is being released",
            Decision::Rollback if stage == Stage::Returning => "it goes back already",
            Decision::Skip if stage != Stage::Releasing && !has_stopped => "no step of it is being released",
            Decision::Skip if !self.may_skip(name, gates, rollout) => "every member of its current step moves",
            Decision::Abort if stage == Stage::Returning => "it goes back already; pause holds that",
            Decision::Approve
            | Decision::Promote
            | Decision::Emergency
            | Decision::Pause
            | Decision::Rollback
            | Decision::Skip
            | Decision::Abort => return None,
        };
        Some(why.to_owned())
    }

    /// Returns whether a decision is accepted and would have its intended effect. A rollback of a first install is
    /// accepted but only halts it.
    pub(crate) fn is_effective(&self, name: &NamespacedName, decision: Decision) -> bool {
        let has_past = || self.rollout(name).is_some_and(|rollout| !rollout.is_first_install());
        self.refusal(name, decision).is_none() && (decision != Decision::Rollback || has_past())
    }

    /// Returns whether a retry would deploy the change to a member: the change is still its target and is not deployed
    /// yet.
    pub(in crate::legacy) fn awaits_again(&self, member: &RolloutMember) -> bool {
        let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
        self.assignment(&member.application).is_some_and(|record| {
            let is_target = digest(&record.target) == Some(member.digest) || self.repetition(member).is_some();
            is_target && digest(&record.released) != digest(&record.target)
        })
    }

    /// Returns a member's target if that is a newer bundle which is quarantined because it still contains this
    /// Rollout's change.
    pub(in crate::legacy) fn repetition(&self, member: &RolloutMember) -> Option<&BundleRef> {
        let target = self.assignment(&member.application)?.target.as_ref()?;
        let held = self.quarantine(&ObjectKey::application(&member.application), &target.digest)?;
        held.repeats.as_ref().filter(|failed| failed.digest == member.digest).map(|_| target)
    }

    /// Does the same as `awaits_again`, but for a finished Rollout also requires that the change is still quarantined.
    /// Otherwise another Rollout may already be deploying it.
    pub(super) fn awaits_retry(&self, gates: &GatesRecord, member: &RolloutMember) -> bool {
        let is_held = || {
            let owner = ObjectKey::application(&member.application);
            self.quarantine(&owner, &member.digest).is_some() || self.repetition(member).is_some()
        };
        self.awaits_again(member) && (!gates.is_finished() || is_held())
    }

    fn may_skip(&self, name: &NamespacedName, gates: &GatesRecord, rollout: &RolloutRecord) -> bool {
        let is_blocked = gates.rule(rollout.step).is_some_and(|rules| !rules.blocked_by.is_empty());
        is_blocked || self.stuck(name, gates, rollout).next().is_some()
    }

    /// Returns the members that `skip` would leave out: those that are updated but not verified, failed, unreachable,
    /// deleted, or waiting for a manual sync or a check. A member may appear more than once.
    pub(crate) fn stuck<'a>(
        &'a self,
        name: &'a NamespacedName,
        gates: &'a GatesRecord,
        rollout: &'a RolloutRecord,
    ) -> impl Iterator<Item = &'a NamespacedName> + 'a {
        let step = rollout.spec.steps.get(rollout.step).map(|step| step.members.as_slice()).unwrap_or_default();
        let waits_for_people = gates.rule(rollout.step).is_some_and(|rules| rules.max_update == Some(0));
        let is_stuck = move |(index, member): &(usize, &RolloutMember)| {
            let stands = rollout.done.get(&member.application);
            let is_left = waits_for_people && *index >= gates.next && stands.is_none();
            // The last report from a disconnected cluster does not show its current health.
            let is_silent = stands == Some(MemberState::Proven) && self.is_unreachable(&member.application);
            is_left || is_silent || stands == Some(MemberState::Unreached) || self.is_gone(member)
        };
        let failed = rollout.done.iter().filter(|(_, state)| *state == MemberState::Failed);
        let unchecked = self.checked_by(name).filter(|(_, record)| !record.is_good(self.meta.now));
        let stuck = step.iter().enumerate().filter(is_stuck).map(|(_, member)| &member.application);
        gates
            .open
            .keys()
            .chain(failed.map(|(application, _)| application))
            .chain(stuck)
            .chain(unchecked.map(|(of, _)| of))
    }

    /// Returns whether a member was deleted or moved to another cluster after its Rollout began.
    pub(in crate::legacy) fn is_gone(&self, member: &RolloutMember) -> bool {
        let is_deleted = || {
            let object = self.object(&ObjectKey::application(&member.application));
            object.is_none_or(|object| object.deleting)
        };
        self.assignment(&member.application).is_none_or(|record| record.cluster != member.cluster) || is_deleted()
    }
}

impl Wait {
    /// Adds the `windlass rollout` command for a decision, if the decision would currently have its intended effect.
    pub(crate) fn offer(self, state: &State, name: &NamespacedName, decision: Decision, effect: &'static str) -> Self {
        if !state.is_effective(name, decision) {
            return self;
        }
        self.or(format!("windlass rollout {} {name}", decision.as_str()), effect)
    }
}
