//! Keeps the releases of a paused or aborted rollout from agents that have not begun them.
//!
//! Invariant: the hub takes a release back only if its agent is known not to have begun it. Only the agent can decide that without
//! a race, so it is first told to suspend the release, and then confirms.

use windlass_model::ids::{NamespacedName, Ordinal};

use super::Pass;
use crate::{
    Block, BlockCause, Deploy, Member, MemberState, Outcome, QuarantineScope, Rollout, Stage, Track, losses::is_unsent,
};

impl Pass<'_> {
    /// Returns the release that an Application's agent must not begin.
    pub(super) fn suspension(&self, application: &NamespacedName, track: &Track) -> Option<Ordinal> {
        // Neither a pause nor an abort stops a rollback or a user's sync.
        let running = track.running().filter(|it| !it.is_healthy && !it.is_manual && !track.is_rolled_back)?;
        let rollout = self.scope.rollout(running.rollout)?;
        let report = self.report(application);
        let is_stopped = self.scope.pause().is_some() || is_aborted(rollout);
        if is_stopped && !report.is_applied && !report.has_sync_failed { Some(track.ordinal) } else { None }
    }

    /// Returns the block of a release that an abort has suspended, and that has no earlier version to give way to. Without it,
    /// `retry` would find nothing left to deploy.
    pub(super) fn suspended_block(&self, application: &NamespacedName, track: &Track) -> Option<Block> {
        let id = track.running()?.rollout;
        let is_blocked = self.scope.rollout(id).is_some_and(|rollout| is_aborted(rollout))
            && track.pending().is_none()
            && self.suspension(application, track).is_some();
        if is_blocked { Some(Block { rollout: id, cause: BlockCause::Aborted }) } else { None }
    }

    /// Takes back the suspended releases that no agent is going to begin.
    pub(super) fn withdraw_releases(&mut self) {
        let scope = self.scope.clone();
        if scope.pause().is_none() && !scope.rollouts().any(|(_, rollout)| is_aborted(rollout)) {
            return;
        }
        for (name, track) in scope.tracks().filter(|(name, track)| self.can_take_back(name, track)).collect::<Vec<_>>()
        {
            self.take_back(name, track);
        }
    }

    fn can_take_back(&self, application: &NamespacedName, track: &Track) -> bool {
        let [.., previous, running] = track.history.as_slice() else { return false };
        let member = self.scope.member(running.rollout, application);
        self.suspension(application, track).is_some()
&& member.is_some_and(|member| is_unsent(member) || self.fleet.can_withdraw(application))
// The history drops versions that were never healthy. An agent that runs one of those stays suspended instead.
&& self.fleet.applied(application) == Some(previous.version.bundle.digest)
    }

    fn take_back(&mut self, application: &NamespacedName, track: &Track) {
        let Some((id, facts)) = track.running().map(|entry| entry.rollout).zip(self.facts(application)) else { return };
        let Some(rollout) = self.rollout(id) else { return };
        self.edit_track(application, |track| {
            track.history.pop();
            track.ordinal = facts.ordinal.next();
        });
        let deploy = Deploy { replaces: facts.ordinal, syncs_manual: false, repeats_sync: false, is_withdrawal: true };
        self.deploys.insert(application.clone(), deploy);
        let now = self.now;
        self.edit_member(id, application, |member: &mut Member| {
            let state = if member.step < rollout.step { MemberState::Deferred } else { MemberState::Waiting };
            member.enter(state, Some(now), None);
            member.is_late = false;
            if is_aborted(&rollout) {
                member.hold = member.hold.or(Some(QuarantineScope::Exact));
            }
        });
        self.quarantines.get_mut().clear();
    }
}

/// Returns whether a user has aborted a rollout that had work left, and has not retried it.
pub(super) const fn is_aborted(rollout: &Rollout) -> bool {
    matches!(rollout.stage, Stage::Ended(Outcome::Aborted(_))) && rollout.quarantine.is_some()
}
