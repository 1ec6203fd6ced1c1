//! Collects the facts for [`may_recreate`], and selects the write method of a task.

use windlass_model::{data_kinds::is_claim, deletion_cause::DeletionReason, manifest::ResourceKey, older_peers};

use super::{
    Runner,
    task::{RECREATE, Task, TaskState, TaskWork},
};
use crate::{
    action::{ApplyMode, Failure, FailureReason},
    options::SyncOptions,
    packed::Packed,
    recreate::{ForceRequest, RecreateFacts, RecreatePermit, RecreateRefusal, Recreation, may_recreate},
    resume::Cause,
    sync::{
        comparison::view::view_of,
        decision::{consent, deletion_cause},
    },
    tracking,
};

impl Runner<'_> {
    pub(super) fn mode(&self, task: &Task, manifest: &Packed, options: &SyncOptions) -> ApplyMode {
        let mode = ApplyMode::of(manifest, options);
        let was_refused = task.replacing.as_deref() == Some(RECREATE);
        if (was_refused || mode == ApplyMode::Replace)
            && let Some(live) = self.cache.object(&task.key)
            && let Ok(permit) = self.decide_recreation(&task.key, manifest, live)
            && (was_refused || permit.is_unconditional)
        {
            let cause = *deletion_cause::new(self.inputs, self.record, DeletionReason::Recreate);
            return ApplyMode::Recreate(Box::new(Recreation { uid: tracking::uid(live).to_owned(), permit, cause }));
        }
        mode
    }

    /// Returns whether the next write of a task recreates its resource.
    pub(super) fn recreates(&self, task: &Task) -> bool {
        let TaskWork::Apply { manifest, .. } = &task.work else { return false };
        matches!(self.mode(task, manifest, &self.inputs.sync_options(self.record)), ApplyMode::Recreate(_))
    }

    /// Returns the operation's message while a finalizer keeps an object that is being recreated.
    pub(super) fn recreation_message(&self, tasks: &[Task]) -> Option<String> {
        for task in tasks.iter().filter(|task| task.requested_deletion.is_some() && !task.is_issued()) {
            if let TaskWork::Apply { .. } = task.work
                && let Some(live) = self.cache.object(&task.key)
                && tracking::is_terminating(live)
            {
                let advice = if is_claim(&task.key) { "stop the Pods that use it" } else { "see its finalizers" };
                return Some(format!("waiting for deletion of {} in order to recreate it: {advice}", task.key));
            }
        }
        None
    }

    /// Returns whether a write has failed for an immutable field of a resource that may be recreated.
    pub(super) fn may_recreate(&self, task: &Task, failure: &Failure) -> bool {
        matches!(self.decide_after(task, failure), Some(Ok(_)))
    }

    /// Fails a task. If `Force=true` or `--force` has not recreated its resource, the message gives the reason.
    pub(super) fn fail_task(&self, task: &mut Task, failure: Failure) {
        task.state = TaskState::Failed;
        task.message = match self.decide_after(task, &failure) {
            Some(Err(refusal @ (RecreateRefusal::Data | RecreateRefusal::Protected))) => {
                // A shortened message would keep a command and lose the warning. The API server's message comes last,
                // because it can quote the whole spec.
                format!(
                    "{} is not recreated, because {refusal}. Revert the change. To delete the resource and any data in it \
                     instead, sync it alone with --resource and --force: {}",
                    task.key, failure.message
                )
            }
            Some(Err(
                refusal @ (RecreateRefusal::Container | RecreateRefusal::Frozen | RecreateRefusal::Unconfirmed),
            )) => {
                format!("{} is not recreated, because {refusal}: {}", task.key, failure.message)
            }
            Some(Ok(_) | Err(RecreateRefusal::NotForced)) | None => failure.message,
        };
    }

    /// Returns `None` unless an update has failed for an immutable field.
    fn decide_after(&self, task: &Task, failure: &Failure) -> Option<Result<RecreatePermit, RecreateRefusal>> {
        let TaskWork::Apply { manifest, .. } = &task.work else { return None };
        let is_immutable =
            failure.reason == FailureReason::Invalid && older_peers::names_immutable_field(&failure.message);
        if !is_immutable || task.replacing.as_deref() == Some(RECREATE) {
            return None;
        }
        Some(self.decide_recreation(&task.key, manifest, self.cache.object(&task.key)?))
    }

    fn decide_recreation(
        &self,
        key: &ResourceKey,
        manifest: &Packed,
        live: &Packed,
    ) -> Result<RecreatePermit, RecreateRefusal> {
        let cause = self.record.running.as_ref().map(|running| &running.cause);
        let request = match cause {
            Some(Cause::Requested(requested)) => ForceRequest::of(requested, key),
            Some(_) | None => ForceRequest::None,
        };
        may_recreate(&RecreateFacts {
            key,
            manifest,
            live,
            options: &self.inputs.sync_options(self.record),
            is_data: view_of!(self).may_contain_data(key),
            // Any other sync during a freeze has been permitted, or had started before it.
            is_frozen: matches!(cause, Some(Cause::Heal(_))) && self.inputs.rules.freeze.is_some(),
            is_unconfirmed: consent::limit(self.inputs, self.record).is_some_and(|limit| !limit.contains(key)),
            request,
        })
    }
}
