//! A machine that has lost its disk goes on from what the hub last heard of it: nothing is repeated that had ended, and what ran is
//! found again by the name in its hooks.

use std::collections::{BTreeMap, BTreeSet};

use windlass_protocol::{
    message::{BundleRef, OperationReport},
    rules::LastWord,
    status::OperationPhase,
};

use super::{Reconciler, decide::run_at, run::Operation};
use crate::resume::{Cause, RunningPoint};

impl Reconciler {
    /// Takes over what was said before. Inventory and baselines are found in the cluster.
    pub(super) fn recall(&mut self, last: LastWord) {
        self.record_changed = true;
        self.record.applied = last.applied.and_then(|applied| self.known(|bundle| bundle.digest == applied));
        self.blameless = last.applied.filter(|_| last.was_sick_before);
        let released = self.assignment.released.clone();
        if let Some(released) = released.as_ref().filter(|released| last.applied == Some(released.digest)) {
            self.record.attempt = Some(self.attempt(released, true));
        }
        let Some(report) = last.operation else { return };
        if let Some(id) = report.id {
            self.record.last_asked = id;
        }
        if !report.phase.is_final() {
            self.recall_running(report);
            return;
        }
        if let Some(released) = released.filter(|released| released.digest == report.bundle) {
            self.record.attempt = Some(self.attempt(&released, report.phase == OperationPhase::Succeeded));
        }
        self.record.report = Some(report);
    }

    /// Goes on with an operation whose manifests are still known; another one ends here, because nobody asked for newer ones.
    fn recall_running(&mut self, report: OperationReport) {
        let bundle = self.known(|bundle| bundle.digest == report.bundle);
        let asked = self.assignment.operation.clone().filter(|asked| Some(asked.id) == report.id);
        let cause = match (report.id, asked) {
            (None, _) => Some(Cause::Automatic),
            (Some(_), Some(asked)) => Some(Cause::Asked(Box::new(asked))),
            (Some(_), None) => None,
        };
        let Some((bundle, cause)) = bundle.zip(cause) else {
            let message = "the agent lost its disk meanwhile, and a newer commit has come since: sync again".to_owned();
            let ended = OperationReport {
                phase: OperationPhase::Error,
                message,
                finished_at: Some(report.started_at),
                ..report
            };
            self.ended.extend(ended.id.map(|_| ended.clone()));
            self.record.report = Some(ended);
            return;
        };
        let run = report.id.map_or_else(|| run_at(report.started_at, &bundle), |id| format!("asked-{}", id.0));
        self.record.sequence = self.record.sequence.saturating_add(1);
        self.record.running = Some(RunningPoint {
            sequence: self.record.sequence,
            run,
            cause,
            bundle,
            retries: report.retries,
            started_at: report.started_at,
            done: Vec::new(),
            failed: BTreeMap::new(),
            failure: None,
            consent_before: self.rules.deletion_approved,
            changes: BTreeSet::new(),
            tried: false,
            prunes_last: false,
            stop: None,
        });
        self.operation = Some(Operation::resumed());
    }

    /// A bundle that the assignment names.
    fn known(&self, is_it: impl Fn(&BundleRef) -> bool) -> Option<BundleRef> {
        let assignment = &self.assignment;
        let asked = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
        let all = [asked, assignment.released.as_ref(), assignment.target.as_ref(), assignment.last_good.as_ref()];
        all.into_iter().flatten().find(|bundle| is_it(bundle)).cloned()
    }
}
