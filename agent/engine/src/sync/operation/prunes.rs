//! Prunes the resources that are no longer in Git: plans a task for each, and issues its deletion.
//!
//! A resource is deleted only if [`TaskPlanner::prunes`] has not skipped its task, and [`Runner::issue_prune`] finds that
//! the Application still owns it and that no confirmation is missing.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_model::{manifest::ResourceKey, postponed::PostponedPrune, status::PruneSkipReason};

use super::{
    Operation, Runner,
    outcome::wave_after_others,
    plan::TaskPlanner,
    task::{Task, TaskState, TaskWork, is_application},
};
use crate::{
    action::{Propagation, Work},
    metadata::Metadata as _,
    order::{self, Phase},
    packed::Packed,
    prune::{self, DeletionPermission},
    resume::Cause,
    sync::{deletion_cause, freeze},
    tracking,
};

/// The prune result for a resource that has moved to another Application.
pub(super) const MOVED_MESSAGE: &str = "not pruned: the resource now belongs to another Application";

/// The message of a prune that waits for the hub.
const PENDING_MESSAGE: &str = "the resource may have moved to another Application; see the condition PrunePending";
/// The longest time for which a sync waits for the hub. It then finishes without the prune, because a parent may create
/// the receiving Application only after this sync. It outlasts the hub's wait for unrelated Applications.
const PENDING_WAIT_MAX: Millis = Millis::from_secs(30);

impl TaskPlanner<'_> {
    /// Returns a task for each resource that is no longer in the bundle. The task is skipped if a safeguard applies.
    /// `others` are the remaining tasks of the attempt.
    pub(super) fn prunes(&self, others: &[Task]) -> Vec<Task> {
        let orphans = self.cache.orphans(self.comparison);
        let orphans: Vec<_> = orphans.filter(|(key, _)| self.includes(key)).collect();
        let (count, managed) = (orphans.len(), self.cache.ours().count());
        let over = prune::is_over_budget(self.settings, count, managed) && !self.approved;
        let needs_approval = format!("pruning {count} of {managed} objects at once needs --approve-prune");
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
            let verdict = prune::prune_permission(&live.object, self.options);
            let (reason, why) = match verdict {
                _ if self.adopted.contains(key) && self.comparison.placed.complete => (None, ""),
                DeletionPermission::Kept => (Some(PruneSkipReason::Protected), "no prune"),
                _ if (self.undoes)(key) && self.comparison.placed.complete => (None, ""),
                _ if !self.prune => (Some(PruneSkipReason::NotRequested), "requires pruning"),
                _ if (self.predates_restore)(key) => (
                    Some(PruneSkipReason::KeptAfterRestore),
                    "not pruned: the hub was restored or has no record of this resource, so the manifests may be \
                         older than it; sync with --prune to delete it",
                ),
                _ if (self.may_be_adopted)(key) => (
                    Some(PruneSkipReason::MayBeTakenOver),
                    "not pruned: the agent lost its checkpoint during a rollout, which may have taken over this \
                     resource; sync with --prune to delete it",
                ),
                _ if (self.spares)(key) => (
                    Some(PruneSkipReason::KeptForRollback),
                    "not pruned: this resource is not in the revision being synced, but the latest commit contains \
                     it, or a rollback may need it; sync with --prune to delete it",
                ),
                _ if !self.comparison.placed.complete => (
                    Some(PruneSkipReason::IncompleteBundle),
                    "not pruned: a manifest or the resource exclusions in argocd-cm are invalid, so the \
                     Application's manifest bundle is incomplete and may lack resources that are still in Git",
                ),
                _ if over => (Some(PruneSkipReason::NeedsApproval), needs_approval.as_str()),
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
    /// Delays the task at `index` if it prunes data that may have moved to an Application whose manifests have not
    /// arrived. Skips the task if that takes long; an automated Application then prunes the resource later.
    pub(super) fn await_data_move(&mut self, operation: &mut Operation, index: usize, now: Millis) {
        let is_due = |task: &&Task| task.is_prune() && self.cache.may_contain_data(&task.key) && task.not_before <= now;
        let Some(task) = operation.tasks().get(index).filter(is_due).filter(|_| !self.record.is_dry_run()) else {
            return;
        };
        let last_wave = self.inputs.rules.has_pending_prune.then(|| wave_after_others(task, operation.tasks()));
        let Some(task) = operation.task_mut(index) else { return };
        if last_wave.is_some() && task.waiting_since.is_some_and(|since| now.since(since) >= PENDING_WAIT_MAX) {
            (task.state, task.skip_reason) = (TaskState::Skipped, Some(PruneSkipReason::MayHaveMoved));
            task.message = format!("ignored (not pruned: {PENDING_MESSAGE})");
            if self.inputs.assignment.policy.automated.is_some_and(|automated| automated.prune) {
                self.record.edit().spared.insert(ResourceKey::clone(&task.key));
            }
        } else if let Some(last_wave) = last_wave {
            self.wait_behind(task, last_wave, PENDING_MESSAGE, now);
            task.awaits_data_move = true;
        } else if let Some(until) = self.pruning.moves_known_at().filter(|until| now < *until) {
            (task.not_before, task.waiting_since) = (until, None);
            task.message.clear();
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
            if self.inputs.assignment.policy.automated.is_some_and(|automated| automated.prune) {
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
