//! Stores the transitions that the leader has decided for gated rollouts, and the facts that it decides them from.
//!
//! No rollout rule is evaluated here. A transition is accepted if its scope is unchanged since the leader read it. A
//! large one is staged in parts first, and then stored one part at a time, which any leader can continue.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_ledger::{Action, CHECK_RESULTS_MAX, Deploy, Placement, Request, Scope, ScopeId, Track, Write};
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    resource::{BY_STEP_OPTION, DECISION_ANNOTATION, Kind},
    status::HealthStatus,
};
use windlass_protocol::message::{AssignmentReceipt, Cascade, Operation, Receipt, ReleaseHealth};

use crate::{
    apply::{Transaction, within_limit},
    command::{self, Command, Rejection},
    feature::Feature,
    ownership::PROJECTS_LABEL,
    rollouts::{self, Observation, PendingTransition, RolloutObject, TransitionPart},
    state::{AssignmentRecord, ObjectKey},
};

/// The maximum number of parts of one transition, which allows several records for each of 100,000 Applications.
const PARTS_MAX: u32 = 2_000;
/// The maximum number of users' actions that wait for the leader in one scope.
const REQUESTS_MAX: usize = 100;
/// The maximum number of checks whose results are kept for one Application. Two policies can have ten each.
const CHECKS_MAX: usize = 30;

impl Transaction {
    pub(in crate::apply) fn transition_command(&mut self, command: &Command) -> Result<(), Rejection> {
        let stale = |scope: &ScopeId| {
            Rejection::Precondition(format!(
                "the rollouts of {} changed while the leader was evaluating them",
                scope.name
            ))
        };
        match command {
            Command::StageTransition { scope, attempt, index, part } => {
                self.stage_part(scope, attempt, *index, part)?.then_some(()).ok_or_else(|| stale(scope))
            }
            Command::Transition { scope, serial, attempt, staged, part } => {
                let is_current = self.state.ledger().scope(scope).map_or(0, Scope::serial) == *serial;
                if !is_current || !self.stage_part(scope, attempt, *staged, part)? || self.breaks_restraint(scope) {
                    return Err(stale(scope));
                }
                self.store_part(scope, 0);
                Ok(())
            }
            Command::ContinueTransition { scope, index } => {
                let is_next = self.state.gated_rollouts.pending.get(scope).is_some_and(|it| it.next == Some(*index));
                is_next.then(|| self.store_part(scope, *index)).ok_or_else(|| stale(scope))
            }
            _ => Err(Rejection::Invalid("internal error: the Raft command is not a rollout update".to_owned())),
        }
    }

    /// Adds a part to the transition that is being staged. Returns false if it does not follow the previous part.
    fn stage_part(
        &mut self,
        scope: &ScopeId,
        attempt: &str,
        index: u32,
        part: &TransitionPart,
    ) -> Result<bool, Rejection> {
        within_limit(part.writes.len() + part.objects.len())?;
        if index >= PARTS_MAX {
            return Err(Rejection::Invalid(format!(
                "a rollout update can be split into at most {PARTS_MAX} Raft log entries"
            )));
        }
        let state = &mut self.state.gated_rollouts;
        match state.pending.get(scope).cloned() {
            Some(known) if known.next.is_some() => return Ok(false),
            Some(known) if index == 0 => {
                for old in 0..known.parts {
                    state.parts.remove_mut(&(scope.clone(), old));
                }
            }
            known if index > 0 && known.as_ref().is_none_or(|it| it.attempt != attempt || it.parts != index) => {
                return Ok(false);
            }
            _ => {}
        }
        let pending = PendingTransition { attempt: attempt.to_owned(), parts: index + 1, next: None };
        state.pending.insert_mut(scope.clone(), Arc::new(pending));
        state.parts.insert_mut((scope.clone(), index), Arc::new(part.clone()));
        Ok(true)
    }

    /// Returns whether the staged transition of a scope deploys to an Application that was restrained after the leader
    /// had read it.
    fn breaks_restraint(&self, scope: &ScopeId) -> bool {
        let parts = self.state.gated_rollouts.parts.range((scope.clone(), 0)..=(scope.clone(), u32::MAX));
        let mut writes = parts.flat_map(|(_, part)| &part.writes);
        writes
            .any(|write| matches!(write, Write::Track(name, track, Some(_)) if self.is_deploy_restrained(name, track)))
    }

    fn is_deploy_restrained(&self, name: &NamespacedName, track: &Track) -> bool {
        self.state.restraint(name).is_some_and(|restraint| !restraint.allows_rollback() || !track.is_rolled_back)
    }

    /// Stores the remaining parts of an accepted transition of an Application's scope, which would overwrite its track.
    pub(in crate::apply) fn finish_transition_of(&mut self, application: &NamespacedName) {
        let Some(scope) = self.state.ledger().track(application).map(|(scope, ..)| scope.clone()) else { return };
        let pending = self.state.pending_transition(&scope);
        for index in pending.and_then(|it| Some(it.next?..it.parts)).unwrap_or_default() {
            self.store_part(&scope, index);
        }
    }

    fn store_part(&mut self, scope: &ScopeId, index: u32) {
        let state = &mut self.state.gated_rollouts;
        let key = (scope.clone(), index);
        let Some((pending, part)) = state.pending.get(scope).cloned().zip(state.parts.get(&key).cloned()) else {
            return;
        };
        state.parts.remove_mut(&key);
        let next = Some(index + 1).filter(|next| *next < pending.parts);
        match next {
            Some(_) => {
                state.pending.insert_mut(scope.clone(), Arc::new(PendingTransition { next, ..(*pending).clone() }))
            }
            None => drop(state.pending.remove_mut(scope)),
        }
        let writes: Vec<Write> = part.writes.iter().map(|write| self.carry_out_write(scope, write)).collect();
        self.state.gated_rollouts.ledger.store(scope, &writes);
        self.changed.scopes.insert(scope.clone());
        self.changed.applications.extend(writes.iter().filter_map(|write| match write {
            Write::Track(name, ..) | Write::Member(_, name, _) => Some(name.clone()),
            _ => None,
        }));
        self.touch_sites(scope, &writes);
        part.objects.iter().for_each(|object| self.put_rollout_object(scope, object));
        part.audit.iter().for_each(|decision| self.append(decision.clone()));
        if next.is_none() {
            self.state.gated_rollouts.ledger.remove_if_empty(scope);
        }
    }

    /// Marks the air-gapped clusters for which these writes may have started or ended a rollout's wait.
    fn touch_sites(&mut self, scope: &ScopeId, writes: &[Write]) {
        if self.state.air_gaps.is_empty() {
            return;
        }
        let state = self.state.clone();
        for write in writes {
            match write {
                Write::Track(name, ..) | Write::Member(_, name, _) => self.touch_site_of(name),
                Write::Rollout(id, rollout) if rollout.is_finished() => {
                    for (name, _) in state.ledger().scope(scope).into_iter().flat_map(|it| it.members(*id)) {
                        self.touch_site_of(name);
                    }
                }
                _ => {}
            }
        }
    }

    /// Makes the changes outside the ledger that belong to a write, and returns the write to store.
    fn carry_out_write(&mut self, scope: &ScopeId, write: &Write) -> Write {
        let known = self.state.ledger().scope(scope);
        match write {
            Write::Track(name, track, deploy) => {
                let guard =
                    known.and_then(|scope| scope.track(name)).map(|track| track.guard.clone()).unwrap_or_default();
                let user_rollback = known.and_then(|scope| scope.track(name)?.user_rollback());
                let reruns = known.and_then(|scope| scope.track(name)).map(|track| track.extension.job_reruns);
                let has_new_jobs = reruns.unwrap_or_default() != track.extension.job_reruns;
                if guard.checks != track.guard.checks {
                    self.edit_observation(name, |observation| observation.results.clear());
                }
                let is_stored = self.update_assignment(scope, name, track, *deploy);
                if guard != track.guard || has_new_jobs || user_rollback != track.user_rollback() {
                    self.mark_rules_changed(name);
                }
                if !is_stored {
                    // The counter that no release has makes the leader read the assignment again.
                    return Write::Track(
                        name.clone(),
                        Arc::new(Track { ordinal: Ordinal(u64::MAX), ..(**track).clone() }),
                        None,
                    );
                }
            }
            Write::RemoveTrack(name) => {
                self.state.gated_rollouts.observations.remove_mut(name);
                self.mark_rules_changed(name);
                self.touch_application(name);
            }
            Write::RemoveRollout(id) => {
                if let Some(name) = known.and_then(|scope| scope.rollout(*id)?.name.clone()) {
                    self.remove(&ObjectKey { kind: Kind::Rollout, name });
                }
            }
            Write::Header(_) | Write::Consumed(_) | Write::Rollout(..) | Write::Member(..) | Write::Recipe(..) => {}
        }
        write.clone()
    }

    /// Copies a track to its assignment. Returns false if a release was requested and the assignment has changed.
    fn update_assignment(
        &mut self,
        scope: &ScopeId,
        name: &NamespacedName,
        track: &Track,
        deploy: Option<Deploy>,
    ) -> bool {
        let Some(known) = self.state.assignment(name).filter(|it| it.uid == track.uid).cloned() else {
            return deploy.is_none();
        };
        let shown = |track: &Track| {
            let dependencies = track.running_rules().map(|rules| rules.depends_on.clone()).unwrap_or_default();
            (track.block, track.pending().is_some(), track.last, track.extension.removal.clone(), dependencies)
        };
        if self.state.ledger().track(name).map(|(_, _, known)| shown(known)).unwrap_or_default() != shown(track) {
            self.touch_application(name);
        }
        let mut record = AssignmentRecord { last_good: track.guard.last_good.clone(), ..(*known).clone() };
        let Some((deploy, running)) = deploy.zip(track.running()) else {
            // The rules of a manual sync that the leader has not seen yet stay.
            if let Some(rules) = track.running_rules().filter(|_| track.ordinal == known.ordinal) {
                self.release_rules(name, &mut record, rules);
            }
            if record.last_good != known.last_good {
                self.state.replaced.remove_mut(name);
            }
            if record.policy != known.policy {
                self.put_assignment(name, record);
            } else if record.last_good != known.last_good {
                self.state.insert_assignment(name.clone(), record);
            }
            return true;
        };
        if known.ordinal != deploy.replaces || !self.place(name, &mut record, &running.version.placement) {
            return false;
        }
        self.release_settings(name, &mut record, &running.version);
        self.release_bundle(name, &mut record, running.version.bundle.clone(), None);
        record.rollout = None;
        let syncs = deploy.repeats_sync || (deploy.syncs_manual && record.policy.automated.is_none());
        let released = record.released.clone();
        let step_sync =
            record.operation.as_ref().filter(|it| it.sync_options.iter().any(|option| option == BY_STEP_OPTION));
        let termination = step_sync.map(|sync| Operation { terminate: true, ..(**sync).clone() });
        self.put_assignment(name, record);
        if let Some(termination) = termination.filter(|_| deploy.is_withdrawal) {
            // This cannot be rejected, because the assignment exists.
            let _ = self.operate(name, &track.uid, &termination, "hub");
        } else if syncs {
            let rollout = self.state.ledger().scope(scope).and_then(|scope| scope.rollout(track.reached)?.name.clone());
            self.sync_by_step(&rollout.unwrap_or_else(|| scope.name.clone()), name, &track.uid, released);
        }
        // The freeze began between two parts of the transition, which can no longer be rejected.
        if self.is_deploy_restrained(name, track) {
            self.freeze_current_release(name);
        }
        true
    }

    /// Gives an assignment another destination. Returns false if the cluster is gone or full.
    pub(in crate::apply) fn place(
        &mut self,
        name: &NamespacedName,
        record: &mut AssignmentRecord,
        to: &Placement,
    ) -> bool {
        if record.cluster != to.cluster && rollouts::placement(record).cluster != crate::app_of_apps::CLUSTER {
            if self.state.cluster(&to.cluster).is_none() || self.is_full(&to.cluster) {
                return false;
            }
            // As in Argo CD, resources on the previous destination are orphaned, not deleted.
            self.end_assignment(name, Cascade::Orphan);
            (record.cluster, record.receipt, record.operation) = (to.cluster.clone(), None, None);
        }
        record.namespace.clone_from(&to.namespace);
        record.policy_mut().namespace_labels.clone_from(&to.labels);
        record.policy_mut().namespace_annotations.clone_from(&to.annotations);
        true
    }

    /// Sends a watch event for an Application whose computed conditions have changed.
    fn touch_application(&mut self, name: &NamespacedName) {
        self.touched.insert(ObjectKey::application(name));
        self.dirty_applications.insert(name.clone());
    }

    fn put_rollout_object(&mut self, scope: &ScopeId, object: &RolloutObject) {
        let key = ObjectKey { kind: Kind::Rollout, name: object.name.clone() };
        if let Some((uid, projects)) = &object.new {
            let metadata = json!({"name": key.name.name, "labels": {PROJECTS_LABEL: projects}});
            let body =
                json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Rollout", "metadata": metadata}).to_string();
            // The watch event waits until the object is complete.
            self.unfinished.insert(key.clone());
            // This fails only while the namespace is being deleted. The rollout then has no object.
            let _ = self.write(&command::Write::Create { key: key.clone(), uid: uid.clone(), body, sealed: None });
        }
        let Some(record) = self.state.object(&key).cloned() else { return };
        let mut value = record.value();
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
        let place = |value: &Value| ["phase", "step"].map(|field| json::at(value, &["status", field]).cloned());
        let before = place(&value);
        json::set(&mut value, &["status"], parse(&object.status));
        object.spec.iter().for_each(|spec| json::set(&mut value, &["spec"], parse(spec)));
        if before != place(&value) {
            self.touch_rolling_set(&scope.kind, &scope.name);
        }
        self.put(&key, value, None);
    }

    /// Queues the action in a Rollout's annotation for the leader, and removes the annotation.
    pub(in crate::apply) fn queue_action(&mut self, key: &ObjectKey) -> Result<(), Rejection> {
        let record = self.state.object(key).filter(|record| record.has_annotation(DECISION_ANNOTATION));
        let Some(mut value) = record.map(|record| record.value()) else { return Ok(()) };
        let Some(text) = json::remove(&mut value, &["metadata", "annotations", DECISION_ANNOTATION]) else {
            return Ok(());
        };
        let (name, text) = (&key.name, text.as_str().unwrap_or_default());
        let found = self.state.ledger().find(name).filter(|_| self.state.has(Feature::StepRollbacks));
        let swap = Action::swap_in(text).filter(|_| self.state.has(Feature::NamedFields));
        let action = match found.and_then(|(_, scope, id)| scope.rollout(id)) {
            _ if swap.is_some() => Some(Action::ApproveSwap),
            Some(rollout) => Action::parse_for(text, rollout),
            None => Action::parse(text),
        };
        let action = action.ok_or_else(|| {
            Rejection::Invalid(format!(
                "metadata.annotations.{DECISION_ANNOTATION}: {text:?} is not a rollout decision, such \
                 as approve or pause"
            ))
        })?;
        let (scope, known, rollout) = self.state.ledger().find(name).ok_or_else(|| {
            Rejection::Invalid(format!(
                "cannot {text} rollout {name}: it has no RolloutPolicy or steps, so it updates all \
                     Applications at once"
            ))
        })?;
        if known.requests().len() >= REQUESTS_MAX {
            return Err(Rejection::Precondition(format!(
                "{REQUESTS_MAX} rollout decisions are already waiting for the leader hub: try again later"
            )));
        }
        let (scope, by) = (scope.clone(), self.subject.strip_prefix("user:").unwrap_or(&self.subject).to_owned());
        let resources = swap.unwrap_or_default();
        self.state.gated_rollouts.ledger.request(&scope, Request { rollout, action, by, resources });
        self.put(key, value, None);
        Ok(())
    }

    /// Rejects a user's deletion of a gated Rollout that is in progress, because nobody could approve or stop it.
    pub(in crate::apply) fn check_unfinished(&self, key: &ObjectKey) -> Result<(), Rejection> {
        let found = self
            .state
            .ledger()
            .find(&key.name)
            .filter(|_| key.kind == Kind::Rollout && self.subject.starts_with("user:"));
        if found.and_then(|(_, scope, id)| scope.rollout(id)).is_none_or(|rollout| rollout.is_finished()) {
            return Ok(());
        }
        let abort = windlass_formats::command!("windlass rollout abort {}", key.name);
        Err(Rejection::Forbidden(format!("rollout {} has not finished: wait for it, or run `{abort}`", key.name)))
    }

    /// Records the facts of a status report that the next report would overwrite.
    pub(in crate::apply) fn observe_report(&mut self, receipt: &AssignmentReceipt, release: Option<&ReleaseHealth>) {
        let (health, worst) = release.map_or((receipt.health, receipt.worst_health), |it| (it.health, it.worst_health));
        let now = self.state.meta.now;
        self.edit_observation(&receipt.application, |observation| {
            if observation.ordinal != receipt.ordinal {
                *observation = Observation { ordinal: receipt.ordinal, ..Observation::default() };
            }
            observation.release = release.cloned();
            if health != HealthStatus::Healthy || worst == HealthStatus::Degraded {
                observation.interrupted_at = now;
                // The checks must pass again once the Application has recovered.
                observation.results.clear();
            }
        });
    }

    /// Records the result of a check that the hub has requested.
    pub(in crate::apply) fn observe_check(&mut self, cluster: &str, receipt: &Receipt) {
        let Receipt::Checked { application, uid, ordinal, check, answer } = receipt else { return };
        let record = self.state.assignment(application);
        let is_own = record.is_some_and(|it| it.cluster == cluster && it.uid == *uid && it.ordinal == *ordinal);
        let requested = rollouts::requested_checks(&self.state, application).filter(|_| is_own && answer.is_short());
        if requested.is_none_or(|(_, checks)| checks.iter().take(CHECKS_MAX).all(|known| known.name != *check)) {
            return;
        }
        let now = self.state.meta.now;
        self.changed.scopes.extend(self.state.ledger().track(application).map(|(scope, ..)| scope.clone()));
        self.edit_observation(application, |observation| {
            observation.ordinal = *ordinal;
            let results = observation.results.entry(check.clone()).or_default();
            results.drain(..results.len().saturating_sub(CHECK_RESULTS_MAX - 1));
            results.push((now, answer.clone()));
        });
    }

    fn edit_observation(&mut self, application: &NamespacedName, edit: impl FnOnce(&mut Observation)) {
        let observations = &mut self.state.gated_rollouts.observations;
        let mut observation = observations.get(application).map(|known| (**known).clone()).unwrap_or_default();
        edit(&mut observation);
        observations.insert_mut(application.clone(), Arc::new(observation));
    }

    /// Returns whether only a rollout may release an Application's new targets.
    pub(in crate::apply) fn is_gated(&mut self, application: &NamespacedName, cluster: &str) -> bool {
        if self.state.has_legacy_rollouts() {
            return self.legacy_is_gated(application, cluster);
        }
        let (policies, key) = (self.governed(), ObjectKey::application(application));
        // The leader starts to track an Application shortly after its policy is attached.
        self.state.is_tracked(application)
            || self.state.object(&key).is_some_and(|record| policies.follows(&key, record, cluster).is_some())
    }
}
