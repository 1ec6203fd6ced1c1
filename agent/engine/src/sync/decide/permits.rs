//! Supplies the agent's facts to [`may_release_listed`]. Every sync that the reconciler starts needs its permit.
//!
//! A running operation finishes despite a new blocker, because a half-applied release is worse than either release.

use windlass_formats::time::Millis;
use windlass_model::{
    resource::BY_STEP_OPTION,
    status::blocker::{Blocker, Reason, ReleaseAction, ReleasePermit, may_release_listed},
};
use windlass_protocol::message::Operation as RequestedOperation;

use super::{Decider, observe_mode::WOULD_SYNC};
use crate::{
    resume::Cause,
    sync::{dependencies, site_rollback, view::view_of},
};

/// The reason that a sync or a deletion shows during a user's hold at the site.
pub(in crate::sync) const ON_HOLD: &str =
    "updates are on hold at the site; run `windlass-agent resume` there to continue";
const UNVERIFIED_RELEASE: &str =
    "nothing new is applied until the revision passes the signature verification that the project requires";
const UNVERIFIED_REQUEST: &str = "the requested sync waits, because its revision was not verified with the project's current \
                                  signature rules and keys: terminate the sync, and request it again";

impl Decider<'_> {
    /// Returns the permit to start a sync for this cause. Otherwise records the first blocker, unless one is shown already.
    pub(super) fn permit(&mut self, cause: &Cause, now: Millis) -> Option<ReleasePermit> {
        let is_new = self.has_unattempted_release();
        let (action, window, own) = match cause {
            Cause::Requested(requested) => {
                let action = if requested.dry_run { ReleaseAction::DryRun } else { ReleaseAction::ManualSync };
                // The hub has checked the windows for a user's request.
                let window = is_by_step(requested).then(|| self.window(true, now)).flatten();
                let obstacle = dependencies::request_obstacle(view_of!(self), self.record, requested);
                (action, window, [self.local_hold(), obstacle, self.unverified_request(requested)])
            }
            Cause::Automatic => {
                let obstacle = dependencies::release_obstacle(view_of!(self), self.record);
                let own = [self.unverified_release(), self.local_hold().filter(|_| is_new), obstacle];
                (ReleaseAction::AutomaticSync, self.window(is_new, now), own)
            }
            Cause::Heal(_) | Cause::End(_) => {
                (ReleaseAction::SelfHeal, self.window(is_new, now), [self.local_hold(), None, None])
            }
        };
        let observed = self.inputs.rules.observes.then(|| Blocker::new(Reason::ObserveMode, WOULD_SYNC));
        match may_release_listed([observed, window].into_iter().chain(own).flatten(), action) {
            Ok(permit) => Some(permit),
            Err(blockers) => {
                self.decisions.wait = self.decisions.wait.take().or_else(|| blockers.into_iter().next());
                None
            }
        }
    }

    /// Returns the sync window that blocks a sync that no user has requested directly. `is_release` is whether the sync
    /// deploys the released bundle, as opposed to correcting drift.
    fn window(&mut self, is_release: bool, now: Millis) -> Option<Blocker> {
        let is_manual = is_release && self.inputs.is_user_rollback();
        let is_closed = !site_rollback::is_requested_and_due(self.record)
            && self.inputs.blocked_period(self.schedule, now).is_some_and(|closed| !(is_manual && closed.by_hand));
        is_closed.then(|| self.inputs.window_blocker(now).unwrap_or_else(|| Blocker::of(Reason::SyncWindow)))
    }

    fn local_hold(&self) -> Option<Blocker> {
        self.inputs.is_on_hold.then(|| Blocker::new(Reason::LocalHold, ON_HOLD).ended_by("windlass-agent resume"))
    }

    fn unverified_release(&self) -> Option<Blocker> {
        let is_unverified = self.inputs.is_release_unverified(self.record);
        is_unverified.then(|| Blocker::new(Reason::UnverifiedSignature, UNVERIFIED_RELEASE))
    }

    fn unverified_request(&self, requested: &RequestedOperation) -> Option<Blocker> {
        if self.inputs.is_request_unverified(self.record, requested) {
            return Some(Blocker::new(Reason::UnverifiedSignature, UNVERIFIED_REQUEST));
        }
        // A hub names the target in a request for an air-gapped site, which does not make that request a rollback.
        let is_pinned = self.inputs.rules.site.is_some()
            && !is_by_step(requested)
            && requested.bundle == self.inputs.assignment.target;
        self.unverified_release().filter(|_| requested.bundle.is_none() || is_pinned)
    }

    /// Returns whether an automatic operation would deploy something new from the hub, as opposed to correcting drift or
    /// rolling back at the site.
    fn has_unattempted_release(&self) -> bool {
        if self.record.is_rolled_back_at_site() {
            return false;
        }
        let attempt = self.record.attempt.as_ref().zip(self.inputs.assignment.released.as_ref());
        self.record.placement_change.is_some()
            || attempt.is_none_or(|(attempt, released)| !self.inputs.is_current_attempt(attempt, released))
    }
}

/// Returns whether a rollout step has requested the sync.
pub(super) fn is_by_step(requested: &RequestedOperation) -> bool {
    requested.sync_options.iter().any(|option| option == BY_STEP_OPTION)
}
