//! Limits the duration of a sync, and the time that it spends on writes that hang. Each of those takes about 30 seconds, and
//! a webhook may intercept hundreds, including those that precede its own repair.

use windlass_formats::time::Millis;

use super::{
    Operation, Runner, SupersedePolicy,
    task::{Stage, Task, TaskState},
};
use crate::{discovery::GroupKind, resume::StopReason};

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
    /// Terminates the operation once its deadline has passed, unless it only has to clean up after its success.
    pub(super) fn stop_if_overdue(&mut self, operation: &Operation, now: Millis) {
        let running = self.record.running.as_ref().filter(|it| it.stop.is_none() && !operation.is_decided());
        let Some(deadline) = running.and_then(|running| running.deadline) else { return };
        let time_of_day = self.inputs.time.offset.apply(now);
        if time_of_day < deadline {
            self.schedule.wake(now.plus(deadline.since(time_of_day)));
        } else if !self.inputs.time.is_provisional
            && let Some(running) = self.record.edit_running()
        {
            (running.stop, running.is_overdue) = (Some(StopReason::Terminated), true);
        }
    }

    /// Returns Argo CD's message for an operation that its deadline has terminated, with the error of the last attempt.
    pub(super) fn overdue_message(&self) -> Option<String> {
        let running = self.record.running.as_ref().filter(|running| running.is_overdue)?;
        let failure = running.failure.as_ref().map(|failure| format!("; last error: {failure}")).unwrap_or_default();
        Some(format!("{}, triggered by controller sync timeout{failure}", StopReason::Terminated.as_str()))
    }

    /// Retries a task after its first timeout, which a lost connection can cause too. It fails at once if the attempt
    /// has failed anyway.
    pub(super) fn settle_timeout(&self, task: &mut Task, message: String) {
        let has_failed = self.operations.tasks().iter().any(|other| other.state == TaskState::Failed);
        task.state = if task.has_timed_out || has_failed { TaskState::Failed } else { TaskState::Pending };
        (task.has_timed_out, task.message) = (true, message);
    }
}
