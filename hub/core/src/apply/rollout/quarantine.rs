//! Handles manual syncs and rollbacks. A manual rollback of an automatically synced Application deploys the older
//! bundle and quarantines the newer one, so that it is not deployed again.

use std::sync::Arc;

use windlass_formats::{json, time::Millis};
use windlass_ledger::Sources;
use windlass_model::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
};
use windlass_protocol::message::Operation;

use crate::{
    apply::Transaction,
    command::TargetChange,
    feature::Feature,
    holds::{AgentReport, Hold},
    legacy::MemberEvent,
    rollouts,
    state::{AssignmentRecord, ObjectKey, QuarantineRecord, State},
    status::cluster_values,
};

impl Transaction {
    /// Updates the bundle that the agent may apply after a manual operation on a whole Application. A rollback selects
    /// an earlier bundle, and a sync selects the target again. Self-heal then restores the bundle that the user chose.
    pub(in crate::apply) fn decide_release(
        &mut self,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        operation: &Operation,
        is_rollback: bool,
    ) {
        let is_whole = operation.resources.is_empty() && !operation.dry_run && !operation.terminate;
        let Some(target) = record.target.clone().filter(|_| is_whole && self.state.has(Feature::ReleaseByHand)) else {
            return;
        };
        let chosen = operation.bundle.clone().unwrap_or_else(|| target.clone());
        let is_back = chosen.digest != target.digest;
        self.note_site_sync(application, record, chosen.digest, is_back);
        let owner = ObjectKey::application(application);
        // A rollout step has updated this Application and is waiting for it to become healthy.
        let track = self.state.ledger().track(application).map(|(_, _, track)| track.clone());
        let leaves_step = (self.legacy_is_in_step(record) || track.is_some())
            && record.released.as_ref().is_some_and(|released| released.digest != chosen.digest);
        // The return from a hotfix to the release that it has replaced says nothing against the target.
        let last_release = track.as_ref().and_then(|track| track.history.iter().rfind(|entry| !entry.is_manual));
        let ends_hotfix = self.state.has(Feature::UnstartedReleases)
            && last_release.is_some_and(|entry| entry.version.bundle.digest == chosen.digest)
            && record.released.as_ref().is_some_and(|it| ![chosen.digest, target.digest].contains(&it.digest));
        if is_back && ends_hotfix {
            self.state.quarantined.remove_mut(&(owner.clone(), target.digest));
        } else if is_back && (record.policy.automated.is_some() || leaves_step) {
            let quarantine = manual_quarantine(record, target.revision, operation.initiated_by.clone(), self.wall);
            self.state.quarantined.insert_mut((owner.clone(), target.digest), Arc::new(quarantine));
        } else if is_back {
            // Without automated sync, each operation names its own bundle, so nothing needs to be quarantined.
            return;
        }
        let was_held = !is_back && self.state.quarantined.remove_mut(&(owner, target.digest));
        let was_held = (!is_back && self.end_deferral(application)) || was_held;
        // A manual sync deploys a change that was waiting for its step.
        let was_waiting = self.legacy_is_waiting(application) || track.is_some();
        let postponed = self.state.postponed_placement(application).filter(|_| !is_back && track.is_none()).cloned();
        let was_waiting = was_waiting || postponed.is_some();
        self.legacy_member(application, MemberEvent::Dequeued);
        // With automated sync, a target is otherwise undeployed only if it arrived while a rollback request was
        // pending.
        let is_behind = record.policy.automated.is_some();
        if !is_back && !was_held && !was_waiting && !is_behind {
            return;
        }
        // A sync of the target also deploys a new destination that is waiting for its rollout. A rollback does not,
        // even if it has the same manifests.
        let version = track.and_then(|track| track.target).filter(|it| !is_back && it.bundle.digest == chosen.digest);
        if postponed.is_some() && !is_rollback {
            self.release_postponed_rules(application, record);
        }
        let placement = version.map(|version| version.placement.clone()).or(postponed);
        let moved = placement.filter(|placement| !is_rollback && *placement != rollouts::placement(record));
        let is_moved = moved.is_some_and(|placement| self.place(application, record, &placement));
        let has_new_rules = self.release_rules_manually(application, record, operation);
        let is_other = is_moved
            || has_new_rules
            || record.released.as_ref().is_none_or(|released| released.digest != chosen.digest);
        let rolled_back_by = is_back.then_some(operation.initiated_by.as_str());
        if is_other && !self.legacy_manual_sync(application, record, &chosen, rolled_back_by) {
            self.release_bundle(application, record, chosen, None);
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

    /// Deploys a target that was delayed by a rollback request, after that request was rejected or cancelled.
    pub(in crate::apply) fn release_after_refusal(&mut self, application: &NamespacedName) {
        let Some(record) = self.state.assignment(application).cloned() else { return };
        let Some(target) = record.target.clone().filter(|_| record.policy.automated.is_some()) else { return };
        let is_released = record.released.as_ref().is_some_and(|released| released.digest == target.digest);
        let is_held = self.state.quarantine(&ObjectKey::application(application), &target.digest).is_some();
        let is_waiting = self.legacy_is_waiting(application)
            || (!self.state.has_legacy_rollouts() && self.is_gated(application, &record.cluster));
        if is_released || is_held || is_waiting || self.state.has_deferred_target(application) {
            return;
        }
        if self.state.restraint(application).is_some() {
            self.postpone_change(application, true, None);
        } else {
            let mut record = (*record).clone();
            self.release_bundle(application, &mut record, target, None);
            self.put_assignment(application, record);
        }
    }

    /// Returns the quarantine that passes to the new target of a change, with that target's digest.
    ///
    /// A cluster must not undo a user's rollback, at the hub or at a site. A target with other cluster values therefore
    /// inherits the quarantine, unless it has the revision and sources that the user chose. A newer revision proves
    /// nothing: it may have changed other files.
    pub(in crate::apply) fn inherited_quarantine(&self, change: &TargetChange) -> Option<(Digest, QuarantineRecord)> {
        let (record, target) = self.state.assignment(&change.application).zip(change.target.as_ref())?;
        let old = record.target.as_ref().filter(|old| old.digest != target.digest && record.uid == change.uid)?;
        let owner = ObjectKey::application(&change.application);
        let at_site = self.state.site_rollback(&change.application);
        let released = record.released.as_ref().map(|it| it.digest).filter(|released| *released != target.digest)?;
        // A rollback at a site leaves the hub's release as it is.
        let applied = record.receipt.as_ref().and_then(|receipt| receipt.applied).filter(|it| *it != released);
        let chosen = if at_site.is_some() { applied } else { Some(released) };
        let quarantine = self.state.quarantine(&owner, &old.digest).cloned().or_else(|| {
            let (by, at) = at_site.filter(|_| old.digest == released)?;
            Some(manual_quarantine(record, old.revision.clone(), by, at))
        })?;
        let application = self.state.object(&owner)?.value();
        let sources = Sources::of(application.get("spec")?);
        let is_chosen = ApplicationStatus::of(&application).history().iter().any(|entry| {
            chosen.is_some_and(|chosen| cluster_values::has_deployed(entry, chosen))
                && json::text(entry, &["revision"]) == target.revision
                && Sources::of(entry) == sources
        });
        (!is_chosen && cluster_values::has_other_values(&application, old.digest, change))
            .then_some((target.digest, quarantine))
    }

    /// Quarantines the target of a resumed Application if its agent was rolled back from it, and returns whether it was.
    pub(in crate::apply) fn recover_rollback(&mut self, key: &ObjectKey, hold: &Hold) -> bool {
        let (AgentReport::Runs(running), Some(record)) = (&hold.agent, self.state.assignment(&key.name)) else {
            return false;
        };
        let Some(target) = record.target.clone().filter(|it| running.rolled_back == Some(it.digest)) else {
            return false;
        };
        let quarantine = manual_quarantine(record, target.revision, "the hub before its restore".to_owned(), self.wall);
        self.state.quarantined.insert_mut((key.clone(), target.digest), Arc::new(quarantine));
        true
    }

    /// Removes the quarantine records of an Application that has a new target or was deleted.
    pub(crate) fn forget_quarantine(&mut self, owner: &ObjectKey) {
        self.retain_quarantine(owner, |_, _| false);
    }

    /// Removes the quarantine records of an Application for which `is_kept` returns false.
    pub(crate) fn retain_quarantine(&mut self, owner: &ObjectKey, is_kept: impl Fn(&State, &QuarantineRecord) -> bool) {
        let of_owner = (owner.clone(), Digest([0; 32]))..=(owner.clone(), Digest([255; 32]));
        let over = self.state.quarantined.range(of_owner).filter(|(_, held)| !is_kept(&self.state, held));
        for key in over.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.state.quarantined.remove_mut(&key);
        }
    }
}

/// Returns the record of a user's rollback from `revision`.
fn manual_quarantine(record: &AssignmentRecord, revision: String, by: String, at: Millis) -> QuarantineRecord {
    let uid = record.uid.clone();
    QuarantineRecord {
        uid,
        revision,
        by,
        at,
        is_left_out: false,
        repeats: None,
        is_partial: false,
        is_uncompared: false,
    }
}
