//! `rollout verify`, and the logs of the Jobs that `rollout get` shows.

use anyhow::Result;
use windlass_formats::command;
use windlass_hub_core::rollouts::Action;
use windlass_model::{
    resource::Decision,
    views::{ExplanationRef, RolloutRef},
};

use super::{DecisionTarget, candidates_or_fail, decide, explain, no_rollout};
use crate::{
    client::Client,
    command::app::logs::{self, Logs},
    output::{Output, clean},
};

/// The maximum number of Jobs whose logs are shown. The hub lists the failed ones first.
const LOGS_MAX: usize = 3;
/// The number of lines that are shown of each Pod.
const LOG_LINES: u64 = 20;

pub(super) async fn verify(client: &Client, of: &DecisionTarget, output: &mut Output) -> Result<()> {
    let candidates = candidates_or_fail(client, &of.rollout.name).await?;
    // If no rollout accepts the command, the hub's refusal for the likeliest one gives the reason.
    let mut chosen = candidates.current();
    for candidate in candidates.for_decision(Decision::Skip) {
        let explanation = explain::find(client, candidate.rollout).await?.unwrap_or_default();
        if ExplanationRef::of(&explanation).can_verify() {
            chosen = Some(candidate.rollout);
            break;
        }
    }
    let rollout = chosen.ok_or_else(|| no_rollout(client, &of.rollout.name))?;
    decide::announce(client, &of.rollout.name, rollout, output);
    let request = decide::request(rollout, Action::Verify.as_str());
    let decided = of.write.writer(client, output).send(&request).await??;
    output.line(clean(&format!("rollout {}", super::summary(RolloutRef::new(&decided)))))
}

/// Prints the end of the logs of the first Jobs. The hub requests them from the agents, with the user's permissions.
pub(super) async fn print_logs(client: &Client, explanation: ExplanationRef<'_>, output: &mut Output) -> Result<()> {
    let mut checks = explanation.checks();
    checks.retain(|check| !check.job().name().is_empty());
    for check in checks.into_iter().take(LOGS_MAX) {
        let (application, job) = (check.application(), check.job());
        let command = command!("windlass app logs {} --kind Job --name {}", application, job.name()).to_string();
        output.line("")?;
        output.line(clean(&format!("Log of check {} (for all lines, run `{command}`):", check.check())))?;
        let request = Logs::of_job(application, (job.namespace(), job.name()), LOG_LINES);
        // The user may lack the permission, the cluster may be air-gapped, and the Job may have been cleaned up.
        if let Err(error) = logs::run(client, request, output).await {
            output.line(clean(&format!("<not available: {error}>")))?;
        }
    }
    Ok(())
}
