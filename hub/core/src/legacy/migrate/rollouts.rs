//! Converts the steps and the progress of a gated Rollout. The old records keep some causes only as messages, which
//! are frozen and are read here for the last time.

use std::sync::Arc;

use windlass_formats::{added::ReleasedForm as _, time::Millis};
use windlass_ledger::{
    Action, Cause, DecisionRecord, Halt, Input, Inputs, Member, MemberState, Misconfiguration, OnFailure, Outcome,
    Pause, Rollout, RolloutId, Rules, Share, Stage, Step, StepRun, Unverified, Wait,
};
use windlass_model::{ids::NamespacedName, resource::Decision};

use super::{NewScope, OldRollout};
use crate::{
    gating::{FailureAction, StepRules},
    legacy::Stage as OldStage,
    state::{MemberState as OldState, State},
};

pub(super) fn convert(old: OldRollout<'_>) -> Rollout {
    let OldRollout { name, gates, record } = old;
    let steps: Vec<Step> = gates.rules.iter().enumerate().map(|(origin, rules)| step(origin, rules)).collect();
    let (stage, wait) = stage(old);
    let decision = |one: &crate::legacy::DecisionRecord| DecisionRecord {
        action: Action::Decide(one.decision),
        by: one.by.clone(),
        at: one.at,
        refusal: None,
    };
    Rollout {
        name: Some(name.clone()),
        revision: record.spec.revision.clone(),
        step: if gates.stage == OldStage::Succeeded { steps.len() } else { record.step },
        steps,
        stage,
        wait,
        run: StepRun {
            is_approved: is_approved(old),
            is_promoted: gates.is_promoted,
            is_skipped: current_members(old).any(|name| record.done.get(name) == Some(OldState::Skipped)),
            calm_since: gates.calm_since,
            stalled_since: gates.stalled.as_ref().map(|stall| stall.since),
        },
        has_released: !gates.open.is_empty() || !record.done.is_empty() || (gates.next > 0 && !old.is_undone()),
        has_late_members: false,
        pause: (!gates.paused_by.is_empty()).then(|| Pause { by: gates.paused_by.clone(), at: gates.paused_at }),
        resumed_at: Millis(0),
        quarantine: None,
        extension: windlass_ledger::RolloutExtension::default(),
        decisions: gates.decisions.iter().map(decision).collect(),
    }
    // A hub that reads this record from a snapshot must get the same value.
    .into_current()
}

/// Converts a step. Its canaries are already chosen, so it takes no further ones.
fn step(origin: usize, old: &StepRules) -> Step {
    let rules = Rules {
        approval: old.approval,
        window: old.window.clone(),
        soak: old.soak,
        min_ready: Millis(0),
        deadline: old.deadline,
        max_update: old.max_update.map(Share::Count),
        max_failures: old.max_failures,
        skips_unreachable: old.skips_unreachable,
        on_failure: match old.failure {
            FailureAction::Pause => OnFailure::Pause,
            FailureAction::Rollback => OnFailure::Rollback,
            FailureAction::Wait => OnFailure::Wait,
        },
        checks: old.checks.clone(),
    };
    let misconfiguration = (!old.blocked_by.is_empty()).then(|| misconfiguration(&old.blocked_by));
    Step { name: old.name.clone(), origin, take: None, rules, misconfiguration }
}

fn misconfiguration(message: &str) -> Misconfiguration {
    let no_label = between(message, "no cluster has the label ", " of its groupBy");
    let order = || {
        let (listed, omitted) =
            message.strip_prefix("its order names ")?.split_once(", which no cluster has, and not ")?;
        let (label, unknown) = listed.split_once('=')?;
        Some(Misconfiguration::Order { label: label.into(), unknown: unknown.into(), omitted: omitted.into() })
    };
    let no_label = no_label.map(|label| Misconfiguration::NoLabel { label: label.to_owned() });
    no_label.or_else(order).unwrap_or(Misconfiguration::NoCluster)
}

fn stage(old: OldRollout<'_>) -> (Stage, Wait) {
    let OldRollout { gates, record, .. } = old;
    let stage = match gates.stage {
        OldStage::Approval => return (Stage::Waiting, Wait::Approval),
        OldStage::Window => return (Stage::Waiting, Wait::Window),
        OldStage::Releasing if !old.has_started(record.step) => return (Stage::Waiting, Wait::EarlierStep),
        OldStage::Releasing if gates.stalled.is_some() => return (Stage::Running, Wait::Checks),
        OldStage::Releasing => Stage::Running,
        OldStage::Unhealthy => return (Stage::Running, Wait::Unhealthy),
        OldStage::Halted => match halt(old) {
            Some(halt) => Stage::Halted(halt),
            None => {
                let verified = current_members(old).filter(|it| record.done.get(it) == Some(OldState::Proven)).count();
                let too_few = Unverified::TooFew { verified, of: current_members(old).count() };
                return (Stage::Running, Wait::Unverified(too_few));
            }
        },
        // The rollback was paused before all of its batches were issued.
        OldStage::Returning if gates.next < record.members().count() => Stage::Halted(Halt::Failed),
        OldStage::Returning | OldStage::Stranded => Stage::Undoing(cause(old)),
        OldStage::RolledBack => Stage::Ended(Outcome::RolledBack(cause(old))),
        OldStage::Succeeded => Stage::Ended(Outcome::Succeeded),
        OldStage::Superseded => Stage::Ended(Outcome::Superseded),
        OldStage::Aborted => Stage::Ended(Outcome::Aborted(decided_by(old, Decision::Abort).unwrap_or_default())),
    };
    (stage, Wait::Updating)
}

/// Returns why a halted Rollout needs a user, or `None` if its step is only no evidence for the change.
fn halt(old: OldRollout<'_>) -> Option<Halt> {
    let OldRollout { gates, record, .. } = old;
    let is_beyond = gates.rule(record.step).is_some_and(|rules| gates.failures > rules.max_failures);
    if !is_beyond && decided_by(old, Decision::Rollback).is_none() {
        return gates.stalled.is_some().then_some(Halt::ChecksStalled);
    }
    let unrelated = || {
        let (before, _) = gates.reason.rsplit_once(" members without the change fail newly")?;
        let (failing, of) = before.rsplit_once("; ")?.1.split_once(" of ")?;
        Some(Halt::Unrelated { failing: failing.parse().ok()?, of: of.parse().ok()? })
    };
    let own = if record.is_first_install() { Halt::NothingToRestore } else { Halt::Failed };
    Some(unrelated().unwrap_or(own))
}

fn cause(old: OldRollout<'_>) -> Cause {
    let reverted = between(&old.gates.reason, "commit ", " reverts it");
    let user = decided_by(old, Decision::Rollback).filter(|by| old.gates.reason.ends_with(&format!("{by} said so")));
    reverted
        .map(|revision| Cause::Revert(revision.to_owned()))
        .or_else(|| user.map(Cause::User))
        .unwrap_or(Cause::SharedFailure)
}

/// Returns whether the current step has its approval, or needs none.
fn is_approved(old: OldRollout<'_>) -> bool {
    let OldRollout { gates, record, .. } = old;
    let given = gates.decisions.iter().filter(|one| one.decision == Decision::Approve).count();
    let needed = gates.rules.iter().take(record.step + 1).filter(|rules| rules.approval).count();
    match gates.stage {
        OldStage::Approval => false,
        OldStage::Window | OldStage::Releasing | OldStage::Unhealthy => true,
        // A Rollout can also fail while it waits for an approval.
        _ => (gates.stage == OldStage::Halted && gates.next > 0) || given >= needed,
    }
}

fn decided_by(old: OldRollout<'_>, decision: Decision) -> Option<String> {
    old.gates.decisions.iter().rfind(|one| one.decision == decision).map(|one| one.by.clone())
}

fn current_members(old: OldRollout<'_>) -> impl Iterator<Item = &NamespacedName> {
    let members = old.record.spec.steps.get(old.record.step).into_iter().flat_map(|step| &step.members);
    members.map(|member| &member.application)
}

fn between<'a>(text: &'a str, prefix: &str, suffix: &str) -> Option<&'a str> {
    text.strip_prefix(prefix)?.strip_suffix(suffix)
}

/// Keeps the steps blocked that have stopped the Rollout, or would, because some of their Applications cannot verify the
/// change. Those Applications and all later steps get a common input, which only they can verify.
pub(super) fn keep_steps_blocked(state: &State, old: OldRollout<'_>, id: RolloutId, new: &mut NewScope) {
    let Some((rollout, members)) = new.rollouts.get_mut(&id).zip(new.members.get_mut(&id)) else { return };
    if !rollout.is_open() {
        return;
    }
    for (index, (rules, step)) in old.gates.rules.iter().zip(&mut rollout.steps).enumerate().skip(old.record.step) {
        let input = Input::of(&["migrated step", &id.0.to_string(), &index.to_string()]);
        let with = |inputs: &Inputs| inputs.iter().chain([input]).collect::<Inputs>();
        let mut is_blocked = false;
        if let Some((name, state)) = absent_member(&rules.blocked_by).filter(|(name, _)| !members.contains_key(name)) {
            let change = with(&Inputs::default());
            members.insert(name, Member { state, change, ..Member::new(None, id, vec![index]) });
            (step.misconfiguration, is_blocked) = (None, true);
        } else if index == old.record.step && matches!(rollout.wait, Wait::Unverified(_)) {
            for (name, member) in members.iter_mut().filter(|(_, member)| member.step == index) {
                let is_away = member.state == MemberState::Deferred || state.is_unreachable(name);
                let Some(version) = member.version.as_mut().filter(|_| is_away).map(Arc::make_mut) else { continue };
                (version.inputs, member.change, is_blocked) = (with(&version.inputs), with(&member.change), true);
            }
        }
        for member in members.values_mut().filter(|member| is_blocked && member.step > index) {
            member.change = with(&member.change);
        }
    }
}

/// Returns the Application that a step's `blocked_by` names, because its change is quarantined or has no manifests.
fn absent_member(message: &str) -> Option<(NamespacedName, MemberState)> {
    let held = message.split_once(" went back from commit ").or_else(|| message.split_once(" was left out of commit "));
    let missing = || {
        between(message, "the commit gives ", " no manifests").or_else(|| message.strip_suffix(" has no manifests yet"))
    };
    let held = held.map(|(name, _)| (name, MemberState::Quarantined));
    let (name, state) = held.or_else(|| Some((missing()?, MemberState::Excluded)))?;
    let (namespace, name) = name.split_once('/')?;
    Some((NamespacedName::new(namespace, name), state))
}
