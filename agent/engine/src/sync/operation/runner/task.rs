//! One apply, hook or prune within a sync attempt, and its progress.

use std::sync::Arc;

use windlass_formats::time::Millis;
use windlass_model::{
    deletion_cause::DeletionCause,
    manifest::ResourceKey,
    status::{OperationReason, blocker::Reason},
};
use windlass_protocol::message::SyncResultResource;

use crate::{
    action::{ActionId, Work},
    hook::HookStart,
    order::{self, Phase},
    packed::Packed,
    scope::SharedKey,
    status::ListEntry,
};

/// One apply, hook or prune within a sync attempt.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) key: SharedKey,
    pub(super) version: Arc<str>,
    pub(super) phase: Phase,
    pub(super) wave: i64,
    /// The position of the kind in the order of a wave, cached because every step compares all tasks by it.
    pub(super) rank: usize,
    pub(super) work: TaskWork,
    pub(super) state: TaskState,
    pub(super) message: String,
    /// The number of retries after conflicts and other transient errors.
    pub(super) attempts: u32,
    /// The earliest time at which the task may be tried again.
    pub(super) not_before: Millis,
    /// The time since which the task has been waiting for a temporary condition to clear.
    pub(super) waiting_since: Option<Millis>,
    /// Whether the API server accepted the write, so that a failure is due to health or to the hook's result.
    pub(super) was_written: bool,
    /// The UID of an existing object that must be deleted first.
    pub(super) replacing: Option<String>,
    /// Whether the resource exists, is in sync, and is owned by this Application.
    pub(super) is_settled: bool,
    /// Whether the task is done without a request and has nothing else to report. Its result then replaces `message`.
    pub(super) is_unchanged: bool,
    /// Whether `ApplyOutOfSyncOnly=true` leaves the resource out of the sync.
    pub(super) is_left_out: bool,
    /// Whether this attempt, or an earlier attempt of the operation, changes the resource.
    pub(super) changes: bool,
    /// Whether the resource's health can fail the operation. This is true if the operation changes more than its
    /// tracking metadata.
    pub(super) affects_result: bool,
    /// Whether the write only corrects drift, and leaves out the edits that wait for a manual sync.
    pub(super) keeps_unapplied_edits: bool,
    /// Whether the cleanup of this hook is finished, either by deleting it or by giving up.
    pub(super) is_cleaned_up: bool,
    /// Whether Windlass itself denies the task, for example because of the project. As in Argo CD, the whole sync then
    /// fails before any change.
    pub(super) is_refused: bool,
    /// Whether the cluster rejected the dry run for a reason that may or may not persist, such as a quota.
    pub(super) was_rejected_in_dry_run: bool,
    /// Whether this is a custom resource whose CRD an earlier wave or hook may install or change.
    pub(super) may_get_new_schema: bool,
    /// Whether a write has run out of time.
    pub(super) has_timed_out: bool,
    /// The live object's UID and `resourceVersion` when the request was sent, or `None` if it did not exist.
    pub(super) before: Option<(String, String)>,
    /// The last check of whether this hook's containers have started.
    pub(super) start_check: Option<HookStartCheck>,
    /// Whether this prune is waiting for a user's confirmation (`Prune=confirm`).
    pub(super) needs_confirmation: bool,
    /// Whether this prune is waiting for the hub to find out if the resource has moved.
    pub(super) awaits_data_move: bool,
    /// The reason why this prune is skipped.
    pub(super) skipped_for: Option<Reason>,
    /// The code of the message while the task is pending.
    pub(super) wait: OperationReason,
    /// The container images in the manifest, for the sync result.
    pub(super) images: Vec<String>,
    /// The cause in the last request, if that request can delete the object.
    pub(super) requested_deletion: Option<Box<DeletionCause>>,
    /// The cause of the last deletion that the API server accepted.
    pub(super) deletion_cause: Option<Box<DeletionCause>>,
}

/// The last check of whether a hook has started.
#[derive(Clone, Copy, Debug)]
pub(super) struct HookStartCheck {
    /// The time of the first check.
    pub(super) since: Millis,
    /// The time at which the hook's Pods were last listed.
    pub(super) at: Millis,
    pub(super) start: HookStart,
}

/// A sync wave within a phase. Its tasks are ordered only by kind, and do not wait for each other's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stage {
    pub(super) phase: Phase,
    pub(super) wave: i64,
}

impl Stage {
    /// The stage that precedes all waves, in which namespaces are created.
    pub(super) const FIRST: Self = Self { phase: Phase::PreSync, wave: i64::MIN };
}

/// The work that a task performs.
#[derive(Clone, Debug)]
pub(super) enum TaskWork {
    /// Creates the destination namespace for `CreateNamespace=true`.
    Namespace(Packed),
    /// Applies a manifest. If `in_sync` is true, no write is needed.
    Apply {
        manifest: Packed,
        in_sync: bool,
    },
    Hook {
        manifest: Packed,
        run: String,
    },
    /// Deletes a resource that is no longer in Git.
    Prune,
}

/// The progress of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskState {
    Pending,
    /// The task's request is in flight.
    InFlight(ActionId),
    /// The request succeeded. The task now waits for the resource to become healthy, complete or disappear.
    Applied,
    /// The task succeeded.
    Done,
    /// The task failed in this attempt.
    Failed,
    /// The task was deliberately not run.
    Skipped,
}

impl Task {
    pub(super) fn new(key: SharedKey, version: Arc<str>, phase: Phase, wave: i64, work: TaskWork) -> Self {
        Self {
            images: Vec::new(),
            rank: order::kind_rank(&key.kind),
            key,
            version,
            phase,
            wave,
            work,
            state: TaskState::Pending,
            message: String::new(),
            attempts: 0,
            not_before: Millis(0),
            waiting_since: None,
            was_written: false,
            replacing: None,
            is_settled: false,
            is_unchanged: false,
            is_left_out: false,
            changes: false,
            affects_result: false,
            keeps_unapplied_edits: false,
            is_cleaned_up: false,
            is_refused: false,
            was_rejected_in_dry_run: false,
            may_get_new_schema: false,
            has_timed_out: false,
            before: None,
            start_check: None,
            needs_confirmation: false,
            awaits_data_move: false,
            skipped_for: None,
            wait: OperationReason::Other,
            requested_deletion: None,
            deletion_cause: None,
        }
    }

    /// Records that the resource needs no write. One without a health check has nothing to wait for.
    pub(super) fn note_unchanged(&mut self, has_health: bool) {
        self.state = if has_health { TaskState::Applied } else { TaskState::Done };
        self.is_unchanged = !has_health && self.images.is_empty() && self.deletion_cause.is_none();
        self.message = if self.is_unchanged { String::new() } else { crate::status::unchanged_message(&self.key) };
    }

    /// Records the request that is being sent for this task.
    pub(super) fn note_request(&mut self, work: &Work) {
        self.requested_deletion = work.deletion_cause().cloned().map(Box::new);
    }

    /// Records that the last request has deleted the object, so that the result shows its cause.
    pub(super) fn note_deleted(&mut self) {
        self.deletion_cause = self.requested_deletion.take().or_else(|| self.deletion_cause.take());
    }

    pub(super) const fn is_hook(&self) -> bool {
        matches!(self.work, TaskWork::Hook { .. })
    }

    /// Returns the event of a hook that follows Helm's rules.
    pub(super) fn helm_event(&self) -> Option<crate::helm::hooks::HelmEvent> {
        if let TaskWork::Hook { manifest, .. } = &self.work {
            crate::helm::hooks::HelmEvent::of(manifest)
        } else {
            None
        }
    }

    /// Returns whether this is a hook of Helm that the run `done` of any attempt has completed for its revision. Other kinds than
    /// workloads are written in each attempt, because a failure may have deleted them.
    pub(super) fn is_completed_by(&self, done: &str) -> bool {
        let TaskWork::Hook { run, .. } = &self.work else { return false };
        // A run ID ends with the hook's phase and position.
        run.rsplit('/').take(2).eq(done.rsplit('/').take(2))
            && crate::recreate::runs_once(&self.key)
            && self.helm_event().is_some()
    }

    pub(super) const fn is_prune(&self) -> bool {
        matches!(self.work, TaskWork::Prune)
    }

    pub(super) const fn is_final(&self) -> bool {
        matches!(self.state, TaskState::Done | TaskState::Failed | TaskState::Skipped)
    }

    /// Returns whether the task needs no further request.
    pub(super) const fn is_issued(&self) -> bool {
        !matches!(self.state, TaskState::Pending | TaskState::InFlight(_))
    }

    pub(super) const fn stage(&self) -> Stage {
        Stage { phase: self.phase, wave: self.wave }
    }

    /// Returns whether the task is pending and will write or delete an object.
    pub(super) const fn acts(&self) -> bool {
        matches!(self.state, TaskState::Pending) && !matches!(self.work, TaskWork::Apply { in_sync: true, .. })
    }

    /// Returns the key that groups tasks within a wave. Tasks of one group run concurrently, after all requests of the
    /// previous group have completed.
    pub(super) fn group(&self) -> (bool, usize, &str) {
        (!self.is_prune(), self.rank, &self.key.kind)
    }

    /// Returns whether the operation's `syncResult` lists the task. As in Argo CD, it lists only attempted tasks.
    pub(super) const fn has_result(&self) -> bool {
        match self.state {
            TaskState::InFlight(_) if self.is_hook() => true,
            // The message explains why the task waits.
            TaskState::Pending | TaskState::InFlight(_) => !self.message.is_empty(),
            TaskState::Applied | TaskState::Done | TaskState::Skipped => !self.is_left_out || self.was_written,
            TaskState::Failed => true,
        }
    }

    /// Returns the task's entry in the operation's `syncResult`.
    pub(super) fn result(&self) -> ListEntry<SyncResultResource> {
        if self.is_unchanged {
            return ListEntry::Unchanged { key: Arc::clone(&self.key), version: Arc::clone(&self.version) };
        }
        if matches!((&self.work, self.state), (TaskWork::Apply { .. }, TaskState::Done))
            && self.images.is_empty()
            && self.skipped_for.is_none()
            && self.deletion_cause.is_none()
        {
            return ListEntry::written(Arc::clone(&self.key), Arc::clone(&self.version), self.message.clone());
        }
        ListEntry::full(self.full_result())
    }

    fn full_result(&self) -> SyncResultResource {
        let status = match (&self.work, self.state) {
            (TaskWork::Prune, TaskState::Skipped) => "PruneSkipped",
            (TaskWork::Prune, TaskState::Applied | TaskState::Done) => "Pruned",
            (TaskWork::Hook { .. }, TaskState::Skipped) | (_, TaskState::Pending | TaskState::InFlight(_)) => "",
            // The status of a hook describes its creation, and `hookPhase` describes its run.
            (TaskWork::Hook { .. }, TaskState::Failed) if self.was_written => "Synced",
            (_, TaskState::Failed) => "SyncFailed",
            (_, TaskState::Applied | TaskState::Done | TaskState::Skipped) => "Synced",
        };
        // A Namespace that was moved ahead for the dry run is still reported in the Sync phase.
        let phase = if matches!(self.work, TaskWork::Apply { .. }) { Phase::Sync } else { self.phase };
        let hook_phase = match self.state {
            TaskState::Pending => "",
            // A dry run does not run hooks, so they have no phase.
            TaskState::Skipped if self.is_hook() => "",
            TaskState::InFlight(_) | TaskState::Applied => "Running",
            TaskState::Done | TaskState::Skipped => "Succeeded",
            TaskState::Failed => "Failed",
        };
        SyncResultResource {
            group: self.key.group.clone(),
            version: self.version.to_string(),
            kind: self.key.kind.clone(),
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            status: status.to_owned(),
            message: self.message.clone(),
            sync_phase: phase.as_str().to_owned(),
            hook_phase: hook_phase.to_owned(),
            hook_type: if self.is_hook() { phase.as_str().to_owned() } else { String::new() },
            skip_reason: self.skipped_for.map(Reason::skip_reason),
            images: self.images.clone(),
            deletion_cause: self.deletion_cause.clone(),
        }
    }
}

/// Returns whether the key is an Application or ApplicationSet. These are pruned last, so that a replacement can first
/// take over their resources.
pub(super) fn is_application(key: &ResourceKey) -> bool {
    key.group == "argoproj.io" && matches!(&*key.kind, "Application" | "ApplicationSet")
}

/// The value of [`Task::replacing`] for a resource that must be deleted and recreated. It cannot be mistaken for a UID.
pub(super) const RECREATE: &str = "recreate";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::status::ResourceList;

    #[test]
    fn a_compact_result_equals_the_full_one() {
        let object =
            json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a", "namespace": "b"}});
        let work = TaskWork::Apply { manifest: Packed::of(&object), in_sync: false };
        let mut task = Task::new(Arc::new(ResourceKey::of(&object)), "v1".into(), Phase::PreSync, 0, work);
        task.message.push_str("widget.example.com/a created");
        for state in [TaskState::Pending, TaskState::Applied, TaskState::Done, TaskState::Failed, TaskState::Skipped] {
            task.state = state;
            assert_eq!(task.result().as_full().is_none(), state == TaskState::Done);
            assert_eq!(task.result().expand(), task.full_result());
            let json = serde_json::to_string(&ResourceList::new(vec![task.result()])).unwrap();
            assert_eq!(json, serde_json::to_string(&[task.full_result()]).unwrap());
        }
    }
}
