//! The enums in a Rollout's status and in its explanation. The hub writes their variant names, and clients read them.

use serde::{Deserialize, Serialize};

/// The cause of a rollout's wait (`status.waitingFor`). The hub stores the variant names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitingFor {
    Approval,
    Window,
    /// Another rollout of the same Applications.
    Rollout,
    Health,
    ManualSync,
    Dependency,
    Soak,
    Checks,
    /// The reports of air-gapped sites.
    Reports,
    /// A healthy Application that tests the change.
    Verification,
    /// A user's decision about a rollout that has stopped.
    Decision,
}

/// The position of a step relative to the rollout's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    Done,
    Current,
    Later,
    /// The Rollout ended or started rolling back in this step.
    Stopped,
    /// The Rollout ended or started rolling back before this step.
    Dropped,
}

/// The state of an Application in a Rollout. Applications are listed in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberProgress {
    Failed,
    Progressing,
    Unreachable,
    Skipped,
    Waiting,
    /// The rollout has ended or is rolling back, and has not updated the Application.
    NotUpdated,
    /// A newer change has replaced this one, or the Application was deleted.
    Superseded,
    /// The Application was rolled back to its previous revision.
    Returned,
    /// The rollout has deleted the Application, and its agent has finished with its resources.
    Deleted,
    Proven,
}

/// The state of a check. The variants are ordered from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CheckState {
    /// The result was outside the limits too many times in a row, so the Application has failed.
    Failed,
    /// The latest result is outside the limits.
    Outside,
    /// There is no recent result, so the soak is blocked.
    Waiting,
    Within,
}
