//! Decides when a waiting operation may replace the running one. A running hook is not interrupted, but a hook that
//! cannot start must not block the sync that fixes it.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::manifest::ResourceKey;

use super::{
    Operation, OperationStep, Operations, Runner, Successor, SupersedePolicy,
    hooks::is_from_run,
    task::{HookStartCheck, Task, TaskState, TaskWork},
};
use crate::{
    action::Work,
    hook::{self, HookStart},
    metadata::Metadata as _,
    sync::inputs::{record::Record, schedule::Purpose},
    tracking,
};

impl Operations {
    /// Forgets the operation that was waiting. Each decision determines it again.
    pub(in crate::sync) const fn clear_successor(&mut self) {
        if let Some(operation) = &mut self.current {
            operation.successor = None;
        }
    }

    /// Records that another operation is waiting to replace the running one. If several are waiting, the most urgent
    /// one applies.
    pub(in crate::sync) fn succeed_by(&mut self, record: &mut Record, successor: Successor) {
        if successor.policy == SupersedePolicy::None {
            record.stop_running(successor.stop);
            return;
        }
        if let Some(operation) = &mut self.current {
            let known = operation.successor.filter(|known| known.policy <= successor.policy);
            operation.successor = Some(known.unwrap_or(successor));
        }
    }
}

impl Runner<'_> {
    /// Stops the running operation, which is currently idle, if a waiting operation may replace it.
    pub(super) fn step_succession(&mut self, operation: &mut Operation, now: Millis) -> OperationStep {
        let Some(successor) = operation.successor else { return self.step_stuck(operation, now) };
        if self.record.is_stopping() || operation.is_in_flight() || operation.is_decided() {
            return OperationStep::Wait;
        }
        if operation.tasks.is_none() && operation.resumed {
            // The hooks that were started before the restart are not known yet.
            return OperationStep::Wait;
        }
        let runs = |task: &Task| is_running(task) || self.runs_since_before(task);
        let mut hooks = operation.tasks().iter().enumerate().filter(|(_, task)| runs(task)).peekable();
        let begins = match successor.policy {
            SupersedePolicy::None => true,
            SupersedePolicy::Hooks if hooks.peek().is_none() => true,
            SupersedePolicy::All if hooks.peek().is_none() => self.inputs.is_sync_unverified(self.record),
            SupersedePolicy::Hooks | SupersedePolicy::All => {
                let hooks: Vec<usize> = hooks.map(|(index, _)| index).collect();
                match self.check_hook_starts(operation, &hooks, now) {
                    HookCheckResult::Act(step) => return step,
                    HookCheckResult::Runs => false,
                    HookCheckResult::CannotRun => true,
                }
            }
        };
        if !begins {
            return OperationStep::Wait;
        }
        if let Some(running) = self.record.edit_running() {
            running.stop = Some(successor.stop);
        }
        OperationStep::Again
    }

    /// Returns whether a pending hook task was already started before the agent restarted.
    fn runs_since_before(&self, task: &Task) -> bool {
        let TaskWork::Hook { run, .. } = &task.work else { return false };
        task.state == TaskState::Pending && self.cache.object(&task.key).is_some_and(|live| is_from_run(live, run))
    }

    /// Marks the operation as stuck if its hooks cannot start, so that a user can fix them.
    fn step_stuck(&mut self, operation: &mut Operation, now: Millis) -> OperationStep {
        let Some(issued) = operation.issued_at().filter(|_| !self.record.is_stopping() && !operation.is_in_flight())
        else {
            return OperationStep::Wait;
        };
        let running = || operation.tasks().iter().enumerate().filter(|(_, task)| is_running(task));
        let has_begun = |task: &Task| task.start_check.is_some_and(|check| check.start == HookStart::Begun);
        let hooks: Vec<usize> = running().map(|(index, _)| index).collect();
        if hooks.is_empty() || operation.is_decided() || running().any(|(_, task)| has_begun(task)) {
            return OperationStep::Wait;
        }
        if now < issued.plus(HOOK_START_TIMEOUT) {
            self.schedule.wake(issued.plus(HOOK_START_TIMEOUT));
            return OperationStep::Wait;
        }
        // Keep the last result while a new check is in flight, so that the message does not flap.
        let was_stuck = running().all(|(_, task)| task.start_check.is_some_and(|check| check.is_stuck(now)));
        let result = self.check_hook_starts(operation, &hooks, now);
        operation.is_stuck =
            matches!(result, HookCheckResult::CannotRun) || (was_stuck && matches!(result, HookCheckResult::Act(_)));
        if let HookCheckResult::Act(step) = result {
            return step;
        }
        self.schedule.wake(now.plus(CHECK_INTERVAL));
        OperationStep::Wait
    }

    /// Checks whether any of these hooks has started, listing their Pods if the hook's own status does not show it.
    fn check_hook_starts(&mut self, operation: &mut Operation, hooks: &[usize], now: Millis) -> HookCheckResult {
        let mut waits = false;
        for index in hooks.iter().copied() {
            let Some(task) = operation.task_mut(index) else { continue };
            let Some(live) = self.cache.object(&task.key) else { continue };
            let check =
                task.start_check.unwrap_or(HookStartCheck { since: now, at: Millis(0), start: HookStart::Waiting });
            let start = match hook::start(&live.parse(), &[]) {
                HookStart::Waiting if live.kind() != "Pod" => {
                    if now >= check.at.plus(CHECK_INTERVAL) {
                        task.start_check = Some(check);
                        let (owner, uid) = (ResourceKey::clone(&task.key), tracking::uid(live).to_owned());
                        let purpose = Purpose::HookPods { sequence: self.record.sequence, index };
                        let work = Work::Pods { owner, uid, selector: String::new() };
                        return HookCheckResult::Act(OperationStep::Act(self.schedule.start(work, purpose)));
                    }
                    check.start
                }
                start => start,
            };
            task.start_check = Some(check);
            match start {
                HookStart::Begun => {
                    self.schedule.wake(check.at.plus(CHECK_INTERVAL).max(now.plus(Millis(1))));
                    return HookCheckResult::Runs;
                }
                HookStart::Waiting if now < check.since.plus(HOOK_START_TIMEOUT) => {
                    self.schedule.wake(now.plus(CHECK_INTERVAL));
                    waits = true;
                }
                HookStart::Waiting | HookStart::Stuck => {}
            }
        }
        if waits { HookCheckResult::Runs } else { HookCheckResult::CannotRun }
    }

    /// Records whether a hook has started. If its Pods could not be listed (`None`), the hook is assumed to be running.
    pub(in crate::sync) fn settle_hook_pods(&mut self, index: usize, pods: Option<&[Arc<Value>]>, now: Millis) {
        let Some(task) = self.operations.task_mut(index) else { return };
        let start = pods
            .zip(self.cache.object(&task.key))
            .map_or(HookStart::Begun, |(pods, live)| hook::start(&live.parse(), pods));
        let since = task.start_check.map_or(now, |check| check.since);
        task.start_check = Some(HookStartCheck { since, at: now, start });
    }
}

impl HookStartCheck {
    /// Returns whether the hook's Pods report that they cannot start, or have not started within the timeout.
    fn is_stuck(&self, now: Millis) -> bool {
        match self.start {
            HookStart::Begun => false,
            HookStart::Waiting => now >= self.since.plus(HOOK_START_TIMEOUT),
            HookStart::Stuck => true,
        }
    }
}

/// The result of checking whether hooks have started.
enum HookCheckResult {
    /// This request for a hook's Pods must complete first.
    Act(OperationStep),
    /// At least one hook has started or may start soon.
    Runs,
    /// No hook has started, and none is expected to.
    CannotRun,
}

fn is_running(task: &Task) -> bool {
    task.is_hook() && task.state == TaskState::Applied
}

/// The interval at which a hook's Pods are listed.
const CHECK_INTERVAL: Millis = Millis(2_000);
/// How long a hook's Pod may wait without an error before it is considered unable to start. This allows time to pull
/// the image.
const HOOK_START_TIMEOUT: Millis = Millis(10_000);
