//! The part of a rollout that `rollout watch` waits for: one step, the reachable clusters, or all of them.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use windlass_model::{
    resource::StepState,
    views::{ExplanationRef, RolloutRef},
};

use super::{
    choice::Candidates,
    deployment::{Verdict, unrendered},
};
use crate::{command::app::wait::render_errors, failure::Failure, output::clean, view};

#[derive(Args, Debug, Default)]
pub(super) struct Goal {
    /// Wait only until this step has passed
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
    /// Also wait for the Applications that are exceptions, such as those of disconnected or air-gapped clusters
    #[arg(long)]
    all: bool,
}

impl Goal {
    /// Returns the step that the user waits for, if the rollout changes nothing in it.
    pub(super) fn unaffected_step(&self, rollout: RolloutRef<'_>) -> Option<&str> {
        self.step.as_deref().filter(|step| rollout.status().unaffected_steps().contains(step))
    }

    /// Returns whether the user waits for one step, which has passed. Fails if it does not exist, or has verified nothing.
    pub(super) fn has_step_passed(&self, explanation: ExplanationRef<'_>) -> Result<bool> {
        let Some(name) = &self.step else { return Ok(false) };
        let steps = explanation.steps();
        let Some(step) = steps.iter().find(|step| step.name() == name) else {
            let known = Vec::from_iter(steps.iter().map(|step| step.name())).join(", ");
            return Err(Failure::new(clean(&format!("the rollout has no step {name}; its steps are: {known}"))).into());
        };
        let has_passed = step.state() == StepState::Done;
        if has_passed && step.members() > 0 && step.verified() == 0 {
            return Err(Failure::new(clean(&format!("step {name} has ended without a verified Application"))).into());
        }
        Ok(has_passed)
    }

    /// Removes the Applications that the user does not wait for. One that cannot be rendered is in no step, and may belong to this one.
    pub(super) fn select(&self, explanation: ExplanationRef<'_>, applications: &mut Vec<Value>) {
        if let Some(step) = &self.step {
            let members = explanation.members().into_iter().filter(|member| member.step() == step);
            let names = BTreeSet::from_iter(members.map(|member| member.application()));
            applications.retain(|app| names.contains(view::qualified(app).as_str()) || render_errors(app).is_some());
        }
    }

    /// Makes the verdict wait for its exceptions, if the user has asked for that.
    pub(super) fn tighten(&self, verdict: Verdict) -> Verdict {
        match &verdict {
            Verdict::Deployed(exceptions)
                if self.all
                    && let Some(first) = exceptions.first() =>
            {
                Verdict::Waiting(format!("{} not updated, such as {first}", exceptions.len()))
            }
            _ => verdict,
        }
    }
}

/// Checks a step that the newest rollout does not change. An earlier one may still be on its way there.
pub(super) fn verdict_for_unaffected(step: &str, rollouts: &Candidates, applications: &[Value]) -> Verdict {
    if let Some(failure) = applications.iter().find_map(unrendered) {
        return failure;
    }
    let is_due = |rollout: &RolloutRef<'_>| {
        let status = rollout.status();
        !status.unaffected_steps().contains(&step) && status.evidence().iter().all(|passed| passed.step() != step)
    };
    match rollouts.unfinished().find(is_due) {
        Some(rollout) => Verdict::Waiting(clean(&format!("{} has not passed step {step}", rollout.qualified_name()))),
        None => Verdict::Deployed(Vec::new()),
    }
}
