//! The commands that send a decision about a rollout, such as `rollout approve` and `rollout pause`.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use windlass_decide::rollouts::images::ImageNotes;
use windlass_hub_core::rollouts::Action;
use windlass_model::{
    resource::{DECISION_ANNOTATION, Decision},
    views::{ExplanationRef, RolloutRef},
};

use super::{
    DecisionTarget, address, candidates_or_fail,
    choice::{Candidate, Candidates, is_numbered, label},
    explain, no_rollout, owner_text,
};
use crate::{
    client::{Client, WriteRequest},
    failure::Failure,
    forecast::Writer,
    output::{Output, clean},
};

#[derive(Args, Debug)]
pub(crate) struct Approve {
    #[command(flatten)]
    of: DecisionTarget,
    /// Approve the rollout with this commit ID, revision or name, instead of the newest that waits for an approval
    #[arg(long)]
    revision: Option<String>,
    /// Instead of a step, approve that this resource is replaced with an empty copy, in all steps (repeatable)
    #[arg(long = "resource", value_name = "GROUP:KIND:NAME")]
    resources: Vec<String>,
}

pub(super) async fn approve(
    client: &Client,
    Approve { of, revision, resources }: Approve,
    output: &mut Output,
) -> Result<()> {
    let name = of.rollout.name.as_str();
    if !resources.is_empty() {
        return approve_swap(&mut of.write.writer(client, output), (name, revision.as_deref()), &resources).await;
    }
    let Some(revision) = revision else { return run(client, &of, Decision::Approve, output).await };
    let matching = candidates_or_fail(client, name).await?.with_revision(name, &revision)?;
    let rollout = matching.next_to_approve().ok_or_else(|| no_rollout(client, name))?;
    announce(client, name, rollout, output);
    decide(&mut of.write.writer(client, output), rollout, Decision::Approve).await
}

async fn approve_swap(
    writer: &mut Writer<'_>,
    (named, revision): (&str, Option<&str>),
    resources: &[String],
) -> Result<()> {
    let client = writer.client;
    let mut candidates = candidates_or_fail(client, named).await?;
    if let Some(revision) = revision {
        candidates = candidates.with_revision(named, revision)?;
    }
    let rollout = candidates.next_to_swap().ok_or_else(|| no_rollout(client, named))?;
    if !is_numbered(rollout) {
        return Err(Failure::new(format!(
            "cannot approve a swap in rollout {}, because it has no RolloutPolicy or steps: set the annotation windlass.io/replaces on \
             the new resource, or run `windlass app sync --prune --approve-prune --resource` for each Application",
            rollout.qualified_name()
        )).into());
    }
    announce(client, named, rollout, writer.output);
    writer.send(&request(rollout, &Action::text_for_swap(resources))).await??;
    writer.output.line(clean(&format!(
        "rollout {} may replace {} with empty copies",
        rollout.qualified_name(),
        resources.join(", ")
    )))
}

/// Sends a decision to the named rollout, or to the rollout of the named owner for which it makes sense. An abort goes to all
/// of those.
pub(super) async fn run(client: &Client, of: &DecisionTarget, decision: Decision, output: &mut Output) -> Result<()> {
    let name = of.rollout.name.as_str();
    let candidates = candidates_or_fail(client, name).await?;
    let rollout = choose(client, (name, &candidates), decision).await?;
    if !is_named(client, name, rollout) {
        candidates.require_name_for_images(rollout, decision)?;
    }
    announce(client, name, rollout, output);
    let writer = &mut of.write.writer(client, output);
    if decision != Decision::Abort {
        return decide(writer, rollout, decision).await;
    }
    // An older rollout may still wait for a window, and would deploy after the user has stopped the owner.
    let mut others = Vec::new();
    for Candidate { rollout: other, .. } in candidates.for_decision(decision) {
        if other.qualified_name() != rollout.qualified_name() {
            others.push(other);
        }
    }
    if writer.is_reviewing() {
        let mut requests = vec![request(rollout, decision.as_str())];
        for other in &others {
            if accepts(client, *other, decision).await? {
                requests.push(request(*other, decision.as_str()));
            }
        }
        writer.review(&requests).await?;
    }
    decide(writer, rollout, decision).await?;
    for other in others {
        if accepts(client, other, decision).await? {
            announce(client, name, other, writer.output);
            decide(writer, other, decision).await?;
        }
    }
    Ok(())
}

async fn accepts(client: &Client, rollout: RolloutRef<'_>, decision: Decision) -> Result<bool> {
    let explanation = explain::find(client, rollout).await?.unwrap_or_default();
    Ok(ExplanationRef::of(&explanation).decisions().into_iter().any(|accepted| accepted == decision))
}

pub(super) async fn choose<'a>(
    client: &Client,
    (named, candidates): (&str, &'a Candidates),
    decision: Decision,
) -> Result<RolloutRef<'a>> {
    for Candidate { rollout, must_accept } in candidates.for_decision(decision) {
        if !must_accept || accepts(client, rollout, decision).await? {
            return Ok(candidates.unambiguous(rollout, decision)?);
        }
    }
    // If no rollout accepts the decision, the hub's refusal for the likeliest one gives the reason.
    Ok(candidates.current().ok_or_else(|| no_rollout(client, named))?)
}

fn is_named(client: &Client, named: &str, rollout: RolloutRef<'_>) -> bool {
    let (namespace, name) = client.qualified(named);
    rollout.qualified_name() == format!("{namespace}/{name}")
}

/// Names the chosen rollout, unless the user has named it.
pub(super) fn announce(client: &Client, named: &str, rollout: RolloutRef<'_>, output: &mut Output) {
    if is_numbered(rollout) && !is_named(client, named, rollout) {
        output.print_message(clean(&format!("Selected rollout {} of {}", label(rollout), owner_text(rollout))));
    }
}

async fn decide(writer: &mut Writer<'_>, rollout: RolloutRef<'_>, decision: Decision) -> Result<()> {
    if matches!(decision, Decision::Approve | Decision::Promote | Decision::Emergency) {
        for warning in ImageNotes::of(rollout.as_json()).warnings() {
            writer.output.print_message(clean(&format!("Warning: {warning}")));
        }
    }
    if decision == Decision::Approve {
        warn_of_skipped_steps(writer.client, rollout, writer.output).await;
    }
    let decided = writer.send(&request(rollout, decision.as_str())).await??;
    if decision == Decision::Retry {
        // A retry creates a new Rollout, so the phase of this one is of no interest.
        return writer.output.line(format!("rollout {} is being retried", rollout.qualified_name()));
    }
    writer.output.line(clean(&format!("rollout {}", super::summary(RolloutRef::new(&decided)))))?;
    if decision == Decision::Skip {
        warn_of_skipped_steps(writer.client, rollout, writer.output).await;
    }
    Ok(())
}

/// The decision does not depend on the explanation, so a failure to fetch it does not fail the command.
async fn warn_of_skipped_steps(client: &Client, rollout: RolloutRef<'_>, output: &mut Output) {
    let explanation = explain::fetch(client, rollout).await.unwrap_or_default();
    explain::warn_unverified_steps(ExplanationRef::of(&explanation), output);
}

pub(super) fn request(rollout: RolloutRef<'_>, decision: &str) -> WriteRequest {
    WriteRequest::merge_patch(address(rollout), json!({"metadata": {"annotations": {DECISION_ANNOTATION: decision}}}))
}
