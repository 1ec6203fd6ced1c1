//! Handles commits that arrive during a Rollout and either revert its change or still contain a change that failed.

use std::sync::Arc;

use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::RolloutMember,
};
use windlass_protocol::message::BundleRef;

use crate::{
    apply::{Transaction, within_limit},
    command::{Rejection, Repetition, RepetitionResult},
    gating::FailureAction,
    legacy::GatesRecord,
    state::{AssignmentRecord, ObjectKey, QuarantineRecord, RolloutRecord},
};

impl Transaction {
    /// Returns the commit that reverts the change for all members, if there is one. This does not apply to plain
    /// RollingSync steps, which never roll back.
    pub(in crate::legacy) fn reverted_by(&self, gates: &GatesRecord, rollout: &RolloutRecord) -> Option<String> {
        gates.rule(rollout.step).filter(|rules| rules.failure != FailureAction::Wait && !gates.is_rolling_back())?;
        let changed = rollout.members().filter(|member| member.previous.is_some_and(|it| it != member.digest));
        let mut revision = None;
        for member in changed.filter(|member| !self.state.is_gone(member)) {
            let record = self.state.assignment(&member.application)?;
            revision = Some(&record.target.as_ref().filter(|_| is_reverted(member, record))?.revision);
        }
        revision.cloned()
    }

    /// Schedules an Application's Rollouts for evaluation if its new target is a bundle that it ran before, so that a
    /// revert is detected before the next batch.
    pub(in crate::legacy) fn note_successor(&mut self, application: &NamespacedName, record: &AssignmentRecord) {
        if [digest(&record.last_good), digest(&record.released)].contains(&digest(&record.target)) {
            let running = self.state.gated().filter(|(_, _, rollout)| rollout.has(application));
            self.dirty_gates.extend(running.map(|(name, ..)| name.clone()));
        }
    }

    /// Quarantines the change that a Rollout is rolling back for one member. If the member already has a newer target,
    /// that target is marked for comparison with the failed change.
    pub(in crate::legacy) fn quarantine_failed_change(
        &mut self,
        name: &NamespacedName,
        member: &RolloutMember,
        record: &AssignmentRecord,
    ) {
        let Some(target) = record.target.as_ref().filter(|_| !is_reverted(member, record)) else { return };
        let (owner, is_newer) = (ObjectKey::application(&member.application), target.digest != member.digest);
        let is_decided =
            digest(&record.released) == Some(target.digest) || self.state.quarantine(&owner, &target.digest).is_some();
        if is_newer && is_decided {
            return;
        }
        let revision = self.state.rollout(name).map(|rollout| rollout.spec.revision.clone()).unwrap_or_default();
        let quarantine = QuarantineRecord {
            uid: record.uid.clone(),
            revision: target.revision.clone(),
            by: format!("rollout {name}"),
            at: self.wall,
            is_left_out: false,
            repeats: is_newer.then_some(BundleRef::new(member.digest, revision)),
            is_partial: is_newer,
            is_uncompared: is_newer,
        };
        self.state.quarantined.insert_mut((owner, target.digest), Arc::new(quarantine));
    }

    /// Stores the leader's comparisons of new targets with failed changes. Results that are no longer needed are
    /// ignored.
    pub(in crate::legacy) fn note_compared(&mut self, compared: &[RepetitionResult]) -> Result<(), Rejection> {
        within_limit(compared.len())?;
        for RepetitionResult { application, candidate, repetition } in compared {
            self.note_repetition(application, *candidate, *repetition);
        }
        Ok(())
    }

    fn note_repetition(&mut self, application: &NamespacedName, candidate: Digest, repetition: Repetition) {
        let owner = ObjectKey::application(application);
        let Some(held) = self.state.objection(&owner, &candidate).filter(|it| it.is_uncompared).cloned() else {
            return;
        };
        // Without a rollout policy, every new target is deployed.
        if repetition == Repetition::Nothing || !self.is_governed(application) {
            self.state.quarantined.remove_mut(&(owner, candidate));
        } else {
            let held = QuarantineRecord { is_partial: repetition == Repetition::Part, is_uncompared: false, ..held };
            self.state.quarantined.insert_mut((owner, candidate), Arc::new(held));
        }
        self.dirty_applications.insert(application.clone());
    }
}

/// Returns whether a member's target in Git is again the bundle that it would roll back to, or the bundle that it never
/// stopped running.
fn is_reverted(member: &RolloutMember, record: &AssignmentRecord) -> bool {
    let target = digest(&record.target);
    let stays = target == member.previous && target == digest(&record.released);
    target != Some(member.digest) && (target == digest(&record.last_good) || stays)
}

fn digest(bundle: &Option<BundleRef>) -> Option<Digest> {
    bundle.as_ref().map(|bundle| bundle.digest)
}
