//! The record of clusters that went silent with a change. `pass/losses.rs` has the rules.

use windlass_formats::time::Millis;

use crate::{Member, MemberState, Rollout, Share, Wait};

/// The share of its updated clusters that a step may lose if its policy has no `maxLost`.
pub const MAX_LOST: Share = Share::Percent(10);

/// The state of a cluster's session, as evidence about the changes of one Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Connected,
    /// The agent has no session, but not for long yet.
    Absent,
    /// The agent's heartbeat timeout has expired.
    Silent,
    /// The cluster's absence is no evidence: it has a connection schedule, is air-gapped or belongs to another tenant.
    Exempt,
}

/// Returns whether a rollout waits because clusters have gone silent with its change, or have undone it.
#[must_use]
pub fn has_lost_clusters(rollout: &Rollout) -> bool {
    rollout.wait == Wait::LostClusters && rollout.is_open()
}

/// Returns whether a member's cluster has gone silent with the change, or has undone it.
#[must_use]
pub fn is_lost(member: &Member) -> bool {
    member.state == MemberState::Deferred && member.lost_at.is_some()
}

pub(crate) const fn mark_lost(member: &mut Member, now: Millis) {
    member.enter(MemberState::Deferred, Some(now), None);
    member.lost_at = Some(now);
}

/// Returns whether a member's cluster has been offline since before its release.
pub(crate) fn is_unsent(member: &Member) -> bool {
    member.state == MemberState::Updating && member.is_unsent
}
