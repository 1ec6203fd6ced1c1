//! Proposes the commands that start and advance gated Rollouts.

mod calendar;
mod comparisons;
mod repeats;

use std::collections::BTreeSet;

use windlass_hub_core::{
    command::Command,
    gating::PolicyIndex,
    state::{ObjectKey, Owner, State},
};
use windlass_model::{ids::NamespacedName, windows::Calendar};

pub use self::comparisons::{Comparison, comparisons};

/// Returns the next command that a running gated Rollout needs, if any.
pub(crate) fn proceed(state: &State, calendar: &dyn Calendar) -> Option<Command> {
    if !state.has_legacy_rollouts() {
        return None;
    }
    advance(state).or_else(|| calendar::next_schedule_command(state, calendar))
}

/// Returns a command that moves a gated Rollout on to its next members, if one has room for more.
fn advance(state: &State) -> Option<Command> {
    let mut open = state.gated().filter(|(_, gates, rollout)| gates.available_slots(rollout) > 0);
    let (name, gates, rollout) = open.next()?;
    let number = |place: usize| u32::try_from(place).ok();
    Some(Command::Advance { rollout: name.clone(), step: number(rollout.step)?, next: number(gates.next)? })
}

/// Returns a command that starts a Rollout for pending changes, if a policy allows one to start.
///
/// An owner is skipped while any of its Applications is in `unplanned`, meaning that its newest revision is not
/// rendered yet. Otherwise the first step could verify an older revision than later steps get. `name` supplies the name
/// and UID for the Rollout.
#[must_use]
pub fn begin(
    state: &State,
    unplanned: &BTreeSet<NamespacedName>,
    name: impl FnOnce(&ObjectKey) -> (NamespacedName, String),
) -> Option<Command> {
    if !state.has_legacy_rollouts() {
        return None;
    }
    let is_planned = |owner: &Owner| {
        unplanned.is_empty() || !state.members_of(owner).iter().any(|application| unplanned.contains(application))
    };
    let owners: BTreeSet<&Owner> = state.candidates().map(|(_, owner)| owner).collect();
    let governed = (!owners.is_empty()).then(|| PolicyIndex::of(state))?;
    let startable = owners.into_iter().map(|owner| (owner, state.startable(owner)));
    let (owner, startable) = startable.into_iter().find(|(owner, startable)| {
        let first = startable.applications.first();
        first.is_some_and(|first| governed.policy_for(state, first).is_ok())
            && is_planned(owner)
            && governed.added(state, &startable.applications).is_ok()
    })?;
    let (rollout, rollout_uid) = name(&owner.key);
    Some(Command::Begin { owner: owner.clone(), rollout, rollout_uid, taken: startable.digest(state) })
}
