//! Reads what a track's stored quarantine means for its target.

use windlass_model::ids::NamespacedName;

use crate::{Block, MemberState, Scope, Track};

/// Returns the quarantine of an Application's target, unless a rollout is going to request the approval that ends it.
#[must_use]
pub fn final_block(scope: &Scope, application: &NamespacedName, track: &Track) -> Option<Block> {
    track.block.filter(|_| {
        let member = scope.member(track.last, application).filter(|member| member.state == MemberState::Waiting);
        let is_offered = member.zip(track.target.as_ref()).is_some_and(|(member, target)| member.deploys(target));
        !is_offered || scope.rollout(track.last).is_none_or(|rollout| !rollout.is_open())
    })
}
