//! Records the results of Job checks, and runs those Jobs again for a user.

use windlass_model::ids::NamespacedName;

use super::Pass;
use crate::{MemberState, Rollout, RolloutId, Stage, Wait};

impl Pass<'_> {
    /// Copies the final results to the members, because the hub forgets an agent's results when the step ends.
    pub(super) fn record_job_results(&mut self) {
        let scope = self.scope.clone();
        for (id, rollout) in scope.rollouts() {
            let checks = rollout.rules(rollout.step).map(|rules| rules.checks.as_slice()).unwrap_or_default();
            if rollout.is_finished() || checks.iter().all(|check| check.question.job().is_none()) {
                continue;
            }
            // A member whose checks the hub skips can pass its step before its agent is asked for any.
            let members =
                scope.members(id).filter(|(_, it)| it.step == rollout.step && it.state == MemberState::Verified);
            let others = scope.members_with_jobs(id).filter(|(_, it)| it.state != MemberState::Verified);
            for (name, member) in members.map(|(name, it)| (name, &**it)).chain(others) {
                let mut results = self.fleet.job_results(name, checks);
                results.retain(|check, result| {
                    result.outcome.passes().is_some() && member.extension.jobs.get(check) != Some(&*result)
                });
                if !results.is_empty() {
                    self.edit_member(id, name, |member| member.extension.jobs.extend(results));
                }
            }
        }
    }

    /// Verifies the members of the current step again with new Jobs, and continues a halted rollout.
    pub(super) fn verify_again(&mut self, id: RolloutId, rollout: &Rollout) {
        let members = self.scope.members_with_jobs(id);
        let members: Vec<(NamespacedName, bool)> =
            members.map(|(name, it)| (name.clone(), it.hold.is_some())).collect();
        let is_halted = matches!(rollout.stage, Stage::Halted(_));
        for (name, _) in &members {
            // The stored results are still those of the earlier Jobs, so the step must not pass in this evaluation.
            self.set_state(id, name, MemberState::Updating);
            self.edit_member(id, name, |member| {
                member.failure = None;
                member.extension.jobs.clear();
            });
            self.edit_track(name, |track| track.extension.job_reruns = track.extension.job_reruns.wrapping_add(1));
        }
        // Any other failure is evaluated again before the step releases anything, and restores its quarantine.
        if is_halted || members.iter().any(|(_, has_hold)| *has_hold) {
            self.lift_failure_holds(id);
        }
        self.edit_rollout(id, |rollout| {
            (rollout.stage, rollout.wait, rollout.run.stalled_since) = (Stage::Running, Wait::Updating, None);
        });
    }
}
