//! The methods with which the caller passes on the requests and check results of an air-gapped site.

use windlass_formats::time::Millis;
use windlass_model::{ids::Ordinal, status::ResourceStatus};
use windlass_protocol::{checks::CheckResult, message::OperationReport};

use super::Reconciler;
use crate::{
    resume::Cause,
    sync::{
        site_request::{self, SiteRefusal, SiteRequest},
        view::view_of,
    },
};

impl Reconciler {
    /// Checks a request without carrying it out, and returns the revision that it applies to.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn check_site_request(&self, request: SiteRequest, now: Millis) -> Result<String, SiteRefusal> {
        let reported = self.operations.report(&self.inputs, &self.record, &self.schedule);
        if let Some(refusal) = site_request::refusal(view_of!(self), &self.record, reported.as_ref(), request, now) {
            return Err(refusal);
        }
        let running = self.record.running.as_ref().map(|running| &running.bundle);
        let bundle = running.or(self.inputs.assignment.released.as_ref()).ok_or(SiteRefusal::NotReleased)?;
        Ok(bundle.revision.clone())
    }

    /// Carries out a request of a user at the site, and returns the revision that it applies to.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn handle_site_request(&mut self, request: SiteRequest, now: Millis) -> Result<String, SiteRefusal> {
        let revision = self.check_site_request(request, now)?;
        match request {
            SiteRequest::Sync { prune, approve_prune } => {
                let bundle = self.inputs.assignment.released.clone().ok_or(SiteRefusal::NotReleased)?;
                let cause = Cause::Requested(Box::new(site_request::operation(prune, approve_prune)));
                self.decider().begin(cause, bundle, now);
                if !self.operations.is_running() {
                    // The checks above cover every other blocker.
                    return Err(SiteRefusal::Unverified);
                }
            }
            SiteRequest::ConfirmPrune => {
                if let Some(running) = self.record.edit_running() {
                    running.confirmed_at_site = Some(self.inputs.time.offset.apply(now));
                }
            }
        }
        Ok(revision)
    }

    /// Supplies the result of a rollout check of the release `ordinal`.
    pub fn handle_check_result(&mut self, ordinal: Ordinal, check: &str, result: &CheckResult) {
        self.site.note_check(&self.inputs, &self.record, ordinal, check, result);
    }

    /// Returns the report of the last sync that a user at the site requested since the agent started.
    #[must_use]
    pub fn site_sync(&self) -> Option<OperationReport> {
        self.operations.site_sync(&self.inputs, &self.record, &self.schedule)
    }

    /// Returns whether a sync at the site may prune a resource. Its status compares it with the newest commit, but the
    /// site syncs the released or restored revision.
    #[must_use]
    pub fn is_prunable_at_site(&self, resource: &ResourceStatus) -> bool {
        resource.requires_pruning && !self.has_own(&resource.key())
    }

    /// Returns the revision of the last successful full sync.
    #[must_use]
    pub fn applied_revision(&self) -> Option<&str> {
        self.record.applied.as_ref().map(|bundle| bundle.revision.as_str())
    }
}
