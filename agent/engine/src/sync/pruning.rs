//! Decides which resources an automatic sync may prune. Resources with data are kept while a rollout can still be rolled
//! back, and pruning many resources at once needs an approval.

use std::{collections::BTreeSet, mem};

use windlass_formats::time::Millis;
use windlass_model::manifest::ResourceKey;
use windlass_protocol::message::BundleRef;

use super::{
    compare::Comparison, hub_restore, inputs::Inputs, lost_takeovers, record::Record, rollback, schedule::Schedule,
    view::View,
};
use crate::{
    neighbours::DATA_MOVE_GRACE,
    options::SyncOptions,
    prune::{self, DeletionPermission},
    tracking,
};

/// The delay before resources that were kept for a rollback are pruned, once a rollback is no longer possible. A new
/// bundle that needs them again may arrive slightly later.
const GRACE: Millis = Millis(30_000);

/// The safeguards against automatic pruning.
#[derive(Debug, Default)]
pub(super) struct PruneGuard {
    /// The time after which resources that were kept for a possible rollback may be pruned.
    spared_until: Option<Millis>,
    /// Whether the rules had a pending prune at the last poll.
    had_pending_prune: bool,
    moves_known_at: Option<Millis>,
}

impl PruneGuard {
    /// Records when the hub ends a pending prune. Call this at every poll.
    pub(super) fn note_rules(&mut self, inputs: &Inputs, now: Millis) {
        let is_pending = inputs.rules.has_pending_prune;
        if mem::replace(&mut self.had_pending_prune, is_pending) && !is_pending {
            self.moves_known_at = Some(now.plus(DATA_MOVE_GRACE));
        }
    }

    /// Returns the time from which data may be pruned after the last pending prune. The manifests of the other
    /// Application can arrive shortly after the rules.
    pub(super) const fn moves_known_at(&self) -> Option<Millis> {
        self.moves_known_at
    }

    /// Returns the resources that an automatic sync would prune.
    pub(super) fn prunable(
        &self,
        view: View<'_>,
        record: &Record,
        comparison: &Comparison,
        bundle: &BundleRef,
    ) -> BTreeSet<ResourceKey> {
        if !comparison.placed.complete {
            return BTreeSet::new();
        }
        let options = SyncOptions::new(&view.inputs.assignment.policy.sync_options);
        if unapproved_prune(view, comparison, bundle).is_some() {
            return BTreeSet::new();
        }
        let allowed = view.cache.orphans(comparison).filter(|(key, live)| {
            // Resources with `Prune=confirm` are included, because the operation waits for the confirmation.
            prune::prune_permission(&live.object, &options) != DeletionPermission::Kept
                && !tracking::is_terminating(&live.object)
                && !self.is_protected_from_pruning(view, record, key)
                && !hub_restore::is_kept(view.cache, record, key)
                && !lost_takeovers::is_kept(record, key)
                && record.postponed_prunes.binary_search_by(|prune| prune.key.cmp(key)).is_err()
        });
        allowed.map(|(key, _)| key.clone()).collect()
    }

    /// Returns whether a resource with data is protected from automatic pruning, because the rollout can still be
    /// rolled back or the latest commit contains the resource.
    pub(super) fn is_protected_from_pruning(&self, view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
        let target = rollback::digest(view.inputs.assignment.target.as_ref());
        let newest = target.and_then(|target| view.bundles.comparison(target));
        let is_of_newest = target != rollback::digest(view.inputs.assignment.released.as_ref())
            && view.cache.may_contain_data(key)
            && newest.is_none_or(|newest| newest.desires(key));
        let has_grace = record.spared.contains(key) && !self.is_grace_over(view.inputs);
        is_of_newest || has_grace || (rollback::is_possible(view.inputs, record) && view.cache.may_contain_data(key))
    }

    /// Returns whether the resources that were kept for a rollback or a move may now be pruned.
    pub(super) fn is_grace_over(&self, inputs: &Inputs) -> bool {
        !inputs.rules.has_pending_prune && self.spared_until.is_some_and(|until| until <= inputs.polled_at)
    }

    /// Records the resources that are kept for a possible rollback, so that they are pruned later even without
    /// `selfHeal`.
    pub(super) fn record_spared(&mut self, view: View<'_>, record: &mut Record, schedule: &mut Schedule, now: Millis) {
        if rollback::is_possible(view.inputs, record) {
            self.spared_until = None;
            let prunes = view.inputs.assignment.policy.automated.is_some_and(|automated| automated.prune);
            let released = rollback::digest(view.inputs.assignment.released.as_ref())
                .filter(|_| prunes && record.running.is_none());
            let Some(comparison) = released.and_then(|released| view.bundles.comparison(released)) else { return };
            let orphans = view.cache.orphans(comparison).map(|(key, _)| key);
            let new: Vec<ResourceKey> = orphans
                .filter(|key| view.cache.may_contain_data(key) && !record.spared.contains(*key))
                .cloned()
                .collect();
            if !new.is_empty() {
                record.edit().spared.extend(new);
            }
        } else if !record.spared.is_empty() {
            let until = *self.spared_until.get_or_insert_with(|| now.plus(GRACE));
            if now < until {
                schedule.wake(until);
            }
        }
    }

    /// Ends the protection of the resources that were kept for a rollback, and returns those that are `prunable`.
    pub(super) fn take_spared(&mut self, record: &mut Record, prunable: &BTreeSet<ResourceKey>) -> Vec<ResourceKey> {
        self.spared_until = None;
        mem::take(&mut record.edit().spared).intersection(prunable).cloned().collect()
    }
}

/// Returns the number of resources to prune and the number of managed resources, if the prune requires an approval
/// that is missing.
pub(super) fn unapproved_prune(view: View<'_>, comparison: &Comparison, bundle: &BundleRef) -> Option<(usize, usize)> {
    let orphans = view.cache.orphans(comparison).count();
    let managed = view.cache.ours().count();
    let over = prune::is_over_budget(&view.inputs.environment.settings, orphans, managed);
    (over && !view.inputs.is_prune_approved(bundle)).then_some((orphans, managed))
}
