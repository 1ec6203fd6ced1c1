//! Converts the quarantine records that Rollouts created into holds on their members.

use std::{collections::BTreeMap, sync::Arc};

use windlass_ledger::{
    Block, BlockCause, Cause, Inputs, Member, MemberState, Outcome, QuarantineScope, Rollout, RolloutId, Stage,
};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::message::BundleRef;

use super::{NewScope, OldScope, Tracked, common_input, digest, version};
use crate::{
    rollouts::NOT_COMPARED,
    state::{ObjectKey, QuarantineRecord, SYNC_FAILED, State},
};

/// One change that a Rollout keeps from one Application.
pub(super) struct Quarantine<'a> {
    application: &'a NamespacedName,
    tracked: Tracked<'a>,
    rollout: NamespacedName,
    /// The bundle that failed or was left out.
    bundle: BundleRef,
    hold: QuarantineScope,
    /// Set if the Application's target is known to be blocked.
    cause: Option<BlockCause>,
}

/// Returns the quarantines of a scope. Of two for the same member, the later one applies.
pub(super) fn quarantines<'a>(state: &'a State, scope: &OldScope<'a>) -> Vec<Quarantine<'a>> {
    let (mut dropped, mut current) = (Vec::new(), Vec::new());
    let (mut by_digest, mut by_revision) = (BTreeMap::new(), BTreeMap::new());
    for (&application, &tracked) in &scope.applications {
        let key = ObjectKey::application(application);
        for ((_, candidate), held) in state.quarantined.range((key.clone(), Digest([0; 32]))..=(key, Digest([255; 32])))
        {
            let Some(rollout) = held.rollout().filter(|_| held.uid == tracked.assignment.uid) else { continue };
            let bundle = BundleRef::new(*candidate, held.revision.clone());
            // The hubs no longer keep a bundle that Git has dropped, so only its exact return can be blocked.
            let hold = own_hold(tracked, Some(NOT_COMPARED));
            let quarantine = Quarantine { application, tracked, rollout, bundle, hold, cause: None };
            if digest(tracked.assignment.target.as_ref()) != Some(*candidate) {
                dropped.extend(held.is_failure().then_some(quarantine));
                continue;
            }
            if !held.is_partial {
                by_digest.entry(*candidate).or_insert(&**held);
                by_revision.entry(held.revision.as_str()).or_insert(&**held);
            }
            current.push(of_target(state, held, quarantine));
        }
    }
    // A commit that is quarantined for one Application is also blocked for those that are new or were unreachable.
    let waiting = scope.applications.iter().filter(|(name, _)| state.legacy.candidates.contains_key(**name));
    let same_commit = waiting.filter(|(name, _)| state.is_waiting(name)).filter_map(|(&application, &tracked)| {
        let bundle = tracked.assignment.target.clone()?;
        let of_commit = by_revision.get(bundle.revision.as_str()).filter(|_| !bundle.revision.is_empty());
        let held = by_digest.get(&bundle.digest).or(of_commit)?;
        let (hold, cause) = if held.is_left_out {
            (QuarantineScope::Exact, BlockCause::Aborted)
        } else {
            (QuarantineScope::Dependent, BlockCause::Dependent)
        };
        Some(Quarantine { application, tracked, rollout: held.rollout()?, bundle, hold, cause: Some(cause) })
    });
    dropped.into_iter().chain(current).chain(same_commit).collect()
}

/// Completes the quarantine of an Application's target.
fn of_target<'a>(state: &State, held: &QuarantineRecord, target: Quarantine<'a>) -> Quarantine<'a> {
    if held.is_left_out {
        return Quarantine { hold: QuarantineScope::Exact, cause: Some(BlockCause::Aborted), ..target };
    }
    let Tracked { assignment, is_governed } = target.tracked;
    // Without a policy, a hold blocks only the member's own version.
    let repeated = held.repeats.clone().filter(|_| is_governed || held.is_partial);
    let cause = if repeated.is_some() { BlockCause::Repeats } else { BlockCause::Same };
    let bundle = repeated.unwrap_or_else(|| target.bundle.clone());
    let earlier = [&assignment.released, &assignment.last_good].into_iter().flatten().map(|it| it.digest);
    let good = earlier.into_iter().find(|good| ![bundle.digest, target.bundle.digest].contains(good));
    // A changed hook was accepted as a possible fix for all members. Comparing again would accept it only for those
    // whose own sync failed.
    let has_sync_failed = || {
        let gates = state.gates(&target.rollout);
        gates.is_some_and(|gates| gates.failed.values().any(|message| message.contains(SYNC_FAILED)))
    };
    let is_accepted = held.is_partial && !held.is_uncompared && has_sync_failed();
    let hold = own_hold(target.tracked, if is_accepted { Some(NOT_COMPARED) } else { good });
    Quarantine { bundle, hold, cause: (!held.is_partial).then_some(cause), ..target }
}

fn own_hold(tracked: Tracked<'_>, good: Option<Digest>) -> QuarantineScope {
    let key = |digest| version(tracked.assignment, BundleRef::new(digest, String::new())).key();
    QuarantineScope::Own { good: good.map(key) }
}

/// Adds a rollout without an object for each quarantine whose Rollout was deleted or belongs to another scope. These
/// must be the oldest, because a quarantine applies only to later rollouts.
pub(super) fn add_missing_rollouts(
    state: &State,
    scope: &OldScope<'_>,
    quarantines: &[Quarantine<'_>],
    new: &mut NewScope,
) {
    for Quarantine { rollout, bundle, .. } in quarantines {
        if new.ids.contains_key(rollout) || scope.rollouts.iter().any(|old| old.name == rollout) {
            continue;
        }
        let suffix = if state.rollout(rollout).is_some() { "-quarantine" } else { "" };
        let name = NamespacedName::new(rollout.namespace.as_str(), format!("{}{suffix}", rollout.name));
        let stage = Stage::Ended(Outcome::RolledBack(Cause::Quarantined));
        new.add_rollout(rollout, Rollout { stage, ..Rollout::new(Some(name), bundle.revision.clone(), Vec::new()) });
    }
}

pub(super) fn add(quarantines: &[Quarantine<'_>], new: &mut NewScope) {
    // The Applications whose targets show whether each rollout's failure is fixed.
    let mut unfixed: BTreeMap<RolloutId, Vec<&NamespacedName>> = BTreeMap::new();
    for quarantine in quarantines {
        let Some(id) = new.ids.get(&quarantine.rollout).copied() else { continue };
        add_hold(quarantine, id, new);
        if matches!(quarantine.cause, Some(BlockCause::Same | BlockCause::Repeats)) {
            unfixed.entry(id).or_default().push(quarantine.application);
        }
    }
    for (id, names) in unfixed {
        let Some((rollout, members)) = new.rollouts.get_mut(&id).zip(new.members.get_mut(&id)) else { continue };
        rollout.quarantine = Some([common_input(id)].into_iter().collect());
        // Other Applications are blocked while those with a counted failure are, or else while any member is.
        let is_counted = |member: &Member| member.failure.as_ref().is_some_and(|it| it.counted_in.is_some());
        if !names.iter().any(|name| members.get(*name).is_some_and(is_counted)) {
            members.values_mut().filter_map(|member| member.failure.as_mut()).for_each(|it| it.counted_in = None);
        }
    }
}

fn add_hold(quarantine: &Quarantine<'_>, id: RolloutId, new: &mut NewScope) {
    let Quarantine { application, tracked, bundle, hold, cause, .. } = quarantine;
    let Some((rollout, track)) = new.rollouts.get_mut(&id).zip(new.tracks.get_mut(*application)) else { return };
    rollout.quarantine.get_or_insert_with(Inputs::default);
    let last_step = rollout.steps.len().saturating_sub(1);
    let outsider = || Member { state: MemberState::Quarantined, ..Member::new(None, id, vec![last_step]) };
    let member = new.members.entry(id).or_default().entry((*application).clone()).or_insert_with(outsider);
    let held = version(tracked.assignment, bundle.clone());
    if !member.deploys(&held) {
        member.version = Some(Arc::new(held));
    }
    member.hold = Some(*hold);
    if member.state == MemberState::Gone {
        member.state = MemberState::Quarantined;
    }
    let Some(cause) = cause.filter(|_| track.pending().is_some()) else { return };
    track.block = Some(Block { rollout: id, cause });
    // Without a policy, a target that is not that of the last rollout counts as a new commit and is deployed.
    track.last = if tracked.is_governed { track.last.max(id) } else { id };
}
