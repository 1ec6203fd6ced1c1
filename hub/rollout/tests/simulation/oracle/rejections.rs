//! Checks which versions may go backwards without gates, and that what a user has rolled back stays out.

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::{Action, Cause, Event, EventKind, Outcome, RolloutId, Scope, Stage};

use super::{Checked, Oracle, Rule, ensure};
use crate::{git::Content, policy::ScopeKind, world::World};

/// A change that a user has taken from an Application.
#[derive(Clone, Debug)]
pub(super) struct Rejected {
    uid: String,
    good: Content,
    bad: Content,
    /// The newest rollout that may still deploy the change, because it is not later than the rolled-back one.
    after: RolloutId,
    /// The position among all rollbacks by users, from 1.
    number: usize,
}

impl Oracle {
    /// Records a manual sync. A return to the Application's last completed version rejects the one that it replaces.
    pub(super) fn note_manual_rejection(&mut self, world: &World, name: &NamespacedName, content: Content) {
        self.rejections += 1;
        let (uid, history, number) = (world.facts[name].uid.clone(), self.history(world, name), self.rejections);
        let is_rollback = world.target(name).is_some_and(|target| !target.has_manifests_of(content));
        let rejected = match history.releases.as_slice() {
            [.., good, bad] if is_rollback && good.content == content && history.succeeded.contains(&content) => {
                let is_gated = !good.is_manual && bad.by.is_some() && world.policy.kind != ScopeKind::RollingSync;
                is_gated.then(|| Rejected {
                    uid: uid.clone(),
                    good: content,
                    bad: bad.content,
                    after: self.newest,
                    number,
                })
            }
            _ => None,
        };
        self.rejected.retain(|known| known.uid != uid);
        self.rejected.extend(rejected);
    }

    pub(super) fn check_rejections(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        events: &[Event],
        deploys: &[(NamespacedName, Content)],
    ) -> Checked {
        let is_retry = |it: &Event| matches!(it.kind, EventKind::Requested(Action::Decide(Decision::Retry), _));
        if !world.is_governed || events.iter().any(is_retry) {
            self.rejected.clear();
        }
        for (name, content) in deploys {
            let (uid, track) = (&world.facts[name].uid, after.track(name));
            let Some((track, last)) = track.zip(self.history(world, name).releases.last().copied()) else { continue };
            if last.content == *content {
                continue;
            }
            if track.is_rolled_back {
                self.check_way_back(world, (before, after), events, (name, *content))?;
                continue;
            }
            let step = after.member(track.reached, name).map_or(0, |member| member.step);
            let consent = self.consented.get(&(track.reached, step)).copied().unwrap_or_default();
            for Rejected { good, bad, number, .. } in
                self.rejected.iter().filter(|it| it.uid == *uid && track.reached > it.after)
            {
                let is_kept = |kind: usize| good.0[kind] != bad.0[kind] && content.0[kind] == bad.0[kind];
                let is_approved = consent >= *number && content != bad;
                ensure!(
                    is_approved || !(0..bad.0.len()).any(is_kept),
                    Rule::Quarantine,
                    "{name} gets a part of {bad:?} again"
                );
            }
            self.rejected.retain(|known| known.uid != *uid);
        }
        // A rejection ends when a rollout completes a replacement, or when no commit needs it and its record expires.
        let has_expired = before.rollouts().any(|(id, _)| after.rollout(id).is_none());
        let succeeded = || events.iter().filter(|it| it.kind == EventKind::Entered(Stage::Ended(Outcome::Succeeded)));
        for (name, facts) in world.facts.iter().filter(|_| !self.rejected.is_empty()).collect::<Vec<_>>() {
            let is_replaced = succeeded().any(|event| after.member(event.rollout, name).is_some());
            let is_unneeded =
                has_expired && !facts.is_excluded() && after.track(name).is_none_or(|it| it.block.is_none());
            self.rejected.retain(|known| known.uid != facts.uid || !(is_replaced || is_unneeded));
        }
        Ok(())
    }

    /// Checks the extent of one rollback, and records it if a user has requested it.
    fn check_way_back(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        events: &[Event],
        (name, good): (&NamespacedName, Content),
    ) -> Checked {
        let history = self.history(world, name);
        let undone: Vec<_> = history.releases.iter().rev().take_while(|it| it.content != good).copied().collect();
        let Some(last) = undone.first() else { return Ok(()) };
        let commands = events.iter().filter_map(|event| match event.kind {
            EventKind::Requested(Action::RollBackStep(step), _) => Some((event.rollout, Some(step))),
            EventKind::Requested(Action::RollBackTo | Action::Decide(Decision::Rollback), _) => {
                Some((event.rollout, None))
            }
            _ => None,
        });
        let commands: Vec<(RolloutId, Option<usize>)> = commands.collect();
        let is_manual_sync = after.track(name).is_some_and(|track| track.user_rollback().is_some());
        ensure!(
            !is_manual_sync || !commands.is_empty(),
            Rule::Order,
            "an automatic rollback of {name} ignores windows"
        );
        let has_failure = after.rollouts().any(|(id, _)| after.members(id).any(|(_, it)| it.failure.is_some()));
        let is_revert = events.iter().any(|it| matches!(it.kind, EventKind::Entered(Stage::Undoing(Cause::Revert(_)))));
        match commands.as_slice() {
            [] if is_revert && !has_failure => {
                let has_succeeded = |id| before.rollout(id).is_some_and(|rollout| rollout.has_succeeded());
                let completed = undone.iter().find(|it| {
                    let is_verified = |(id, _)| {
                        let member = before.member(id, name).filter(|_| has_succeeded(id));
                        member.is_some_and(|it| it.state == windlass_rollout::MemberState::Verified && !it.is_late)
                    };
                    it.by.is_some_and(is_verified)
                });
                ensure!(completed.is_none(), Rule::Order, "a revert takes the completed {completed:?} from {name}");
            }
            [(id, step)] if !has_failure && !is_revert => {
                ensure!(is_manual_sync, Rule::Effect, "a user's rollback of {name} does not count as a manual sync");
                let own = after.member(*id, name).map(|member| member.step);
                ensure!(own >= *step, Rule::Rollback, "{name} is rolled back with the later step {step:?}");
                if let Some((by, _)) = last.by.filter(|(by, _)| by == id) {
                    self.rejections += 1;
                    self.rejected.push(Rejected {
                        number: self.rejections,
                        uid: world.facts[name].uid.clone(),
                        good,
                        bad: last.content,
                        after: by,
                    });
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Content {
    fn has_manifests_of(self, other: Self) -> bool {
        self.0[..crate::git::OBJECTS] == other.0[..crate::git::OBJECTS]
    }
}
