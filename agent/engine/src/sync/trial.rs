//! Dry run first: what stands behind a hook or a later wave is tried on the server before anything changes, so that a typing error in
//! the last file does not leave the first half of a bundle in the cluster. So is everything where something that runs changes, or goes,
//! together with something else: a Service must not select Pods whose Deployment was refused, and nothing goes whose successor is refused.
//!
//! Only what is wrong with a manifest itself stops the sync. What depends on the cluster (quota, webhooks, ports) may be right by the
//! time it is due; until it is, nothing is pruned, unless that makes room for it. Where all is new in one wave, or a single object
//! changes, there is nothing to protect, and no request is made.

use std::collections::BTreeSet;

use windlass_protocol::{manifest::ResourceKey, time::Millis};

use super::{
    Reconciler,
    compare::Verdict,
    outcome::Purpose,
    plan::{self, Stage, Task, TaskState, TaskWork},
    run::{LOOKS_MAX, Operation, Step},
};
use crate::{
    action::{ApplyMode, DryRun, Failure, FailureReason, Outcome, Work},
    discovery::GroupKind,
    packed::Packed,
    resume::Cause,
};

/// What is still to be tried before the first change.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    /// Tasks that wait for it.
    open: BTreeSet<usize>,
    /// Tasks that are being tried.
    asked: BTreeSet<usize>,
}

impl Trial {
    pub(super) fn is_over(&self) -> bool {
        self.open.is_empty() && self.asked.is_empty()
    }
}

impl Reconciler {
    /// Chooses what has to be tried, and brings the namespaces forward in which it is to be: without them nothing can be.
    pub(super) fn plan_trial(&self, tasks: &mut [Task]) -> Trial {
        let acts = |task: &&Task| task.acts() && !matches!(task.work, TaskWork::Namespace(_));
        let Some(first) = tasks.iter().filter(acts).map(Task::stage).min() else { return Trial::default() };
        let all = self.changes_together(tasks);
        let waits = |task: &Task| acts(&task) && !task.is_prune() && (all || task.stage() > first);
        let inside: BTreeSet<String> =
            tasks.iter().filter(|task| waits(task)).map(|task| task.key.namespace.clone()).collect();
        if inside.is_empty() {
            return Trial::default();
        }
        for task in tasks.iter_mut().filter(|task| is_namespace(&task.key) && inside.contains(&task.key.name)) {
            if task.acts() && !task.is_prune() && self.world.get(&task.key).is_none() {
                (task.phase, task.wave) = (Stage::FIRST.phase, Stage::FIRST.wave);
            }
        }
        tasks.sort_by_key(Task::stage);
        let open = tasks.iter().enumerate().filter(|(_, task)| waits(task)).map(|(index, _)| index).collect();
        Trial { open, asked: BTreeSet::new() }
    }

    /// Whether something that is there changes, or goes, together with something else. What is healed was accepted before, if it comes
    /// alone: another destination looks like drift, too.
    fn changes_together(&self, tasks: &[Task]) -> bool {
        let is_healing = self.record.running.as_ref().is_some_and(|running| matches!(running.cause, Cause::Heal(_)));
        let writes = |task: &&Task| task.acts() && !task.is_prune() && !matches!(task.work, TaskWork::Namespace(_));
        let is_there = |task: &Task| !task.is_hook() && task.changes && self.world.get(&task.key).is_some();
        let count = tasks.iter().filter(writes).count();
        let prunes = tasks.iter().any(|task| task.is_prune() && task.acts());
        count > 0 && prunes || !is_healing && count > 1 && tasks.iter().filter(writes).any(is_there)
    }

    /// One object that is as it should be, for somebody who asks for a sync that changes nothing: that it is so, only an API server can
    /// say that answers.
    pub(super) fn plan_probe(&self, tasks: &[Task]) -> Trial {
        let is_asked = self.record.running.as_ref().is_some_and(|running| matches!(running.cause, Cause::Asked(_)));
        if !is_asked || tasks.iter().any(Task::acts) {
            return Trial::default();
        }
        let probe = tasks.iter().position(|task| matches!(task.work, TaskWork::Apply { .. }) && !task.is_final());
        Trial { open: probe.into_iter().collect(), asked: BTreeSet::new() }
    }

    /// Tries the next task; when all are tried, lets the operation begin or fail.
    pub(super) fn step_trial(&mut self, operation: &mut Operation, now: Millis) -> Step {
        "trying what comes later (dry run)".clone_into(&mut operation.message);
        for index in operation.trial.open.clone() {
            let Some(mut task) = operation.task_mut(index).cloned() else { continue };
            if now < task.not_before {
                self.wake(task.not_before);
                continue;
            }
            let work = self.issue_trial(&mut task, now);
            let waits = work.is_none() && task.waiting_since.is_some() && task.state == TaskState::Pending;
            if let Some(place) = operation.task_mut(index) {
                *place = task;
            }
            if waits {
                continue;
            }
            operation.trial.open.remove(&index);
            if let Some(work) = work {
                operation.trial.asked.insert(index);
                return Step::Act(Box::new(work), Purpose::Trial { sequence: self.record.sequence, index });
            }
        }
        if !operation.trial.is_over() {
            return Step::Wait;
        }
        if operation.tasks().iter().any(|task| task.state == TaskState::Failed) {
            return self.fail(operation);
        }
        let is_doubtful = operation.tasks().iter().any(|task| task.is_doubtful);
        if let Some(running) = &mut self.record.running {
            (running.tried, running.prunes_last) = (true, is_doubtful);
            self.record_ahead = true;
        }
        if is_doubtful && let Some(tasks) = &mut operation.tasks {
            plan::prune_last(tasks);
        }
        Step::Again
    }

    /// The dry run of one task; `None` when it cannot be tried yet (the task waits), cannot be tried at all, or has failed.
    fn issue_trial(&mut self, task: &mut Task, now: Millis) -> Option<Work> {
        let kind = GroupKind::of(&task.key);
        if self.is_being_defined(&kind) {
            return None;
        }
        let manifest = match &task.work {
            TaskWork::Apply { manifest, .. } | TaskWork::Hook { manifest, .. } | TaskWork::Namespace(manifest) => {
                manifest.clone()
            }
            TaskWork::Prune => return None,
        };
        let is_served = self.kinds.as_ref().is_some_and(|kinds| kinds.serves(&kind, &task.version));
        if !is_served && self.sync_options().is(&manifest, "SkipDryRunOnMissingResource", "true") {
            return None;
        }
        if !self.is_served(task, &kind, now) {
            return None;
        }
        let mut apply = self.issue_apply(task, &manifest);
        apply.dry_run = DryRun::Server;
        // What is made anew later is tried as new: "already exists" comes only after everything was found to be right.
        if apply.mode == ApplyMode::Recreate || task.is_hook() {
            apply.mode = ApplyMode::Create;
        }
        Some(Work::Apply(apply))
    }

    /// Whether the definition of a kind comes or changes with this very sync: until then nobody can say what is right.
    pub(super) fn is_being_defined(&self, kind: &GroupKind) -> bool {
        let digest = self.record.running.as_ref().map(|running| running.bundle.digest);
        let Some(comparison) = digest.and_then(|digest| self.comparisons.get(&digest)) else { return false };
        let defines = |manifest: &Packed| manifest.defined_kind().is_some_and(|(defined, _)| defined == kind);
        let mut items = comparison.placed.items.iter();
        items.any(|(key, item)| defines(&item.manifest) && comparison.verdict(key) != Some(&Verdict::Synced))
    }

    /// What the server said to a dry run.
    pub(super) fn settle_trial(&mut self, index: usize, outcome: Outcome<Packed>, now: Millis) {
        let Some(mut operation) = self.operation.take() else { return };
        operation.trial.asked.remove(&index);
        if let (Outcome::Failed(failure), Some(mut task)) = (outcome, operation.task_mut(index).cloned()) {
            self.settle_refusal(&mut operation, index, &mut task, failure, now);
            if let Some(place) = operation.task_mut(index) {
                *place = task;
            }
        }
        self.operation = Some(operation);
    }

    fn settle_refusal(&self, operation: &mut Operation, index: usize, task: &mut Task, failure: Failure, now: Millis) {
        match failure.reason {
            // It was only to show that somebody answers.
            reason if !task.acts() && reason != FailureReason::Unavailable => {}
            // What can go back does, although something else cannot.
            FailureReason::Invalid if self.is_on_way_back() => task.is_doubtful = true,
            FailureReason::Invalid if !self.may_recreate(task, &failure) => {
                task.state = TaskState::Failed;
                task.message = failure.message;
            }
            FailureReason::Unavailable => {
                operation.trial.open.insert(index);
            }
            FailureReason::Internal if task.attempts < LOOKS_MAX => {
                task.attempts += 1;
                task.not_before = now.plus(Millis(200 << task.attempts.min(10)));
                operation.trial.open.insert(index);
            }
            // Right in itself, as far as anybody can say now.
            FailureReason::Invalid | FailureReason::AlreadyExists | FailureReason::Conflict => {}
            FailureReason::Rejected
            | FailureReason::NotYet
            | FailureReason::NoMatch
            | FailureReason::NotFound
            | FailureReason::Forbidden
            | FailureReason::Internal => task.is_doubtful = !wants_room(&failure.message),
        }
    }
}

/// Whether an object is refused because another one is in its place, such as a port or the host of an ingress: that one has to go first. A
/// quota may be full all the same afterwards.
fn wants_room(message: &str) -> bool {
    message.contains("already")
}

fn is_namespace(key: &ResourceKey) -> bool {
    key.group.is_empty() && key.kind == "Namespace"
}
