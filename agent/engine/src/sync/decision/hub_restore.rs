//! Keeps resources with data after a hub is restored from a backup, whose manifests and policies can be older than the
//! cluster.
//!
//! Invariant: a protected resource is pruned automatically only after the restored hub has released a bundle that
//! contains it. Digests have no order, so that bundle is the only evidence that a later absence is a removal.
//!
//! A hold protects the resources that the agent's release lacks, because a review of the manifests cannot show their
//! deletion. A hub of an earlier Windlass version has no holds, so a new epoch protects all resources with data.
//!
//! An agent without a checkpoint may have no history to show to a reverted hub, so it protects the resources that the
//! hub has never heard of. It cannot tell a lost checkpoint from a new Application, so every record starts that way.

use windlass_model::{data_kinds::may_own_data, ids::Epoch, manifest::ResourceKey};
use windlass_protocol::rules::LastReportedStatus;

use crate::{
    resume::PruneHold,
    sync::{
        comparison::view::View,
        inputs::{live_cache::LiveCache, record::Record},
    },
};

/// Records the epoch of the current assignment. If it has changed, the resources that may contain data are protected.
pub(crate) fn note_epoch(cache: &LiveCache, record: &mut Record, epoch: Epoch) {
    if epoch == Epoch::ZERO || record.epoch == Some(epoch) {
        return;
    }
    record.save_if(!cache.inventory().is_empty());
    let record = record.edit_lazily();
    if record.epoch.replace(epoch).is_some() {
        record.resources.hold(PruneHold::Restore, cache.inventory_keys().filter(|key| may_own_data(key)));
    }
}

/// Records the resources with data that the manifests had before the agent lost its checkpoint. The extraneous ones stay
/// protected, because the lost record may have protected them.
pub(crate) fn recall_kept(record: &mut Record, last: &LastReportedStatus) {
    let records = &mut record.edit().resources;
    records.tracks_hub = true;
    for key in last.resources.desired.iter().filter(|key| may_own_data(key)) {
        records.update(key, |it| it.is_known_to_hub = true);
    }
}

/// Protects the resources with data that the released bundle lacks during a hold, and ends the protection of those that
/// it contains or that the Application no longer has.
pub(crate) fn update(view: View<'_>, record: &mut Record) {
    let released = view.inputs.assignment.released.as_ref().and_then(|bundle| view.bundles.comparison(bundle.digest));
    let is_released = |key: &ResourceKey| released.is_some_and(|released| released.has(key));
    let inventory = view.cache.inventory();
    record.update(|point| {
        let records = &mut point.resources;
        let Some(released) = released.filter(|_| records.tracks_hub) else { return false };
        let desired = || released.with_data.iter().map(|key| &**key);
        if records.keys(|it| it.is_known_to_hub).eq(desired()) {
            return false;
        }
        let mut is_changed = records.update_all(|key, it| {
            let is_gone = it.is_known_to_hub && !inventory.contains_key(key) && !released.has(key);
            it.is_known_to_hub &= !is_gone;
            is_gone
        });
        for key in desired() {
            if !records.get(key).is_known_to_hub {
                records.update(key, |it| it.is_known_to_hub = true);
                is_changed = true;
            }
        }
        is_changed
    });
    record.update(|point| {
        let ended = point.resources.release(PruneHold::Restore, |key| !inventory.contains_key(key) || is_released(key));
        let lacking = view.cache.inventory_keys().filter(|key| may_own_data(key) && !is_released(key));
        let has_new = view.inputs.rules.is_held && point.resources.hold(PruneHold::Restore, lacking);
        has_new || !ended.is_empty()
    });
}

/// Returns whether a resource is protected from automatic pruning because of a restore.
pub(crate) fn is_kept(view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
    let stored = record.resources.get(key);
    let is_unknown = record.resources.tracks_hub && !stored.is_known_to_hub;
    (is_unknown || stored.has(PruneHold::Restore)) && view.may_contain_data(key)
}
