//! What waits for the end of the running operation, and when it may take over: a hook that runs is not interrupted, one that can never
//! run must not block its own mend.

use std::sync::Arc;

use serde_json::Value;
use windlass_protocol::{status::HOOK_STUCK, time::Millis};

use super::{
    Reconciler,
    hooks::is_of,
    outcome::Purpose,
    plan::{Task, TaskState, TaskWork},
    run::{Operation, Step},
};
use crate::{
    action::Work,
    hook::{self, Start},
    metadata::Metadata as _,
    pair,
    resume::Stop,
};

/// What waits, and how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Successor {
    pub(super) stop: Stop,
    pub(super) patience: Patience,
}

/// How much of the running operation a successor lets end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Patience {
    /// Nothing: it takes something back.
    None,
    /// What can be done now, and hooks that run.
    Hooks,
    /// All of it, unless a hook cannot begin.
    All,
}

impl Reconciler {
    /// The operation has nothing to do but to wait: may the next one begin?
    pub(super) fn step_succession(&mut self, operation: &mut Operation, now: Millis) -> Step {
        let Some(successor) = operation.successor else { return self.step_stuck(operation, now) };
        if self.is_stopping() || operation.is_in_flight() || operation.is_decided() {
            return Step::Wait;
        }
        if operation.tasks.is_none() && operation.resumed {
            // Nobody knows yet which hooks of another process run.
            return Step::Wait;
        }
        let runs = |task: &Task| is_running(task) || self.runs_since_before(task);
        let mut hooks = operation.tasks().iter().enumerate().filter(|(_, task)| runs(task)).peekable();
        let begins = match successor.patience {
            Patience::None => true,
            Patience::Hooks if hooks.peek().is_none() => true,
            Patience::All if hooks.peek().is_none() => false,
            Patience::Hooks | Patience::All => {
                let hooks: Vec<usize> = hooks.map(|(index, _)| index).collect();
                match self.look_at_hooks(operation, &hooks, now) {
                    Look::Act(step) => return step,
                    Look::Runs => false,
                    Look::CannotRun => true,
                }
            }
        };
        if !begins {
            return Step::Wait;
        }
        if let Some(running) = &mut self.record.running {
            running.stop = Some(successor.stop);
            self.record_changed = true;
        }
        Step::Again
    }

    /// Whether another process of this agent has begun a hook that the operation will come to again.
    fn runs_since_before(&self, task: &Task) -> bool {
        let TaskWork::Hook { run, .. } = &task.work else { return false };
        task.state == TaskState::Pending && self.world.object(&task.key).is_some_and(|live| is_of(live, run))
    }

    /// Says of a hook that is waited for that it cannot start, so that somebody mends it.
    fn step_stuck(&mut self, operation: &mut Operation, now: Millis) -> Step {
        let Some(issued) = operation.issued_at().filter(|_| !self.is_stopping() && !operation.is_in_flight()) else {
            return Step::Wait;
        };
        let running = || operation.tasks().iter().enumerate().filter(|(_, task)| is_running(task));
        let has_begun = |task: &Task| task.looked.is_some_and(|looked| looked.start == Start::Begun);
        let hooks: Vec<usize> = running().map(|(index, _)| index).collect();
        if hooks.is_empty() || operation.is_decided() || running().any(|(_, task)| has_begun(task)) {
            return Step::Wait;
        }
        if now < issued.plus(START_PATIENCE) {
            self.wake(issued.plus(START_PATIENCE));
            return Step::Wait;
        }
        // What was found holds until another look is answered: whoever reads it in between must not be told otherwise.
        let was_stuck = running().all(|(_, task)| task.looked.is_some_and(|looked| looked.is_stuck(now)));
        let look = self.look_at_hooks(operation, &hooks, now);
        let is_stuck = matches!(look, Look::CannotRun) || (was_stuck && matches!(look, Look::Act(_)));
        if is_stuck && !operation.message.ends_with(HOOK_STUCK) {
            operation.message.push_str(HOOK_STUCK);
        }
        if let Look::Act(step) = look {
            return step;
        }
        self.wake(now.plus(LOOK_EVERY));
        Step::Wait
    }

    /// Whether any of these hooks has begun; reads their Pods where the hooks do not say it.
    fn look_at_hooks(&mut self, operation: &mut Operation, hooks: &[usize], now: Millis) -> Look {
        let mut waits = false;
        for index in hooks.iter().copied() {
            let Some(task) = operation.task_mut(index) else { continue };
            let Some(live) = self.world.object(&task.key) else { continue };
            let looked = task.looked.unwrap_or(Looked { since: now, at: Millis(0), start: Start::Waiting });
            let start = match hook::start(&live.parse(), &[]) {
                Start::Waiting if live.kind() != "Pod" => {
                    if now >= looked.at.plus(LOOK_EVERY) {
                        task.looked = Some(looked);
                        let (owner, uid) = (task.key.clone(), pair::uid(live).to_owned());
                        let purpose = Purpose::Pods { sequence: self.record.sequence, index };
                        return Look::Act(Step::Act(
                            Box::new(Work::Pods { owner, uid, selector: String::new() }),
                            purpose,
                        ));
                    }
                    looked.start
                }
                start => start,
            };
            task.looked = Some(looked);
            match start {
                Start::Begun => {
                    self.wake(looked.at.plus(LOOK_EVERY).max(now.plus(Millis(1))));
                    return Look::Runs;
                }
                Start::Waiting if now < looked.since.plus(START_PATIENCE) => {
                    self.wake(now.plus(LOOK_EVERY));
                    waits = true;
                }
                Start::Waiting | Start::Stuck => {}
            }
        }
        if waits { Look::Runs } else { Look::CannotRun }
    }

    /// The Pods of a hook, or `None` where they cannot be read: then it is taken for one that runs.
    pub(super) fn settle_pods(&mut self, index: usize, pods: Option<&[Arc<Value>]>, now: Millis) {
        let Some(task) = self.operation.as_mut().and_then(|operation| operation.task_mut(index)) else { return };
        let start = pods
            .zip(self.world.object(&task.key))
            .map_or(Start::Begun, |(pods, live)| hook::start(&live.parse(), pods));
        let since = task.looked.map_or(now, |looked| looked.since);
        task.looked = Some(Looked { since, at: now, start });
    }
}

/// What is known of the start of a hook.
#[derive(Clone, Copy, Debug)]
pub(super) struct Looked {
    /// Since when somebody wants to know it.
    since: Millis,
    /// When its Pods were read.
    at: Millis,
    start: Start,
}

impl Looked {
    /// Nothing of it has begun in all that time, or its Pods say why it cannot.
    fn is_stuck(&self, now: Millis) -> bool {
        match self.start {
            Start::Begun => false,
            Start::Waiting => now >= self.since.plus(START_PATIENCE),
            Start::Stuck => true,
        }
    }
}

/// What a look at hooks comes to.
enum Look {
    /// This has to be known first.
    Act(Step),
    /// One has begun, or may begin at any moment.
    Runs,
    /// None has run, and none will.
    CannotRun,
}

fn is_running(task: &Task) -> bool {
    task.is_hook() && task.state == TaskState::Applied
}

/// Between two looks at the Pods of a hook.
const LOOK_EVERY: Millis = Millis(2_000);
/// A Pod that waits this long without a reason is taken for one that cannot start. Until then its image may be on its way.
const START_PATIENCE: Millis = Millis(10_000);
