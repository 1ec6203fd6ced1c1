//! Checks that a deletion passes the gates of its step and is never lost: invariant R.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::{Action, Cause, Event, EventKind, Fleet, MemberState, Outcome, RolloutId, Scope, Stage};

use super::{Checked, Oracle, Rule, ensure};
use crate::world::World;

/// The history of one deletion since Git last dropped the Application.
#[derive(Debug, Default)]
pub(super) struct RemovalHistory {
    /// The rollouts that showed the deletion in its step when a user approved that step.
    approved_in: BTreeSet<RolloutId>,
    /// The rollouts in which a user has waived the gates of the deletion.
    waived_in: BTreeSet<RolloutId>,
    /// The rollouts that did not take the deletion over from an older, open one.
    first_in: BTreeSet<RolloutId>,
    released_by: Option<RolloutId>,
}

pub(super) type Removals = BTreeMap<NamespacedName, RemovalHistory>;

impl Oracle {
    pub(crate) fn note_dropped(&mut self, name: &NamespacedName) {
        self.removals.insert(name.clone(), RemovalHistory::default());
        self.needs_help = true;
    }

    pub(super) fn check_removals(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        events: &[Event],
    ) -> Checked {
        for name in world.dropped.waiting.keys() {
            let home = world.policy.home(world.applications[name].place.environment);
            let history = self.removals.entry(name.clone()).or_default();
            let state = |scope: &Scope, id| scope.removal(id, name).map(|member| member.state);
            for event in events {
                let (id, is_shown) = (event.rollout, state(before, event.rollout) == Some(MemberState::Waiting));
                match &event.kind {
                    EventKind::Requested(Action::Decide(decision), _) if is_shown => match decision {
                        Decision::Approve if event.step == home => _ = history.approved_in.insert(id),
                        Decision::Promote if event.step == home => _ = history.waived_in.insert(id),
                        Decision::Emergency if history.first_in.contains(&id) => _ = history.waived_in.insert(id),
                        _ => {}
                    },
                    EventKind::Entered(Stage::Undoing(Cause::Revert(_))) => {}
                    EventKind::Entered(Stage::Undoing(_) | Stage::Ended(Outcome::Aborted(_))) => {
                        history.released_by.take_if(|by| *by == id);
                    }
                    _ => {}
                }
            }
            for (id, _) in after.rollouts() {
                let is_older_waiting = after.rollouts_removing(name).any(|older| older < id);
                if state(before, id).is_none() && state(after, id).is_some() && !is_older_waiting {
                    history.first_in.insert(id);
                }
                if state(after, id) != Some(MemberState::Updating) || state(before, id) == state(after, id) {
                    continue;
                }
                let (rules, is_waived) = (&world.policy.steps[home].rules, history.waived_in.contains(&id));
                let is_approved = !(rules.approval || rules.is_manual()) || history.approved_in.contains(&id);
                ensure!(is_approved || is_waived, Rule::Removal, "R{} releases {name} without an approval", id.0);
                let is_open = rules.window.is_none() || world.is_window_open;
                ensure!(is_open || is_waived, Rule::Removal, "R{} releases {name} outside its window", id.0);
                ensure!(self.paused_by.is_none(), Rule::Removal, "R{} releases {name} during a pause", id.0);
                history.released_by = Some(id);
            }
        }
        Ok(())
    }

    pub(crate) fn check_deletion(&self, world: &World, name: &NamespacedName) -> Checked {
        let is_released = self.removals.get(name).is_some_and(|history| history.released_by.is_some());
        let is_allowed = !world.gates_removals() || (is_released && self.paused_by.is_none());
        ensure!(is_allowed, Rule::Removal, "{name} is deleted without a release, or during a pause");
        Ok(())
    }

    /// Checks that the ledger shows exactly the deletions that Git asks for, and that each has a way forward.
    pub(crate) fn check_waiting_removals(&self, world: &World, scope: &Scope) -> Checked {
        let wanted = world.gated_removals();
        for (name, track) in scope.tracks() {
            ensure!(track.is_leaving() == wanted.contains_key(name), Rule::Removal, "the ledger is wrong about {name}");
            let has_rollout = scope.rollouts_removing(name).any(|id| scope.rollout(id).is_some_and(|it| it.is_open()));
            let Some(removal) = &track.extension.removal else {
                ensure!(!has_rollout, Rule::Removal, "a rollout still deletes {name}");
                continue;
            };
            let can_retry = removal.stopped_by.is_some_and(|id| scope.rollout(id).is_some());
            let may_wait =
                self.paused_by.is_some() || !world.is_consistent() || scope.header().gathering_since.is_some();
            let has_way = has_rollout || removal.release.is_some() || can_retry || may_wait;
            ensure!(has_way, Rule::Removal, "the deletion of {name} is lost");
        }
        Ok(())
    }
}
