//! The record of one rollout. All types here are stored by position, so only append enum variants.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, resource::RolloutPhase};

use crate::{Action, Inputs, OnFailure, Refusal, Rules, Step};

/// The number of a rollout within its scope. Newer rollouts have higher numbers, and zero is older than all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RolloutId(pub u64);

/// The progress of one change through the steps. Its members have records of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Rollout {
    /// The name of the Rollout object. It is `None` for the record of what a scope ran when its policy was attached.
    pub name: Option<NamespacedName>,
    pub revision: String,
    /// All steps of the policy, including those without members, because a cluster can join them.
    pub steps: Vec<Step>,
    /// The index of the current step. All earlier steps have passed.
    pub step: usize,
    pub stage: Stage,
    /// The reason why the current step has not passed yet.
    pub wait: Wait,
    pub run: StepRun,
    /// Whether any Application has received a version from this rollout.
    pub has_released: bool,
    /// Whether a cluster that joined or returned is still being updated or rolled back.
    pub has_late_members: bool,
    pub pause: Option<Pause>,
    /// The end of the last pause of the scope. Deadlines start again from then.
    pub resumed_at: Millis,
    /// Set while members have a [`crate::QuarantineScope`]. It contains the inputs that the failure is attributed to.
    pub quarantine: Option<Inputs>,
    /// The latest actions of users, oldest first.
    pub decisions: Vec<DecisionRecord>,
    #[serde(skip)]
    pub extension: RolloutExtension,
}

/// The fields that state version 8 added to a [`Rollout`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutExtension {
    /// The user who approved or promoted each step, by the step's name.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub approvers: std::collections::BTreeMap<String, String>,
    /// The step of another scope that [`Wait::Peer`] or [`Wait::PeerStopped`] refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited: Option<crate::AwaitedStep>,
    /// The step that a user has let start without waiting for other scopes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unordered_step: Option<usize>,
    /// The policy steps that selected no member when the rollout started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub idle_steps: Vec<IdleStep>,
    /// Whether the members that keep their change after a private failure get a rollout once that failure is fixed. It is
    /// false for a failure under state version 7, so that an upgrade permits no prune.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub completes_after_fix: bool,
    /// Whether the values of one cluster are the rollout's only change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_values: bool,
    /// Whether the rollout is from before a hold, so that no cluster may get its change any more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// The results of the steps with members that have passed, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub passed: Vec<crate::PassedStep>,
}

/// A step that passes without testing the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleStep {
    pub name: String,
    pub reason: IdleReason,
}

/// The reason why a step has no member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdleReason {
    /// The change affects none of the step's Applications.
    Unaffected,
    /// The step selects no Application of the scope.
    Empty,
    /// The step selects only Applications of other scopes, which the later steps wait for.
    Elsewhere,
    /// The step selects no Application of the scope, and its policy allows that.
    Optional,
}

/// The activity of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The rollout is eligible for its current step, which has not started.
    Waiting,
    Running,
    /// The rollout has stopped until a user decides or a newer rollout takes the step.
    Halted(Halt),
    /// The rollout releases nothing more, and waits for its rollbacks to finish.
    Undoing(Cause),
    Ended(Outcome),
}

/// The reason why a rollout needs a user's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Halt {
    /// Too many Applications failed, and the policy has `onFailure: pause`.
    Failed,
    /// Too many Applications failed, and none of them has an earlier version.
    NothingToRestore,
    /// `failing` of the `of` Applications without the change started to fail in the same way.
    Unrelated { failing: usize, of: usize },
    /// A check had no result until the deadline.
    ChecksStalled,
}

/// The reason for a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Too many Applications failed on a change that they share with others.
    SharedFailure,
    /// Too many Applications failed, each on a change of its own.
    PrivateFailure,
    User(String),
    /// This revision reverts the change.
    Revert(String),
    /// The rollout contains a change that failed in another rollout.
    Quarantined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Succeeded,
    RolledBack(Cause),
    Superseded,
    /// A user retried the change, which continues as another rollout.
    Retried,
    /// This user aborted the rollout.
    Aborted(String),
}

/// The reason why a step has not started or passed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    Approval,
    Window,
    /// Another rollout is running in the step.
    Busy(RolloutId),
    /// Applications of an earlier step are no longer healthy.
    EarlierStep,
    Updating,
    /// The step has `maxUpdate: 0`.
    ManualSync,
    /// The soak or `minReady` ends at this replicated time.
    Soak(Millis),
    /// A check has no passing result.
    Checks,
    /// Most of the updated Applications are disconnected, so their health is unknown.
    Disconnected,
    /// Applications have failed under plain RollingSync.
    Unhealthy,
    Misconfigured,
    Unverified(Unverified),
    /// Only members on air-gapped clusters are in progress, and the policy has `unreachable: wait`.
    Reports,
    /// The reports of all those members are overdue, and the policy has `unreachable: wait`.
    ReportsOverdue,
    /// A dependency of an updated Application was rolled back, or can never become ready.
    Dependency,
    /// Another scope of the project has not passed an earlier step with the change yet.
    Peer,
    /// Another scope of the project cannot pass an earlier step with the change.
    PeerStopped,
    /// More clusters have gone silent with the change, or have undone it, than the step tolerates.
    LostClusters,
    /// The step's clusters have just disconnected, so none has tested the change. A newer rollout can take the step.
    Unreachable,
    /// The same, for air-gapped sites that wait for a drive.
    Drive,
    /// The agents of all members in progress wait for the approval of a swap of data.
    Swap,
}

/// The reason why a step that has nothing left to do is no evidence for the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unverified {
    /// Only `verified` of `of` Applications are healthy with the change.
    TooFew { verified: usize, of: usize },
    /// No verified Application reads a changed input that this Application of a later step reads.
    Input(NamespacedName),
    /// The check with this name has run on no Application of the step.
    Check(String),
    /// The step selects no Application, so it cannot do what its gates are for.
    NoApplication,
}

impl Wait {
    /// Returns whether the step cannot pass unless something outside the rollout changes.
    #[must_use]
    pub const fn is_blocked(&self) -> bool {
        matches!(
            self,
            Self::Unhealthy
                | Self::LostClusters
                | Self::PeerStopped
                | Self::Misconfigured
                | Self::Unverified(_)
                | Self::ReportsOverdue
                | Self::Dependency
                | Self::Swap
        )
    }
}

/// The part of a rollout's record that starts again with each step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRun {
    pub is_approved: bool,
    /// Whether a user has waived the step's approval, window, soak and checks.
    pub is_promoted: bool,
    /// Whether a user has accepted the step although it may not verify the change.
    pub is_skipped: bool,
    /// The start of the soak. It moves forward by the time for which the soak was paused or blocked.
    pub calm_since: Millis,
    /// The time since which the soak is blocked.
    pub stalled_since: Option<Millis>,
}

/// A user's pause, which stops all rollouts of the scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub by: String,
    pub at: Millis,
}

/// An action that a user requested for a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRecord {
    pub action: Action,
    pub by: String,
    /// The wall-clock time.
    pub at: Millis,
    /// Set if the rollout changed between the request and its evaluation, so that the action had no effect.
    pub refusal: Option<Refusal>,
}

impl Rollout {
    /// Returns a rollout that is eligible for the first of `steps`.
    #[must_use]
    pub fn new(name: Option<NamespacedName>, revision: String, steps: Vec<Step>) -> Self {
        Self {
            name,
            revision,
            steps,
            step: 0,
            stage: Stage::Waiting,
            wait: Wait::Updating,
            run: StepRun::default(),
            has_released: false,
            has_late_members: false,
            pause: None,
            resumed_at: Millis(0),
            quarantine: None,
            decisions: Vec::new(),
            extension: RolloutExtension::default(),
        }
    }

    #[must_use]
    pub const fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Ended(_))
    }

    #[must_use]
    pub const fn has_succeeded(&self) -> bool {
        matches!(self.stage, Stage::Ended(Outcome::Succeeded))
    }

    /// Returns whether the rollout may still update Applications, now or after a user's decision.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Running | Stage::Halted(_))
    }

    /// Returns whether the rollout is running a step that it can finish without help. Newer rollouts wait for it.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.stage == Stage::Running
            && !self.wait.is_blocked()
            && !matches!(self.wait, Wait::ManualSync | Wait::Unreachable | Wait::Drive)
    }

    /// Returns whether a cluster that joins or returns in this step may get the rollout's change.
    #[must_use]
    pub fn offers(&self, step: usize) -> bool {
        use Outcome::{Succeeded, Superseded};
        let is_valid = matches!(self.stage, Stage::Waiting | Stage::Running | Stage::Ended(Succeeded | Superseded));
        is_valid && step < self.step && !self.extension.is_outdated
    }

    /// Returns whether a user has removed the gates with an emergency.
    pub fn is_emergency(&self) -> bool {
        let emergency = Action::Decide(windlass_model::resource::Decision::Emergency);
        self.decisions.iter().any(|record| record.action == emergency && record.refusal.is_none())
    }

    /// Returns whether the steps are those of RollingSync without a policy.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.steps.first().is_some_and(|step| step.rules.on_failure == OnFailure::Wait)
    }

    #[must_use]
    pub fn rules(&self, step: usize) -> Option<&Rules> {
        self.steps.get(step).map(|step| &step.rules)
    }

    /// Returns the name of the current step, or an empty string after the last step.
    #[must_use]
    pub fn step_name(&self) -> &str {
        self.steps.get(self.step).map_or("", |step| step.name.as_str())
    }

    /// Returns the cause of the rollback that is in progress or has finished.
    #[must_use]
    pub const fn rollback_cause(&self) -> Option<&Cause> {
        match &self.stage {
            Stage::Undoing(cause) | Stage::Ended(Outcome::RolledBack(cause)) => Some(cause),
            _ => None,
        }
    }

    /// Returns the phase for the Rollout object. `is_paused` is whether a user has paused the scope.
    #[must_use]
    pub const fn phase(&self, is_paused: bool) -> RolloutPhase {
        match (&self.stage, &self.wait) {
            (Stage::Ended(Outcome::Succeeded), _) => RolloutPhase::Succeeded,
            (Stage::Ended(Outcome::RolledBack(_)), _) => RolloutPhase::RolledBack,
            (Stage::Ended(Outcome::Superseded | Outcome::Retried), _) => RolloutPhase::Superseded,
            (Stage::Ended(Outcome::Aborted(_)), _) => RolloutPhase::Aborted,
            (Stage::Halted(_) | Stage::Undoing(_), _) => RolloutPhase::Degraded,
            (_, Wait::Approval | Wait::Window | Wait::Swap) => RolloutPhase::Paused,
            (_, wait) if wait.is_blocked() => RolloutPhase::Degraded,
            _ if is_paused => RolloutPhase::Paused,
            (_, Wait::Busy(_) | Wait::Peer) => RolloutPhase::Pending,
            _ => RolloutPhase::Progressing,
        }
    }

    /// Returns why a step had no member when the rollout started, if it had none.
    #[must_use]
    pub fn idle_reason(&self, step: usize) -> Option<IdleReason> {
        let name = &self.steps.get(step)?.name;
        self.extension.idle_steps.iter().find(|idle| idle.name == *name).map(|idle| idle.reason)
    }
}
