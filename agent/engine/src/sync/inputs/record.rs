//! The state of one Application that survives a restart, and the decision when to save it.
//!
//! Invariant: the resume point changes only through methods that state whether the change must be saved before the next
//! action starts. Only a self-heal continues while the disk rejects that write, because repeating it is harmless.

use std::{mem, ops::Deref};

use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, OperationId};
use windlass_protocol::message::Operation as RequestedOperation;

use super::schedule::Schedule;
use crate::{
    action::{Failure, FailureReason},
    resume::{Cause, DeletionStage, ResourceRecords, ResumePoint, RunningPoint, StopReason},
    site::Confirmation,
};

/// The retry interval after the resume point could not be saved.
const PERSIST_RETRY: Millis = Millis(1_000);

/// The ID of every sync that is requested at the site. Hubs count from 1.
pub(crate) const SITE_OPERATION: OperationId = OperationId(0);

/// The resume point, without the inventory, baselines and results, which other parts keep.
pub(crate) struct Record {
    point: ResumePoint,
    /// Whether the point must be saved before the next action.
    is_changed: bool,
    /// Whether the point must be saved before the running operation makes its first change. An operation that changes
    /// nothing skips that write.
    has_unsaved_operation: bool,
    /// The earliest time of the next write, after one has failed.
    retry_at: Millis,
    /// The error of the last write, if the disk rejected it. The point is then unsaved, whatever `is_changed` is.
    disk_error: Option<String>,
    /// Whether the reconciler started without a resume point and has not been polled yet.
    is_blank: bool,
}

impl Deref for Record {
    type Target = ResumePoint;

    fn deref(&self) -> &ResumePoint {
        &self.point
    }
}

impl Record {
    /// Returns a record that continues from `point`, or an empty one for the Application with this UID.
    pub(crate) fn new(point: Option<ResumePoint>, uid: &str) -> Self {
        let is_blank = point.is_none();
        let blank = || ResumePoint {
            uid: uid.to_owned(),
            resources: ResourceRecords::blank(),
            has_kept_waiting_prunes: true,
            is_upgrade_checked: true,
            ..ResumePoint::default()
        };
        let point = point.unwrap_or_else(blank);
        Self { point, is_changed: false, has_unsaved_operation: false, retry_at: Millis(0), disk_error: None, is_blank }
    }

    /// Returns whether the reconciler started without a resume point, and has neither recalled a report nor been polled.
    pub(crate) const fn is_blank(&self) -> bool {
        self.is_blank
    }

    /// Returns whether the hub's last report may still replace the record. It may not after this call.
    pub(crate) const fn take_blank(&mut self) -> bool {
        mem::replace(&mut self.is_blank, false)
    }

    /// Returns the point for a change that is saved before the next action.
    pub(crate) const fn edit(&mut self) -> &mut ResumePoint {
        self.is_changed = true;
        &mut self.point
    }

    /// Returns the running operation, if there is one, for a change that is saved before the next action.
    pub(crate) const fn edit_running(&mut self) -> Option<&mut RunningPoint> {
        self.is_changed |= self.point.running.is_some();
        self.point.running.as_mut()
    }

    /// Returns the point for a change that causes no write of its own. It is saved with the next change.
    pub(crate) const fn edit_lazily(&mut self) -> &mut ResumePoint {
        &mut self.point
    }

    /// Changes the point, and saves it before the next action if `change` returns true.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut ResumePoint) -> bool) {
        self.is_changed |= change(&mut self.point);
    }

    /// Saves the point before the next action, if `is_needed`.
    pub(crate) const fn save_if(&mut self, is_needed: bool) {
        self.is_changed |= is_needed;
    }

    /// Saves the point before the running operation makes its next change.
    pub(crate) const fn save_before_change(&mut self) {
        self.has_unsaved_operation = true;
    }

    /// Returns whether the point must be saved before the next action.
    pub(crate) const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns whether the point must be saved before the running operation changes an object.
    pub(crate) const fn has_unsaved_operation(&self) -> bool {
        self.has_unsaved_operation
    }

    /// Returns whether every change that requires a write has reached the disk.
    pub(crate) fn is_saved(&self, schedule: &Schedule) -> bool {
        !self.is_save_due() && !schedule.is_persisting()
    }

    /// Returns whether the point has changes that require a write, including those that the disk has rejected.
    pub(crate) const fn is_save_due(&self) -> bool {
        self.is_changed || self.disk_error.is_some()
    }

    /// Returns whether the last write was rejected by the disk.
    pub(crate) const fn has_disk_error(&self) -> bool {
        self.disk_error.is_some()
    }

    /// Returns the message for an operation or deletion that cannot continue until the disk accepts writes again.
    pub(crate) fn disk_wait(&self) -> Option<String> {
        let is_idle_or_healing = self.running.as_ref().is_none_or(|running| matches!(running.cause, Cause::Heal(_)));
        let error = self.disk_error.as_ref().filter(|_| self.is_deleting() || !is_idle_or_healing)?;
        Some(format!("waiting for the agent's disk: {error}"))
    }

    /// Returns whether a write may start now. If so, the caller must start it.
    pub(crate) fn begin_save(&mut self, schedule: &mut Schedule, now: Millis) -> bool {
        let is_due = now >= self.retry_at;
        if !is_due {
            schedule.wake(self.retry_at);
        }
        // After a disk error, the retry saves these changes too.
        if is_due || self.has_disk_error() {
            (self.is_changed, self.has_unsaved_operation) = (false, false);
        }
        is_due
    }

    /// Records the result of a write. A failed one is repeated after a delay.
    pub(crate) fn settle_save(&mut self, failure: Option<Failure>, now: Millis) {
        if failure.is_some() {
            (self.is_changed, self.retry_at) = (true, now.plus(PERSIST_RETRY));
        }
        self.disk_error = failure.filter(|failure| failure.reason == FailureReason::Disk).map(|it| it.message);
    }

    /// Stops the running operation early, unless it is already stopping.
    pub(crate) fn stop_running(&mut self, reason: StopReason) {
        if let Some(running) = self.point.running.as_mut().filter(|running| running.stop.is_none()) {
            (running.stop, self.is_changed) = (Some(reason), true);
        }
    }

    /// Advances the Application's deletion to its next stage.
    pub(crate) fn advance_deletion(&mut self) {
        self.edit().end_stage = match self.end_stage {
            DeletionStage::PreDelete => DeletionStage::Objects,
            DeletionStage::Objects => DeletionStage::PostDelete,
            DeletionStage::PostDelete | DeletionStage::Over => DeletionStage::Over,
        };
    }

    /// Returns whether the operation with this sequence number is still running.
    pub(crate) fn is_running(&self, sequence: u64) -> bool {
        sequence == self.sequence && self.running.is_some()
    }

    /// Returns whether the Application is being deleted.
    pub(crate) const fn is_deleting(&self) -> bool {
        self.point.ending.is_some()
    }

    /// Returns whether a rollback at the site replaces the hub's release.
    pub(crate) fn is_rolled_back_at_site(&self) -> bool {
        self.site.as_ref().is_some_and(|site| site.rollback.is_some())
    }

    /// Returns the confirmation that the release of a connected cluster lacks.
    pub(crate) fn confirmation(&self) -> Option<Confirmation> {
        self.site.as_ref()?.confirmation
    }

    /// Returns whether the running operation is a requested dry run.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| matches!(&running.cause, Cause::Requested(requested) if requested.dry_run))
    }

    /// Returns whether the dry run that precedes the first change has passed.
    pub(crate) fn has_passed_dry_run(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.tried)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.stop.is_some())
    }

    /// Returns whether a sync of the bundle has started, or is the last one that finished.
    pub(crate) fn has_begun(&self, release: Digest) -> bool {
        let record = &self.point;
        let running = record.running.as_ref().map(|running| running.bundle.digest);
        let ended = record.report.as_ref().map(|report| report.bundle);
        [record.applied.as_ref().map(|applied| applied.digest), running, ended].contains(&Some(release))
    }

    /// Returns whether an operation is hidden from status reports. A self-heal after a failed sync is hidden, so that
    /// it does not look like a successful sync.
    pub(crate) fn is_quiet(&self, cause: &Cause) -> bool {
        matches!(cause, Cause::Heal(_)) && self.attempt.as_ref().is_some_and(|attempt| !attempt.succeeded)
    }
}

/// Returns whether an operation syncs the whole bundle and is not a dry run.
pub(crate) fn is_full_sync(cause: &Cause) -> bool {
    match cause {
        Cause::Requested(requested) => {
            let RequestedOperation { resources, dry_run, .. } = &**requested;
            resources.is_empty() && !dry_run
        }
        Cause::Automatic => true,
        Cause::Heal(_) | Cause::End(_) => false,
    }
}

/// Returns whether a user at the site has requested an operation.
pub(crate) fn is_of_site(cause: &Cause) -> bool {
    matches!(cause, Cause::Requested(requested) if requested.id == SITE_OPERATION)
}
