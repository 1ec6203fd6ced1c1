//! Handles manual syncs and rollbacks. A manual rollback of an automatically synced Application deploys the older
//! bundle and quarantines the newer one, so that it is not deployed again.

use std::sync::Arc;

use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::{BundleRef, Operation},
    resource::{BY_STEP_OPTION, OVERRIDE_OPTION},
};

use crate::{
    apply::Transaction,
    feature::Feature,
    state::{AssignmentRecord, MemberState, ObjectKey, QuarantineRecord, Stage},
};

impl Transaction {
    /// Updates the bundle that the agent may apply after a manual operation on a whole Application. A rollback selects
    /// an earlier bundle, and a sync selects the target again. Self-heal then restores the bundle that the user chose.
    pub(in crate::apply) fn decide_release(
        &mut self,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        operation: &Operation,
    ) {
        let is_whole = operation.resources.is_empty() && !operation.dry_run && !operation.terminate;
        let Some(target) = record.target.clone().filter(|_| is_whole && self.state.has(Feature::ReleaseByHand)) else {
            return;
        };
        let chosen = operation.bundle.clone().unwrap_or_else(|| target.clone());
        let is_back = chosen.digest != target.digest;
        let owner = ObjectKey::application(application);
        let gates = record.rollout.as_ref().and_then(|name| self.state.gates(name));
        // A rollout step has updated this Application and is waiting for it to become healthy.
        let leaves_step = gates.is_some_and(|gates| !gates.is_finished() && !gates.is_rolling_back())
            && record.released.as_ref().is_some_and(|released| released.digest != chosen.digest);
        if is_back && (record.policy.automated.is_some() || leaves_step) {
            let (uid, by) = (record.uid.clone(), operation.initiated_by.clone());
            let quarantine = QuarantineRecord {
                uid,
                revision: target.revision,
                by,
                at: self.wall,
                is_left_out: false,
                repeats: None,
                is_partial: false,
                is_uncompared: false,
            };
            self.state.quarantined.insert_mut((owner.clone(), target.digest), Arc::new(quarantine));
        } else if is_back {
            // Without automated sync, each operation names its own bundle, so nothing needs to be quarantined.
            return;
        }
        let was_held = !is_back && self.state.quarantined.remove_mut(&(owner, target.digest));
        let was_held = (!is_back && self.lift_rendering_hold(application)) || was_held;
        // A manual sync deploys a change that was waiting for its step.
        let frozen_by = self.frozen_by(application);
        let was_waiting = self.state.candidates.remove_mut(application) || frozen_by.is_some();
        // With automated sync, a target is otherwise undeployed only if it arrived while a rollback request was
        // pending.
        let is_behind = record.policy.automated.is_some();
        if !is_back && !was_held && !was_waiting && !is_behind {
            return;
        }
        if record.released.as_ref().is_none_or(|released| released.digest != chosen.digest) {
            match frozen_by {
                Some(rollout) => self.release_manually(&rollout, application, record, chosen),
                None => {
                    self.release_bundle(application, record, chosen, None);
                    if let Some(rollout) = record.rollout.as_ref().filter(|_| is_back) {
                        self.record_manual_rollback(rollout, application, &operation.initiated_by);
                    }
                }
            }
        }
    }

    /// Sets the bundle of a dry run or partial sync to the target that a full sync would deploy. Such operations do not
    /// change the bundle that the agent may apply, so they must name it.
    pub(in crate::apply) fn select_partial_sync_bundle(
        &self,
        application: &NamespacedName,
        record: &AssignmentRecord,
        operation: &mut Operation,
    ) {
        if operation.bundle.is_some() || operation.terminate || !self.state.has(Feature::ReleaseByHand) {
            return;
        }
        let is_behind = record.target.as_ref().map(|it| it.digest) != record.released.as_ref().map(|it| it.digest);
        // Only a full sync lifts a quarantine.
        let means_target = if operation.resources.is_empty() {
            operation.dry_run && is_behind
        } else {
            self.state.is_waiting(application)
        };
        if means_target {
            operation.bundle.clone_from(&record.target);
        }
    }

    /// Marks an Application as failed in its running Rollout, because a user has rolled it back manually.
    fn record_manual_rollback(&mut self, name: &NamespacedName, application: &NamespacedName, by: &str) {
        let (Some(gates), Some(rollout)) = (self.state.gates(name), self.state.rollout(name).cloned()) else { return };
        if gates.is_finished() || gates.stage == Stage::Returning || !rollout.has(application) {
            return;
        }
        let mut gates = gates.clone();
        gates.failures += usize::from(self.failure_counts(application, &rollout));
        gates.note_failure(application, format!("{by} went back from it"));
        self.save_progress(name, gates);
        self.move_member(name, application, Some(MemberState::Failed));
    }

    /// Deploys a target that was delayed by a rollback request, after that request was rejected or cancelled.
    pub(in crate::apply) fn release_after_refusal(&mut self, application: &NamespacedName) {
        let Some(record) = self.state.assignment(application).cloned() else { return };
        let Some(target) = record.target.clone().filter(|_| record.policy.automated.is_some()) else { return };
        let is_released = record.released.as_ref().is_some_and(|released| released.digest == target.digest);
        let is_held = self.state.quarantine(&ObjectKey::application(application), &target.digest).is_some();
        let is_waiting = self.state.candidates.contains_key(application) || self.frozen_by(application).is_some();
        if !is_released && !is_held && !is_waiting && !self.state.has_held_target(application) {
            let mut record = (*record).clone();
            self.release_bundle(application, &mut record, target, None);
            self.put_assignment(application, record);
        }
    }

    /// Updates an Application's quarantine for its new target. If a Rollout rolled back the previous target, the new
    /// one is marked for comparison with the failed change.
    pub(in crate::apply) fn carry_over_quarantine(
        &mut self,
        application: &NamespacedName,
        before: Option<&BundleRef>,
        record: &AssignmentRecord,
    ) {
        let owner = ObjectKey::application(application);
        let held = before.and_then(|before| {
            let held = self.state.objection(&owner, &before.digest)?;
            Some((held.clone(), held.failed(before)?.clone()))
        });
        // Without a rollout policy, every new target is deployed.
        let is_gated = self.gated_by(application, &record.cluster).is_some();
        self.forget_quarantine(&owner, is_gated);
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        let Some(((held, failed), target)) = held.zip(record.target.as_ref().filter(|it| Some(it.digest) != released))
        else {
            return;
        };
        if is_gated && self.state.quarantine(&owner, &target.digest).is_none() {
            let (revision, repeats) = (target.revision.clone(), Some(failed));
            let suspect = QuarantineRecord { revision, repeats, is_partial: true, is_uncompared: true, ..held };
            self.state.quarantined.insert_mut((owner, target.digest), Arc::new(suspect));
        }
    }

    /// Returns the reason to reject a manual sync that would deploy a change which a Rollout rolled back. This keeps a
    /// CI pipeline that syncs after each commit from redeploying the failure.
    pub(in crate::apply) fn manual_sync_rejection(
        &self,
        application: &NamespacedName,
        record: &AssignmentRecord,
        operation: &Operation,
    ) -> Option<String> {
        let is_meant = operation.sync_options.iter().any(|it| it == OVERRIDE_OPTION || it == BY_STEP_OPTION);
        if is_meant || operation.dry_run || operation.terminate {
            return None;
        }
        let chosen =
            operation.bundle.as_ref().or_else(|| record.target.as_ref().filter(|_| operation.resources.is_empty()))?;
        let held = self.state.quarantine(&ObjectKey::application(application), &chosen.digest)?;
        let (failed, rollout) = (held.failed(chosen)?, held.rollout()?);
        let mut what = format!("rollout {rollout} went back from commit {}", failed.revision);
        if failed.digest != chosen.digest {
            what = format!("{what}, and commit {} still has all that it changed", held.revision);
        }
        let retry = format!("`windlass rollout retry {rollout}` releases it step by step, ");
        let retry = if self.state.may_retry(application, held) { retry.as_str() } else { "" };
        Some(format!(
            "{what}: nothing is synced. Commit a correction; {retry}`windlass app sync {application} --override` deploys it here all the same"
        ))
    }

    /// Removes the quarantine records of an Application that has a new target or was deleted.
    ///
    /// With `keeps_failures`, records of failed changes are kept for as long as their Rollout exists, because a later
    /// commit could bring the same change back.
    pub(in crate::apply) fn forget_quarantine(&mut self, owner: &ObjectKey, keeps_failures: bool) {
        let is_kept = |held: &QuarantineRecord| {
            keeps_failures
                && held.is_failure()
                && held.rollout().is_some_and(|name| self.state.rollout(&name).is_some())
        };
        let of_owner = (owner.clone(), Digest([0; 32]))..=(owner.clone(), Digest([255; 32]));
        let over = self.state.quarantined.range(of_owner).filter(|(_, held)| !is_kept(held));
        for key in over.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.state.quarantined.remove_mut(&key);
        }
    }
}
