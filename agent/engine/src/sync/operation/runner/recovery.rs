//! Restores sync state from the hub's last status report after the agent has lost its disk. Finished operations are not
//! repeated, and running hooks are found again by their run annotation.

use windlass_model::status::{OperationPhase, OperationReason};
use windlass_protocol::{
    message::{Assignment, BundleRef, OperationReport},
    rules::LastReportedStatus,
};

use super::{Operation, Operations, record_start};
use crate::{
    resume::{Cause, ResumePoint},
    sync::inputs::{Inputs, record::Record},
};

impl Operations {
    /// Restores the state from the last report that the hub received. The inventory and baselines are rebuilt from the
    /// cluster.
    pub(in crate::sync) fn recall(&mut self, inputs: &Inputs, record: &mut Record, last: &LastReportedStatus) {
        let record = record.edit();
        record.applied =
            last.applied.and_then(|applied| find_bundle(&inputs.assignment, |bundle| bundle.digest == applied));
        let released = inputs.assignment.released.clone();
        if let Some(released) = released.as_ref().filter(|released| last.applied == Some(released.digest)) {
            record.attempt = Some(inputs.attempt(released, true));
        }
        let Some(report) = last.operation.clone() else { return };
        if let Some(id) = report.id {
            record.last_requested = id;
        }
        if !report.phase.is_final() {
            self.recall_running(inputs, record, report);
            return;
        }
        // A success is recalled only from `applied`, because the operation may have synced an earlier placement.
        let has_failed = report.phase != OperationPhase::Succeeded;
        if let Some(released) = released.filter(|released| has_failed && released.digest == report.bundle) {
            record.attempt = Some(inputs.attempt(&released, false));
        }
        record.report = Some(report);
    }

    /// Resumes the reported operation if its bundle is still available. Otherwise the operation ends with an error,
    /// because no sync of the newer bundle was requested.
    fn recall_running(&mut self, inputs: &Inputs, record: &mut ResumePoint, report: OperationReport) {
        let bundle = find_bundle(&inputs.assignment, |bundle| bundle.digest == report.bundle);
        let requested = inputs.assignment.operation.clone().filter(|requested| Some(requested.id) == report.id);
        let cause = match (report.id, requested) {
            (None, _) => Some(Cause::Automatic),
            (Some(_), Some(requested)) => Some(Cause::Requested(Box::new(requested))),
            (Some(_), None) => None,
        };
        let Some((bundle, cause)) = bundle.zip(cause) else {
            let message =
                "the agent lost its local state during this sync and cannot resume it, because the Application \
                 has changed since; sync again"
                    .to_owned();
            let ended = OperationReport {
                phase: OperationPhase::Error,
                message,
                code: Some(OperationReason::Other),
                finished_at: Some(report.started_at),
                ..report
            };
            self.unreported.extend(ended.id.map(|_| ended.clone()));
            record.report = Some(ended);
            return;
        };
        record_start(inputs, record, cause, bundle, report.started_at, report.retries);
        self.current = Some(Operation::resumed());
    }
}

/// Returns the first matching bundle among the requested, released, target and last good bundles.
fn find_bundle(assignment: &Assignment, is_match: impl Fn(&BundleRef) -> bool) -> Option<BundleRef> {
    let requested = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    let all = [requested, assignment.released.as_ref(), assignment.target.as_ref(), assignment.last_good.as_ref()];
    all.into_iter().flatten().find(|bundle| is_match(bundle)).cloned()
}
