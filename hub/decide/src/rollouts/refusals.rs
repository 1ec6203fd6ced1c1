//! The messages for actions that a gated rollout refuses.

use windlass_model::resource::{DECISION_ANNOTATION, Decision};
use windlass_rollout::{Action, HISTORY_MAX, Refusal};

use super::RolloutView;
use crate::projects::verification;

impl RolloutView<'_> {
    /// Returns the action that a value of the decision annotation requests.
    ///
    /// # Errors
    /// Returns the message that rejects the value.
    pub fn action(&self, text: &str) -> Result<Action, String> {
        let name = self.name;
        if let Some(selectors) = Action::swap_in(text) {
            let rejection = super::swaps::rejection(&selectors)
                .map(|why| format!("cannot approve a swap in rollout {name}: {why}"));
            return rejection.map_or(Ok(Action::ApproveSwap), Err);
        }
        match (Action::parse_for(text, self.rollout), Action::step_in(text)) {
            (Some(action), _) => Ok(action),
            (None, Some(step)) => Err(format!("cannot roll back rollout {name}: it has no step {step:?}")),
            (None, None) => {
                let valid = Action::all().chain([Action::Verify]).map(Action::as_str).collect::<Vec<_>>().join(", ");
                let (step, swap) = (Action::text_for_step("STEP"), Action::text_for_swap(&["RESOURCE".to_owned()]));
                Err(format!(
                    "metadata.annotations.{DECISION_ANNOTATION}: {text:?}: must be one of {valid}, {step}, {swap}"
                ))
            }
        }
    }

    /// Returns the message that refuses a user's rollback to a version which the project's chart rules have not verified.
    /// Only the previous deployment is exempt, and only once, so that repeated rollbacks cannot reach a revoked version.
    pub(super) fn unverified_rollback(&self, action: Action) -> Option<String> {
        let first_step = match action {
            Action::RollBackTo => None,
            Action::RollBackStep(step) => Some(step),
            Action::Decide(Decision::Rollback) => Some(0),
            Action::Decide(_) | Action::Verify | Action::ApproveSwap => return None,
        };
        self.scope.tracks().find_map(|(name, track)| {
            let (running, earlier) = track.history.split_last()?;
            let undone = match first_step {
                Some(first) => {
                    let member = self.scope.member(self.id, name);
                    Some(member.filter(|it| it.step >= first && running.rollout >= self.id)?)
                }
                None if running.rollout > self.id => None,
                None => return None,
            };
            let restored = earlier.iter().rfind(|entry| {
                entry.rollout <= self.id
                    && undone.is_none_or(|member| !member.deploys(&entry.version))
                    && self.scope.can_restore(name, entry)
            })?;
            let previous = track.healthy_before(&running.version).filter(|_| !track.is_rolled_back);
            let is_exempt = previous.into_iter().chain(track.settled()).any(|it| it.version.is_same(&restored.version));
            let bundle = &restored.version.bundle;
            (!is_exempt && !verification::passes_chart_rules(self.state, name, bundle.digest)).then(|| {
                format!(
                    "cannot roll back: {name} would return to revision {}, which was not verified with the current \
                     signature rules of its project; set that revision in the source, so that the hub verifies it",
                    bundle.revision
                )
            })
        })
    }

    pub(super) fn refusal_message(&self, action: Action, refusal: Refusal) -> String {
        let paused_by = self.scope.pause().map(|(_, pause)| pause.by.as_str()).unwrap_or("a user");
        let why = match refusal {
            Refusal::Finished if self.awaits_removals() => {
                "it has passed all steps, and waits only for deletions that it has released".to_owned()
            }
            Refusal::Finished
                if action == Action::Verify
                    && windlass_rollout::refusal(self.scope, self.id, Action::Decide(Decision::Retry)).is_none() =>
            {
                let (phase, retry) = (self.phase().as_str(), self.command(Decision::Retry));
                format!("it has finished with the phase {phase}; run `{retry}` to deploy and test its revision again")
            }
            Refusal::Finished => format!("it has finished with the phase {}", self.phase().as_str()),
            Refusal::Paused => {
                format!("{paused_by} has paused the rollout; run `{}` first", self.command(Decision::Resume))
            }
            Refusal::NotPaused => "the rollout is not paused".to_owned(),
            Refusal::NoApprovalPending => "the rollout's current step is not waiting for an approval".to_owned(),
            Refusal::NotRunning => "the rollout has stopped or is rolling back".to_owned(),
            Refusal::NothingStuck => "no Application in the current step is stuck".to_owned(),
            Refusal::NothingFailed => "the rollout has not failed".to_owned(),
            Refusal::NothingToRetry => {
                "no Application is waiting for the rollout's change: all have it already, or it is no longer \
                     in Git"
                    .to_owned()
            }
            Refusal::AlreadyRollingBack => "the rollout is already rolling back".to_owned(),
            Refusal::NothingToRollBack => {
                "none of the updated Applications has an earlier revision to return to".to_owned()
            }
            Refusal::NotInStep => "no Application of that step runs the rollout's revision".to_owned(),
            Refusal::NoJobChecks if self.rollout.is_finished() => {
                "no Application that still runs its revision was checked by a Job".to_owned()
            }
            Refusal::NoJobChecks => "no Application of its current step is being checked by a Job".to_owned(),
            Refusal::Undone => "that rollout was itself rolled back; choose an earlier rollout".to_owned(),
            Refusal::NoLaterRollout => "no later rollout has updated an Application".to_owned(),
            Refusal::HistoryTooShort => format!(
                "the hub keeps only the last {HISTORY_MAX} versions of each Application; revert the commits in Git instead"
            ),
        };
        let verb = match action {
            Action::Decide(Decision::Rollback) | Action::RollBackStep(_) => "roll back",
            Action::Decide(Decision::Skip) => "skip in",
            Action::Decide(Decision::Emergency) => "expedite",
            Action::Decide(decision) => decision.as_str(),
            Action::RollBackTo => "roll back to",
            Action::Verify => "verify",
            Action::ApproveSwap => "approve a swap in",
        };
        format!("cannot {verb} rollout {}: {why}", self.name)
    }
}
