//! Records the result of an operation: its report, the applied bundle, and whether automated sync must try again.

use windlass_formats::time::Millis;
use windlass_model::status::{OperationPhase, OperationReason};
use windlass_protocol::message::OperationReport;

use super::{Operation, Operations, requested_id};
use crate::{
    resume::{Cause, ResumePoint, RunningPoint, StopReason},
    sync::inputs::{
        Inputs,
        live_cache::LiveCache,
        record::{Record, is_full_sync, is_of_site},
    },
};

/// The final phase and message of an operation.
pub(super) struct OperationResult {
    pub(super) phase: OperationPhase,
    pub(super) message: String,
    pub(super) code: OperationReason,
}

impl Operations {
    /// Finishes the running operation without running its remaining tasks or deleting its hooks.
    pub(in crate::sync) fn finish_unrun(
        &mut self,
        phase: OperationPhase,
        message: &str,
        inputs: &Inputs,
        record: &mut Record,
        cache: &mut LiveCache,
        now: Millis,
    ) {
        if let Some(operation) = self.current.take() {
            let result = OperationResult { phase, message: message.to_owned(), code: OperationReason::Other };
            self.finish(&operation, result, inputs, record, cache, now);
        }
    }

    /// Records the result of the running operation, which the caller has taken out of `self`.
    pub(super) fn finish(
        &mut self,
        operation: &Operation,
        OperationResult { phase, message, code }: OperationResult,
        inputs: &Inputs,
        record: &mut Record,
        cache: &mut LiveCache,
        now: Millis,
    ) {
        let Some(running) = record.edit().running.take() else { return };
        cache.take_inventory_changed();
        if let Cause::End(_) = running.cause {
            record.advance_deletion();
            return;
        }
        let succeeded = phase == OperationPhase::Succeeded;
        let point = record.edit();
        record_attempt(inputs, point, &running, succeeded);
        let is_displaced = running.has_old_placement && !succeeded && !matches!(running.cause, Cause::Requested(_));
        if let Some(change) = point.placement_change.as_mut().filter(|_| is_displaced) {
            // Reports name only the bundle, so the hub would attribute this failure to the new placement.
            (change.follows_failure, point.report) = (true, None);
            return;
        }
        if record.is_quiet(&running.cause) {
            return;
        }
        let id = requested_id(&running.cause);
        let report = OperationReport {
            id,
            bundle: running.bundle.digest,
            phase,
            message,
            started_at: running.started_at,
            finished_at: Some(inputs.time.offset.apply(now).max(running.started_at)),
            retries: running.retries,
            code: Some(code),
        };
        // Queue the report, because another operation may start before the hub receives it.
        let is_site_rollback = succeeded && running.cause == Cause::Automatic && record.is_rolled_back_at_site();
        let is_site_sync = is_of_site(&running.cause);
        self.unreported.extend((id.is_some() || is_site_rollback || is_site_sync).then(|| report.clone()));
        if is_site_sync {
            self.site_sync = Some(report.clone());
        }
        record.edit().report = Some(report);
        if operation.tasks.is_some() {
            self.note_results(operation);
        }
    }
}

/// Records what a finished operation has applied, and whether automated sync must try the released bundle again.
fn record_attempt(inputs: &Inputs, record: &mut ResumePoint, running: &RunningPoint, succeeded: bool) {
    // A superseded sync does not count as an attempt. A terminated one does, so that it is not restarted
    // automatically.
    let counts = running.cause != Cause::Automatic || matches!(running.stop, None | Some(StopReason::Terminated));
    let follows = inputs.assignment.released.as_ref().is_some_and(|it| it.digest == running.bundle.digest)
        && !running.has_old_placement;
    if is_full_sync(&running.cause) && follows && counts {
        record.attempt = Some(inputs.attempt(&running.bundle, succeeded));
    }
    if !counts {
        // The superseded sync may have changed resources, so the previous bundle would need a new sync too.
        record.attempt = None;
    }
    if is_full_sync(&running.cause) {
        record.last_synced = Some((running.bundle.digest, succeeded));
    }
    // After the hooks of another bundle, a return to the first one is a rollback.
    record.first_sync.take_if(|first| is_full_sync(&running.cause) && (succeeded || *first != running.bundle.digest));
    if !is_full_sync(&running.cause) || !succeeded {
        return;
    }
    record.applied = Some(running.bundle.clone());
    if !running.skips_hooks {
        record.skipped_hooks.clear();
    }
    if !running.has_old_placement {
        record.placement_change = None;
        record.undo.take_if(|undo| undo.is_undone_by(running.bundle.digest, &inputs.assignment.namespace));
    }
    if !follows && matches!(running.cause, Cause::Requested(_)) {
        // A different revision was synced, so automated sync must apply the released bundle again.
        record.attempt = None;
    }
}
