//! Finds rollouts that wait for each other. The dependencies of one cluster have no cycle, but steps can create one: a
//! step waits for a dependant, whose dependency is in a later step of a rollout that cannot get there.

use std::collections::BTreeMap;

use windlass_ledger::{MemberState, RolloutId, ScopeId, Stage, Wait};
use windlass_model::ids::NamespacedName;

use super::{Dependant, graph::find_cycle};
use crate::state::State;

type RolloutKey<'a> = (&'a ScopeId, RolloutId);

/// Returns each dependant that can never start, with the dependency that it waits for.
pub fn deadlocked(state: &State) -> BTreeMap<&NamespacedName, &NamespacedName> {
    let (mut rollouts, mut waits) = (BTreeMap::new(), Vec::new());
    for name in state.dependencies.values().flat_map(|records| records.keys()) {
        let Some((own, dependant)) = updating_in(state, name).zip(Dependant::of(state, name)) else { continue };
        for dependency in dependant.requires().iter().filter(|it| dependant.awaits_release_of(it)) {
            let Some(other) = waiting_in(state, dependency, own) else { continue };
            let [from, to] = [own, other].map(|rollout| {
                let next = rollouts.len();
                *rollouts.entry(rollout).or_insert(next)
            });
            waits.push((from, to, name, dependency));
        }
    }
    let mut edges = vec![Vec::new(); rollouts.len()];
    for (from, to, ..) in &waits {
        edges.get_mut(*from).into_iter().filter(|known| !known.contains(to)).for_each(|known| known.push(*to));
    }
    let next_in_cycle: Vec<Option<usize>> =
        (0..edges.len()).map(|it| find_cycle(&edges, it)?.get(1).copied()).collect();
    waits.retain(|(from, to, ..)| next_in_cycle.get(*from) == Some(&Some(*to)));
    waits.into_iter().map(|(_, _, name, dependency)| (name, dependency)).collect()
}

/// Returns the rollout whose step waits for an Application.
fn updating_in<'a>(state: &'a State, name: &NamespacedName) -> Option<RolloutKey<'a>> {
    let (id, scope, track) = state.ledger().track(name)?;
    let member = scope.member(track.reached, name)?;
    let is_updating = member.state == MemberState::Updating && !member.is_late;
    (is_updating && scope.rollout(track.reached)?.is_open()).then_some((id, track.reached))
}

/// Returns the rollout that must pass its current step before it updates an Application, if no other rollout can.
fn waiting_in<'a>(state: &'a State, name: &NamespacedName, own: RolloutKey<'a>) -> Option<RolloutKey<'a>> {
    let (id, scope, _) = state.ledger().track(name)?;
    let mut open = scope.rollouts().filter(|(_, rollout)| rollout.is_open()).filter_map(|(number, rollout)| {
        let member = scope.member(number, name).filter(|member| member.state == MemberState::Waiting)?;
        Some(match rollout.wait {
            // Within one scope, the rollout rules let the dependency's rollout pass.
            Wait::Busy(earlier) if rollout.stage == Stage::Waiting && (id, earlier) != own => ((id, earlier), true),
            _ => ((id, number), member.step > rollout.step),
        })
    });
    // An older rollout is further ahead, unless the dependency shares the dependant's rollout.
    let (oldest, is_later) = open.next()?;
    let (rollout, is_later) = open.find(|(rollout, _)| *rollout == own).unwrap_or((oldest, is_later));
    is_later.then_some(rollout)
}
