//! Evaluates the rollout rules for manifests that have not been committed, for `windlass plan`.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use windlass_hub_core::state::State;
use windlass_model::{ids::NamespacedName, resource::Kind, windows::Calendar};
use windlass_rollout::{
    AwaitedStep, Comparison, Fleet as _, JoinRender, KeptFields, Link, Order, PeerState, Precedence, RolloutId, Scope,
    ScopeId, decide,
};

use super::Controller;
use crate::{
    planner::Renders,
    projects::windows,
    rollouts::{
        fleet::{HubFleet, Surroundings},
        orders::{Orders, ScopeMembers},
    },
};

/// The maximum number of evaluations. One can request comparisons, and another the renders of new Applications.
const EVALUATIONS_MAX: usize = 4;

/// The state of some scopes once a change is committed.
#[derive(Debug, Default)]
pub(crate) struct Preview {
    pub(crate) scopes: BTreeMap<ScopeId, Scope>,
    /// The comparisons that the controller had no result for. They are assumed to find no repetition.
    pub(crate) comparisons: BTreeSet<Comparison>,
    /// The Applications that are paused or unreachable.
    pub(crate) unavailable: BTreeSet<NamespacedName>,
    /// For the steps of new rollouts, the step of another scope that they wait for.
    pub(crate) awaited: BTreeMap<(ScopeId, RolloutId, usize), AwaitedStep>,
}

impl Controller {
    /// Returns the scopes `open` as they would be once `renders` are committed. Applications without a result in
    /// `renders` keep their current target.
    pub(crate) fn preview(
        &mut self,
        state: &State,
        renders: &Renders,
        calendar: &dyn Calendar,
        mut open: Vec<&ScopeId>,
    ) -> Preview {
        let mut preview = Preview::default();
        if open.is_empty() {
            return preview;
        }
        self.applications.update(state);
        for _ in 0..EVALUATIONS_MAX {
            let mut joins = Vec::new();
            self.assuming((state, renders, calendar), &BTreeMap::new(), |hub, members| {
                open.retain(|id| {
                    let scope = state.ledger().scope(id).cloned().unwrap_or_default();
                    let members = members.get(*id).map(Vec::as_slice).unwrap_or_default();
                    let fleet = HubFleet::new(hub, id, members).assume_committed();
                    let decided = decide(&scope, &fleet);
                    let is_open = !decided.comparisons.is_empty() || !decided.joins.is_empty();
                    preview.comparisons.extend(decided.comparisons);
                    joins.extend(decided.joins);
                    if !is_open {
                        let away =
                            fleet.applications().iter().filter(|(_, it)| it.is_deferred() || it.link == Link::Lost);
                        preview.unavailable.extend(away.map(|(name, _)| name.clone()));
                        preview.scopes.insert((*id).clone(), decided.transition.map_or(scope, |it| it.scope));
                    }
                    is_open
                });
            });
            if open.is_empty() {
                break;
            }
            self.memory.repetitions.extend(preview.comparisons.iter().map(|it| (*it, KeptFields::default())));
            for join in joins {
                let uid = self.applications.entries.get(&join.application).map(|entry| entry.object.uid.clone());
                self.memory.joins.insert((uid.unwrap_or_default(), join.rollout), JoinRender::Absent);
            }
        }
        self.assuming((state, renders, calendar), &preview.scopes, |hub, _| {
            for (id, scope) in &preview.scopes {
                let newest = state.ledger().scope(id).map(|scope| scope.header().newest).unwrap_or_default();
                let new = scope.rollouts().filter(|(number, _)| *number > newest);
                for (number, step) in new.flat_map(|(number, it)| (0..it.steps.len()).map(move |step| (number, step))) {
                    if let Precedence::Awaits(awaited) =
                        Order::precedence(scope, (number, step), &|name| hub.orders.get(hub, name))
                        && awaited.state > PeerState::Rendering
                    {
                        preview.awaited.insert((id.clone(), number, step), awaited);
                    }
                }
            }
        });
        preview
    }

    /// Calls `evaluate` with the surroundings in which `previewed` have replaced the stored scopes of other sets.
    pub(super) fn assuming(
        &self,
        (state, renders, calendar): (&State, &Renders, &dyn Calendar),
        previewed: &BTreeMap<ScopeId, Scope>,
        evaluate: impl FnOnce(Surroundings<'_>, &ScopeMembers<'_>),
    ) {
        let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
        let (policies, memory, members) = (&self.applications.policies, &self.memory, self.scopes(state));
        let (orders, deadlocked, new_uid) =
            (&Orders::of(state, policies, &members).assume(previewed), &OnceCell::new(), &String::new);
        let hub = Surroundings { state, renders, policies, calendar, memory, new_uid, has_windows, deadlocked, orders };
        evaluate(hub, &members);
    }
}
