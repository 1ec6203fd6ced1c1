//! The messages for actions that a gated rollout refuses.

use windlass_protocol::resource::Decision;
use windlass_rollout::{Action, HISTORY_MAX, Refusal};

use super::RolloutView;

impl RolloutView<'_> {
    pub(super) fn refusal_message(&self, action: Action, refusal: Refusal) -> String {
        let paused_by = self.scope.pause().map(|(_, pause)| pause.by.as_str()).unwrap_or("a user");
        let why = match refusal {
            Refusal::Finished => "it has finished".to_owned(),
            Refusal::Paused => format!("{paused_by} has paused it; run `{}` first", self.command(Decision::Resume)),
            Refusal::NotPaused => "it is not paused".to_owned(),
            Refusal::NoApprovalPending => "its current step is not waiting for an approval".to_owned(),
            Refusal::NotRunning => "it has stopped or is rolling back".to_owned(),
            Refusal::NothingStuck => "no Application in the current step is stuck".to_owned(),
            Refusal::NothingFailed => "it has not failed".to_owned(),
            Refusal::NothingToRetry => {
                "no Application is waiting for its change: all have it, or Git has dropped it".to_owned()
            }
            Refusal::AlreadyRollingBack => "it is already rolling back".to_owned(),
            Refusal::NothingToRollBack => {
                "no Application that runs its change has an earlier revision to return to".to_owned()
            }
            Refusal::Undone => "it was rolled back itself; choose an earlier rollout".to_owned(),
            Refusal::NoLaterRollout => "no later rollout has been released".to_owned(),
            Refusal::HistoryTooShort => format!(
                "the hub keeps only the last {HISTORY_MAX} versions of each Application; revert the commits in Git instead"
            ),
        };
        let verb = match action {
            Action::Decide(Decision::Rollback) => "roll back",
            Action::Decide(Decision::Skip) => "skip in",
            Action::Decide(Decision::Emergency) => "expedite",
            Action::Decide(decision) => decision.as_str(),
            Action::RollBackTo => "roll back to",
        };
        format!("cannot {verb} rollout {}: {why}", self.name)
    }
}
