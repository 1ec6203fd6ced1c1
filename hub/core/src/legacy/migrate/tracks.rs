//! Derives an Application's history from its assignment and from the Rollout that last updated it.

use std::sync::Arc;

use windlass_ledger::{CHECK_RESULTS_MAX, CheckOutcome, Entry, Guard, MemberState, Rollout, RolloutId, Track};
use windlass_model::ids::NamespacedName;
use windlass_protocol::message::BundleRef;

use super::{NewScope, OldRollout, common_input, digest, version};
use crate::{
    legacy::{Stage, rollback_target},
    rollouts::Observation,
    state::{AssignmentRecord, MemberState as OldState, ObjectKey, State},
};

pub(super) fn add(state: &State, name: &NamespacedName, record: &AssignmentRecord, new: &mut NewScope) {
    let own: Vec<RolloutId> = new.rollouts.keys().copied().filter(|id| new.member(*id, name).is_some()).collect();
    let last = own.last().copied().unwrap_or_default();
    let is_open = |id: &RolloutId| new.rollouts.get(id).is_some_and(Rollout::is_open);
    let is_waiting = |id: &RolloutId| new.member(*id, name).is_some_and(|it| it.state == MemberState::Waiting);
    let waiting = own.iter().copied().find(|id| is_open(id) && is_waiting(id));
    let updated = record.rollout.as_ref().and_then(|rollout| new.ids.get(rollout)).copied();
    let reached = updated.unwrap_or_default().min(waiting.unwrap_or(last));
    let mut history = history(state, name, record, reached, new);
    if let Some(running) = history.last_mut() {
        let deploys = |id: &RolloutId| new.member(*id, name).is_some_and(|member| member.deploys(&running.version));
        let inputs = own.iter().copied().filter(deploys).filter(|_| !running.is_settled).map(common_input).collect();
        // A step applies its gates to a version that it has yet to verify only if no rollout has passed it.
        running.is_manual |= waiting.as_ref().is_some_and(deploys);
        Arc::make_mut(&mut running.version).inputs = inputs;
    }
    let old = last_rollout(state, record);
    let is_settled = history.last().is_none_or(|entry| entry.is_settled);
    let rollback_target = rollback_target(state, &record.cluster, name);
    let checked = old.filter(|old| state.legacy.checked.contains_key(&(old.name.clone(), name.clone())));
    let guard = Guard {
        last_good: record.last_good.clone(),
        rollback_target,
        keeps_data: rollback_target.is_some() && !is_settled,
        min_ready: None,
        checks: updated.zip(checked).map(|(id, old)| (id, old.record.step)),
        ..Guard::default()
    };
    let mut is_deferred = false;
    for id in own {
        let is_overtaken = id != last && new.rollouts.get(&id).is_some_and(Rollout::is_finished);
        let member = new.members.get_mut(&id).and_then(|members| members.get_mut(name));
        match member.filter(|member| member.state == MemberState::Deferred) {
            // Catching up would bypass the gates of the later rollout.
            Some(member) if is_overtaken => member.state = MemberState::Superseded,
            Some(_) => is_deferred = true,
            None => {}
        }
    }
    let track = Track {
        uid: record.uid.clone(),
        ordinal: record.ordinal,
        target: record.target.clone().map(|target| Arc::new(version(record, target))),
        history,
        last,
        reached,
        is_rolled_back: is_settled && old.is_some_and(|old| old.gates.stage != Stage::Succeeded),
        is_deferred,
        guard,
        ..Track::default()
    };
    new.tracks.insert(name.clone(), track);
}

/// Returns the last good version and the running one.
fn history(
    state: &State,
    name: &NamespacedName,
    record: &AssignmentRecord,
    reached: RolloutId,
    new: &NewScope,
) -> Vec<Entry> {
    let Some(released) = &record.released else { return Vec::new() };
    let settled = |bundle: &BundleRef| Entry {
        version: Arc::new(version(record, bundle.clone())),
        rollout: RolloutId::default(),
        is_healthy: true,
        is_settled: true,
        is_manual: false,
    };
    let old = last_rollout(state, record);
    let is_baseline = match old {
        Some(old) => record.last_good.is_none() && old.gates.stage == Stage::Succeeded,
        // No gated Rollout deployed this bundle, so any failure on it predates the next change.
        None => {
            record.last_good.is_none() || record.receipt.as_ref().is_some_and(|it| it.applied == Some(released.digest))
        }
    };
    let quarantine = digest(record.target.as_ref()).and_then(|it| state.quarantine(&ObjectKey::application(name), &it));
    let is_users_rollback = quarantine.is_some_and(|held| held.rollout().is_none());
    let member = new.member(reached, name);
    let member = member.filter(|it| it.version.as_ref().is_some_and(|own| own.bundle.digest == released.digest));
    if is_baseline || digest(record.last_good.as_ref()) == Some(released.digest) {
        return vec![Entry { is_manual: is_users_rollback, ..settled(released) }];
    }
    let has_passed = old.zip(member).is_some_and(|(old, member)| {
        let is_past = member.step < old.record.step || old.gates.is_finished();
        is_past && !old.is_undone() && old.record.done.get(name) == Some(OldState::Proven)
    });
    let running = Entry {
        rollout: reached,
        is_healthy: has_passed,
        is_settled: false,
        is_manual: is_users_rollback || (old.is_some() && member.is_none()),
        ..settled(released)
    };
    record.last_good.iter().map(settled).chain([running]).collect()
}

fn last_rollout<'a>(state: &'a State, record: &AssignmentRecord) -> Option<OldRollout<'a>> {
    OldRollout::find(state, record.rollout.as_ref()?)
}

/// Returns the health without pre-existing failures and the check results that an Application's agent has reported.
pub(super) fn observation(state: &State, name: &NamespacedName, record: &AssignmentRecord) -> Option<Observation> {
    let old = last_rollout(state, record)?;
    let is_current = record.receipt.as_ref().is_some_and(|receipt| receipt.ordinal == record.ordinal);
    let release = old.gates.excused.get(name).filter(|_| is_current).cloned();
    let progress = state.legacy.checked.get(&(old.name.clone(), name.clone())).into_iter().flat_map(|it| &it.checks);
    let checks = old.gates.rule(old.record.step).into_iter().flat_map(|rules| &rules.checks);
    let results = checks.zip(progress).filter_map(|(check, progress)| {
        // Only the latest result is stored, together with the length of a series outside the limits.
        let series = if progress.verdict == CheckOutcome::Outside { progress.outside } else { 1 };
        let series = usize::try_from(series).unwrap_or(usize::MAX).min(CHECK_RESULTS_MAX);
        Some((check.question.name.clone(), vec![(progress.at, progress.answer.clone()?); series]))
    });
    Some(Observation { ordinal: record.ordinal, release, results: results.collect(), ..Observation::default() })
}
