//! Updates the next batch of Applications in a gated Rollout, or rolls it back.

use windlass_model::{ids::NamespacedName, resource::RolloutMember, status::HealthStatus};
use windlass_protocol::message::{AssignmentReceipt, BundleRef};

use crate::{
    apply::Transaction,
    command::Rejection,
    legacy::{GatesRecord, OpenMember, Stage},
    state::{AssignmentRecord, MemberState, RolloutRecord},
};

/// The maximum number of Applications that one command updates or rolls back.
pub(in crate::legacy) const PART: usize = 200;

impl Transaction {
    /// Updates or rolls back the next batch of a Rollout's Applications.
    pub(in crate::legacy) fn advance(
        &mut self,
        name: &NamespacedName,
        step: usize,
        next: usize,
    ) -> Result<(), Rejection> {
        let behind = || Rejection::Precondition(format!("rollout {name} is not there any more: plan again"));
        let (gates, rollout) = self.state.gates(name).zip(self.state.rollout(name).cloned()).ok_or_else(behind)?;
        let (mut gates, room) = (gates.clone(), gates.available_slots(&rollout));
        if rollout.step != step || gates.next != next || room == 0 {
            return Err(behind());
        }
        let members: Vec<RolloutMember> = if gates.stage == Stage::Returning {
            rollout.spec.steps.iter().flat_map(|step| &step.members).skip(next).take(PART).cloned().collect()
        } else {
            let step = rollout.spec.steps.get(step).map(|step| step.members.as_slice()).unwrap_or_default();
            step.iter().skip(next).take(room.min(PART)).cloned().collect()
        };
        let mut states = Vec::new();
        for member in &members {
            let state = match gates.stage {
                Stage::Returning => self.roll_back_member(name, member, &mut gates),
                _ => self.release_member((name, &rollout), member, &mut gates),
            };
            states.push((&member.application, state));
        }
        gates.next = gates.next.saturating_add(members.len());
        self.save_progress(name, gates);
        let (on_way, decided): (Vec<_>, Vec<_>) = states.into_iter().partition(|(_, state)| state.is_none());
        let decided = decided.into_iter().filter_map(|(application, state)| Some((application.clone(), state?)));
        let decided: Vec<(NamespacedName, MemberState)> = decided.collect();
        self.note_members(name, decided.clone());
        // An Application that a user synced before its step began must still pass the step's checks.
        let proven = decided.iter().filter(|(_, state)| *state == MemberState::Proven);
        proven.for_each(|(application, _)| self.start_checks(name, application));
        on_way.into_iter().for_each(|(application, _)| self.move_member(name, application, None));
        Ok(())
    }

    /// Deploys the Rollout's bundle to a member, even if its target has changed since. Returns the member's state if
    /// that is already decided.
    fn release_member(
        &mut self,
        (name, rollout): (&NamespacedName, &RolloutRecord),
        member: &RolloutMember,
        gates: &mut GatesRecord,
    ) -> Option<MemberState> {
        let application = &member.application;
        let Some(record) = self.state.assignment(application).cloned() else { return Some(MemberState::Gone) };
        if record.cluster != member.cluster {
            return Some(MemberState::Superseded);
        }
        let stands = rollout.done.get(application);
        if is_released(name, member, &record) || stands == Some(MemberState::Superseded) {
            // A user has already synced this change or a newer one.
            return stands;
        }
        if self.state.is_gone(member) {
            return Some(MemberState::Gone);
        }
        let skips = gates.rule(rollout.step).is_some_and(|rules| rules.skips_unreachable);
        if skips && self.state.silent(&member.cluster).is_some() {
            self.requeue_application(application, rollout);
            return Some(MemberState::Unreached);
        }
        let mut record = (*record).clone();
        let target = record.target.clone().filter(|target| target.digest == member.digest);
        let frozen = || BundleRef::new(member.digest, rollout.spec.revision.clone());
        let bundle = target.unwrap_or_else(frozen);
        if record.policy.automated.is_none() && !self.is_governed(application) {
            // The policy was removed, so the step no longer starts the sync. A user has to.
            self.release_bundle(application, &mut record, bundle, Some(name));
            self.put_assignment(application, record);
            return Some(MemberState::Manual);
        }
        self.hand_over(name, application, &mut record, bundle, gates);
        self.put_synced(name, application, record);
        None
    }

    /// Allows a member's agent to apply the Rollout's bundle, and starts waiting for the member to become healthy.
    fn hand_over(
        &mut self,
        name: &NamespacedName,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        bundle: BundleRef,
        gates: &mut GatesRecord,
    ) {
        if self.is_rollback_target(application, record) {
            let before = record.released.clone().filter(|before| before.digest != bundle.digest);
            record.last_good = before.or_else(|| record.last_good.take());
        }
        self.release_bundle(application, record, bundle, Some(name));
        gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
    }

    /// Returns whether an Application's current bundle is a valid rollback target, even if no Rollout has verified it.
    fn is_rollback_target(&self, application: &NamespacedName, record: &AssignmentRecord) -> bool {
        let last = record.rollout.as_ref().and_then(|name| self.state.gates(name).zip(self.state.rollout(name)));
        let Some((gates, rollout)) = last else {
            // No gated Rollout deployed this bundle, so any failure on it predates this change.
            let released = record.released.as_ref().map(|bundle| bundle.digest);
            let runs = |receipt: &AssignmentReceipt| receipt.applied == released;
            return record.last_good.is_none() || record.receipt.as_ref().is_some_and(runs);
        };
        if record.last_good.is_none() {
            // A failed first install must not become the baseline for the next Rollout.
            return gates.stage == Stage::Succeeded || rollout.done.get(application) == Some(MemberState::Proven);
        }
        // A user aborted the Rollout and the Application is healthy with the change, so the change was meant to stay.
        gates.stage == Stage::Aborted && is_healthy_on_released(record)
    }

    /// Handles a manual sync of an Application that is waiting for its step. Syncing the Rollout's bundle counts as its
    /// update, and syncing another bundle removes it from the Rollout.
    pub(in crate::legacy) fn release_manually(
        &mut self,
        name: &NamespacedName,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        bundle: BundleRef,
    ) {
        let (Some(gates), Some(rollout)) = (self.state.gates(name), self.state.rollout(name).cloned()) else { return };
        let members = rollout.spec.steps.iter().flat_map(|step| &step.members);
        let mut frozen = members.filter(|member| member.application == *application).map(|member| member.digest);
        if frozen.next() != Some(bundle.digest) {
            self.release_bundle(application, record, bundle, None);
            return self.note_members(name, vec![(application.clone(), MemberState::Superseded)]);
        }
        let mut gates = gates.clone();
        let by = self.subject.strip_prefix("user:").unwrap_or(&self.subject).to_owned();
        self.record(name, &gates, ("sync", &by), format!("a person released it to {application}"));
        self.hand_over(name, application, record, bundle, &mut gates);
        self.save_progress(name, gates);
    }

    /// Quarantines the failed change for a member, and rolls the member back if the Rollout has updated it. Returns its
    /// new state, or `None` while it is in progress.
    pub(in crate::legacy) fn roll_back_member(
        &mut self,
        name: &NamespacedName,
        member: &RolloutMember,
        gates: &mut GatesRecord,
    ) -> Option<MemberState> {
        let application = &member.application;
        let stands = self.state.rollout(name).and_then(|rollout| rollout.done.get(application));
        let Some(record) = self.state.assignment(application).cloned() else { return Some(MemberState::Gone) };
        if record.cluster != member.cluster {
            return Some(MemberState::Superseded);
        }
        if self.state.is_gone(member) {
            return Some(MemberState::Gone);
        }
        let mut record = (*record).clone();
        let digest = |bundle: Option<&BundleRef>| bundle.map(|bundle| bundle.digest);
        self.quarantine_failed_change(name, member, &record);
        self.dirty_applications.insert(application.clone());
        // The change may come from this Rollout or from an earlier attempt with the same commit.
        let revision = self.state.rollout(name).map(|rollout| rollout.spec.revision.clone());
        let is_of_commit = record.released.as_ref().map(|released| &released.revision) == revision.as_ref();
        let is_touched = (record.rollout.as_ref() == Some(name) || is_of_commit)
            && digest(record.released.as_ref()) == Some(member.digest);
        // An earlier rollback of this Application has failed.
        let is_lost = stands == Some(MemberState::Failed)
            && record.rollout.as_ref() == Some(name)
            && digest(record.released.as_ref()) == digest(record.last_good.as_ref());
        if is_lost && is_healthy_on_released(&record) {
            // A user has already completed the rollback manually.
            return Some(MemberState::Proven);
        }
        if is_lost && record.receipt.as_ref().is_none_or(|receipt| receipt.ordinal != record.ordinal) {
            // A user has just started the rollback manually.
            gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
            return None;
        }
        let good = record.last_good.clone().filter(|good| (is_touched || is_lost) && good.digest != member.digest);
        let Some(good) = good else { return stands };
        self.release_bundle(application, &mut record, good.clone(), Some(name));
        let (uid, automated) = (record.uid.clone(), record.policy.automated.is_some());
        self.put_synced(name, application, record);
        if is_lost && automated {
            // An agent does not retry a failed sync of the same bundle automatically.
            self.sync_by_step(name, application, &uid, Some(good));
        }
        gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
        None
    }
}

/// Returns whether the agent has reported that the Application is Healthy on the bundle that it should run.
pub(in crate::legacy) fn is_healthy_on_released(record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    record.receipt.as_ref().is_some_and(|receipt| {
        let is_its = receipt.ordinal == record.ordinal && receipt.applied == released;
        is_its && receipt.health == HealthStatus::Healthy
    })
}

/// Returns whether this Rollout has deployed its bundle to a member.
pub(in crate::legacy) fn is_released(name: &NamespacedName, member: &RolloutMember, record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    record.rollout.as_ref() == Some(name) && released == Some(member.digest)
}
