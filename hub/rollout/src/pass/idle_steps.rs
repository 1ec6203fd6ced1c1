//! Records the steps of a policy that pass without testing a change, so that the status can give the reason.

use std::collections::BTreeSet;

use windlass_model::ids::NamespacedName;

use super::Pass;
use crate::{IdleReason, IdleStep, Order, RolloutId, Step};

impl Pass<'_> {
    /// Records the policy steps that select no member of a new rollout.
    pub(super) fn note_idle_steps(&mut self, id: RolloutId) {
        let Some(rollout) = self.rollout(id) else { return };
        let busy = origins(&rollout.steps, self.scope.members(id).map(|(_, member)| &member.selection));
        let mut idle: Vec<&Step> = rollout.steps.iter().filter(|step| !busy.contains(&step.origin)).collect();
        idle.dedup_by_key(|step| step.origin);
        if idle.is_empty() {
            return;
        }
        let governed = self.fleet.applications().iter().filter(|(_, facts)| facts.is_governed);
        let names: Vec<NamespacedName> = governed.map(|(name, _)| name.clone()).collect();
        let Some(plan) = self.fleet.plan(&names) else { return };
        let filled = origins(&plan.steps, plan.selections.iter());
        let elsewhere = names.iter().find_map(|name| self.fleet.order(name)).map(Order::origins).unwrap_or_default();
        let describe = |step: &Step| {
            let reason = match (filled.contains(&step.origin), elsewhere.contains(&step.origin)) {
                (true, _) => IdleReason::Unaffected,
                (false, true) => IdleReason::Elsewhere,
                (false, false) => IdleReason::Empty,
            };
            IdleStep { name: step.name.clone(), reason }
        };
        // A policy ends with an implicit step for the remaining Applications, which is usually empty.
        let is_implicit = |step: &Step| plan.steps.last().is_some_and(|last| last.origin == step.origin);
        let is_named = |step: &&Step| filled.contains(&step.origin) || !is_implicit(step);
        let idle = idle.into_iter().filter(is_named).map(describe).collect();
        self.edit_rollout(id, |rollout| rollout.extension.idle_steps = idle);
    }
}

/// Returns the policy steps that at least one of the selections contains.
fn origins<'a>(steps: &[Step], selections: impl Iterator<Item = &'a Vec<usize>>) -> BTreeSet<usize> {
    selections.flatten().filter_map(|step| steps.get(*step)).map(|step| step.origin).collect()
}
