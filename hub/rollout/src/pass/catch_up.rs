//! Gives a cluster that joins or returns the newest rollout that its step has passed, without a new approval.

use std::{cell::LazyCell, collections::BTreeMap};

use windlass_model::{ids::NamespacedName, status::blocker::Guard};

use super::Pass;
use crate::{Fleet, Link, Member, MemberState, RolloutId, Scope, Track, is_lost, permits::SendPermit};

impl Pass<'_> {
    pub(super) fn catch_up(&mut self) {
        let (scope, fleet) = (self.scope.clone(), self.fleet);
        let mut updating = LazyCell::new(|| updating_by_step(&scope, fleet));
        let mut sizes: BTreeMap<(RolloutId, usize), usize> = BTreeMap::new();
        for (name, track) in scope.tracks().filter(|(_, track)| track.is_deferred) {
            if self.deferring(name, track).next().is_none() {
                self.edit_track(name, |track| track.is_deferred = false);
                continue;
            }
            let Some(facts) = self.facts(name).filter(|facts| facts.link == Link::Connected && facts.is_assigned)
            else {
                continue;
            };
            // Without a policy, the Application has already moved on to the newest commit.
            if !facts.is_governed && track.pending().is_none() {
                continue;
            }
            let Some(id) = self.offer(name, track) else { continue };
            let Some((rollout, member)) = scope.rollout(id).zip(scope.member(id, name)) else { continue };
            let Some((step, version)) = rollout.steps.get(member.step).zip(member.version.as_ref()) else { continue };
            let is_observed = step.rules.skips_unreachable && self.is_awaited_site(name, member);
            if self.awaits_evidence(name, member) || is_observed || (rollout.is_open() && is_lost(member)) {
                continue;
            }
            let size = || scope.members(id).filter(|(_, other)| other.step == member.step).count();
            let size = *sizes.entry((id, member.step)).or_insert_with(size);
            let count = updating.entry(step.name.clone()).or_default();
            let has_room = *count < step.rules.max_update.map_or(usize::MAX, |most| most.of(size));
            let is_open = step.rules.window.as_ref().is_none_or(|window| self.fleet.is_open(window));
            let is_due = track.runs(version) || (has_room && is_open);
            if let Some(permit) = SendPermit::for_release(facts.guards.with(Guard::RolloutStep, !is_due)) {
                *count += 1;
                self.release(id, name, version, permit);
                self.edit_member(id, name, |member| member.is_late = true);
                self.edit_rollout(id, |rollout| rollout.has_late_members = true);
            }
        }
    }

    /// Returns the rollouts that have deferred an Application and have not been overtaken, newest first.
    pub(super) fn deferring(
        &self,
        application: &NamespacedName,
        track: &Track,
    ) -> impl Iterator<Item = (RolloutId, &Member)> {
        let rollouts = self.scope.rollouts().rev().take_while(|(id, _)| *id >= track.reached);
        rollouts.filter_map(|(id, rollout)| {
            let member = self.scope.member(id, application).filter(|member| member.state == MemberState::Deferred)?;
            (rollout.is_open() || rollout.offers(member.step)).then_some((id, &**member))
        })
    }

    /// Returns the newest rollout that an Application's step has passed and that is not undone.
    pub(super) fn offer(&self, application: &NamespacedName, track: &Track) -> Option<RolloutId> {
        let is_offered = |(id, member): &(RolloutId, &Member)| {
            let is_free = |version| {
                let objection = || self.unapproved_objection((*id, application), version, Some(*id));
                track.runs(version) || self.block(application, version, Some(*id)).or_else(objection).is_none()
            };
            self.scope.rollout(*id).is_some_and(|rollout| rollout.offers(member.step))
                && member.hold.is_none()
                && member.version.as_deref().is_some_and(is_free)
        };
        self.deferring(application, track).find(is_offered).map(|(id, _)| id)
    }

    /// Ends the observation of late members that have an outcome.
    pub(super) fn finish_late_members(&mut self) {
        use MemberState::{RollbackFailed, RollingBack, Updating, Verified};
        for id in self.rollouts(|rollout| rollout.has_late_members) {
            let Some(rollout) = self.rollout(id) else { continue };
            let mut has_late_members = false;
            for (name, member) in self.members(id, |member| member.is_late) {
                let is_verified = member.state == Verified && self.is_ready(&rollout, &name, &member);
                if is_verified {
                    self.confirm(&name, &member, rollout.has_succeeded());
                }
                let is_open = matches!(member.state, Updating | Verified | RollingBack | RollbackFailed)
                    || self.is_awaited_site(&name, &member);
                if is_verified || !is_open {
                    self.edit_member(id, &name, |member| member.is_late = false);
                } else {
                    has_late_members = true;
                }
            }
            self.edit_rollout(id, |rollout| rollout.has_late_members = has_late_members);
        }
    }
}

/// Returns how many Applications are being updated in each step, by the step's name. Those that wait for a
/// dependency are left out, because it may need their place. So are those that wait for a user.
fn updating_by_step(scope: &Scope, fleet: &dyn Fleet) -> BTreeMap<String, usize> {
    let mut updating: BTreeMap<String, usize> = BTreeMap::new();
    // One cluster's values must not delay another cluster.
    let rollouts = scope.rollouts().filter(|(_, it)| !it.extension.is_for_values);
    for (id, rollout) in rollouts.filter(|(_, it)| !it.is_finished() || it.has_late_members) {
        let members = scope.members(id).filter(|(_, member)| member.is_late || !rollout.is_finished());
        let updating_members = members.filter(|(_, member)| member.state == MemberState::Updating);
        for (_, member) in
            updating_members.filter(|(name, _)| !fleet.dependency_state(name).delays_sync() && !fleet.awaits_swap(name))
        {
            *updating
                .entry(rollout.steps.get(member.step).map(|it| it.name.clone()).unwrap_or_default())
                .or_default() += 1;
        }
    }
    updating
}
