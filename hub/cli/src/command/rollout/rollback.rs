//! `rollout rollback`: undoes a rollout, one of its steps or all later rollouts, and reports what stays unchanged.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use windlass_formats::percent;
use windlass_hub_core::rollouts::Action;
use windlass_model::{
    resource::{Decision, MemberProgress, RolloutPhase},
    views::{ApplicationNamesRef, ExplanationRef, RollbackPreviewRef, RollbackRef, RolloutRef},
};

use super::{
    RolloutName, address, candidates_or_fail,
    choice::{Candidates, is_numbered, label},
    decide::{self, announce, choose},
    explain, no_rollout, of_owner, owner_text, summary,
};
use crate::{
    client::Client,
    failure::Failure,
    forecast::WriteFlags,
    output::{Output, clean},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct Rollback {
    #[command(flatten)]
    of: RolloutName,
    /// Undo all rollouts after the one with this commit ID, revision or name; no Application is moved forward
    #[arg(long, value_name = "REVISION")]
    to: Option<String>,
    /// Undo the rollout that this step runs, in this step and in later steps
    #[arg(long, conflicts_with = "to")]
    step: Option<String>,
    #[command(flatten)]
    write: WriteFlags,
}

/// A decision, the rollout that it is sent to, and the rollouts that it undoes.
struct Request<'a> {
    decision: String,
    rollout: RolloutRef<'a>,
    undone: Vec<RolloutRef<'a>>,
    /// Whether `rollout` is the one to return to.
    is_return: bool,
}

pub(super) async fn run(client: &Client, options: Rollback, output: &mut Output) -> Result<()> {
    let Rollback { of: RolloutName { name }, to, step, write } = options;
    let named = candidates_or_fail(client, &name).await?;
    if let Some(to) = to {
        let latest = named.latest().ok_or_else(|| no_rollout(client, &name))?;
        // The rollout to return to need not include the Application that the user named.
        let (namespace, owner) = client.qualified(&latest.spec().owner().qualified());
        let mut all = of_owner(client, &namespace, &owner).await?;
        all.retain(|rollout| owner_text(RolloutRef::new(rollout)) == owner_text(latest));
        let all = Candidates::new(all);
        let matching = all.with_revision(&name, &to)?;
        let target = matching.rollback_target().ok_or_else(|| no_rollout(client, &name))?;
        return carry_out(client, return_to(target, &all)?, write, output).await;
    }
    let (rollout, decision) = match &step {
        Some(step) => match running_in(client, &named, (&name, step)).await? {
            StepRollout::Running(rollout) => (rollout, Action::text_for_step(step)),
            StepRollout::Undone(rollout) => return output.line(already_undone(rollout)),
        },
        None => (choose(client, (&name, &named), Decision::Rollback).await?, Decision::Rollback.as_str().to_owned()),
    };
    if step.is_none() && is_undone(client, rollout).await? {
        return output.line(already_undone(rollout));
    }
    announce(client, &name, rollout, output);
    carry_out(client, Request { decision, rollout, undone: vec![rollout], is_return: false }, write, output).await
}

fn return_to<'a>(target: RolloutRef<'a>, all: &'a Candidates) -> Result<Request<'a>, Failure> {
    if !is_numbered(target) {
        return Err(Failure::new(format!(
            "cannot roll back to rollout {}: that rollout had no RolloutPolicy or steps. \
             Revert the later commits in Git instead",
            target.qualified_name()
        )));
    }
    let (number, repository) = (target.status().number(), target.status().repository());
    let undone = all.iter().filter(|it| it.status().number() > number && it.status().repository() == repository);
    let decision = Action::RollBackTo.as_str().to_owned();
    Ok(Request { decision, rollout: target, undone: undone.collect(), is_return: true })
}

/// Returns whether a rollout is rolled back, and has no Application left that a repeated rollback would sync.
async fn is_undone(client: &Client, rollout: RolloutRef<'_>) -> Result<bool> {
    if rollout.status().phase() != RolloutPhase::RolledBack {
        return Ok(false);
    }
    let explanation = explain::fetch(client, rollout).await?;
    Ok(!ExplanationRef::of(&explanation).decisions().into_iter().any(|accepted| accepted == Decision::Rollback))
}

fn already_undone(rollout: RolloutRef<'_>) -> String {
    clean(&format!(
        "rollout {} is already rolled back, so nothing was changed. To go further back, pass --to or the name of an earlier \
         Rollout: see `windlass rollout list`",
        label(rollout)
    ))
}

/// The newest rollout that has reached a step.
enum StepRollout<'a> {
    /// An Application of the step runs its version.
    Running(RolloutRef<'a>),
    Undone(RolloutRef<'a>),
}

async fn running_in<'a>(client: &Client, all: &'a Candidates, (name, step): (&str, &str)) -> Result<StepRollout<'a>> {
    let mut others = BTreeSet::new();
    for rollout in all.iter().filter(|rollout| is_numbered(*rollout)) {
        let Some(explanation) = explain::find(client, rollout).await? else { continue };
        let steps = RollbackRef::of(&explanation).ok_or_else(|| unsupported("--step", rollout))?.running_in();
        if steps.contains(&step) {
            return Ok(StepRollout::Running(all.unambiguous(rollout, Decision::Rollback)?));
        }
        let mut members = ExplanationRef::of(&explanation).members().into_iter().filter(|member| member.step() == step);
        // An Application that is still being rolled back is in progress.
        let states = [MemberProgress::Returned, MemberProgress::Progressing, MemberProgress::Failed];
        let has_undone = ExplanationRef::of(&explanation).undone().is_some_and(|count| count > 0);
        if has_undone && members.any(|member| states.into_iter().any(|state| member.state() == state)) {
            return Ok(StepRollout::Undone(rollout));
        }
        others.extend(steps.into_iter().map(clean));
    }
    let hint = match others.is_empty() {
        true => "see `windlass rollout list`".to_owned(),
        false => format!("choose one of these steps: {}", Vec::from_iter(others).join(", ")),
    };
    Err(Failure::new(format!("cannot roll back: step {step:?} runs no rollout of {name}; {hint}")).into())
}

fn unsupported(flag: &str, rollout: RolloutRef<'_>) -> Failure {
    Failure::new(format!(
        "cannot use {flag} for rollout {}: it has no RolloutPolicy or steps",
        rollout.qualified_name()
    ))
}

async fn carry_out(client: &Client, request: Request<'_>, flags: WriteFlags, output: &mut Output) -> Result<()> {
    // Only a rollout with steps has a preview of its own. For any other, the writer ends a dry run with the forecast.
    let is_dry_run = flags.dry_run && is_numbered(request.rollout);
    let Request { decision, rollout, undone, is_return } = request;
    let has_step = Action::step_in(&decision).is_some();
    let before = if is_dry_run { None } else { explanations(client, &undone).await };
    let planned = client.get(&format!("{}/explanation?preview={}", address(rollout), percent::encode(&decision))).await;
    if is_dry_run {
        let planned = planned?;
        let preview = preview_in(&planned).ok_or_else(|| unsupported("--dry-run", rollout))?;
        print_steps(preview, has_step, output)?;
        flags.writer(client, output).mention(&[decide::request(rollout, &decision)]).await?;
        output.print_message("Dry run: nothing was changed");
        return fail_if_queued(&[preview.queued()], is_dry_run);
    }
    let decided = flags.writer(client, output).send(&decide::request(rollout, &decision)).await??;
    output.line(clean(&match is_return {
        true => format!("rolling back all rollouts after {}", label(rollout)),
        false => format!("rollout {}", summary(RolloutRef::new(&decided))),
    }))?;
    if !is_numbered(rollout) {
        return Ok(());
    }
    let after = explanations(client, &undone).await;
    // A preview that cannot be read must not prevent a rollback.
    match planned.as_ref().ok().and_then(preview_in) {
        Some(preview) => print_steps(preview, has_step, output)?,
        None => output.print_message("Warning: cannot list the steps that stay unchanged: see `windlass rollout get`"),
    }
    print_count(before.as_deref(), after.as_deref(), output)?;
    let statuses = after.iter().flatten().filter_map(RollbackRef::of);
    fail_if_queued(&statuses.map(|status| status.queued()).collect::<Vec<_>>(), is_dry_run)
}

fn preview_in(explanation: &Value) -> Option<RollbackPreviewRef<'_>> {
    RollbackRef::of(explanation)?.preview()
}

/// Returns the explanations of these rollouts, if all can be read.
async fn explanations(client: &Client, rollouts: &[RolloutRef<'_>]) -> Option<Vec<Value>> {
    let mut all = Vec::new();
    for rollout in rollouts {
        all.push(explain::fetch(client, *rollout).await.ok()?);
    }
    Some(all)
}

fn print_steps(preview: RollbackPreviewRef<'_>, has_step: bool, output: &mut Output) -> Result<()> {
    let mut has_unchanged = false;
    for step in preview.steps() {
        let is_unchanged = step.groups().into_iter().all(|group| group.to().is_none());
        let groups = step.groups().into_iter().map(|group| {
            let (count, from) = (group.applications(), view::brief(group.from()));
            let (plural, singular) = if count == 1 { ("", "s") } else { ("s", "") };
            match group.to().map(view::brief) {
                Some(to) if to == from => {
                    format!(
                        "{count} Application{plural} return{singular} to earlier cluster values or settings of {to}"
                    )
                }
                Some(to) => format!("{count} Application{plural} return{singular} from {from} to {to}"),
                None if group.is_pending() => format!("{count} Application{plural} still wait{singular} for {from}"),
                None => format!("{count} Application{plural} stay{singular} on {from}"),
            }
        });
        let (state, groups) = (if is_unchanged { " is unchanged" } else { "" }, groups.collect::<Vec<_>>().join(", "));
        output.line(clean(&format!("step {}{state}: {groups}", step.name())))?;
        has_unchanged |= is_unchanged;
    }
    if has_unchanged && !has_step {
        output.print_message("To undo the rollout that an unchanged step runs, use --step with the name of that step");
    }
    for (applications, warning) in [
        (
            preview.dependants(),
            "these dependants are not rolled back, and may need the newer version of their dependency",
        ),
        (preview.deleted(), "these Applications were deleted, and return only if you restore them in Git"),
    ] {
        list(&[applications])
            .into_iter()
            .for_each(|names| output.print_message(format!("Warning: {warning}: {names}")));
    }
    Ok(())
}

/// Prints how many Applications a rollback concerns. Those that were rolled back before the command are not counted.
fn print_count(before: Option<&[Value]>, after: Option<&[Value]>, output: &mut Output) -> Result<()> {
    let undone = |all: Option<&[Value]>| all?.iter().map(|it| ExplanationRef::of(it).undone()).sum::<Option<u64>>();
    match undone(before).zip(undone(after)).map(|(before, after)| after.saturating_sub(before)) {
        Some(0) => output.line("no Application is rolled back by this command"),
        Some(1) => output.line("1 Application returns to an earlier revision"),
        Some(count) => output.line(format!("{count} Applications return to an earlier revision")),
        None => {
            output.print_message(
                "Warning: cannot count the Applications that are rolled back: see `windlass rollout list`",
            );
            Ok(())
        }
    }
}

fn fail_if_queued(queued: &[ApplicationNamesRef<'_>], is_dry_run: bool) -> Result<()> {
    let Some(names) = list(queued) else { return Ok(()) };
    let verb = if is_dry_run { "would be" } else { "is" };
    Err(Failure::new(format!(
        "a sync window blocks the rollback of {names}. The rollback {verb} queued there until the window allows it: \
         see `windlass proj windows list PROJECT`"
    ))
    .into())
}

/// Returns the names of the Applications in these lists, or `None` if there are none.
fn list(lists: &[ApplicationNamesRef<'_>]) -> Option<String> {
    let names: BTreeSet<String> = lists.iter().flat_map(|list| list.names()).map(clean).collect();
    let unnamed =
        |list: &ApplicationNamesRef<'_>| list.names().iter().fold(list.count(), |rest, _| rest.saturating_sub(1));
    let more =
        Some(lists.iter().map(unnamed).sum::<u64>()).filter(|more| *more > 0).map(|more| format!("{more} not listed"));
    Some(names.into_iter().chain(more).collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}
