//! The methods with which the caller passes on the requests and check results of an air-gapped site, and the new
//! connections of a connected one.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Ordinal,
    status::{
        ResourceStatus,
        blocker::{Guard, ReleasePermit},
    },
};
use windlass_protocol::{checks::CheckResult, message::OperationReport};

use super::Reconciler;
use crate::{
    resume::Cause,
    sync::{
        comparison::view::view_of,
        decision::{
            permits::{Intent, PermitRequest},
            site_request::{self, SiteRefusal, SiteRequest},
        },
    },
};

impl Reconciler {
    /// Checks a request without carrying it out, and returns the revision that it applies to.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn check_site_request(&self, request: &SiteRequest, now: Millis) -> Result<String, SiteRefusal> {
        self.admit_site_request(request, now).map(|(revision, _)| revision)
    }

    /// Returns the guards that stop every request of a user at the site.
    #[must_use]
    pub fn site_guards(&self) -> Vec<Guard> {
        match PermitRequest::new(view_of!(self), &self.record, Intent::SiteConfirmation, self.inputs.polled_at).decide()
        {
            Ok(_) => Vec::new(),
            Err(stopped) => stopped.guards().collect(),
        }
    }

    fn admit_site_request(&self, request: &SiteRequest, now: Millis) -> Result<(String, ReleasePermit), SiteRefusal> {
        let reported = self.operations.report(&self.inputs, &self.record, &self.schedule);
        let permit = site_request::admit(view_of!(self), &self.record, reported.as_ref(), request, now)?;
        let running = self.record.running.as_ref().map(|running| &running.bundle);
        let bundle = running.or(self.inputs.assignment.released.as_ref()).ok_or(SiteRefusal::NotReleased)?;
        Ok((bundle.revision.clone(), permit))
    }

    /// Carries out a request of a user at the site, and returns the revision that it applies to.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn handle_site_request(&mut self, request: &SiteRequest, now: Millis) -> Result<String, SiteRefusal> {
        let (revision, permit) = self.admit_site_request(request, now)?;
        if let Some(operation) = site_request::operation(request) {
            let bundle = self.inputs.assignment.released.clone().ok_or(SiteRefusal::NotReleased)?;
            self.decider().begin_permitted(Cause::Requested(Box::new(operation)), bundle, permit, now);
        } else if let Some(running) = self.record.edit_running() {
            running.confirmed_at_site = Some(self.inputs.time.offset.apply(now));
        }
        Ok(revision)
    }

    /// Supplies the result of a rollout check of the release `ordinal`.
    pub fn handle_check_result(&mut self, ordinal: Ordinal, check: &str, result: &CheckResult) {
        self.site.note_check(&self.inputs, &self.record, ordinal, check, result);
    }

    /// Returns whether the caller must keep trying to open a new connection to a hub. Read this after each poll.
    #[must_use]
    pub fn awaits_hub_connection(&self) -> bool {
        self.connection.awaits_connection(self.inputs.polled_at)
    }

    /// Records that a hub has accepted a new connection. `opened_at` is the time at which that attempt began.
    pub const fn handle_hub_connection(&mut self, opened_at: Millis) {
        self.connection.note_connection(opened_at);
    }

    /// Rolls back a release after which no hub has accepted a new connection in time.
    pub(super) fn evaluate_connection(&mut self, now: Millis) {
        let failure =
            self.connection.evaluate(view_of!(self), &mut self.record, &self.history, &mut self.schedule, now);
        if let Some(reason) = failure {
            self.start_site_rollback(&reason, now);
        }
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
