//! Creates Rollouts, tracks their members and writes their API objects. Every change of a target has a Rollout, even
//! one with a single step and no gates.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    ids::NamespacedName,
    resource::{Kind, RolloutCause, RolloutMember, RolloutPhase, RolloutSpec, RolloutStep},
    status::{HealthStatus, OperationPhase},
};
use windlass_protocol::message::BundleRef;

use crate::{
    apply::{Transaction, statuses::whole_status},
    command::{Rejection, Write},
    feature::Feature,
    gating::Rolling,
    legacy::MemberEvent,
    ownership::{PROJECTS_LABEL, projects_label},
    state::{AssignmentRecord, MemberState, Members, ObjectKey, PartialStatus, RolloutRecord, is_proven},
};

/// The number of finished Rollouts that are kept for each owner.
const FINISHED_PER_OWNER_MAX: usize = 10;
/// The maximum length of each member list in the API object. The state has all members.
const MEMBERS_LISTED_MAX: usize = 200;

impl Transaction {
    pub(in crate::apply) fn begin_rollout(
        &mut self,
        name: &NamespacedName,
        uid: &str,
        owner: &ObjectKey,
        cause: RolloutCause,
        members: &[NamespacedName],
    ) -> Result<(), Rejection> {
        let (mut frozen, mut revision) = (Vec::new(), String::new());
        for application in members {
            let Some(record) = self.state.assignment(application).cloned() else { continue };
            let Some(target) = &record.target else { continue };
            self.supersede_member(application, &record);
            revision.clone_from(&target.revision);
            frozen.push(RolloutMember {
                application: application.clone(),
                cluster: record.cluster.clone(),
                digest: target.digest,
                previous: record.released.as_ref().map(|bundle| bundle.digest),
            });
        }
        self.open_rollout(name, uid, (owner, cause, revision), vec![RolloutStep { members: frozen }])?;
        self.release_step(name);
        self.forget_finished(name, owner);
        Ok(())
    }

    /// Creates a Rollout without updating any Application yet.
    pub(crate) fn open_rollout(
        &mut self,
        name: &NamespacedName,
        uid: &str,
        (owner, cause, revision): (&ObjectKey, RolloutCause, String),
        steps: Vec<RolloutStep>,
    ) -> Result<(), Rejection> {
        if self.state.rollout(name).is_some() {
            return Err(Rejection::Precondition(format!("rollout {name} exists already: plan again")));
        }
        let members = steps.iter().flat_map(|step| &step.members);
        let projects = members.filter_map(|it| self.state.object(&ObjectKey::application(&it.application)));
        let projects = projects_label(projects.map(|record| record.project()));
        let spec = RolloutSpec {
            owner_kind: owner.kind.info().name.to_owned(),
            owner: owner.name.clone(),
            cause,
            revision,
            steps,
        };
        let record = RolloutRecord {
            spec: Arc::new(spec),
            phase: RolloutPhase::Progressing,
            step: 0,
            done: Members::default(),
            created_at: self.state.meta.now,
        };
        self.state.insert_rollout(name.clone(), record);
        self.dirty_rollouts.insert(name.clone());
        let key = ObjectKey { kind: Kind::Rollout, name: name.clone() };
        // Delay the watch event until the end of the envelope, when the spec and status have been written.
        self.unfinished.insert(key.clone());
        let mut body = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Rollout",
            "metadata": {"name": name.name, "namespace": name.namespace},
        });
        if self.state.has(Feature::RolloutProjects) {
            json::set(&mut body, &["metadata", "labels", PROJECTS_LABEL], json!(projects));
        }
        self.write(&Write::Create { key, uid: uid.to_owned(), body: body.to_string(), sealed: None })
    }

    /// Allows an Application's agent to apply `bundle`. This is the only place that does so, except for the agent's
    /// share of an app-of-apps Application.
    pub(crate) fn release_bundle(
        &mut self,
        application: &NamespacedName,
        record: &mut AssignmentRecord,
        bundle: BundleRef,
        rollout: Option<&NamespacedName>,
    ) {
        if rollout.is_none() || record.rollout.as_ref() != rollout {
            self.supersede_member(application, record);
        }
        self.note_replaced(application, record);
        record.released = Some(bundle);
        record.ordinal = record.ordinal.next();
        if let Some(name) = rollout {
            record.rollout = Some(name.clone());
        }
    }

    /// Sets the states of several Rollout members.
    pub(crate) fn note_members(&mut self, name: &NamespacedName, states: Vec<(NamespacedName, MemberState)>) {
        let Some(rollout) = self.state.rollout(name).cloned().filter(|_| !states.is_empty()) else { return };
        let mut rollout = (*rollout).clone();
        states.into_iter().for_each(|(application, state)| rollout.done.insert(application, state));
        self.put_rollout(name, rollout);
    }

    /// Allows the agents of all Applications in the current step to apply their targets.
    fn release_step(&mut self, name: &NamespacedName) {
        let Some(rollout) = self.state.rollout(name).cloned() else { return };
        let Some(step) = rollout.spec.steps.get(rollout.step) else { return };
        let mut rollout = (*rollout).clone();
        for member in &step.members {
            let Some(record) = self.state.assignment(&member.application).cloned() else { continue };
            let mut record = (*record).clone();
            let Some(target) = record.target.clone() else { continue };
            self.release_bundle(&member.application, &mut record, target, Some(name));
            if let Some(state) = self.state_after_release(&record) {
                rollout.done.insert(member.application.clone(), state);
            }
            self.put_assignment(&member.application, record);
        }
        self.put_rollout(name, rollout);
    }

    /// Returns the state of a member that has just been released, if its Rollout does not wait for it.
    pub(in crate::apply) fn state_after_release(&self, record: &AssignmentRecord) -> Option<MemberState> {
        if record.policy.automated.is_none() {
            Some(MemberState::Manual)
        } else if self.is_out_of_reach(&record.cluster) {
            Some(MemberState::Unreached)
        } else {
            None
        }
    }

    /// Returns whether an ungated Rollout ends without the Applications of a cluster.
    fn is_out_of_reach(&self, cluster: &str) -> bool {
        let state = &self.state;
        state.has(Feature::UnstartedReleases)
            && (state.silent(cluster).is_some()
                || state.offline_site(cluster).is_some()
                || state.between_connections(cluster).is_some())
    }

    /// Lets the ungated Rollouts of a cluster that has gone silent end without it.
    pub(in crate::apply) fn leave_cluster_behind(&mut self, cluster: &str) {
        let state = self.state.clone();
        for (application, record) in state.assignments_of(cluster).filter(|_| state.has(Feature::UnstartedReleases)) {
            let Some(name) = record.rollout.as_ref().filter(|_| self.is_out_of_reach(cluster)) else { continue };
            if self.state.rollout(name).is_some_and(|it| !it.phase.is_final() && it.done.get(application).is_none()) {
                self.note_members(name, vec![(application.clone(), MemberState::Unreached)]);
            }
        }
    }

    /// Updates an Application's state in its ungated Rollout after a status report.
    pub(crate) fn progress_rollout(&mut self, application: &NamespacedName, record: &AssignmentRecord) {
        let (Some(name), Some(receipt)) = (&record.rollout, &record.receipt) else { return };
        // A cluster that a Rollout has left behind still reports to it.
        let is_awaited = |it: &Arc<RolloutRecord>| {
            !it.phase.is_final()
                || (self.state.has(Feature::UnstartedReleases)
                    && it.done.get(application) == Some(MemberState::Unreached))
        };
        let Some(rollout) = self.state.rollout(name).cloned().filter(is_awaited) else { return };
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        let failed_operation = receipt.operation.as_ref().is_some_and(|operation| {
            Some(operation.bundle) == released
                && matches!(operation.phase, OperationPhase::Failed | OperationPhase::Error)
        });
        let current = receipt.ordinal == record.ordinal;
        let degraded = receipt.applied == released && receipt.worst_health == HealthStatus::Degraded;
        let verdict = if is_proven(self.state.meta.version, record, receipt) {
            MemberState::Proven
        } else if current && (failed_operation || degraded) {
            MemberState::Failed
        } else {
            return;
        };
        if rollout.done.get(application) != Some(verdict) {
            self.note_members(name, vec![(application.clone(), verdict)]);
        }
    }

    /// Marks an Application as superseded in its current Rollout, because a newer change replaces that one.
    pub(in crate::apply) fn supersede_member(&mut self, application: &NamespacedName, record: &AssignmentRecord) {
        self.leave_rollout(application, record, MemberState::Superseded);
    }

    /// Removes an Application whose assignment has ended from all running Rollouts, which then neither wait for it nor
    /// count it.
    pub(in crate::apply) fn remove_member(&mut self, application: &NamespacedName, record: &AssignmentRecord) {
        if !self.state.has(Feature::LostClusters) {
            return self.supersede_member(application, record);
        }
        self.leave_rollout(application, record, MemberState::Gone);
        self.legacy_member(application, MemberEvent::Removed);
    }

    /// Removes an Application from its Rollouts as soon as its deletion starts, although its resources may keep running
    /// for a while.
    pub(in crate::apply) fn leave_when_deleted(&mut self, key: &ObjectKey) {
        let assignment = self.state.assignment(&key.name).filter(|_| key.kind == Kind::Application).cloned();
        if let Some(record) = assignment.filter(|_| self.state.has(Feature::LostClusters)) {
            self.remove_member(&key.name, &record);
        }
    }

    fn leave_rollout(&mut self, application: &NamespacedName, record: &AssignmentRecord, state: MemberState) {
        let Some(name) = &record.rollout else { return };
        let Some(rollout) = self.state.rollout(name).cloned().filter(|rollout| !rollout.phase.is_final()) else {
            return;
        };
        if rollout.done.get(application) != Some(MemberState::Proven) {
            self.note_members(name, vec![(application.clone(), state)]);
        }
        self.legacy_member(application, MemberEvent::Left(name));
    }

    pub(crate) fn put_rollout(&mut self, name: &NamespacedName, mut rollout: RolloutRecord) {
        rollout.phase = self.legacy_phase(name).unwrap_or_else(|| phase(&rollout));
        self.state.insert_rollout(name.clone(), rollout);
        self.dirty_rollouts.insert(name.clone());
    }

    /// Deletes an owner's oldest finished Rollouts beyond the retention limit.
    pub(crate) fn forget_finished(&mut self, newest: &NamespacedName, owner: &ObjectKey) {
        let kind = owner.kind.info().name;
        let is_same = |(name, rollout): &(&NamespacedName, &Arc<RolloutRecord>)| {
            let spec = &rollout.spec;
            spec.owner == owner.name
                && spec.owner_kind == kind
                && self.legacy_repository(name) == self.legacy_repository(newest)
        };
        let finished = self.state.rollouts.iter().filter(|one| is_same(one) && one.1.phase.is_final());
        let mut finished: Vec<_> = finished.map(|(name, rollout)| (rollout.created_at, name.clone())).collect();
        finished.sort();
        let excess = finished.len().saturating_sub(FINISHED_PER_OWNER_MAX);
        for (_, name) in finished.into_iter().take(excess).filter(|(_, name)| name != newest) {
            self.state.rollouts.remove_mut(&name);
            let key = ObjectKey { kind: Kind::Rollout, name };
            self.legacy_write(&key, false);
            self.remove(&key);
        }
    }

    /// Writes the API object of a Rollout.
    pub(in crate::apply) fn settle_rollout(&mut self, name: &NamespacedName) {
        let Some(rollout) = self.state.rollout(name).cloned() else { return };
        let key = ObjectKey { kind: Kind::Rollout, name: name.clone() };
        let Some(record) = self.state.object(&key).cloned() else { return };
        // The spec is long and never changes, so it is parsed only for the gated Rollouts of earlier state versions.
        let is_whole = !record.has_spec() || self.state.has_legacy_rollouts();
        let mut value = if is_whole { record.value() } else { json!({"status": whole_status(&record)}) };
        if !record.has_spec() {
            let listed = |step: &RolloutStep| RolloutStep {
                members: step.members.iter().take(MEMBERS_LISTED_MAX).cloned().collect(),
            };
            let spec = &rollout.spec;
            let spec = RolloutSpec {
                owner_kind: spec.owner_kind.clone(),
                owner: spec.owner.clone(),
                cause: spec.cause,
                revision: spec.revision.clone(),
                steps: spec.steps.iter().map(listed).collect(),
            };
            json::set(&mut value, &["spec"], serde_json::to_value(spec).unwrap_or_default());
        }
        let count = |state: MemberState| rollout.done.count(state);
        let failed = rollout.done.iter().filter(|(_, state)| *state == MemberState::Failed);
        let failed = failed.take(count(MemberState::Failed).min(MEMBERS_LISTED_MAX));
        let failed: Vec<String> = failed.map(|(name, _)| name.to_string()).collect();
        let finished_at = self.finished_at(&rollout, &value);
        let status = json!({
            "phase": rollout.phase.as_str(),
            "step": rollout.step.saturating_add(1),
            "steps": rollout.spec.steps.len(),
            "members": rollout.members_left(),
            "proven": count(MemberState::Proven),
            "manual": count(MemberState::Manual),
            "superseded": count(MemberState::Superseded),
            "failed": failed,
        });
        let place = |status: Option<&Value>| {
            status.map(|status| ["phase", "step"].map(|field| status.get(field).cloned().unwrap_or_default()))
        };
        let has_moved = place(value.get("status")) != place(Some(&status));
        json::set(&mut value, &["status"], status);
        if self.state.has(Feature::UnstartedReleases) && count(MemberState::Unreached) > 0 {
            let behind = rollout.done.iter().filter(|(_, state)| *state == MemberState::Unreached);
            let behind = behind.take(count(MemberState::Unreached).min(MEMBERS_LISTED_MAX));
            json::set(&mut value, &["status", "exceptions"], behind.map(|(name, _)| name.to_string()).collect());
            json::set(&mut value, &["status", "unreached"], json!(count(MemberState::Unreached)));
        }
        if let Some(finished_at) = finished_at {
            json::set(&mut value, &["status", "finishedAt"], json!(finished_at));
        }
        if self.legacy_status(name, &rollout, &mut value) && has_moved {
            self.touch_rolling_set(&rollout.spec.owner_kind, &rollout.spec.owner);
        }
        if is_whole {
            return self.put(&key, value, None);
        }
        let status = PartialStatus::complete(json::remove(&mut value, &["status"]).unwrap_or_default());
        self.put_status(&key, &record, &status);
    }

    /// Returns the time at which a finished Rollout ended: the time already in its status, or else now.
    fn finished_at(&self, rollout: &RolloutRecord, value: &Value) -> Option<String> {
        if !self.state.has(Feature::FinishTimes) || !rollout.phase.is_final() {
            return None;
        }
        let known = json::text(value, &["status", "finishedAt"]);
        Some(if known.is_empty() { self.wall.rfc3339() } else { known.to_owned() })
    }

    /// Sends a watch event for the ApplicationSet that owns a Rollout, if it has steps. Its status is computed from its
    /// Rollouts, so it changes without a write.
    pub(in crate::apply) fn touch_rolling_set(&mut self, kind: &str, name: &NamespacedName) {
        let set = ObjectKey { kind: Kind::ApplicationSet, name: name.clone() };
        if kind != set.kind.info().name {
            return;
        }
        if let Some(record) =
            self.state.object(&set).filter(|record| matches!(Rolling::of(record), Ok(Some(_)))).cloned()
        {
            // This keeps the parsed head, so the leader does not read the set's Applications again.
            if self.state.has(Feature::WatchedComputedStatuses) {
                return self.raise_resource_version(&set, &record);
            }
            self.touched.insert(set.clone());
            self.put(&set, record.value(), record.sealed.clone());
        }
    }
}

/// Returns the phase of a Rollout without gates.
fn phase(rollout: &RolloutRecord) -> RolloutPhase {
    let members = rollout.spec.steps.iter().map(|step| step.members.len()).sum::<usize>();
    let is = |state: MemberState| rollout.done.count(state);
    if rollout.done.len() < members {
        return if is(MemberState::Failed) > 0 { RolloutPhase::Degraded } else { RolloutPhase::Progressing };
    }
    if is(MemberState::Failed) > 0 {
        RolloutPhase::Degraded
    } else if is(MemberState::Superseded) + is(MemberState::Gone) == members {
        RolloutPhase::Superseded
    } else if is(MemberState::Unreached) > 0 && is(MemberState::Proven) + is(MemberState::Manual) == 0 {
        // No cluster has the change yet.
        RolloutPhase::Progressing
    } else {
        RolloutPhase::Succeeded
    }
}
