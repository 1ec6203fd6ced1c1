//! Keeps the prunes that the cluster has postponed with [`crate::FailureReason::Postponed`].
//!
//! The sync finishes without them, so that the Application keeps healing. The caller carries them out once the cluster
//! allows it. A prune is dropped as soon as a new sync would no longer request it.

use windlass_model::postponed::PostponedPrune;

use super::{record::Record, view::View};
use crate::{
    options::SyncOptions,
    prune::{self, DeletionPermission},
    tracking,
};

/// Drops the postponed prunes that are done or no longer wanted.
pub(super) fn update(view: View<'_>, record: &mut Record) {
    if record.postponed_prunes.iter().any(|prune| is_wanted(view, prune) == Some(false)) {
        record.edit().postponed_prunes.retain(|prune| is_wanted(view, prune) != Some(false));
    }
}

/// Returns whether a postponed prune still applies, or `None` until the manifests and the object have been read.
pub(super) fn is_wanted(view: View<'_>, prune: &PostponedPrune) -> Option<bool> {
    let assignment = &view.inputs.assignment;
    if !prune.is_requested && !assignment.policy.automated.is_some_and(|automated| automated.prune) {
        return Some(false);
    }
    // The newest commit cancels the prune at once, even if that commit waits for its own rollout or for a manual sync.
    let mut is_read = true;
    for bundle in [&assignment.target, &assignment.released].into_iter().flatten() {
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
        && prune::prune_permission(&live.object, &options) != DeletionPermission::Kept;
    if is_prunable { is_read.then_some(true) } else { Some(false) }
}
