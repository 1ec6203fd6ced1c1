//! Converts the members of a gated Rollout.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_ledger::{Failure, FailureReason, Inputs, Member, MemberState, RolloutId, Version};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::RolloutMember,
};
use windlass_protocol::message::BundleRef;

use super::{OldRollout, OldScope, common_input, digest, version};
use crate::{
    legacy::Stage,
    state::{AssignmentRecord, MemberState as OldState, SYNC_FAILED, State},
};

/// Returns the members of a Rollout. `retained` are the bundles that the hubs still have. A member with another bundle
/// gets no version, because the hubs would then look for that bundle forever.
pub(super) fn convert(
    state: &State,
    retained: &BTreeSet<Digest>,
    scope: &OldScope<'_>,
    old: OldRollout<'_>,
    id: RolloutId,
) -> BTreeMap<NamespacedName, Member> {
    let OldRollout { gates, record, .. } = old;
    let inputs: Inputs = [common_input(id)].into_iter().collect();
    // Only the number of failures that count against the current step is known. They are the latest ones.
    let mut counted = if old.is_undone() { usize::MAX } else { gates.failures };
    let mut members = BTreeMap::new();
    let steps = record.spec.steps.iter().enumerate().rev();
    for (step, known) in steps.flat_map(|(index, step)| step.members.iter().map(move |member| (index, member))) {
        let name = &known.application;
        let is_here = !state.is_gone(known) && (gates.is_finished() || scope.applications.contains_key(name));
        let assignment = state.assignment(name).filter(|_| is_here);
        let own =
            assignment.map(|assignment| Version { inputs: inputs.clone(), ..own_version(old, known, assignment) });
        let previous = assignment
            .zip(known.previous)
            .map(|(assignment, digest)| version(assignment, BundleRef::new(digest, String::new())).key());
        let is_proven = record.done.get(name) == Some(OldState::Proven) && gates.is_finished() && !old.is_undone();
        let gone = if is_proven { MemberState::Verified } else { MemberState::Gone };
        let member_state = assignment.map_or(gone, |assignment| member_state(old, (step, known), assignment));
        let message = gates.failed.get(name).map(String::as_str);
        let mut failure = message.or_else(|| (member_state == MemberState::Failed).then_some("")).map(failure);
        let counts = counted > 0 && (old.is_undone() || record.done.get(name) == Some(OldState::Failed));
        if let Some(failure) = failure.as_mut().filter(|_| counts) {
            (failure.counted_in, counted) = (Some(record.step), counted - 1);
        }
        let open = gates.open.get(name);
        let since = open.map(|open| open.deadline_at(Millis(0), &state.meta).min(state.meta.now));
        let member = Member {
            previous,
            change: inputs.clone(),
            state: member_state,
            since: Some(since.unwrap_or(gates.calm_since)),
            degraded_since: open.and_then(|open| open.degraded).filter(|_| member_state == MemberState::Updating),
            was_unhealthy: gates.unwell.contains_key(name),
            failure,
            ..Member::new(own.filter(|_| retained.contains(&known.digest)).map(Arc::new), id, vec![step])
        };
        members.insert(name.clone(), member);
    }
    members
}

fn own_version(old: OldRollout<'_>, member: &RolloutMember, assignment: &AssignmentRecord) -> Version {
    // If Git has dropped a member's change, the leader would start a new rollout without the member's step, and so
    // without the gate that this Rollout is waiting at. The member stays in the step with what it runs instead.
    let is_at_gate = matches!(old.gates.stage, Stage::Approval | Stage::Window) && old.gates.paused_by.is_empty();
    let is_dropped = digest(assignment.target.as_ref()) == digest(assignment.released.as_ref());
    let is_due = old.record.step_of(&member.application) == Some(old.record.step);
    let has_no_outcome = old.record.done.get(&member.application).is_none();
    if let Some(released) = assignment.released.clone().filter(|_| is_at_gate && is_dropped && is_due && has_no_outcome)
    {
        return version(assignment, released);
    }
    let known = assignment.bundles().find(|bundle| bundle.digest == member.digest).cloned();
    let frozen = || BundleRef::new(member.digest, old.record.spec.revision.clone());
    version(assignment, known.unwrap_or_else(frozen))
}

fn member_state(
    old: OldRollout<'_>,
    (step, member): (usize, &RolloutMember),
    assignment: &AssignmentRecord,
) -> MemberState {
    let OldRollout { name, gates, record } = old;
    let done = record.done.get(&member.application);
    let runs = digest(assignment.released.as_ref()) == Some(member.digest);
    let is_wanted = digest(assignment.target.as_ref()) == Some(member.digest);
    let was_updated = assignment.rollout.as_ref() == Some(name);
    let is_finished = gates.is_finished();
    match done {
        Some(OldState::Gone) => MemberState::Gone,
        Some(OldState::Superseded) => MemberState::Superseded,
        _ if old.is_undone() && !runs => match done {
            None if gates.open.contains_key(&member.application) => MemberState::RollingBack,
            Some(OldState::Failed) if !is_finished => MemberState::RollbackFailed,
            None | Some(OldState::Unreached | OldState::Skipped) if !was_updated => MemberState::Waiting,
            _ => MemberState::RolledBack,
        },
        Some(OldState::Failed) => MemberState::Failed,
        // The step still applies its gates to an Application that a user has synced ahead of it.
        _ if runs && !is_finished && !old.is_undone() && !old.has_started(step) => MemberState::Waiting,
        Some(OldState::Proven) if runs || is_finished => MemberState::Verified,
        Some(OldState::Proven) => MemberState::Superseded,
        Some(OldState::Manual) => MemberState::Skipped,
        Some(OldState::Skipped) if runs => MemberState::Skipped,
        None if runs && was_updated => MemberState::Updating,
        _ if !runs && (was_updated || (is_finished && !is_wanted)) => MemberState::Superseded,
        Some(OldState::Unreached) if !is_finished || gates.stage == Stage::Succeeded => MemberState::Deferred,
        Some(OldState::Skipped) if !is_finished => {
            // Outside a manual step, only an unreachable Application can be skipped before it has the change.
            let is_manual = gates.rule(step).is_some_and(|rules| rules.max_update == Some(0));
            if is_manual { MemberState::Skipped } else { MemberState::Deferred }
        }
        None | Some(OldState::Unreached | OldState::Skipped) => MemberState::Waiting,
    }
}

/// Returns the failure that a stored message describes.
fn failure(message: &str) -> Failure {
    let overdue = message.strip_prefix("not healthy within ").and_then(|rest| rest.split_once(": "));
    let (reason, detail) = match overdue {
        Some((_, detail)) => (FailureReason::Deadline, detail),
        None if message.starts_with(SYNC_FAILED) => (FailureReason::SyncFailed, message),
        None if message.starts_with("check ") => (FailureReason::Check, message),
        None if message.ends_with(" went back from it") => (FailureReason::RolledBackByUser, ""),
        None => (FailureReason::Degraded, message),
    };
    Failure { reason, detail: detail.to_owned(), counted_in: None }
}
