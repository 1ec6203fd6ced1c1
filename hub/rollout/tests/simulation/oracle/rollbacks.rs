//! Checks rollbacks, which is invariant 5, and the effects of users' actions.

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::{Action, Cause, Event, EventKind, FailureReason, Member, MemberState, RolloutId, Scope, Stage};

use super::{Checked, Oracle, Release, Rule, Undone, ensure};
use crate::{git::Content, policy::ScopeKind, world::World};

impl Oracle {
    pub(super) fn check_rollback(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        events: &[Event],
        (name, good): (&NamespacedName, Content),
        is_commanded: bool,
    ) -> Checked {
        let history = self.history(world, name);
        let Some(failed) = history.releases.last().map(|it| it.content).filter(|it| *it != good) else { return Ok(()) };
        ensure!(
            world.policy.kind != ScopeKind::RollingSync || is_commanded,
            Rule::Rollback,
            "RollingSync rolls {name} back"
        );
        let has_passed_its_step = before.rollouts().any(|(id, rollout)| {
            let member = before.member(id, name).filter(|it| it.version.as_deref().map(Content::of) == Some(good));
            member.is_some_and(|member| member.step < rollout.step && rollout.rollback_cause().is_none())
        });
        ensure!(
            history.healthy.contains_key(&good) || has_passed_its_step,
            Rule::Rollback,
            "{name} returns to {good:?}, which has not passed its step"
        );
        ensure!(is_commanded || self.paused_by.is_none(), Rule::Order, "{name} is rolled back during a pause");
        let is_revert = events.iter().any(|it| matches!(it.kind, EventKind::Entered(Stage::Undoing(Cause::Revert(_)))))
            && after.track(name).and_then(|track| track.target.as_deref()).map(Content::of) != Some(failed);
        let is_failing = |(_, member): &(&NamespacedName, &std::sync::Arc<Member>)| member.failure.is_some();
        let has_shared_cause =
            after.rollouts().flat_map(|(id, _)| after.members(id)).filter(is_failing).any(|(other, member)| {
                let Some(theirs) = member.version.as_deref().map(Content::of) else { return false };
                let is_shared = |kind: usize| {
                    let slot = |name| world.applications.get(name).map(|it| it.place.slot(crate::git::KINDS[kind]));
                    let is_alike = slot(other).is_none_or(|theirs| Some(theirs) == slot(name));
                    is_alike && failed.0[kind] == theirs.0[kind] && failed.0[kind] != good.0[kind]
                };
                let is_rejected =
                    member.failure.as_ref().is_some_and(|it| it.reason == FailureReason::RolledBackByUser);
                let was_troubled =
                    is_rejected || self.histories.values().any(|history| history.troubled.contains(&theirs));
                // An input that changes no manifest is shared too, and the rules cannot tell that it is harmless.
                let has_comment = world.git.values.iter().any(|value| value.slot.0 == crate::git::Kind::Comment)
                    || world.git.permissions.len() > 1;
                was_troubled && !member.is_late && (has_comment || (0..failed.0.len()).any(is_shared))
            });
        let is_justified = is_commanded || is_revert || (history.troubled.contains(&failed) && has_failed(after, name));
        ensure!(is_justified || has_shared_cause, Rule::Rollback, "{name} is rolled back for an unrelated change");
        let commit = history.releases.iter().filter(|it| it.content == good).map(|it| it.commit).min().unwrap_or(0);
        let is_undoing =
            |scope: &Scope, id| scope.member(id, name).is_some_and(|it| it.state == MemberState::RollingBack);
        let undoing = after.rollouts().find(|(id, _)| is_undoing(after, *id) && !is_undoing(before, *id));
        if let Some((id, rollout)) = undoing.filter(|_| !is_revert) {
            let member = after.member(id, name).filter(|it| it.version.as_deref().map(Content::of) == Some(failed));
            let has_failed = member.is_some_and(|member| member.failure.is_some());
            let is_counted =
                member.and_then(|it| it.failure.as_ref()).is_some_and(|it| it.counted_in == Some(rollout.step));
            // `rollback-to` keeps the versions up to its rollout, but a failure in the same pass can undo them.
            let by = history.releases.last().and_then(|it| it.by).map(|(by, _)| by);
            let is_kept = events.iter().any(|it| {
                matches!(it.kind, EventKind::Requested(Action::RollBackTo, _)) && by.is_some_and(|by| by <= it.rollout)
            });
            let is_commanded = is_commanded && !is_kept && matches!(rollout.stage, Stage::Undoing(Cause::User(_)));
            let is_shared = is_counted && rollout.stage == Stage::Undoing(Cause::SharedFailure);
            let is_by_user = is_commanded && after.members(id).all(|(_, member)| member.failure.is_none());
            let is_last_healthy = self.previous(world, name) == Some(good);
            if member.is_some() && (is_counted || (has_failed && member.is_some_and(|it| it.is_late)) || is_commanded) {
                let (uid, place, head) =
                    (world.facts[name].uid.clone(), world.applications[name].place, world.git.head());
                // After a longer way back, only the failed version itself is known to be bad.
                let good = if is_last_healthy { good } else { failed };
                self.undone.push(Undone { rollout: id, uid, failed, good, place, head, is_shared, is_by_user });
            }
        }
        let release = Release { content: good, commit, by: None, is_manual: false, is_late: false };
        self.history_mut(world, name).releases.push(release);
        Ok(())
    }

    /// Checks that no Application keeps the fault for which a rollout is rolled back.
    pub(super) fn check_shared_rollback(&self, world: &World, after: &Scope, id: RolloutId) -> Checked {
        for undone in self.undone.iter().filter(|it| it.rollout == id && it.is_shared) {
            let is_faulty = |value: &usize| !undone.good.has(*value) && world.git.values[*value].fault.is_some();
            for value in undone.failed.values().filter(is_faulty) {
                for name in after.members(id).map(|(name, _)| name).filter(|it| world.facts.contains_key(*it)) {
                    let history = self.history(world, name);
                    let is_unfixed = |it: &Release| {
                        let place = world.applications[name].place;
                        let mut commits =
                            (0..=world.git.head()).filter(|at| world.git.content(*at, place) == it.content);
                        commits.all(|at| world.git.content(at, undone.place) == undone.failed)
                    };
                    let has_it = history.releases.last().is_some_and(|it| {
                        it.content.has(value)
                            && !it.is_manual
                            && (it.by.is_some_and(|(by, _)| by == id) || is_unfixed(it))
                    });
                    let can_return = !history.succeeded.iter().any(|it| it.has(value))
                        && history.releases.first().is_some_and(|it| it.by.is_none() && !it.is_manual);
                    // A rollout with a fix for the failed Application can release the same version again at once.
                    let is_taken = after.track(name).is_some_and(|track| track.reached > id)
                        && world.git.content(world.git.head(), undone.place) != undone.failed;
                    ensure!(
                        !(has_it && can_return) || is_taken,
                        Rule::Rollback,
                        "{name} keeps the failed shared value {value}"
                    );
                }
            }
        }
        Ok(())
    }

    /// Checks that an accepted action changes something besides the record of the action.
    pub(super) fn check_effect(
        world: &World,
        (before, after): (&Scope, &Scope),
        id: RolloutId,
        action: Action,
        deploys: &[(NamespacedName, Content)],
    ) -> Checked {
        let is_changed = |(id, old): (RolloutId, &std::sync::Arc<windlass_rollout::Rollout>)| {
            after.rollout(id).is_none_or(|new| {
                let new = windlass_rollout::Rollout { decisions: old.decisions.clone(), ..(**new).clone() };
                new != **old || !before.members(id).eq(after.members(id))
            })
        };
        let stop = |scope: &Scope, name| scope.track(name).and_then(|it| it.extension.removal.as_ref()?.stopped_by);
        let frees_removal = before.removals(id).any(|(name, _)| stop(before, name) != stop(after, name));
        let has_effect = !deploys.is_empty() || frees_removal || before.rollouts().any(is_changed);
        // An emergency removes gates, of which there may be none left.
        ensure!(
            has_effect || action == Action::Decide(Decision::Emergency),
            Rule::Effect,
            "{} of R{} has no effect",
            action.as_str(),
            id.0
        );
        let is_stopped = after.rollout(id).is_none_or(|rollout| !rollout.is_open());
        let must_stop =
            matches!(action, Action::Decide(Decision::Abort | Decision::Rollback) | Action::RollBackStep(_));
        ensure!(is_stopped || !must_stop, Rule::Effect, "R{} continues after {}", id.0, action.as_str());
        let continues =
            after.rollouts().any(|(later, it)| later > id && it.is_open() && before.rollout(later).is_some());
        ensure!(
            action != Action::RollBackTo || !continues || !world.is_governed,
            Rule::Effect,
            "a later rollout continues"
        );
        Ok(())
    }
}

fn has_failed(scope: &Scope, name: &NamespacedName) -> bool {
    scope.rollouts().any(|(id, _)| scope.member(id, name).is_some_and(|member| member.failure.is_some()))
}
