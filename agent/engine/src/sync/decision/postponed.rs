//! Keeps the prunes that the cluster has postponed with [`crate::FailureReason::Postponed`].
//!
//! The sync finishes without them, so that the Application keeps healing. The caller carries them out once the cluster
//! allows it. A prune is dropped as soon as a new sync would no longer request it, and the sync's result
//! then reports that.

use windlass_model::{manifest::ResourceKey, postponed::PostponedPrune, status::PruneSkipReason};
use windlass_protocol::message::SyncResultResource;

use crate::{
    options::SyncOptions,
    prune::{self, DeletionPermission},
    resume::Cause,
    status::ListEntry,
    sync::{comparison::view::View, inputs::record::Record},
    tracking,
};

/// The result of a postponed prune that was dropped.
const CANCELLED_MESSAGE: &str = "ignored (not pruned: the deletion had to wait, and was cancelled because the latest or \
                                 the deployed revision contains the resource, or pruning was turned off; remove the \
                                 resource from Git, then sync the whole Application with --prune)";

/// Drops the postponed prunes that are done or no longer wanted.
pub(crate) fn update(view: View<'_>, record: &mut Record) {
    // A later manual sync overrides an earlier one.
    let manual = record.running.as_ref().filter(|it| matches!(&it.cause, Cause::Requested(sync) if !sync.dry_run));
    let synced = manual.and_then(|running| view.bundles.comparison(running.bundle.digest));
    let is_dropped = |prune: &PostponedPrune| {
        synced.is_some_and(|comparison| comparison.has(&prune.key)) || is_wanted(view, prune) == Some(false)
    };
    if record.resources.postponed().any(is_dropped) {
        record.edit().resources.update_all(|_, it| it.postponed.take_if(|prune| is_dropped(prune)).is_some());
    }
}

/// Corrects the results that announce a prune which has been dropped since.
pub(crate) fn mark_cancelled(view: View<'_>, record: &Record, results: &mut [ListEntry<SyncResultResource>]) {
    let results = results.iter_mut().filter_map(ListEntry::as_full_mut);
    for result in results.filter(|result| result.skip_reason == Some(PruneSkipReason::Postponed)) {
        let (group, kind) = (result.group.clone(), result.kind.clone());
        let key = ResourceKey { group, kind, namespace: result.namespace.clone(), name: result.name.clone() };
        let is_kept = view.cache.get(&key).is_some_and(|live| !tracking::is_terminating(&live.object));
        if is_kept && record.resources.get(&key).postponed.is_none() {
            result.skip_reason = Some(PruneSkipReason::Cancelled);
            CANCELLED_MESSAGE.clone_into(&mut result.message);
        }
    }
}

/// Returns whether a postponed prune still applies, or `None` until the manifests and the object have been read.
pub(crate) fn is_wanted(view: View<'_>, prune: &PostponedPrune) -> Option<bool> {
    let assignment = &view.inputs.assignment;
    if !prune.is_requested && !assignment.policy.automated.is_some_and(|automated| automated.prune) {
        return Some(false);
    }
    // The newest commit cancels the prune at once, even if that commit waits for its own rollout or for a manual sync.
    let mut is_read = true;
    // A user can prune ahead of the release, unless self-heal would create the resource again.
    let heals = assignment.policy.automated.is_some_and(|automated| automated.self_heal);
    let released = assignment.released.as_ref().filter(|it| heals || prune.bypassed_release != Some(it.digest));
    for bundle in assignment.target.iter().chain(released) {
        match view.bundles.comparison(bundle.digest) {
            Some(comparison) if comparison.has(&prune.key) => return Some(false),
            Some(comparison) => is_read &= comparison.placed.complete,
            None => is_read = false,
        }
    }
    let Some(live) = view.cache.get(&prune.key) else {
        let is_gone = view.cache.knows(&prune.key) || !view.cache.inventory().contains_key(&prune.key);
        return is_gone.then_some(false);
    };
    let options = SyncOptions::new(&assignment.policy.sync_options);
    let is_prunable = live.owner == tracking::Owner::Ours
        && tracking::uid(&live.object) == prune.uid
        && !tracking::is_terminating(&live.object)
        && !view.cache.is_of_argo_cd(&prune.key)
        && prune::prune_permission(&live.object, &options) != DeletionPermission::Kept;
    if is_prunable { is_read.then_some(true) } else { Some(false) }
}
