//! Limits the time that a sync spends on writes that hang. Each of them takes about 30 seconds, and a webhook may intercept
//! hundreds, including those that precede its own repair.

use super::{
    Operation, Runner, SupersedePolicy,
    task::{Stage, Task, TaskState},
};
use crate::discovery::GroupKind;

impl Operation {
    /// Drops the dry runs that have not started, for later waves and for the kind of `timed_out`.
    pub(super) fn skip_dry_runs_after_timeout(&mut self, timed_out: &Task) {
        let tasks = self.tasks.as_deref().unwrap_or_default();
        let first = tasks.iter().filter(|task| task.acts()).map(Task::stage).filter(|it| *it != Stage::FIRST).min();
        let kind = GroupKind::of(&timed_out.key);
        let is_needed = |task: &Task| Some(task.stage()) <= first && !kind.is_kind_of(&task.key);
        self.trial.open.retain(|index| tasks.get(*index).is_some_and(is_needed));
    }

    /// Returns whether the operation starts no more writes, because they hang and a newer revision is waiting.
    pub(super) fn yields_after_timeout(&self) -> bool {
        // A running hook is not interrupted, and may need the rest of its wave.
        let is_running_hook = |task: &Task| task.is_hook() && task.state == TaskState::Applied;
        self.successor.is_some_and(|successor| successor.policy == SupersedePolicy::Hooks)
            && self.timeout_message().is_some()
            && !self.tasks().iter().any(is_running_hook)
    }

    /// Returns the API server's error for a write that has run out of time and has not succeeded since.
    pub(super) fn timeout_message(&self) -> Option<String> {
        let hangs = |task: &&Task| task.has_timed_out && !task.was_written && task.state != TaskState::Done;
        self.tasks().iter().find(hangs).map(|task| format!("waiting for {}: {}", task.key, task.message))
    }
}

impl Runner<'_> {
    /// Retries a task after its first timeout, which a lost connection can cause too. It fails at once if the attempt
    /// has failed anyway.
    pub(super) fn settle_timeout(&self, task: &mut Task, message: String) {
        let has_failed = self.operations.tasks().iter().any(|other| other.state == TaskState::Failed);
        task.state = if task.has_timed_out || has_failed { TaskState::Failed } else { TaskState::Pending };
        (task.has_timed_out, task.message) = (true, message);
    }
}
