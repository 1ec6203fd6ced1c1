//! The hold that a user at the site places on updates.
//!
//! During a hold, the only operations that start are dry runs, rollbacks at the site, and the self-heal of a release that
//! was already synced. A running operation finishes, because a half-applied release is worse than either release.
//! A deletion does not proceed.

use windlass_model::status::blocker::{Blocker, Reason};

use super::Decider;

/// The reason that a sync or a deletion shows while it waits.
pub(in crate::sync) const ON_HOLD: &str =
    "updates are on hold at the site; run `windlass-agent resume` there to continue";

impl Decider<'_> {
    /// Returns whether a hold blocks an update, and records the reason.
    pub(super) fn is_blocked_by_hold(&mut self, is_update: bool) -> bool {
        let is_blocked = self.inputs.is_on_hold && is_update;
        if is_blocked {
            self.decisions.wait = Some(Blocker::new(Reason::LocalHold, ON_HOLD).ended_by("windlass-agent resume"));
        }
        is_blocked
    }
}
