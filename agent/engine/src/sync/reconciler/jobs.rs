//! Connects the Jobs of rollout checks to the other parts of a reconciler.

use windlass_formats::time::Millis;
use windlass_protocol::{checks::CheckResult, message::Receipt};

use super::Reconciler;
use crate::{
    action::Action,
    sync::{comparison::view::view_of, operation::job_checks},
};

impl Reconciler {
    /// Returns the results of Job checks that must be reported now. Call this after each series of polls, and before
    /// [`Self::poll_timeout`].
    pub fn take_job_results(&mut self, now: Millis) -> Vec<Receipt> {
        if !job_checks::is_used(&self.inputs, &self.record) {
            return Vec::new();
        }
        let results = self.jobs.take_results(view_of!(self), &self.record, &self.history, &mut self.schedule, now);
        let mut receipts = Vec::new();
        for (check, result) in results {
            let (answer, ordinal) = (CheckResult::Job(Box::new(result)), self.inputs.assignment.ordinal);
            if self.inputs.rules.site.is_some() {
                self.handle_check_result(ordinal, &check, &answer);
                self.schedule.wake(now);
            }
            let (application, uid) = (self.inputs.assignment.application.clone(), self.inputs.assignment.uid.clone());
            receipts.push(Receipt::Checked { application, uid, ordinal, check, answer });
        }
        receipts
    }

    /// Returns the next request for the Job of a check.
    pub(super) fn poll_jobs(&mut self, now: Millis) -> Option<Action> {
        let is_used = job_checks::is_used(&self.inputs, &self.record) && !self.record.is_deleting();
        if !is_used || job_checks::is_busy(&self.schedule) {
            return None;
        }
        if job_checks::update_runs(view_of!(self), &mut self.record, &self.history, now) {
            // The next poll saves the record, and reads the new Jobs.
            self.observer.rescan();
            self.schedule.wake(now);
        }
        if !self.record.is_saved(&self.schedule) {
            return None;
        }
        self.jobs.poll(view_of!(self), &self.record, &self.history, &mut self.schedule, now)
    }
}
