//! The beginning of an attempt: its tasks, and what of them has to be on the disk before the first request.

use std::collections::BTreeSet;

use windlass_protocol::{
    manifest::ResourceKey,
    message::{BundleRef, Operation as Asked, SyncResultResource},
    resource::APPLY_ONLY_OPTION,
    status::OperationPhase,
    time::Millis,
};

use super::{
    Reconciler,
    back::is_of_release,
    compare::Comparison,
    decide::is_whole,
    plan::{self, Hooks, NewNamespace, Scheme, Task, TaskState, TaskWork},
    run::{Operation, Step, is_dry_run},
    trial::Trial,
};
use crate::{
    discovery::Scope,
    options::SyncOptions,
    resume::{Cause, RunningPoint},
};

impl Reconciler {
    /// Makes the tasks once everything is known; objects to be made are on the disk as ours before the first is written.
    pub(super) fn build(&mut self, operation: &mut Operation, now: Millis) -> Step {
        let Some(running) = self.record.running.clone() else { return Step::Wait };
        let digest = running.bundle.digest;
        if let Some(Err(error)) = self.bundles.get(&digest) {
            let message = format!("cannot load revision {}: {error}", running.bundle.revision);
            if let Cause::End(_) = running.cause {
                // Nobody knows what has to run before the end: that is for a person to decide.
                operation.message = message;
                return Step::Wait;
            }
            return self.finish(operation, OperationPhase::Error, message, now);
        }
        if !self.is_ready(&digest) {
            "waiting for the state of the cluster".clone_into(&mut operation.message);
            return Step::Wait;
        }
        if let Some(problem) = self.comparisons.get(&digest).and_then(|comparison| comparison.placed.unplaced.clone()) {
            // As Argo CD: what cannot be compared is not synced.
            return self.finish(operation, OperationPhase::Failed, problem, now);
        }
        let Some(mut tasks) = self.tasks(&running, operation) else { return Step::Wait };
        if let Some(message) = chose_nothing(&running.cause, &tasks) {
            self.results.clear();
            return self.finish(operation, OperationPhase::Failed, message, now);
        }
        take_up_hooks(&mut tasks, &running);
        if is_dry_run(&running.cause) {
            tasks.iter_mut().filter(|task| task.is_hook() && task.state == TaskState::Pending).for_each(|task| {
                task.state = TaskState::Skipped;
                "would run (dry run)".clone_into(&mut task.message);
            });
        } else {
            self.note_undo(digest, &tasks);
            self.keep(&mut tasks, operation);
        }
        // What is applied or pruned was looked at before.
        if tasks.iter().any(|task| matches!(task.work, TaskWork::Hook { .. } | TaskWork::Namespace(_))) {
            self.looked = None;
        }
        operation.tasks = Some(tasks);
        Step::Again
    }

    /// The namespace of `CreateNamespace=true`.
    pub(super) fn new_namespace(&self) -> NewNamespace<'_> {
        let policy = &self.assignment.policy;
        NewNamespace {
            name: &self.assignment.namespace,
            labels: &policy.namespace_labels,
            annotations: &policy.namespace_annotations,
            denied: policy.permitted.check("", "Namespace", Scope::Cluster, "").err().map(|denial| denial.to_string()),
        }
    }

    fn tasks(&self, running: &RunningPoint, operation: &Operation) -> Option<Vec<Task>> {
        let comparison = self.comparisons.get(&running.bundle.digest)?;
        let number = running.sequence.to_string();
        let name = if running.run.is_empty() { &number } else { &running.run };
        let run = format!("{}/{name}/{}", self.record.uid, running.retries);
        let policy = &self.assignment.policy;
        let options = self.sync_options();
        let automatic_prune = policy.automated.is_some_and(|it| it.prune);
        let (only, prune, asked): (BTreeSet<ResourceKey>, bool, Option<&Asked>) = match &running.cause {
            Cause::Asked(asked) => {
                let only: BTreeSet<ResourceKey> = asked.resources.iter().cloned().collect();
                // What is pruned without being asked is not left over by a whole sync that somebody asked for: the next
                // automatic one would take it seconds later.
                let prune = asked.prune || (automatic_prune && only.is_empty());
                (only, prune, Some(asked))
            }
            Cause::Automatic => (BTreeSet::new(), automatic_prune, None),
            Cause::Heal(keys) => {
                // Who deletes a namespace takes all that is in it along, and is seen to do so one by one.
                let spaces = keys.iter().map(|key| plan::namespace_key(&key.namespace));
                let spaces = spaces.filter(|space| comparison.desires(space) && self.world.get(space).is_none());
                (keys.iter().cloned().chain(spaces).collect(), automatic_prune, None)
            }
            Cause::End(phase) => return Some(plan::hooks(comparison, &run, |of| of == *phase)),
        };
        let namespace = self.creates_namespace().then(|| self.new_namespace());
        let scheme = Scheme {
            comparison,
            world: &self.world,
            options: &options,
            settings: &self.environment.settings,
            ignore: &self.ignore,
            prune,
            spares: &|key| !asked.is_some_and(|asked| asked.prune) && self.is_spared(key),
            undoes: &|key| is_of_release(&running.cause) && self.undoes(running.bundle.digest, key),
            adopted: &self.record.adopted,
            only: Some(&only).filter(|only| !only.is_empty()),
            asked: asked.filter(|_| !operation.resumed),
            changes: &running.changes,
            approved: self.is_approved(&running.bundle),
            prunes_last: running.prunes_last,
            hooks: self.hooks_of(running),
            run: &run,
            namespace,
        };
        Some(scheme.tasks())
    }

    /// Which hooks of its bundle an operation has. A way back runs none: they have succeeded for it before, and an old migration
    /// would meet a newer schema. A commit that takes another one back is newer than that, and runs them.
    fn hooks_of(&self, running: &RunningPoint) -> Hooks {
        let is = |known: &Option<BundleRef>| known.as_ref().is_some_and(|it| it.digest == running.bundle.digest);
        let applies_only = matches!(&running.cause, Cause::Asked(asked) if asked.sync_options.iter().any(|it| it == APPLY_ONLY_OPTION));
        let goes_back = is_of_release(&running.cause) && is(&self.assignment.last_good);
        if !is(&self.assignment.target) && (goes_back || applies_only) {
            Hooks::Passive
        } else if applies_only {
            Hooks::None
        } else {
            Hooks::All
        }
    }

    /// Notes what the attempt is going to change, and what has to be tried before.
    fn keep(&mut self, tasks: &mut [Task], operation: &mut Operation) {
        let writes = tasks.iter().filter(|task| !task.is_final() && !task.is_prune() && !task.is_settled);
        let writes = writes.filter(|task| !matches!(task.work, TaskWork::Namespace(_))).map(|task| task.key.clone());
        self.world.intend(writes.collect::<Vec<_>>());
        self.record_changed |= self.world.take_inventory_changed();
        let is_tried = self.is_tried();
        operation.trial = if is_tried { Trial::default() } else { self.plan_trial(tasks) };
        if !is_tried && operation.trial.is_over() {
            operation.trial = self.plan_probe(tasks);
        }
        let refused = tasks.iter().find(|task| task.is_refused).map(|task| task.message.clone());
        let bids_farewell = self.has_end_hooks();
        let Some(running) = &mut self.record.running else { return };
        if is_whole(&running.cause) {
            self.record.farewell = bids_farewell.then(|| running.bundle.clone());
        }
        if let Some(refused) = refused {
            // As Argo CD: then nothing of the sync happens.
            running.failure = Some(refused);
            running.tried = false;
            operation.trial = Trial::default();
            self.record_changed = true;
            return;
        }
        for task in tasks.iter().filter(|task| task.is_judged && !task.is_final()) {
            self.record_changed |= running.changes.insert(task.key.clone());
        }
        running.tried |= operation.trial.is_over();
    }

    /// Whether the bundle of the operation has hooks for the end of the application.
    fn has_end_hooks(&self) -> bool {
        let digest = self.record.running.as_ref().map(|running| running.bundle.digest);
        digest.and_then(|digest| self.comparisons.get(&digest)).is_some_and(Comparison::has_end_hooks)
    }

    /// The options of the application and those of the running operation, which win.
    pub(super) fn sync_options(&self) -> SyncOptions {
        let asked = match self.record.running.as_ref().map(|running| &running.cause) {
            Some(Cause::Asked(asked)) => &*asked.sync_options,
            Some(Cause::Automatic | Cause::Heal(_) | Cause::End(_)) | None => &[],
        };
        SyncOptions::new(self.assignment.policy.sync_options.iter().chain(asked))
    }

    /// Whether everything that has to be tried before the first change was accepted.
    pub(super) fn is_tried(&self) -> bool {
        self.record.running.as_ref().is_none_or(|running| running.tried)
    }

    /// Lines of the operation's result.
    pub(super) fn note_results(&mut self, operation: &Operation) {
        self.results = operation.tasks().iter().map(Task::result).collect::<Vec<SyncResultResource>>();
    }
}

/// Resources were chosen, and none of them is the application's: a success would say that something was done.
fn chose_nothing(cause: &Cause, tasks: &[Task]) -> Option<String> {
    let Cause::Asked(asked) = cause else { return None };
    let first = asked.resources.first()?;
    if tasks.iter().any(|task| !matches!(task.work, TaskWork::Namespace(_))) {
        return None;
    }
    let others = match asked.resources.len() {
        1 => String::new(),
        count => format!(" and {} more", count - 1),
    };
    Some(format!("none of the chosen resources belongs to the application: {first}{others}"))
}

/// Hooks that ended before this process began keep their end.
fn take_up_hooks(tasks: &mut [Task], running: &RunningPoint) {
    for task in tasks {
        let TaskWork::Hook { run, .. } = &task.work else { continue };
        if running.done.contains(run) {
            task.state = TaskState::Done;
        } else if let Some(message) = running.failed.get(run) {
            task.state = TaskState::Failed;
            task.was_written = true;
            task.message.clone_from(message);
        }
    }
}
