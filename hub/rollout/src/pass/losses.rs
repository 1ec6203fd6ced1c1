//! Treats silence after a change as evidence: the change may have cut the cluster off.
//!
//! Invariant: while a step misses more of its updated clusters than `maxLost` allows, no rollout takes the change to
//! another cluster of that step or a later one. A loss is not a failure, so it rolls nothing back.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

use super::{Pass, observe::Observed};
use crate::{
    Block, BlockCause, Comparison, Facts, Link, Member, MemberState, Presence, Repetition, Rollout, RolloutId, Share,
    Stage, Track, Wait,
    losses::{has_lost_clusters, is_lost, is_unsent, mark_lost},
    permits::SendPermit,
};

/// The time after a silence for which a cluster's link counts as unsteady.
const UNSTEADY_FOR: Millis = Millis::from_secs(30 * 24 * 3600);
/// The interval at which a lasting silence is recorded again.
const SILENCE_PRECISION: Millis = Millis::from_secs(24 * 3600);

impl Pass<'_> {
    /// Records the state of a member's link at its release. The silence of a cluster that was offline then is no loss.
    pub(super) fn note_unsent(&mut self, id: RolloutId, application: &NamespacedName) {
        if self.has_unsteady_link(application) {
            self.edit_member(id, application, |member| member.extension.link.was_unsteady = true);
        }
        if self.is_away(application) && self.scope.rollout(id).is_some_and(|rollout| !rollout.is_plain()) {
            self.edit_member(id, application, |member| member.is_unsent = true);
        }
    }

    /// Evaluates a member whose cluster is away, has returned or has undone the change. Returns whether that settles its state.
    pub(super) fn observe_loss(&mut self, it: Observed<'_>) -> bool {
        let Observed { id, rollout, name, member, facts, .. } = it;
        if is_unsent(member) {
            self.observe_unsent(it);
            return true;
        }
        let now = self.now;
        self.note_link(it);
        if self.is_undone(name) && self.is_exposed(rollout, name, member) {
            if self.fleet.presence(name) == Presence::Exempt {
                self.set_state(id, name, MemberState::Skipped);
            } else if !is_lost(member) {
                self.edit_member(id, name, |member| mark_lost(member, now));
            }
            return true;
        }
        if is_lost(member) {
            if !self.is_exposed(rollout, name, member) || member.step != rollout.step {
                self.set_state(id, name, MemberState::Deferred);
            } else if !self.is_away(name) {
                self.set_state(id, name, MemberState::Updating);
            }
            return true;
        }
        if !self.is_missing(rollout, name, member) {
            return false;
        }
        let has_outcome = facts.report.is_healthy() || facts.report.has_sync_failed;
        let is_overdue = !has_outcome && member.state == MemberState::Updating && self.is_overdue(it, member.since);
        if is_overdue || self.fleet.presence(name) == Presence::Silent {
            self.edit_member(id, name, |member| mark_lost(member, now));
            return true;
        }
        !has_outcome
    }

    /// Records that a member's agent has lost its connection with the version applied, and that it has then opened a new one.
    fn note_link(&mut self, it: Observed<'_>) {
        let Observed { id, rollout, name, member, facts, .. } = it;
        let link = member.extension.link;
        if link.has_returned || member.step != rollout.step || !facts.report.is_applied {
            return;
        }
        if link.has_dropped && facts.link == Link::Connected {
            self.edit_member(id, name, |member| member.extension.link.has_returned = true);
        } else if !link.has_dropped && self.is_missing(rollout, name, member) {
            self.edit_member(id, name, |member| member.extension.link.has_dropped = true);
        }
    }

    /// Records that an Application's cluster is silent, so that later rollouts know its link to be unsteady.
    pub(super) fn note_silence(&mut self, application: &NamespacedName, track: &Track, facts: &Facts) {
        let is_known = track.extension.silent_at.is_some_and(|at| self.now.since(at) < SILENCE_PRECISION);
        if facts.link == Link::Lost && !is_known && self.fleet.presence(application) == Presence::Silent {
            let now = self.now;
            self.edit_track(application, |track| track.extension.silent_at = Some(now));
        }
    }

    pub(super) fn has_unsteady_link(&self, application: &NamespacedName) -> bool {
        let silent_at = self.scope.track(application).and_then(|track| track.extension.silent_at);
        silent_at.is_some_and(|at| self.now.since(at) < UNSTEADY_FOR)
    }

    fn observe_unsent(&mut self, it: Observed<'_>) {
        let Observed { id, rules, name, member, facts, .. } = it;
        let has_timed_out = facts.link == Link::Lost || self.is_overdue(it, member.since);
        if !self.is_away(name) || !self.runs_version(name, member) || facts.report.is_applied {
            self.set_state(id, name, MemberState::Updating);
        } else if !facts.is_watched() || member.is_canary() || (has_timed_out && rules.skips_unreachable) {
            self.set_state(id, name, MemberState::Deferred);
        }
    }

    fn is_away(&self, application: &NamespacedName) -> bool {
        self.facts(application).is_some_and(|facts| facts.link != Link::Connected)
            && matches!(self.fleet.presence(application), Presence::Absent | Presence::Silent)
    }

    /// Returns whether an Application's agent has undone its release, because it could reach no hub with it.
    pub(super) fn is_undone(&self, application: &NamespacedName) -> bool {
        self.report(application).has_sync_failed && self.fleet.is_undone(application)
    }

    pub(super) fn runs_version(&self, application: &NamespacedName, member: &Member) -> bool {
        let running = self.scope.track(application).and_then(|track| track.running());
        running.is_some_and(|entry| member.deploys(&entry.version))
    }

    /// Returns whether a member has the version of a rollout whose policy counts losses.
    fn is_exposed(&self, rollout: &Rollout, application: &NamespacedName, member: &Member) -> bool {
        matches!(member.state, MemberState::Updating | MemberState::Verified | MemberState::Deferred)
            && !member.is_late
            && rollout.is_open()
            && !rollout.is_plain()
            && self.runs_version(application, member)
    }

    /// Returns whether a member of the current step has no session, and may have applied the change before it ended.
    fn is_missing(&self, rollout: &Rollout, application: &NamespacedName, member: &Member) -> bool {
        let is_watched = matches!(member.state, MemberState::Updating | MemberState::Verified) && !is_unsent(member);
        if !is_watched
            || member.extension.link.has_returned
            || member.step != rollout.step
            || !self.is_away(application)
        {
            return false;
        }
        // No deadline runs while a sync window or a dependency keeps the agent from starting.
        let could_start = member.since.is_some() || self.facts(application).is_some_and(|it| it.has_attempted());
        let has_passed_before =
            self.scope.track(application).and_then(|it| it.running()).is_some_and(|it| it.is_healthy);
        could_start && !has_passed_before && self.is_exposed(rollout, application, member)
    }

    /// Returns the wait of a rollout that misses too many clusters. It begins before they count as lost, because the
    /// step would otherwise update further clusters during the heartbeat timeout.
    pub(super) fn loss_wait(&self, id: RolloutId, rollout: &Rollout) -> Option<Wait> {
        let mut lost = BTreeSet::new();
        let mut away = BTreeSet::new();
        let mut has_unsteady_canary = false;
        for (name, member) in self.scope.members(id) {
            if is_lost(member) {
                has_unsteady_canary |= member.is_canary() && member.extension.link.was_unsteady;
                if self.is_undone(name) {
                    return Some(Wait::LostClusters);
                }
                lost.extend(member.cluster());
                away.extend(member.cluster());
            } else if !rollout.run.is_promoted && self.is_missing(rollout, name, member) {
                away.extend(member.cluster());
            }
        }
        if away.is_empty() {
            return None;
        }
        // One canary whose link has dropped before says little about the change, so the step draws another.
        let skips = rollout.rules(rollout.step).is_some_and(|rules| rules.skips_unreachable);
        let tolerated = self.tolerated_losses(id, rollout).max(usize::from(has_unsteady_canary && skips));
        if lost.len() > tolerated {
            Some(Wait::LostClusters)
        } else if away.len() > tolerated {
            Some(Wait::Disconnected)
        } else {
            None
        }
    }

    fn tolerated_losses(&self, id: RolloutId, rollout: &Rollout) -> usize {
        let Some(step) = rollout.steps.get(rollout.step).filter(|step| step.rules.skips_unreachable) else { return 0 };
        let percent = match self.fleet.max_lost(step) {
            Share::Count(count) => return count,
            Share::Percent(percent) => percent,
        };
        let mut updated = BTreeSet::new();
        for (name, member) in self.scope.members(id).filter(|(_, member)| member.step == rollout.step) {
            let was_sent = match member.state {
                MemberState::Updating => !is_unsent(member),
                MemberState::Verified | MemberState::Failed => true,
                _ => is_lost(member),
            };
            if was_sent && self.fleet.presence(name) != Presence::Exempt {
                updated.extend(member.cluster());
            }
        }
        updated.len().saturating_mul(percent) / 100
    }

    /// Returns the older rollout that misses clusters with a change that this rollout would take to further ones. The steps
    /// that the change has passed stay open.
    pub(super) fn rollout_with_losses(&self, id: RolloutId, rollout: &Rollout) -> Option<RolloutId> {
        for (other, older) in self.scope.rollouts().take_while(|(other, _)| *other < id) {
            let is_stopped =
                has_lost_clusters(older) || (older.stage == Stage::Running && older.wait == Wait::Disconnected);
            let has_passed_step = older.steps.iter().take(older.step).any(|step| step.name == rollout.step_name());
            if !is_stopped || has_passed_step {
                continue;
            }
            let needs_revert = self.is_second_loss(other);
            let mut away =
                self.scope.members(other).filter(|(name, it)| is_lost(it) || self.is_missing(older, name, it));
            if away.any(|(name, member)| self.keeps_lost_change(id, name, member, needs_revert)) {
                return Some(other);
            }
        }
        None
    }

    /// Returns whether a cluster that the predecessor of a rollout has lost is still away. The rollout was then no fix, and every
    /// further attempt could cost another cluster.
    fn is_second_loss(&self, id: RolloutId) -> bool {
        self.scope.members(id).any(|(name, _)| {
            let running = self.scope.track(name).and_then(|track| track.running()).filter(|it| it.rollout < id);
            let earlier = running.and_then(|entry| self.scope.member(entry.rollout, name));
            earlier.is_some_and(|member| is_lost(member)) && self.is_away(name)
        })
    }

    /// Returns whether a rollout keeps any field of the change with which a cluster was lost. With `needs_revert`, any value other
    /// than the last healthy one counts as kept.
    fn keeps_lost_change(
        &self,
        id: RolloutId,
        application: &NamespacedName,
        lost: &Member,
        needs_revert: bool,
    ) -> bool {
        let Some((member, suspect)) = self.scope.member(id, application).zip(lost.version.as_deref()) else {
            return false;
        };
        let Some(candidate) = member.version.as_deref() else { return true };
        if candidate.is_same(suspect) {
            return true;
        }
        // A revert never waits, even if the lost rollout also carried an earlier commit.
        if lost.previous == Some(candidate.key()) {
            return false;
        }
        let good = self.scope.track(application).and_then(|track| track.healthy_before(suspect));
        let Some(comparison) = Comparison::of(good.map(|entry| entry.version.key()), suspect, candidate) else {
            return false;
        };
        let revert =
            good.filter(|_| needs_revert).and_then(|it| Comparison::of(Some(suspect.key()), &it.version, candidate));
        self.compare(comparison) > Repetition::Nothing || revert.is_some_and(|it| self.compare(it) < Repetition::All)
    }

    /// Stops counting the clusters that a step has lost so far. They catch up when they return.
    pub(super) fn accept_losses(&mut self, id: RolloutId) {
        for (name, _) in self.members(id, is_lost) {
            let state = if self.is_undone(&name) { MemberState::Skipped } else { MemberState::Deferred };
            self.set_state(id, &name, state);
        }
    }

    /// Sends the change again to the clusters that have undone it. Returns whether there are any.
    pub(super) fn retry_undone(&mut self, id: RolloutId, rollout: &Rollout) -> bool {
        let mut undone = self.members(id, is_lost);
        undone.retain(|(name, _)| has_lost_clusters(rollout) && self.is_undone(name));
        for (name, _) in &undone {
            if self.facts(name).and_then(|facts| SendPermit::for_release(facts.guards)).is_some() {
                self.deploy(name, true);
                self.set_state(id, name, MemberState::Updating);
            }
        }
        !undone.is_empty()
    }

    /// Returns the block of a version that its cluster has undone. Without one, `retry` would find nothing left to deploy.
    pub(super) fn undone_block(&self, application: &NamespacedName, track: &Track) -> Option<Block> {
        let rollout = track.reached;
        let is_waiting = self.scope.rollout(rollout).is_some_and(|it| has_lost_clusters(it))
            && track.pending().is_none()
            && self.is_undone(application);
        is_waiting.then_some(Block { rollout, cause: BlockCause::Aborted })
    }
}
