//! Chooses the finished rollouts that must stay, because an Application's history lacks a fact about their images.
//!
//! The history shows the usual case: a version that a rollout has completed is verified. Only the exceptions keep their
//! rollout, so the commits of other services make the hub forget nothing.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::State;
use windlass_rollout::{
    Cause, IdleReason, Member, Rollout, RolloutId, Scope, Track, has_waived_gates, is_chosen_by_user,
};

use super::{
    Image, ImageGap, ImageNotes, ImageReader,
    evidence::{has_passed_gates, is_completed, withdrawal},
};

/// The number of rollouts with abandoned versions that stay for each step and repository. It equals the length of a
/// history, because the earlier step can return to any version in its own.
const ABANDONED_MAX: usize = 12;

/// Returns those of the rollouts `expired`, which are sorted oldest first, that must stay. A rollout also stays until
/// its manifests have been read.
pub(crate) fn rollouts_to_keep(
    state: &State,
    reader: &ImageReader<'_>,
    scope: &Scope,
    expired: &[RolloutId],
) -> BTreeSet<RolloutId> {
    let (mut kept, mut abandoned) = (BTreeSet::new(), BTreeMap::<(usize, String), usize>::new());
    for (id, rollout) in expired.iter().rev().filter_map(|id| Some((*id, scope.rollout(*id)?))) {
        let Some(name) = &rollout.name else { continue };
        let notes = ImageNotes::stored(state, name).unwrap_or_default();
        let (untested, mut gap) = (Vec::from_iter(notes.into_untested().map(|it| it.image)), None);
        let is_needed = scope.members(id).any(|(name, member)| {
            let Some((track, version)) = scope.track(name).zip(member.version.as_deref()) else { return false };
            if contradicts_history(rollout, member, track) && !reader.images(version, &mut gap).is_empty() {
                return true;
            }
            let mut current = track.running().map(|it| &it.version).into_iter().chain(&track.target);
            if !untested.is_empty()
                && current.any(|it| reader.images(it, &mut gap).iter().any(|image| untested.contains(image)))
            {
                return true;
            }
            let mut is_recent = false;
            for repository in abandoned_repositories(reader, (id, rollout, member), track, &mut gap) {
                let count = abandoned.entry((member.step, repository)).or_default();
                is_recent |= *count < ABANDONED_MAX;
                *count += 1;
            }
            is_recent
        });
        kept.extend((is_needed || gap == Some(ImageGap::Unread)).then_some(id));
    }
    kept
}

/// Returns whether the history alone would give the wrong answer to whether a member's version has passed the gates.
fn contradicts_history(rollout: &Rollout, member: &Member, track: &Track) -> bool {
    let Some(entry) = track.history.iter().rfind(|it| it.is_healthy && member.deploys(&it.version)) else {
        return false;
    };
    let own = member.selection.last().copied().unwrap_or(member.step);
    let has_later_step = (own + 1..rollout.steps.len()).any(|it| rollout.idle_reason(it) != Some(IdleReason::Empty));
    let is_newest = track.history.iter().rfind(|it| it.is_healthy).is_some_and(|it| std::ptr::eq(it, entry));
    if has_waived_gates(rollout, member) {
        return has_later_step || is_newest;
    }
    has_later_step
        && has_passed_gates(rollout, member, track)
        && (!is_completed(entry) || (is_newest && is_chosen_by_user(track)))
}

/// Returns the repositories whose version a member has changed, and in which its Application still runs the earlier one.
///
/// A promotion that was undone stays abandoned after a newer one, because a revert can undo that one too.
fn abandoned_repositories(
    reader: &ImageReader<'_>,
    (id, rollout, member): (RolloutId, &Rollout, &Member),
    track: &Track,
    gap: &mut Option<ImageGap>,
) -> BTreeSet<String> {
    let others = || track.history.iter().filter(|it| !member.deploys(&it.version));
    let before = others().rfind(|it| it.rollout < id).or_else(|| others().next());
    let is_undone = withdrawal(member).is_some() || matches!(rollout.rollback_cause(), Some(Cause::Revert(_)));
    let running = track.running().filter(|it| !member.deploys(&it.version));
    let running = if is_undone && member.step > 0 { running.and(before) } else { running };
    let (Some(version), Some(before), Some(running)) = (&member.version, before, running) else {
        return BTreeSet::new();
    };
    let [own, before, running] = [version, &before.version, &running.version].map(|it| reader.images(it, gap));
    let is_abandoned = |image: &Image| {
        !running.contains(image)
            && running.iter().any(|it| it.has_repository_of(image) && before.contains(it) && !own.contains(it))
    };
    own.iter().filter(|image| is_abandoned(image)).map(|image| image.repository.clone()).collect()
}
