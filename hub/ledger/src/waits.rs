//! The things outside its own scope that a rollout can wait for: steps of other scopes, and dependencies.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;

use crate::{RolloutId, ScopeId};

/// The reason why a step of another scope has not passed, with the most serious one last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PeerState {
    /// The scope may be about to get another spec or its first render. A step waits for a limited time.
    Gathering,
    /// The scope is not rendered at the same commits.
    Rendering,
    /// The change is waiting for the step, or is being verified in it.
    Progressing,
    /// The step's Applications are unavailable or quarantined, or cannot be rendered.
    Untested,
    /// The change has failed there, or a user has rolled it back or aborted it.
    Stopped,
}

impl PeerState {
    /// Returns whether the wait does not end without a user.
    #[must_use]
    pub const fn needs_user(self) -> bool {
        matches!(self, Self::Untested | Self::Stopped)
    }
}

/// The step of another scope that a rollout waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedStep {
    pub scope: ScopeId,
    pub step: String,
    /// The rollout that contains or blocks the change, if there is one.
    pub rollout: Option<RolloutId>,
    pub state: PeerState,
    /// The start of the wait, for [`PeerState::Gathering`].
    #[serde(default)]
    pub since: Millis,
}

/// The state of an Application's dependencies, for its current release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyState {
    /// The Application waits for no dependency.
    Met,
    /// The agent has not started the sync, because a dependency is not ready yet.
    Awaited,
    /// A dependency was rolled back, or can never become ready without a user.
    Blocked { is_unstarted: bool },
    /// The Application would be blocked, but a user has synced it with `--override`.
    Overridden,
}

impl DependencyState {
    /// Returns whether the agent delays the sync. The Application then shows nothing about its release.
    #[must_use]
    pub const fn delays_sync(self) -> bool {
        matches!(self, Self::Awaited | Self::Blocked { is_unstarted: true })
    }
}
