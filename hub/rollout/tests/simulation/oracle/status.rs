//! Checks what the ledger claims: invariants 3, 7 and 9, and the limits of its records.

use windlass_rollout::{
    FINISHED_MAX, HISTORY_MAX, Ledger, MemberState, Render, RolloutId, Scope, Stage, Unverified, WAITING_MAX, Wait,
};

use super::{Checked, Oracle, Rule, ensure};
use crate::{
    git::{Content, Fault},
    policy::ScopeKind,
    world::World,
};

impl Oracle {
    pub(super) fn check_success(&mut self, world: &World, after: &Scope, id: RolloutId) -> Checked {
        for (name, member) in after.members(id).filter(|(name, _)| world.facts.contains_key(*name)) {
            let Some(content) = member.version.as_deref().map(Content::of) else { continue };
            ensure!(member.state != MemberState::Waiting, Rule::Success, "R{} succeeds before {name}", id.0);
            let is_new = self.history(world, name).releases.is_empty();
            self.history_mut(world, name).succeeded.insert(content);
            if member.state != MemberState::Verified || member.is_late || is_new {
                continue;
            }
            let (history, rules) = (self.history(world, name), &world.policy.steps[member.step].rules);
            let healthy = history.healthy.get(&content).copied();
            ensure!(healthy.is_some(), Rule::Success, "{name} is verified, but never ran {content:?} healthy");
            let is_late = history.late_in.contains(&id);
            if !self.emergencies.contains(&id) && !self.promoted.contains(&(id, member.step)) && !is_late {
                ensure!(healthy >= Some(rules.min_ready), Rule::Success, "{name} was healthy for less than minReady");
                ensure!(healthy >= Some(rules.soak), Rule::Success, "{name} was healthy for less than the soak");
                let fails_check = world.git.faults(content).any(|fault| fault == Fault::Check);
                ensure!(rules.checks.is_empty() || !fails_check, Rule::Success, "{name} fails its check");
            }
            let [.., before, last] = history.releases.as_slice() else { continue };
            let is_own = last.by == Some((id, member.step))
                && before.content.differs_only_in_hook(content)
                && history.releases.iter().all(|it| !it.is_manual)
                && !self.needs_help
                && after.rollouts().all(|(_, it)| it.rollback_cause().is_none());
            let report = world.facts[name].report;
            let is_unsynced =
                is_own && report.is_applied && !report.has_synced && world.applications[name].released == Some(content);
            ensure!(
                !is_unsynced || member.has_unverified_hooks,
                Rule::Success,
                "the hook of {name} counts as verified"
            );
        }
        self.check_exceptions(world, after, id)
    }

    /// Checks that a successful rollout names every Application that reads its change and has not received it.
    fn check_exceptions(&self, world: &World, after: &Scope, id: RolloutId) -> Checked {
        let Some((commit, _)) = self.started.get(&id).copied().filter(|_| world.is_governed) else { return Ok(()) };
        let own = self.histories.values().flat_map(|history| {
            let pairs = history.releases.windows(2).filter(|pair| pair[1].by.is_some_and(|(by, _)| by == id));
            pairs.flat_map(|pair| pair[1].content.values().filter(|value| !pair[0].content.has(*value)))
        });
        for value in own {
            for (name, application) in world.applications.iter().filter(|(name, _)| after.member(id, name).is_none()) {
                // An earlier rollout names an Application that has long had no render, so its inputs are unknown.
                let is_unknown = self.history(world, name).unrendered_in.is_some_and(|first| first < id)
                    || world.dropped.ever.contains(name);
                let is_quarantined = after.track(name).is_some_and(|track| track.block.is_some());
                // The rollout that first had the value names an Application that has yet to catch up with it.
                let is_deferred =
                    after.rollouts().filter(|(older, it)| *older < id && it.has_succeeded()).any(|(older, _)| {
                        let member = after.member(older, name).filter(|it| it.state == MemberState::Deferred);
                        member.and_then(|it| it.version.as_deref()).is_some_and(|it| Content::of(it).has(value))
                    });
                let is_old = !self.is_newer_than(world, name, id) && !is_unknown && !is_quarantined && !is_deferred;
                let releases = &self.history(world, name).releases;
                let is_missed = world.git.content(commit, application.place).has(value)
                    && releases.first().is_some_and(|first| first.by.is_none() && !first.is_manual)
                    && !releases.iter().any(|it| it.content.has(value));
                ensure!(!(is_old && is_missed), Rule::Success, "R{} does not name {name}, which lacks {value}", id.0);
            }
        }
        Ok(())
    }

    /// Checks that agents may prune data only for a version whose rollout has succeeded.
    pub(crate) fn check_data(&mut self, world: &World, after: &Scope) -> Checked {
        for (name, track) in after.tracks().filter(|(name, _)| world.is_governed && world.facts.contains_key(*name)) {
            if world.policy.kind == ScopeKind::RollingSync {
                ensure!(
                    !track.guard.keeps_data && (track.block.is_none() || self.needs_help),
                    Rule::Data,
                    "RollingSync restricts {name}"
                );
                continue;
            }
            let released = world.applications[name].released;
            let is_current = track.running().map(|it| Content::of(&it.version)) == released;
            let Some(released) = released.filter(|_| !track.guard.keeps_data && is_current) else { continue };
            if self.history(world, name).succeeded.contains(&released) {
                continue;
            }
            // A cluster can join a rollout that has already succeeded.
            let has_joined = after.rollouts().filter(|(_, rollout)| rollout.has_succeeded()).any(|(id, _)| {
                after.member(id, name).is_some_and(|it| it.version.as_deref().map(Content::of) == Some(released))
            });
            let is_adopted =
                self.history(world, name).releases.len() == 1 && track.history.len() == 1 && track.last == RolloutId(0);
            ensure!(has_joined || is_adopted, Rule::Data, "{name} may prune data before {released:?} has succeeded");
            self.history_mut(world, name).succeeded.insert(released);
        }
        Ok(())
    }

    /// Checks that the hubs still have the bundles that the rules have compared.
    pub(crate) fn check_comparisons(world: &World, ledger: &Ledger) -> Checked {
        for comparison in world.compared.take().into_iter().filter(|it| !world.comparisons.contains_key(it)) {
            for digest in [comparison.failed, comparison.candidate].into_iter().chain(comparison.good) {
                let is_rendered =
                    world.facts.values().any(|it| matches!(&it.render, Render::Done(it) if it.bundle.digest == digest))
                        || world.joins.values().any(
                            |it| matches!(it, windlass_rollout::JoinRender::Done(it) if it.bundle.digest == digest),
                        );
                ensure!(
                    is_rendered || ledger.bundles().any(|it| it == digest),
                    Rule::Records,
                    "a compared bundle is gone"
                );
            }
        }
        Ok(())
    }

    /// Checks a scope in which the rules have nothing left to do.
    pub(crate) fn check_rest(&self, world: &World, scope: &Scope) -> Checked {
        let most = FINISHED_MAX + (WAITING_MAX + 2) * world.policy.steps.len() + 2 * world.applications.len();
        ensure!(scope.rollouts().count() <= most, Rule::Records, "the rollouts are not limited");
        ensure!(scope.requests().is_empty(), Rule::Effect, "a request is not evaluated");
        for (name, track) in scope.tracks() {
            ensure!(track.history.len() <= HISTORY_MAX, Rule::Records, "the history of {name} is not limited");
            let running = track.running().map(|entry| Content::of(&entry.version));
            ensure!(running == world.applications[name].released, Rule::Records, "the ledger is wrong about {name}");
        }
        for (id, rollout) in scope.rollouts().filter(|(_, it)| it.is_open() && self.paused_by.is_none()) {
            if let (Stage::Waiting, Wait::Busy(other)) = (&rollout.stage, &rollout.wait) {
                let is_related = scope.members(id).any(|(name, _)| scope.member(*other, name).is_some());
                let is_running =
                    scope.rollout(*other).is_some_and(|it| it.stage == Stage::Running || it.wait == Wait::LostClusters);
                ensure!(is_related && is_running, Rule::Independence, "R{} waits for R{}", id.0, other.0);
            }
            let draws = rollout.steps.get(rollout.step).is_some_and(|step| step.take.is_some());
            let misses_clusters =
                world.max_lost.is_some() && matches!(rollout.wait, Wait::Disconnected | Wait::Unhealthy);
            if rollout.stage != Stage::Running || !draws || misses_clusters || rollout.run.is_skipped {
                continue;
            }
            for (name, member) in scope.members(id).filter(|(name, _)| world.facts.contains_key(*name)) {
                let is_reachable = world.cluster(name).is_reachable();
                let is_due = member.state == MemberState::Waiting
                    || (member.state == MemberState::Updating && !world.facts[name].report.is_applied);
                // The hub cannot know whether an air-gapped site applied its release before a deny window.
                let awaits_report = member.state == MemberState::Updating
                    && world.cluster(name).site.is_some()
                    && world.cluster(name).away_since.is_none();
                // A canary that may have applied the change is not replaced before it counts as lost.
                let may_be_lost = world.max_lost.is_some()
                    && member.state == MemberState::Updating
                    && world.facts[name].link == windlass_rollout::Link::Disconnected;
                let is_canary = member.step == rollout.step && is_due && !awaits_report && !may_be_lost;
                ensure!(!is_canary || is_reachable, Rule::Canary, "R{} waits for the unreachable canary {name}", id.0);
                let is_candidate = member.state == MemberState::Waiting
                    && member.step > rollout.step
                    && member.selection.contains(&rollout.step)
                    && member.version.as_deref().map(Content::of) != world.applications[name].released;
                let is_starved = matches!(rollout.wait, Wait::Unverified(Unverified::TooFew { verified: 0, .. }))
                    && scope.members(id).all(|(_, it)| it.failure.is_none());
                ensure!(!(is_starved && is_candidate && is_reachable), Rule::Canary, "R{} does not draw {name}", id.0);
            }
        }
        Ok(())
    }
}
