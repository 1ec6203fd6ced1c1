//! Prunes the resources that are no longer in Git: plans a task for each, and issues its deletion.
//!
//! [`may_delete`] decides each prune when it is planned, and again when it is due.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_model::{
    data_kinds::{is_container, is_volume},
    manifest::ResourceKey,
    postponed::PostponedPrune,
    resource::FROM_WAVE_OPTION,
    status::{
        OperationReason, PRUNE_AWAITED,
        blocker::{Blocker, Ending, Reason},
    },
};

use super::{
    Operation, Runner,
    plan::TaskPlanner,
    task::{Task, TaskState, TaskWork, is_application},
};
use crate::{
    action::{Failure, FailureReason, Propagation, Work},
    may_delete::{DeleteAction, DeletePermit, Override, may_delete},
    metadata::Metadata as _,
    neighbours::Disposal,
    order::{self, Phase},
    prune,
    resume::{Cause, Origin, PruneHold, RunningPoint},
    sync::{
        comparison::view::view_of,
        decision::{
            consent,
            delete_facts::{self, Occasion, PrunePlan},
            deletion_cause, freeze, prune_blockers, pruning, rollback,
        },
    },
    tracking,
};

/// The prune result for a resource that has moved to another Application.
pub(super) const MOVED_MESSAGE: &str =
    "removed from this Application, but kept in the cluster: another Application now manages it";

/// The longest time for which a sync waits for a prune. It then finishes without it, because a parent may create the
/// receiving Application only after this sync. It outlasts the hub's wait for unrelated Applications.
const PRUNE_WAIT_MAX: Millis = Millis::from_secs(30);
/// The same limit for a Namespace or CRD with contents, which a prune of the same commit removes within seconds. It
/// also applies to a prune that an earlier sync has left out, so that it does not slow down every pipeline.
const SHORT_WAIT_MAX: Millis = Millis::from_secs(10);

/// The interval at which a write that conflicts with a waiting prune is tried again.
const CONFLICT_RETRY: Millis = Millis::from_secs(5);
const PENDING: &str =
    "the resource may have moved to another Application; see the condition PrunePending or PruneDelayed";
const DELAYED: &str = "the resource may have moved to another Application; see the condition PruneDelayed";

impl TaskPlanner<'_> {
    /// Returns a task for each resource that is no longer in the bundle. The task is skipped if a safeguard applies.
    /// `others` are the remaining tasks of the attempt.
    pub(super) fn prunes(&self, others: &[Task]) -> Vec<Task> {
        let orphans = self.cache.orphans(self.comparison);
        let orphans: Vec<_> = orphans.filter(|(key, _)| self.includes(key)).collect();
        let large = &self.unapproved;
        let mirrored = mirror(orphans.iter().map(|(_, live)| order::wave(&live.object)));
        let applied = others.iter().filter(|task| task.phase == Phase::Sync).map(|task| task.wave);
        // This wave follows every other task of the Sync phase, including other prunes.
        let last_wave = applied.chain(mirrored.keys().copied()).max().unwrap_or(0).max(0) + 1;
        let mut tasks = Vec::new();
        for (key, live) in orphans {
            let wave = order::wave(&live.object);
            let wave = if self.prunes_last || prune::is_last(&live.object, self.options) || is_application(key) {
                last_wave
            } else {
                mirrored.get(&wave).copied().unwrap_or(wave)
            };
            let (_, version) = live.object.group_version();
            let mut task = Task::new(key.clone().into(), version.into(), Phase::Sync, wave, TaskWork::Prune);
            if is_container(key) || is_volume(key) {
                // A Namespace, CRD or volume stays until the prunes of its contents or claim have been issued.
                task.rank = usize::MAX;
            }
            if let Some(blocker) = (self.keeps)(key, large.resources.contains(key)) {
                skip(&mut task, &blocker);
                if blocker.reason == Reason::LargePrune {
                    task.message = format!("ignored (pruning {} at once needs --approve-prune)", large.size());
                }
            }
            tasks.push(task);
        }
        tasks
    }
}

/// Skips the prune of data whose swap the running operation approves.
pub(super) fn leave_to_next_sync(task: &mut Task) {
    task.state = TaskState::Skipped;
    task.skipped_for = Some(Reason::PruneDisabled);
    "approved: this resource is pruned once its replacement is deployed and no rollback needs it"
        .clone_into(&mut task.message);
}

/// Lets the sync finish without a prune.
fn skip(task: &mut Task, blocker: &Blocker) {
    let message = &blocker.message;
    let mut text = match blocker.reason {
        // The first two messages are Argo CD's.
        Reason::Protected => "no prune".to_owned(),
        Reason::PruneDisabled => "requires pruning".to_owned(),
        Reason::KeptAfterRestore
        | Reason::LeftByArgoCd
        | Reason::MayBeTakenOver
        | Reason::Unconfirmed
        | Reason::KeptForRollback => {
            format!("not pruned: {message}; sync with --prune to delete it")
        }
        Reason::IncompleteBundle => format!("not pruned: the bundle is incomplete: {message}"),
        Reason::Frozen => format!("not pruned: {}", freeze::FROZEN),
        Reason::UnknownReceiver => format!("not pruned: {PENDING}"),
        Reason::BrokenReceiver => format!("not pruned: {DELAYED}"),
        _ => format!("not pruned: {message}"),
    };
    text.extend(blocker.command.as_ref().map(|command| format!(", or run `{command}`")));
    (task.state, task.skipped_for) = (TaskState::Skipped, Some(blocker.reason));
    (task.needs_confirmation, task.message) = (false, format!("ignored ({text})"));
}

impl Runner<'_> {
    /// Decides the prune of a resource in the running operation.
    fn decide_prune(&self, key: &ResourceKey, occasion: Occasion) -> Result<DeletePermit, Vec<Blocker>> {
        let (view, running) = (view_of!(self), self.record.running.as_ref());
        let facts = delete_facts::collect(view, self.record, &self.pruning.grace, key, occasion);
        let is_undone = running.is_some_and(|it| {
            rollback::is_of_release(&it.cause) && rollback::undoes(view, self.record, it.bundle.digest, key)
        });
        let action = if is_undone && self.record.confirmation().is_some() {
            DeleteAction::Rescue
        } else if is_undone || (facts.is_needed && self.record.resources.get(key).origin == Origin::TakenOver) {
            DeleteAction::Undo
        } else {
            DeleteAction::Prune
        };
        let decided = may_delete(&facts, action, consent::for_prune(self.record, key));
        decided.map(|permit| permit.after_refusal(self.pruning.refusal(key))).map_err(|mut blockers| {
            for blocker in blockers.iter_mut().filter(|it| Override::of(it.reason) == Override::Approval) {
                blocker.command = prune_blockers::command(view, blocker.reason, std::slice::from_ref(key));
            }
            blockers
        })
    }

    /// Returns whether a blocker is the search for receivers. Of all waits for a receiver, only that is likely to end soon.
    fn is_searching(&self, blocker: &Blocker) -> bool {
        blocker.reason == Reason::UnknownReceiver && !self.inputs.rules.awaits_repair
    }

    /// Returns the blocker because of which the running operation does not try a prune.
    pub(super) fn planned_blocker(&self, key: &ResourceKey, plan: PrunePlan) -> Option<Blocker> {
        let consent = consent::for_prune(self.record, key);
        let (is_manual, is_dry_run) = (consent.prunes, self.record.is_dry_run());
        let is_tried = |blocker: &Blocker| match blocker.reason.awaits_receiver() {
            // A real sync would outlast the search, and then prune.
            true if is_dry_run => self.is_searching(blocker),
            true if is_manual => true,
            true | false => pruning::is_tried(self.record, key, blocker.reason),
        };
        let blockers = self.decide_prune(key, Occasion::Planned(plan)).err().unwrap_or_default();
        // A dry run sends no deletion that the caller could refuse, so it repeats the last refusal.
        let is_approved = |it: &Blocker| Override::of(it.reason) == Override::Approval && consent.approves(true);
        let refusal = self.pruning.refusal(key).filter(|it| !is_manual || (is_dry_run && !is_approved(it))).cloned();
        blockers.into_iter().find(|blocker| !is_tried(blocker)).or(refusal)
    }

    /// Records the prunes that a request leaves out of its confirmed deletions, and that automated sync would carry out next.
    pub(super) fn keep_unconfirmed(&mut self, running: &RunningPoint, tasks: &[Task]) {
        let Cause::Requested(requested) = &running.cause else { return };
        let Some(limit) = &requested.confirmed_deletions else { return };
        // The agent's share of a parent gets the parent's automated pruning only after the sync.
        let is_wave = self.inputs.sync_options(self.record).value(FROM_WAVE_OPTION).is_some();
        let would_follow = |reason: Reason| match reason {
            Reason::Unconfirmed => true,
            Reason::PruneDisabled => is_wave,
            // The request's own options can be the protection.
            Reason::Protected => self.inputs.prunes_automatically(),
            _ => self.inputs.prunes_automatically() && reason.ending() == Ending::Automatically,
        };
        let kept = tasks.iter().filter(|task| task.skipped_for.is_some_and(would_follow) && !limit.contains(&task.key));
        for task in kept.collect::<Vec<_>>() {
            self.record.edit().resources.update(&task.key, |it| it.unconfirmed_in = Some(running.bundle.digest));
        }
    }

    /// Delays or skips the task at `index` if it prunes a resource that may have moved to an Application whose manifests
    /// have not arrived.
    pub(super) fn await_move(&mut self, operation: &mut Operation, index: usize, now: Millis) {
        let is_due = |task: &&Task| task.is_prune() && task.not_before <= now && !self.record.is_dry_run();
        let Some(task) = operation.tasks().get(index).filter(is_due) else { return };
        let blockers = self.decide_prune(&task.key, Occasion::Due).err().unwrap_or_default();
        let wait = blockers.into_iter().find(|blocker| blocker.reason.awaits_receiver());
        let wait = wait.map(|wait| (wait, wave_after_others(task, operation.tasks())));
        let Some(task) = operation.task_mut(index) else { return };
        if let Some((blocker, last_wave)) = wait {
            let was_left_out = self.record.resources.get(&task.key).has(PruneHold::LeftOut);
            let limit = if was_left_out { SHORT_WAIT_MAX } else { PRUNE_WAIT_MAX };
            if self.is_searching(&blocker) && !has_waited(task, limit, now) {
                self.wait_behind(task, last_wave, PENDING, now);
                (task.awaits_data_move, task.wait) = (true, OperationReason::Receiver);
            } else {
                self.prune_later(task, &blocker);
            }
        } else if let Some(until) = self.pruning.moves_known_at().filter(|until| now < *until) {
            (task.not_before, task.waiting_since) = (until, None);
            task.message.clear();
        }
    }

    /// Handles a prune that the caller has refused. The sync waits a while for a blocker that can end by itself.
    pub(super) fn settle_blocked_prune(&mut self, task: &mut Task, failure: Failure, now: Millis) {
        let can_end = failure.reason == FailureReason::Blocked;
        let has_contents = failure.blocker.as_ref().is_some_and(|it| it.reason == Reason::KeptContents);
        if can_end && !has_waited(task, if has_contents { SHORT_WAIT_MAX } else { PRUNE_WAIT_MAX }, now) {
            return self.wait_behind(task, wave_after_others(task, self.operations.tasks()), &failure.message, now);
        }
        let reason = if can_end { Reason::ReceiverLoading } else { Reason::ForeignContents };
        let blocker = failure.blocker.map_or_else(|| Blocker::new(reason, failure.message), |blocker| *blocker);
        self.prune_later(task, &blocker);
        self.pruning.block(ResourceKey::clone(&task.key), blocker);
    }

    /// Lets the sync finish without a prune. An Application with automated pruning repeats it when the cause has ended.
    fn prune_later(&mut self, task: &mut Task, blocker: &Blocker) {
        skip(task, blocker);
        if !self.record.is_dry_run() {
            self.record.edit().resources.hold(PruneHold::LeftOut, [&*task.key]);
        }
    }

    /// Makes a write wait if a resource of its kind has a value that it needs, such as a port or a host, and waits to be
    /// pruned. Returns whether it does.
    pub(super) fn await_prune(&mut self, task: &mut Task, failure: &Failure, now: Millis) -> bool {
        let is_conflict = matches!(failure.reason, FailureReason::Invalid | FailureReason::Rejected)
            && is_allocation_conflict(&failure.message);
        let is_waiting = |other: &&Task| {
            is_conflict && other.key.kind == task.key.kind && other.skipped_for.is_some_and(Reason::awaits_receiver)
        };
        let Some(key) = self.operations.tasks().iter().find(is_waiting).map(|other| other.key.clone()) else {
            return false;
        };
        task.message = format!("{PRUNE_AWAITED} {key}: {}", failure.message);
        task.wait = OperationReason::BlockedPrune;
        (task.state, task.not_before) = (TaskState::Pending, now.plus(CONFLICT_RETRY));
        let blockers = self.decide_prune(&key, Occasion::Due).err().unwrap_or_default();
        if let Some(operation) = &mut self.operations.current {
            // The new tasks include the prune.
            operation.is_outdated |= !blockers.iter().any(|blocker| blocker.reason.awaits_receiver());
        }
        true
    }

    /// Clears the messages that refer to a pending prune once it has ended. Their tasks may be in a later wave by now.
    pub(super) fn clear_data_move_waits(&self, operation: &mut Operation) {
        if self.inputs.awaits_unknown_receiver() {
            return;
        }
        for task in operation.tasks.iter_mut().flatten().filter(|task| task.awaits_data_move && !task.is_final()) {
            (task.awaits_data_move, task.waiting_since) = (false, None);
            task.message.clear();
        }
    }

    /// Returns the request that prunes a resource, provided that this Application still owns it and it is in the
    /// inventory.
    pub(super) fn issue_prune(&mut self, task: &mut Task, now: Millis) -> Option<Work> {
        let delay = self.inputs.environment.settings.prune_delay;
        let from = self.operation_start(now).map_or(now, |start| start.plus(delay));
        if now < from {
            task.not_before = from;
            self.schedule.wake(from);
            return None;
        }
        let live = self.cache.get(&task.key).filter(|live| live.owner == tracking::Owner::Ours);
        let Some(live) = live.filter(|_| self.cache.inventory().contains_key(&task.key)) else {
            let is_others =
                self.cache.get(&task.key).is_some_and(|live| matches!(live.owner, tracking::Owner::Other(_)));
            task.state = TaskState::Done;
            if is_others { MOVED_MESSAGE } else { "pruned" }.clone_into(&mut task.message);
            return None;
        };
        let uid = Some(tracking::uid(&live.object).to_owned());
        let permit = match self.decide_prune(&task.key, Occasion::Due) {
            Ok(permit) => permit,
            Err(blockers) => {
                self.refuse_prune(task, blockers.first()?);
                return None;
            }
        };
        task.needs_confirmation = false;
        if permit.disposal() == Disposal::Untrack {
            return Some(Work::Untrack { key: ResourceKey::clone(&task.key), uid });
        }
        let propagation = match self.inputs.sync_options(self.record).value_for(&live.object, "PrunePropagationPolicy")
        {
            Some("background") => Propagation::Background,
            Some("orphan") => Propagation::Orphan,
            _ => Propagation::Foreground,
        };
        let cause = deletion_cause::of_prune(self.inputs, self.record, &live.object);
        Some(Work::Delete {
            key: ResourceKey::clone(&task.key),
            version: Some(task.version.to_string()),
            uid,
            propagation,
            cause,
            permit,
        })
    }

    /// Handles the blocker of a prune that is due. Its cause may have begun after the task was planned.
    fn refuse_prune(&mut self, task: &mut Task, blocker: &Blocker) {
        if blocker.reason == Reason::Confirmation {
            (task.needs_confirmation, task.message) = (true, "needs confirmation".to_owned());
        } else if blocker.reason == Reason::Frozen && self.inputs.prunes_automatically() {
            skip(task, blocker);
            self.record.edit().resources.hold(PruneHold::Rollback, [&*task.key]);
        } else {
            self.prune_later(task, blocker);
        }
    }

    /// Records a prune that must wait for a rollout, and lets the operation continue without it.
    pub(super) fn postpone_prune(&mut self, task: &mut Task, reason: &str) {
        (task.state, task.message) = (TaskState::Skipped, format!("ignored (not pruned yet: {reason})"));
        task.skipped_for = Some(Reason::DeletionPending);
        let Some((live, running)) = self.cache.object(&task.key).zip(self.record.running.as_ref()) else { return };
        let options = self.inputs.sync_options(self.record);
        let is_requested = matches!(running.cause, Cause::Requested(_));
        let released = self.inputs.assignment.released.as_ref().map(|bundle| bundle.digest);
        let prune = PostponedPrune {
            key: ResourceKey::clone(&task.key),
            uid: tracking::uid(live).to_owned(),
            revision: running.bundle.revision.clone(),
            is_requested,
            bypassed_release: released.filter(|released| is_requested && *released != running.bundle.digest),
            keeps_dependents: options.value_for(live, "PrunePropagationPolicy") == Some("orphan"),
            cause: task.requested_deletion.take(),
        };
        // A user's request replaces an automatic one, which ends with `automated.prune`.
        if is_requested || self.record.resources.get(&task.key).postponed.is_none() {
            self.record.edit().resources.update(&task.key, |it| it.postponed = Some(Box::new(prune)));
        }
    }

    /// Returns the monotonic time at which the running operation began. After a restart, only its time of day is known.
    fn operation_start(&mut self, now: Millis) -> Option<Millis> {
        let started_at = self.inputs.time.offset.revert(self.record.running.as_ref()?.started_at);
        Some(*self.operations.began_at.get_or_insert_with(|| started_at.min(now)))
    }
}

fn has_waited(task: &Task, time: Millis, now: Millis) -> bool {
    task.waiting_since.is_some_and(|since| now.since(since) >= time)
}

/// Returns the wave in which a prune follows all other tasks of the Sync phase. Other tasks keep their wave.
pub(super) fn wave_after_others(task: &Task, tasks: &[Task]) -> i64 {
    let others = tasks.iter().filter(|other| task.is_prune() && other.phase == Phase::Sync && other.key != task.key);
    others.map(|other| other.wave.saturating_add(1)).fold(task.wave, i64::max)
}

/// Moves all prune tasks after the last wave of the Sync phase.
pub(super) fn prune_last(tasks: &mut [Task]) {
    let last = tasks.iter().filter(|task| task.phase == Phase::Sync).map(|task| task.wave).max().unwrap_or(0);
    for task in tasks.iter_mut().filter(|task| task.is_prune()) {
        task.wave = last.saturating_add(1);
    }
    tasks.sort_by_key(Task::stage);
}

/// Returns whether an error says that another object already uses a value, such as a port or an Ingress host. Pruning
/// that object first may resolve it, which is not certain for a quota.
pub(super) fn is_allocation_conflict(message: &str) -> bool {
    message.contains("already")
}

/// Maps each wave to its counterpart in reverse order, because pruning runs from the highest wave to the lowest.
fn mirror(waves: impl Iterator<Item = i64>) -> BTreeMap<i64, i64> {
    let waves: BTreeSet<i64> = waves.collect();
    waves.iter().copied().zip(waves.iter().rev().copied()).collect()
}
