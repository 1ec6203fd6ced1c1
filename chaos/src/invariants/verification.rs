//! Invariant: a bundle that crashes on every cluster is never marked as verified, however status reports are delayed,
//! repeated or lost.

use std::collections::BTreeSet;

use windlass_decide::rollouts::RolloutView;
use windlass_hub_core::State;
use windlass_model::ids::Digest;
use windlass_rollout::{Member, MemberState, RolloutId};

use super::InvariantViolation;

/// The checker for the bundles that the state calls healthy.
#[derive(Debug)]
pub(crate) struct Verification;

impl Verification {
    /// Checks that none of the `crashing` bundles, which never become healthy, is verified.
    pub(crate) fn in_state(crashing: &BTreeSet<Digest>, state: &State) -> Result<(), InvariantViolation> {
        for view in RolloutView::all(state) {
            let mut verified = view.members().filter(|(_, member)| member.state == MemberState::Verified);
            if let Some((name, _)) = verified.find(|(_, it)| digest_of(it).is_some_and(|it| crashing.contains(&it))) {
                let rollout = view.name;
                return Err(finding(format!(
                    "Application {name} is marked as verified with a crashing bundle in rollout {rollout}"
                )));
            }
        }
        for (name, track) in state.ledger().scopes().flat_map(|(_, scope)| scope.tracks()) {
            let mut healthy = track.history.iter().filter(|it| it.is_healthy && it.rollout != RolloutId::default());
            if healthy.any(|entry| crashing.contains(&entry.version.bundle.digest)) {
                return Err(finding(format!("Application {name} has a crashing bundle as a version to roll back to")));
            }
        }
        Ok(())
    }
}

fn digest_of(member: &Member) -> Option<Digest> {
    member.version.as_ref().map(|version| version.bundle.digest)
}

const fn finding(message: String) -> InvariantViolation {
    let rule = "a status report verifies only the bundle that it describes";
    InvariantViolation { invariant: "a crashing bundle is never verified", rule, message }
}
