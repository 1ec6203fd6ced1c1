//! The next members of a Rollout with gates get its bundle, or back what they ran before.

use windlass_protocol::{
    ids::NamespacedName,
    message::{AssignmentReceipt, BundleRef, Operation},
    resource::{ApplicationOperation, BY_STEP_OPTION, RolloutMember},
    status::HealthStatus,
};

use crate::{
    apply::Transaction,
    command::Rejection,
    planner,
    state::{AssignmentRecord, GatesRecord, MemberState, OpenMember, RolloutRecord, Stage},
};

/// Members that one command releases or takes back.
pub(in crate::apply) const PART: usize = 200;

impl Transaction {
    /// Releases, or takes back, the next part of a Rollout.
    pub(in crate::apply) fn advance(
        &mut self,
        name: &NamespacedName,
        step: usize,
        next: usize,
    ) -> Result<(), Rejection> {
        let behind = || Rejection::Precondition(format!("rollout {name} is not there any more: plan again"));
        let (gates, rollout) = self.state.gates(name).zip(self.state.rollout(name).cloned()).ok_or_else(behind)?;
        let (mut gates, room) = (gates.clone(), gates.room(&rollout));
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
                Stage::Returning => self.take_back(name, member, &mut gates),
                _ => self.release_member((name, &rollout), member, &mut gates),
            };
            states.push((&member.application, state));
        }
        gates.next = gates.next.saturating_add(members.len());
        self.put_gates(name, gates);
        let (on_way, decided): (Vec<_>, Vec<_>) = states.into_iter().partition(|(_, state)| state.is_none());
        let decided = decided.into_iter().filter_map(|(application, state)| Some((application.clone(), state?)));
        let decided: Vec<(NamespacedName, MemberState)> = decided.collect();
        self.note_members(name, decided.clone());
        // Who has proven it before its step began, as a person was first, answers with the others.
        let proven = decided.iter().filter(|(_, state)| *state == MemberState::Proven);
        proven.for_each(|(application, _)| self.ask_checks(name, application));
        on_way.into_iter().for_each(|(application, _)| self.move_member(name, application, None));
        Ok(())
    }

    /// Releases the frozen bundle to a member, whatever its target is by now; says where it stands if that is known already.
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
            // A person was first, with this or with something newer.
            return stands;
        }
        if self.state.is_gone(member) {
            return Some(MemberState::Gone);
        }
        let skips = gates.rule(rollout.step).is_some_and(|rules| rules.skips_unreachable);
        if skips && self.state.silent(&member.cluster).is_some() {
            self.await_again(application, rollout);
            return Some(MemberState::Unreached);
        }
        let mut record = (*record).clone();
        let target = record.target.clone().filter(|target| target.digest == member.digest);
        let frozen = || BundleRef { digest: member.digest, revision: rollout.spec.revision.clone() };
        let bundle = target.unwrap_or_else(frozen);
        if record.policy.automated.is_none() && !self.is_governed(application) {
            // Steps sync it for a policy, and there is none any more: that is for people.
            self.release_bundle(application, &mut record, bundle, Some(name));
            self.put_assignment(application, record);
            return Some(MemberState::Manual);
        }
        self.hand_over(name, application, &mut record, bundle, gates);
        self.put_synced(name, application, record);
        None
    }

    /// Stores what is released to a member, and has it synced where it does not sync itself: as with Argo CD's RollingSync, the step is
    /// who does that.
    pub(in crate::apply) fn put_synced(
        &mut self,
        name: &NamespacedName,
        application: &NamespacedName,
        record: AssignmentRecord,
    ) {
        let (uid, automated, released) =
            (record.uid.clone(), record.policy.automated.is_some(), record.released.clone());
        self.put_assignment(application, record);
        if !automated {
            self.sync_by_step(name, application, &uid, released);
        }
    }

    /// Asks the agent of a member for a sync of what is released to it.
    pub(in crate::apply) fn sync_by_step(
        &mut self,
        name: &NamespacedName,
        application: &NamespacedName,
        uid: &str,
        released: Option<BundleRef>,
    ) {
        let operation = planner::operation(&ApplicationOperation::default(), released);
        // Nothing is said of retries: the Application decides.
        let operation = Operation { sync_options: vec![BY_STEP_OPTION.to_owned()], ..operation };
        // Nothing is in its way: there is an assignment.
        let _ = self.operate(application, uid, &operation, &format!("rollout {name}"));
    }

    /// From now on a member has to prove the bundle of its Rollout.
    fn hand_over(
        &mut self,
        name: &NamespacedName,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        bundle: BundleRef,
        gates: &mut GatesRecord,
    ) {
        if self.ran_before(application, record) {
            let before = record.released.clone().filter(|before| before.digest != bundle.digest);
            record.last_good = before.or_else(|| record.last_good.take());
        }
        self.release_bundle(application, record, bundle, Some(name));
        gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
    }

    /// Whether what a member has is something to go back to, although no Rollout has proven it.
    fn ran_before(&self, application: &NamespacedName, record: &AssignmentRecord) -> bool {
        let last = record.rollout.as_ref().and_then(|name| self.state.gates(name).zip(self.state.rollout(name)));
        let Some((gates, rollout)) = last else {
            // No gate has judged it: what is sick with it, was so before this release.
            let released = record.released.as_ref().map(|bundle| bundle.digest);
            let runs = |receipt: &AssignmentReceipt| receipt.applied == released;
            return record.last_good.is_none() || record.receipt.as_ref().is_some_and(runs);
        };
        if record.last_good.is_none() {
            // What a first install has left sick must not pass for sick before the next one.
            return gates.stage == Stage::Succeeded || rollout.done.get(application) == Some(MemberState::Proven);
        }
        // Somebody has ended its Rollout, and it is healthy with the change: so it was meant.
        gates.stage == Stage::Aborted && runs_what_it_has(record)
    }

    /// A person syncs a member that waits for its step: that is its release. With something newer it leaves the Rollout.
    pub(in crate::apply) fn release_by_hand(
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
        self.put_gates(name, gates);
    }

    /// Gives a member back what it ran before, if the Rollout has touched it; what failed is not released again by itself.
    pub(in crate::apply) fn take_back(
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
        self.condemn(name, member, &record);
        self.dirty_applications.insert(application.clone());
        // From this Rollout, or from one of the same commit that began anew.
        let revision = self.state.rollout(name).map(|rollout| rollout.spec.revision.clone());
        let is_of_commit = record.released.as_ref().map(|released| &released.revision) == revision.as_ref();
        let is_touched = (record.rollout.as_ref() == Some(name) || is_of_commit)
            && digest(record.released.as_ref()) == Some(member.digest);
        // It was sent back before, and did not get there.
        let is_lost = stands == Some(MemberState::Failed)
            && record.rollout.as_ref() == Some(name)
            && digest(record.released.as_ref()) == digest(record.last_good.as_ref());
        if is_lost && runs_what_it_has(&record) {
            // A person was first.
            return Some(MemberState::Proven);
        }
        if is_lost && record.receipt.as_ref().is_none_or(|receipt| receipt.ordinal != record.ordinal) {
            // A person has just begun with it.
            gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
            return None;
        }
        let good = record.last_good.clone().filter(|good| (is_touched || is_lost) && good.digest != member.digest);
        let Some(good) = good else { return stands };
        self.release_bundle(application, &mut record, good.clone(), Some(name));
        let (uid, automated) = (record.uid.clone(), record.policy.automated.is_some());
        self.put_synced(name, application, record);
        if is_lost && automated {
            // By itself an agent does not try again what has failed.
            self.sync_by_step(name, application, &uid, Some(good));
        }
        gates.open.insert_mut(application.clone(), OpenMember::since(self.state.meta.now));
        None
    }
}

/// Whether an agent has said that it runs what is released to it, healthy.
pub(in crate::apply) fn runs_what_it_has(record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    record.receipt.as_ref().is_some_and(|receipt| {
        let is_its = receipt.ordinal == record.ordinal && receipt.applied == released;
        is_its && receipt.health == HealthStatus::Healthy
    })
}

/// Whether a member has got the bundle from this Rollout.
pub(in crate::apply) fn is_released(name: &NamespacedName, member: &RolloutMember, record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    record.rollout.as_ref() == Some(name) && released == Some(member.digest)
}
