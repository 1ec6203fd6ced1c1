//! Checks that a change is blamed only where an agent has attempted it, and not for an earlier failure.

use windlass_model::ids::NamespacedName;
use windlass_rollout::{FailureReason, MemberState, RolloutId, Scope};

use super::{Checked, Oracle, Rule, ensure};
use crate::{
    git::{Content, Fault, Kind},
    world::{Mode, World},
};

impl Oracle {
    pub(super) fn check_blame(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        deploys: &[(NamespacedName, Content)],
    ) -> Checked {
        for (id, rollout) in after.rollouts() {
            for (name, member) in after.members(id).filter(|(name, _)| world.facts.contains_key(*name)) {
                let is_new = before.member(id, name).is_some_and(|old| old.failure.is_none());
                let failure =
                    member.failure.as_ref().filter(|it| is_new && it.reason != FailureReason::RolledBackByUser);
                let Some((failure, content)) = failure.zip(member.version.as_deref().map(Content::of)) else {
                    continue;
                };
                let mode = world.cluster(name).mode;
                ensure!(
                    matches!(mode, Mode::Managed | Mode::Stuck),
                    Rule::Blame,
                    "{name} fails although it is {mode:?}"
                );
                let is_attempted = world.applications[name].live.is_some_and(|(live, _)| live == content)
                    || world.facts[name].report.has_sync_failed
                    || world.cluster(name).site.is_some();
                ensure!(is_attempted, Rule::Blame, "{name} fails on {content:?}, which its agent has not attempted");
                let is_blamed = failure.counted_in.is_some() && !rollout.is_plain() && after.pause().is_none();
                let is_innocent = self.keeps_own_failure(world, after, (id, name), content);
                ensure!(
                    !(is_blamed && is_innocent),
                    Rule::Blame,
                    "R{} is blamed for the earlier failure of {name}",
                    id.0
                );
                let is_left = member.state == MemberState::Failed && deploys.iter().all(|(other, _)| other != name);
                self.history_mut(world, name).left_failing = is_left.then_some((content, id));
            }
        }
        Ok(())
    }

    /// Returns whether an Application has only ever failed on its own file, and a rollout brings it a shared change that
    /// leaves that file as it was.
    fn keeps_own_failure(
        &self,
        world: &World,
        after: &Scope,
        (id, name): (RolloutId, &NamespacedName),
        content: Content,
    ) -> bool {
        let history = self.history(world, name);
        let Some((failed, by)) = history.left_failing else { return false };
        let is_next = matches!(history.releases.as_slice(), [.., old, new]
            if old.content == failed && old.by.is_some_and(|it| it.0 == by) && new.by.is_some_and(|it| it.0 == id));
        let value = |index: usize| world.git.values[index];
        let is_own = |index: &usize| value(*index).slot.0 == Kind::Private;
        let is_everywhere = |index: usize| {
            let mut readers =
                world.applications.iter().filter(|(_, it)| it.place.slot(value(index).slot.0) == value(index).slot);
            readers
                .all(|(other, _)| other == name || self.history(world, other).succeeded.iter().any(|it| it.has(index)))
        };
        let kept = || failed.values().filter(|index| content.has(*index));
        let is_shared = |index: usize| {
            let mut others = after.members(id).filter(|(other, _)| *other != name && world.facts.contains_key(*other));
            others.any(|(other, it)| {
                it.version.as_deref().is_some_and(|it| Content::of(it).has(index))
                    && !self.history(world, other).succeeded.iter().any(|it| it.has(index))
            })
        };
        // The rules also suspect the inputs of a new Application that no other one has completed.
        let is_only_new =
            world.applications.keys().all(|it| it == name || !self.history(world, it).succeeded.is_empty());
        is_next
            && is_only_new
            && !self.needs_help
            && history.healthy.is_empty()
            && world.git.values.iter().all(|it| it.slot.0 != Kind::Comment)
            && kept().any(|index| is_own(&index) && value(index).fault == Some(Fault::Degraded))
            && kept().all(|index| is_own(&index) || is_everywhere(index))
            && content.values().any(|index| !failed.has(index) && is_shared(index))
    }
}
