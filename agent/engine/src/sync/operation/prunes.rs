//! Prunes the resources that are no longer in Git: plans a task for each, and issues its deletion.
//!
//! A resource is deleted only if [`TaskPlanner::prunes`] has not skipped its task, and [`Runner::issue_prune`] finds that
//! the Application still owns it and that no confirmation is missing.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_model::{
    data_kinds::is_container, manifest::ResourceKey, postponed::PostponedPrune, status::PruneSkipReason,
};

use super::{
    Operation, Runner,
    outcome::wave_after_others,
    plan::TaskPlanner,
    task::{Task, TaskState, TaskWork, is_application},
};
use crate::{
    action::{Failure, FailureReason, Propagation, Work},
    metadata::Metadata as _,
    order::{self, Phase},
    packed::Packed,
    prune::{self, DeletionPermission},
    resume::Cause,
    sync::{
        deletion_cause, freeze,
        pruning::{self, PENDING},
        view::view_of,
    },
    tracking,
};

/// The prune result for a resource that has moved to another Application.
pub(super) const MOVED_MESSAGE: &str = "not pruned: the resource now belongs to another Application";

/// The longest time for which a sync waits for a prune. It then finishes without it, because a parent may create the
/// receiving Application only after this sync. It outlasts the hub's wait for unrelated Applications.
const PRUNE_WAIT_MAX: Millis = Millis::from_secs(30);

impl TaskPlanner<'_> {
    /// Returns a task for each resource that is no longer in the bundle. The task is skipped if a safeguard applies.
    /// `others` are the remaining tasks of the attempt.
    pub(super) fn prunes(&self, others: &[Task]) -> Vec<Task> {
        let orphans = self.cache.orphans(self.comparison);
        let orphans: Vec<_> = orphans.filter(|(key, _)| self.includes(key)).collect();
        let mut large = self.unapproved.clone();
        large.resources.retain(|key| self.includes(key));
        if self.is_manual
            && self.only.is_some()
            && !prune::is_over_budget(self.settings, &large.resources, large.managed)
        {
            large.resources.clear();
        }
        let needs_approval = format!("pruning {} at once needs --approve-prune", large.size());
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
            if is_container(key) {
                // A Namespace or CRD stays until the prunes of its contents have been issued.
                task.rank = usize::MAX;
            }
            let verdict = prune::prune_permission(&live.object, self.options);
            let (reason, why) = match verdict {
                _ if self.adopted.contains(key) && self.comparison.placed.complete => (None, ""),
                DeletionPermission::Kept => (Some(PruneSkipReason::Protected), "no prune"),
                _ if (self.undoes)(key) && self.comparison.placed.complete => (None, ""),
                _ if !self.prune => (Some(PruneSkipReason::NotRequested), "requires pruning"),
                _ if let Some((reason, why)) = (self.keeps)(key) => (Some(reason), why),
                _ if !self.comparison.placed.complete => (
                    Some(PruneSkipReason::IncompleteBundle),
                    "not pruned: a manifest or the resource exclusions in argocd-cm are invalid, so the \
                     Application's manifest bundle is incomplete and may lack resources that are still in Git",
                ),
                _ if large.resources.contains(key) => (Some(PruneSkipReason::NeedsApproval), needs_approval.as_str()),
                DeletionPermission::NeedsConfirmation | DeletionPermission::Allowed => (None, ""),
            };
            if reason.is_some() {
                // Released CLIs read these messages instead of the reason.
                (task.state, task.skip_reason, task.message) = (TaskState::Skipped, reason, format!("ignored ({why})"));
            }
            tasks.push(task);
        }
        tasks
    }
}

impl Runner<'_> {
    /// Delays or skips the task at `index` if it prunes a resource that may have moved to an Application whose manifests
    /// have not arrived.
    pub(super) fn await_move(&mut self, operation: &mut Operation, index: usize, now: Millis) {
        let is_due = |task: &&Task| task.is_prune() && task.not_before <= now && !self.record.is_dry_run();
        let Some(task) = operation.tasks().get(index).filter(is_due) else { return };
        if pruning::is_approved_by_user(view_of!(self), self.record, &task.key) {
            return;
        }
        let wait = pruning::hub_wait(view_of!(self), &task.key);
        let wait = wait.map(|wait| (wait, wave_after_others(task, operation.tasks())));
        let Some(task) = operation.task_mut(index) else { return };
        if let Some((wait @ (reason, message), last_wave)) = wait {
            // Only the search for the receivers of data is likely to end soon.
            if wait == PENDING && !has_waited_long(task, now) {
                self.wait_behind(task, last_wave, message, now);
                task.awaits_data_move = true;
            } else {
                let command = prune::approval_command(&self.inputs.assignment.application, &task.key);
                self.prune_later(task, reason, &format!("{message}, or run `{command}`"));
            }
        } else if let Some(until) = self.pruning.moves_known_at().filter(|until| now < *until) {
            (task.not_before, task.waiting_since) = (until, None);
            task.message.clear();
        }
    }

    /// Handles a prune that the caller has refused. The sync waits a while for a blocker that can end by itself.
    pub(super) fn settle_blocked_prune(&mut self, task: &mut Task, failure: Failure, now: Millis) {
        if failure.reason == FailureReason::Blocked && !has_waited_long(task, now) {
            return self.wait_behind(task, wave_after_others(task, self.operations.tasks()), &failure.message, now);
        }
        self.prune_later(task, PruneSkipReason::Blocked, &failure.message);
        self.pruning.block(ResourceKey::clone(&task.key), failure);
    }

    /// Lets the sync finish without a prune. An Application with automated pruning repeats it when the cause has ended.
    fn prune_later(&mut self, task: &mut Task, reason: PruneSkipReason, message: &str) {
        (task.state, task.skip_reason) = (TaskState::Skipped, Some(reason));
        task.message = format!("ignored (not pruned: {message})");
        if self.inputs.prunes_automatically() {
            self.record.edit().waiting_prunes.insert(ResourceKey::clone(&task.key));
        }
    }

    /// Clears the messages that refer to a pending prune once it has ended. Their tasks may be in a later wave by now.
    pub(super) fn clear_data_move_waits(&self, operation: &mut Operation) {
        if self.inputs.rules.has_pending_prune {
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
        // The rule can arrive after the task was planned.
        if self.cache.is_of_argo_cd(&task.key) {
            (task.state, task.skip_reason) = (TaskState::Skipped, Some(PruneSkipReason::Protected));
            (task.needs_confirmation, task.message) = (false, "ignored (no prune)".to_owned());
            return None;
        }
        if freeze::blocks_prunes(self.inputs, self.record) {
            (task.state, task.skip_reason) = (TaskState::Skipped, Some(PruneSkipReason::Frozen));
            (task.needs_confirmation, task.message) = (false, format!("ignored (not pruned: {})", freeze::FROZEN));
            if self.inputs.prunes_automatically() {
                self.record.edit().spared.insert(ResourceKey::clone(&task.key));
            }
            return None;
        }
        if self.record.adopted.contains(&*task.key) {
            return Some(Work::Untrack { key: ResourceKey::clone(&task.key), uid });
        }
        if !self.may_prune(&live.object) {
            task.needs_confirmation = true;
            "needs confirmation".clone_into(&mut task.message);
            return None;
        }
        task.needs_confirmation = false;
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
        })
    }

    /// Records a prune that must wait for a rollout, and lets the operation continue without it.
    pub(super) fn postpone_prune(&mut self, task: &mut Task, reason: &str) {
        (task.state, task.message) = (TaskState::Skipped, format!("ignored (not pruned yet: {reason})"));
        task.skip_reason = Some(PruneSkipReason::Postponed);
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
        if is_requested || self.record.postponed_prunes.iter().all(|known| known.key != prune.key) {
            let prunes = &mut self.record.edit().postponed_prunes;
            prunes.retain(|known| known.key != prune.key);
            let place = prunes.partition_point(|known| known.key < prune.key);
            prunes.insert(place, prune);
        }
    }

    /// Returns whether the resource needs no confirmation to be pruned, or a user has confirmed since the operation
    /// started.
    fn may_prune(&self, live: &Packed) -> bool {
        let before = self.record.running.as_ref().and_then(|running| running.consent_before);
        let agreed = self.inputs.rules.deletion_approved.is_some_and(|approved| Some(approved) != before);
        agreed
            || self.record.running.as_ref().is_some_and(|running| running.confirmed_at_site.is_some())
            || prune::prune_permission(live, &self.inputs.sync_options(self.record))
                != DeletionPermission::NeedsConfirmation
    }

    /// Returns the monotonic time at which the running operation began. After a restart, only its time of day is known.
    fn operation_start(&mut self, now: Millis) -> Option<Millis> {
        let started_at = self.inputs.time.offset.revert(self.record.running.as_ref()?.started_at);
        Some(*self.operations.began_at.get_or_insert_with(|| started_at.min(now)))
    }
}

fn has_waited_long(task: &Task, now: Millis) -> bool {
    task.waiting_since.is_some_and(|since| now.since(since) >= PRUNE_WAIT_MAX)
}

/// Moves all prune tasks after the last wave of the Sync phase.
pub(super) fn prune_last(tasks: &mut [Task]) {
    let last = tasks.iter().filter(|task| task.phase == Phase::Sync).map(|task| task.wave).max().unwrap_or(0);
    for task in tasks.iter_mut().filter(|task| task.is_prune()) {
        task.wave = last.saturating_add(1);
    }
    tasks.sort_by_key(Task::stage);
}

/// Maps each wave to its counterpart in reverse order, because pruning runs from the highest wave to the lowest.
fn mirror(waves: impl Iterator<Item = i64>) -> BTreeMap<i64, i64> {
    let waves: BTreeSet<i64> = waves.collect();
    waves.iter().copied().zip(waves.iter().rev().copied()).collect()
}
