//! The actions of users, and when a rollout accepts them.

use serde::{Deserialize, Serialize};
use windlass_formats::added;
use windlass_model::{ids::NamespacedName, resource::Decision};

use crate::{FailureReason, Halt, Member, MemberState, Outcome, Rollout, RolloutId, Scope, Stage, Track, Wait};

/// An action that a user can request for a rollout. This enum is stored, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Decide(Decision),
    /// Undoes all later rollouts of the scope.
    RollBackTo,
    /// Undoes the rollout in the step with this index and in all later steps.
    RollBackStep(usize),
    /// Runs the Jobs of the current step again, or those of the step that has just passed, or of a succeeded rollout.
    Verify,
    /// Lets every member replace the [`Request::resources`] with empty copies.
    ApproveSwap,
}

/// The text that precedes the name of a step in the decision annotation.
const STEP_PREFIX: &str = "rollback-step=";

/// The text that precedes the comma-separated selectors of a swap in the decision annotation.
const SWAP_PREFIX: &str = "approve-swap=";

impl Action {
    /// Returns the actions of state version 7, which have no argument.
    pub fn all() -> impl Iterator<Item = Self> {
        Decision::ALL.into_iter().map(Self::Decide).chain([Self::RollBackTo])
    }

    /// Returns the action's name in the decision annotation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Decide(decision) => decision.as_str(),
            Self::RollBackTo => "rollback-to",
            Self::RollBackStep(_) => "rollback-step",
            Self::Verify => "verify",
            Self::ApproveSwap => "approve-swap",
        }
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::all().find(|action| action.as_str() == text)
    }

    /// Does the same as [`Self::parse`], and also accepts `verify` and the rollback of one of the rollout's steps.
    #[must_use]
    pub fn parse_for(text: &str, rollout: &Rollout) -> Option<Self> {
        match Self::step_in(text) {
            Some(name) => rollout.steps.iter().position(|step| step.name == name).map(Self::RollBackStep),
            None if text == Self::Verify.as_str() => Some(Self::Verify),
            None => Self::parse(text),
        }
    }

    /// Returns the name of the step that a decision annotation rolls back.
    #[must_use]
    pub fn step_in(text: &str) -> Option<&str> {
        text.strip_prefix(STEP_PREFIX)
    }

    /// Returns the selectors of the resources whose swap a decision annotation approves.
    #[must_use]
    pub fn swap_in(text: &str) -> Option<Vec<String>> {
        Some(text.strip_prefix(SWAP_PREFIX)?.split(',').map(str::to_owned).collect())
    }

    /// Returns the decision annotation that approves a swap.
    #[must_use]
    pub fn text_for_swap(selectors: &[String]) -> String {
        format!("{SWAP_PREFIX}{}", selectors.join(","))
    }

    /// Returns the decision annotation that rolls back a step.
    #[must_use]
    pub fn text_for_step(name: &str) -> String {
        format!("{STEP_PREFIX}{name}")
    }
}

/// An action that the leader has yet to evaluate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub rollout: RolloutId,
    pub action: Action,
    pub by: String,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub resources: Vec<String>,
}

/// The reason why an action would have no effect. This enum is stored, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    Finished,
    Paused,
    NotPaused,
    NoApprovalPending,
    /// The rollout is halted or rolling back.
    NotRunning,
    NothingStuck,
    NothingFailed,
    /// No Application is waiting for the change: it is deployed everywhere, or Git has dropped it.
    NothingToRetry,
    AlreadyRollingBack,
    /// No Application runs a version from the rollout, or none of them has an earlier version.
    NothingToRollBack,
    /// The rollout was itself undone, so it is not a state to return to.
    Undone,
    NoLaterRollout,
    /// An Application no longer has a version from that time.
    HistoryTooShort,
    /// No Application of the step runs the rollout's version.
    NotInStep,
    /// No Application is being checked by a Job.
    NoJobChecks,
}

/// Returns why a rollout does not accept an action now, or `None` if it does.
#[must_use]
pub fn refusal(scope: &Scope, id: RolloutId, action: Action) -> Option<Refusal> {
    let Some(rollout) = scope.rollout(id) else { return Some(Refusal::Finished) };
    let decision = match action {
        Action::Decide(decision) => decision,
        Action::RollBackTo => return refusal_to_return(scope, id, rollout),
        Action::Verify => return refusal_to_verify(scope, id, rollout),
        Action::ApproveSwap
            if scope.members(id).any(|(name, _)| scope.track(name).is_some_and(|track| scope.may_swap(id, track))) =>
        {
            return None;
        }
        Action::ApproveSwap if rollout.is_finished() => return Some(Refusal::Finished),
        Action::ApproveSwap if rollout.is_open() => return None,
        Action::ApproveSwap => return Some(Refusal::AlreadyRollingBack),
        Action::RollBackStep(step) if !scope.steps_running(id).any(|it| it == step) => return Some(Refusal::NotInStep),
        Action::RollBackStep(step) => return refusal_to_roll_back(scope, id, rollout, step),
    };
    let is_paused = scope.pause().is_some();
    let unless = |is_possible: bool, refusal: Refusal| (!is_possible).then_some(refusal);
    match decision {
        Decision::Resume => unless(is_paused, Refusal::NotPaused),
        Decision::Rollback if rollout.is_open() && scope.has_waiting_removal(id) => None,
        Decision::Rollback => refusal_to_roll_back(scope, id, rollout, 0),
        Decision::Pause | Decision::Retry if is_paused => Some(Refusal::Paused),
        // A pause on the newest rollout keeps the next one from starting.
        Decision::Pause => unless(!rollout.is_finished() || id == scope.header().newest, Refusal::Finished),
        Decision::Retry if rollout.is_finished() && scope.has_stopped_removal(id) => None,
        Decision::Retry => refusal_to_retry(scope, id, rollout),
        _ if rollout.is_finished() => Some(Refusal::Finished),
        Decision::Abort => unless(rollout.is_open(), Refusal::AlreadyRollingBack),
        Decision::Approve => {
            unless(rollout.stage == Stage::Waiting && rollout.wait == Wait::Approval, Refusal::NoApprovalPending)
        }
        _ if is_paused => Some(Refusal::Paused),
        Decision::Promote if rollout.run.is_promoted => Some(Refusal::NoApprovalPending),
        Decision::Promote | Decision::Emergency => {
            let is_running = matches!(rollout.stage, Stage::Waiting | Stage::Running) && !rollout.wait.is_blocked();
            unless(is_running, Refusal::NotRunning)
        }
        Decision::Skip if !rollout.is_open() => Some(Refusal::NotRunning),
        Decision::Skip => {
            let is_blocked = rollout.wait.is_blocked() || matches!(rollout.stage, Stage::Halted(_));
            let is_stuck = || scope.members(id).any(|(_, member)| member.is_stuck(rollout));
            let lacks_evidence = matches!(rollout.wait, Wait::Checks | Wait::Unreachable | Wait::Drive);
            unless(is_blocked || lacks_evidence || is_stuck(), Refusal::NothingStuck)
        }
    }
}

impl Member {
    /// Returns whether `skip` would continue without this member.
    #[must_use]
    pub fn is_stuck(&self, rollout: &Rollout) -> bool {
        let is_unsynced = self.step == rollout.step && rollout.wait == Wait::ManualSync;
        let is_stuck = match self.state {
            MemberState::Updating | MemberState::Failed => !self.is_late,
            MemberState::Waiting => is_unsynced,
            _ => false,
        };
        is_stuck && rollout.is_open()
    }
}

impl Scope {
    /// Returns whether an Application may still need the approval of a swap by a rollout. A later release includes the rollout's
    /// change, so that is the case until the Application has completed one of them.
    #[must_use]
    pub fn may_swap(&self, id: RolloutId, track: &Track) -> bool {
        let is_withdrawn =
            |it: &Rollout| it.rollback_cause().is_some() || matches!(it.stage, Stage::Ended(Outcome::Aborted(_)));
        let has_completed = track.settled().is_some_and(|entry| entry.rollout >= id) || !track.is_unsettled();
        !has_completed && !self.rollout(id).is_some_and(|rollout| is_withdrawn(rollout))
    }

    /// Returns the step of each member that runs a rollout's version, or is still returning from it.
    pub fn steps_running(&self, id: RolloutId) -> impl Iterator<Item = usize> + '_ {
        let is_back = |member: &Member| matches!(member.state, MemberState::RollingBack | MemberState::RollbackFailed);
        let running = self.members(id).filter(move |(name, member)| is_back(member) || self.runs(id, name, member));
        running.map(|(_, member)| member.step)
    }

    /// Returns the members whose agents are asked for the Jobs of a rollout's current step, except those that have
    /// failed in another way than by a check.
    pub fn members_with_jobs(&self, id: RolloutId) -> impl Iterator<Item = (&NamespacedName, &Member)> {
        let has_jobs = |it: &Rollout| !it.is_finished() && it.rules(it.step).is_some_and(crate::Rules::has_job_checks);
        let step = self.rollout(id).filter(|rollout| has_jobs(rollout)).map(|rollout| rollout.step);
        step.into_iter().flat_map(move |step| {
            let members = self.members(id).map(|(name, member)| (name, &**member));
            members.filter(move |(name, member)| {
                let is_checked = match member.state {
                    MemberState::Updating | MemberState::Verified => true,
                    MemberState::Failed => member.failure.as_ref().is_some_and(|it| it.reason == FailureReason::Check),
                    _ => false,
                };
                is_checked && self.track(name).is_some_and(|track| track.guard.checks == Some((id, step)))
            })
        })
    }

    /// Returns the members whose Jobs have passed their step, and that still run the rollout's version.
    pub fn tested_members(&self, id: RolloutId) -> impl Iterator<Item = (&NamespacedName, &Member)> {
        let members = self.members(id).map(|(name, member)| (name, &**member));
        members.filter(move |(name, member)| {
            let rules = self.rollout(id).and_then(|rollout| rollout.rules(member.step));
            member.state == MemberState::Verified
                && !member.is_late
                && rules.is_some_and(crate::Rules::has_job_checks)
                && self.track(name).is_some_and(|track| track.reached == id)
                && self.runs(id, name, member)
        })
    }

    /// Returns the step with Jobs that a waiting rollout has just passed, if the rollout can return to it.
    pub fn step_to_repeat(&self, id: RolloutId) -> Option<usize> {
        let rollout = self.rollout(id).filter(|it| it.stage == Stage::Waiting && id == self.header().newest)?;
        let verified = self.members(id).filter(|(_, member)| member.state == MemberState::Verified);
        let step = verified.map(|(_, member)| member.step).max().filter(|step| *step < rollout.step)?;
        let is_calm = self.members(id).all(|(_, member)| member.state != MemberState::Updating);
        (is_calm && self.tested_members(id).any(|(_, member)| member.step == step)).then_some(step)
    }

    /// Returns whether an Application runs the version that it received from a rollout, with any cluster values.
    fn runs(&self, id: RolloutId, application: &NamespacedName, member: &Member) -> bool {
        let running = self.track(application).and_then(|track| track.running());
        running.is_some_and(|entry| entry.rollout == id && member.deploys(&entry.version))
            || self.runs_commit_with_later_values(id, application, member)
    }

    /// Returns whether a user's rollback would restart a member's rollback: it has failed, or it is an automatic one
    /// that is suspended, as by a sync window that allows manual syncs.
    pub fn has_stalled_rollback(&self, application: &NamespacedName, member: &Member) -> bool {
        let is_automatic = || self.track(application).is_some_and(|track| track.user_rollback().is_none());
        member.state == MemberState::RollbackFailed
            || (member.state == MemberState::RollingBack && member.since.is_none() && is_automatic())
    }
}

/// Returns why the members from the step `first` on cannot be rolled back.
fn refusal_to_roll_back(scope: &Scope, id: RolloutId, rollout: &Rollout, first: usize) -> Option<Refusal> {
    let members = || scope.members(id).filter(|(_, member)| member.step >= first);
    if members().any(|(name, member)| scope.has_stalled_rollback(name, member)) {
        return None;
    }
    let can_return = members().any(|(name, member)| {
        let Some((track, version)) = scope.track(name).zip(member.version.as_ref()) else { return false };
        let mut earlier = track.history.iter().filter(|entry| entry.rollout <= id && !entry.version.is_same(version));
        scope.runs(id, name, member)
            && (earlier.any(|entry| scope.can_restore(name, entry)) || scope.missed_releases(name, id).next().is_some())
    });
    match rollout.stage {
        _ if can_return => None,
        Stage::Undoing(_) => Some(Refusal::AlreadyRollingBack),
        // Rolling back a change that no Application runs yet quarantines it. A first install has nothing to return to.
        _ if rollout.is_open() && members().any(|(_, member)| member.previous.is_some()) => None,
        _ => Some(Refusal::NothingToRollBack),
    }
}

fn refusal_to_verify(scope: &Scope, id: RolloutId, rollout: &Rollout) -> Option<Refusal> {
    match rollout.stage {
        Stage::Ended(_) if !rollout.has_succeeded() => Some(Refusal::Finished),
        _ if scope.pause().is_some() => Some(Refusal::Paused),
        Stage::Ended(_) => scope.tested_members(id).next().is_none().then_some(Refusal::NoJobChecks),
        Stage::Undoing(_) | Stage::Halted(Halt::Unrelated { .. }) => Some(Refusal::NotRunning),
        Stage::Waiting => scope.step_to_repeat(id).is_none().then_some(Refusal::NoJobChecks),
        Stage::Running | Stage::Halted(_) => {
            (rollout.run.is_promoted || scope.members_with_jobs(id).next().is_none()).then_some(Refusal::NoJobChecks)
        }
    }
}

fn refusal_to_return(scope: &Scope, id: RolloutId, rollout: &Rollout) -> Option<Refusal> {
    if rollout.rollback_cause().is_some() {
        return Some(Refusal::Undone);
    }
    let mut has_work = scope.rollouts().any(|(later, rollout)| later > id && rollout.is_open());
    for (_, track) in scope.tracks() {
        let Some(running) = track.running().filter(|entry| entry.rollout > id && !entry.is_manual) else { continue };
        let has_earlier = track.history.iter().any(|entry| entry.is_healthy && entry.rollout <= id);
        let is_cut = track.history.len() >= crate::HISTORY_MAX && !has_earlier;
        if is_cut || (has_earlier && scope.rollout(running.rollout).is_none()) {
            return Some(Refusal::HistoryTooShort);
        }
        has_work |= has_earlier;
    }
    (!has_work).then_some(Refusal::NoLaterRollout)
}

fn refusal_to_retry(scope: &Scope, id: RolloutId, rollout: &Rollout) -> Option<Refusal> {
    let is_stopped = matches!(rollout.stage, Stage::Halted(_) | Stage::Ended(Outcome::Aborted(_)))
        || (rollout.is_open() && rollout.wait.is_blocked());
    // If another rollout's quarantine blocks this one, only a retry of that rollout helps.
    let is_withheld = scope.members(id).any(|(name, member)| {
        member.state == MemberState::Quarantined && scope.track(name).is_some_and(|track| track.block.is_some())
    });
    if rollout.quarantine.is_none() && (!is_stopped || is_withheld) {
        return Some(Refusal::NothingFailed);
    }
    if scope.members(id).any(|(_, member)| member.state == MemberState::RollingBack) {
        return Some(Refusal::AlreadyRollingBack);
    }
    let is_blocked = scope.tracks().any(|(_, track)| track.block.is_some_and(|block| block.rollout == id));
    let is_wanted = || scope.members(id).any(|(name, _)| scope.track(name).is_some_and(|it| it.pending().is_some()));
    (!(is_blocked || (rollout.is_open() && is_wanted()))).then_some(Refusal::NothingToRetry)
}
