//! The message of a rollout that waits for another ApplicationSet of its project.

use windlass_hub_core::state::Wait;
use windlass_model::resource::{Decision, Kind};
use windlass_rollout::{AwaitedStep, PeerState, ScopeId};

use super::RolloutView;

impl RolloutView<'_> {
    /// Returns the rollout of another scope that must pass an earlier step, or that has paused its scope.
    pub(super) fn awaited_peer(&self) -> Option<Self> {
        let awaited = self.rollout.extension.awaited.as_ref()?;
        let (id, scope) = self.state.ledger().scopes().find(|(id, _)| **id == awaited.scope)?;
        Self::new(self.state, id, scope, scope.pause().map(|(rollout, _)| rollout).or(awaited.rollout)?)
    }

    pub(super) fn peer_wait(&self, step: &str) -> Wait {
        let Some(AwaitedStep { scope, step: earlier, state, .. }) = &self.rollout.extension.awaited else {
            return Wait::new(format!("{step} waits for another ApplicationSet of the project"));
        };
        let detail = match state {
            PeerState::Gathering | PeerState::Rendering => ", whose Applications are still being rendered",
            PeerState::Progressing => "",
            PeerState::Untested => {
                ", which cannot test the change, because its Applications are unavailable, quarantined or cannot be rendered"
            }
            PeerState::Stopped => ", where the change has failed, is blocked, or was rolled back or aborted",
        };
        let rollout = self.awaited_peer().map(|peer| format!(" (rollout {})", peer.name)).unwrap_or_default();
        let wait = Wait::new(format!("{step} waits for step {earlier} of {}{rollout}{detail}", scope_title(scope)));
        let wait = self.offer(wait, Decision::Promote, "starts the step now, although the change is untested");
        self.offer(wait, Decision::Skip, "continues although the change is untested")
    }
}

/// Returns the name of a scope for messages.
pub(crate) fn scope_title(ScopeId { kind, name, .. }: &ScopeId) -> String {
    let is_project = kind == Kind::AppProject.info().name;
    if is_project { format!("the Applications of {kind} {name}") } else { format!("{kind} {name}") }
}
