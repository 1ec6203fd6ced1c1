//! Keeps resources with data while a rollback may need them, and for a short time afterwards.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_model::manifest::ResourceKey;

use super::rollback;
use crate::{
    resume::PruneHold,
    sync::{
        comparison::view::View,
        inputs::{Inputs, record::Record, schedule::Schedule},
    },
};

/// The delay before resources that were kept for a rollback are pruned, once a rollback is no longer possible. A new
/// bundle that needs them again may arrive slightly later.
const GRACE: Millis = Millis(30_000);

/// The grace period of the resources that were kept for a rollback.
#[derive(Debug, Default)]
pub(crate) struct RollbackGrace {
    /// The time after which resources that were kept for a possible rollback may be pruned.
    spared_until: Option<Millis>,
}

impl RollbackGrace {
    /// Returns whether a resource with data is kept, because the rollout can still be rolled back or the latest commit
    /// contains the resource.
    pub(crate) fn is_kept_for_rollback(&self, view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
        let target = rollback::digest(view.inputs.assignment.target.as_ref());
        let newest = target.and_then(|target| view.bundles.comparison(target));
        let is_of_newest = target != rollback::digest(view.inputs.assignment.released.as_ref())
            && view.may_contain_data(key)
            && newest.is_none_or(|newest| newest.desires(key));
        let has_grace = record.resources.get(key).has(PruneHold::Rollback) && !self.is_grace_over(view.inputs);
        is_of_newest || has_grace || (rollback::is_possible(view.inputs, record) && view.may_contain_data(key))
    }

    /// Returns whether the resources that were kept for a rollback or a freeze may now be pruned.
    pub(crate) fn is_grace_over(&self, inputs: &Inputs) -> bool {
        !inputs.rules.has_pending_prune && self.spared_until.is_some_and(|until| until <= inputs.polled_at)
    }

    /// Records the resources that are kept for a possible rollback, so that they are pruned later even without
    /// `selfHeal`.
    pub(crate) fn record_spared(&mut self, view: View<'_>, record: &mut Record, schedule: &mut Schedule, now: Millis) {
        if rollback::is_possible(view.inputs, record) {
            self.spared_until = None;
            let released = rollback::digest(view.inputs.assignment.released.as_ref())
                .filter(|_| view.inputs.prunes_automatically() && record.running.is_none());
            let Some(comparison) = released.and_then(|released| view.bundles.comparison(released)) else { return };
            let orphans = view.cache.orphans(comparison).map(|(key, _)| key);
            let data = orphans.filter(|key| view.may_contain_data(key));
            record.update(|point| point.resources.hold(PruneHold::Rollback, data));
        } else if record.resources.kept_for_rollback().next().is_some() {
            let until = *self.spared_until.get_or_insert_with(|| now.plus(GRACE));
            if now < until {
                schedule.wake(until);
            }
        }
    }

    /// Ends the protection of the resources that were kept for a rollback, and returns those that are `prunable`.
    pub(crate) fn take_spared(&mut self, record: &mut Record, prunable: &BTreeSet<ResourceKey>) -> Vec<ResourceKey> {
        self.spared_until = None;
        let mut spared = record.edit().resources.release(PruneHold::Rollback, |_| true);
        spared.retain(|key| prunable.contains(key));
        spared
    }
}
