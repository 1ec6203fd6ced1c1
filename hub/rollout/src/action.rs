//! The actions of users, and when a rollout accepts them.

use serde::{Deserialize, Serialize};
use windlass_model::resource::Decision;

use crate::{Member, MemberState, Outcome, Rollout, RolloutId, Scope, Stage, Wait};

/// An action that a user can request for a rollout. This enum is stored, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Decide(Decision),
    /// Undoes all later rollouts of the scope.
    RollBackTo,
}

impl Action {
    pub fn all() -> impl Iterator<Item = Self> {
        Decision::ALL.into_iter().map(Self::Decide).chain([Self::RollBackTo])
    }

    /// Returns the action's name in the decision annotation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Decide(decision) => decision.as_str(),
            Self::RollBackTo => "rollback-to",
        }
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::all().find(|action| action.as_str() == text)
    }
}

/// An action that the leader has yet to evaluate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub rollout: RolloutId,
    pub action: Action,
    pub by: String,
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
}

/// Returns why a rollout does not accept an action now, or `None` if it does.
#[must_use]
pub fn refusal(scope: &Scope, id: RolloutId, action: Action) -> Option<Refusal> {
    let Some(rollout) = scope.rollout(id) else { return Some(Refusal::Finished) };
    let Action::Decide(decision) = action else { return refusal_to_return(scope, id, rollout) };
    let is_paused = scope.pause().is_some();
    let unless = |is_possible: bool, refusal: Refusal| (!is_possible).then_some(refusal);
    match decision {
        Decision::Resume => unless(is_paused, Refusal::NotPaused),
        Decision::Rollback if rollout.is_open() && scope.has_waiting_removal(id) => None,
        Decision::Rollback => refusal_to_roll_back(scope, id, rollout),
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
            unless(is_blocked || rollout.wait == Wait::Checks || is_stuck(), Refusal::NothingStuck)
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

fn refusal_to_roll_back(scope: &Scope, id: RolloutId, rollout: &Rollout) -> Option<Refusal> {
    if scope.members(id).any(|(_, member)| member.state == MemberState::RollbackFailed) {
        return None;
    }
    let can_return = scope.members(id).any(|(name, member)| {
        let Some((track, version)) = scope.track(name).zip(member.version.as_ref()) else { return false };
        let has_received = track.runs(version) && track.running().is_some_and(|entry| entry.rollout == id);
        let mut earlier = track.history.iter().filter(|entry| entry.rollout <= id && !entry.version.is_same(version));
        has_received && earlier.any(|entry| scope.can_restore(name, entry))
    });
    match rollout.stage {
        _ if can_return => None,
        Stage::Undoing(_) => Some(Refusal::AlreadyRollingBack),
        // Rolling back a change that no Application runs yet quarantines it. A first install has nothing to return to.
        _ if rollout.is_open() && scope.members(id).any(|(_, member)| member.previous.is_some()) => None,
        _ => Some(Refusal::NothingToRollBack),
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
