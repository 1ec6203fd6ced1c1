//! Decides whether anything in the replicated state waits for time to pass.

use windlass_hub_core::state::State;
use windlass_model::resource::Kind;
use windlass_rollout::Scope;

use crate::projects::windows;

/// Returns whether a soak, deadline, window, freeze, undelete period or retry may be pending.
///
/// If not, the clock and the rollout controller run less often. They never stop, so an omission here causes a delay of
/// seconds, and no stall.
#[must_use]
pub fn awaits_time(state: &State) -> bool {
    let is_active = |scope: &Scope| !scope.requests().is_empty() || scope.rollouts().any(|(_, it)| !it.is_finished());
    state.ledger().scopes().any(|(_, scope)| is_active(scope))
        || state.freezes().next().is_some()
        || state.holds().next().is_some()
        || state.deletions().next().is_some()
        || state.has_undelete_periods()
        || state.notifications().pending() > 0
        || state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project))
}
