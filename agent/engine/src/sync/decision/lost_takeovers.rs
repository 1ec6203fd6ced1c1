//! Keeps the resources that a rollout may have taken over before the agent lost its checkpoint.
//!
//! A rollback must not delete a resource that existed before the rollout, and only the checkpoint lists those.
//!
//! Invariant: after a loss during a rollout, a resource is pruned automatically only if a verified bundle has contained it,
//! or the last status report shows that the rollout did not take it over.

use std::collections::BTreeSet;

use windlass_model::{manifest::ResourceKey, status::ResourceOrigin};
use windlass_protocol::rules::LastReportedStatus;

use super::rollback::digest;
use crate::{
    resume::{Origin, RollbackChanges},
    sync::{
        comparison::{observe, view::View},
        inputs::{Inputs, record::Record},
    },
};

/// Starts the protection for a reconciler without a resume point. `last` is its last status report, if the hub sent one.
pub(crate) fn recall(inputs: &Inputs, record: &mut Record, last: Option<&LastReportedStatus>) {
    if let Some(last) = last {
        record.edit().resources.note_origin(Origin::MayBeTakenOver, last.resources.taken_over.iter());
    }
    let Some(good) = inputs.rules.rollback_target else { return };
    let point = record.edit();
    point.resources.lacks_origins = true;
    let Some(last) = last else { return };
    // The report of a revision that has been verified since describes nothing to undo.
    if !last.resources.created.is_empty() && last.applied != Some(good) {
        let created: BTreeSet<ResourceKey> = last.resources.created.iter().cloned().collect();
        point.resources.note_origin(Origin::Own, &created);
        point.undo = Some(RollbackChanges { to: good, created, has_hooks: false, namespace: None });
    }
    if last.applied == Some(good) && last.operation.as_ref().is_none_or(|operation| operation.bundle == good) {
        point.resources.note_origin(Origin::Own, last.resources.keys());
    }
}

/// Decides which resources are protected once the cluster has been read, and ends the protection of those that the
/// verified bundle contains or that the Application no longer has.
pub(crate) fn update(view: View<'_>, record: &mut Record) {
    let Some(released) = digest(view.inputs.assignment.released.as_ref()) else { return };
    let Some(comparison) = view.bundles.comparison(released) else { return };
    let is_verified = digest(view.inputs.assignment.last_good.as_ref()) == Some(released);
    if record.resources.lacks_origins && observe::is_ready(view, record, released) {
        // The report may list a resource of the release from before its sync.
        let is_own = |key: &ResourceKey| {
            record.resources.get(key).origin == Origin::Own && (!comparison.has(key) || was_created(record, key))
        };
        let found = view.cache.ours().map(|(key, _)| key).filter(|key| !is_own(key));
        let found: BTreeSet<ResourceKey> = found.cloned().collect();
        let records = &mut record.edit().resources;
        records.lacks_origins = false;
        records.update_all(|_, it| it.clear_origin(Origin::Own));
        records.note_origin(Origin::MayBeTakenOver, &found);
    }
    let is_over = |key: &ResourceKey| !view.cache.inventory().contains_key(key) || (is_verified && comparison.has(key));
    record.update(|point| {
        let ends = |key: &ResourceKey, origin: Origin| origin == Origin::MayBeTakenOver && is_over(key);
        point.resources.update_all(|key, it| ends(key, it.origin) && it.clear_origin(Origin::MayBeTakenOver))
    });
}

/// Returns whether a resource is protected from automatic pruning.
pub(crate) fn is_kept(record: &Record, key: &ResourceKey) -> bool {
    match record.resources.get(key).origin {
        Origin::MayBeTakenOver => true,
        Origin::Unrecorded => record.resources.lacks_origins,
        // A resource that is known to be taken over is only untracked.
        Origin::Own | Origin::TakenOver => false,
    }
}

/// Returns the origin of a resource for the status report, from which it is recalled.
pub(crate) fn origin(record: &Record, key: &ResourceKey) -> Option<ResourceOrigin> {
    if record.resources.get(key).origin == Origin::TakenOver || is_kept(record, key) {
        return Some(ResourceOrigin::MayBeTakenOver);
    }
    was_created(record, key).then_some(ResourceOrigin::Created)
}

fn was_created(record: &Record, key: &ResourceKey) -> bool {
    record.undo.as_ref().is_some_and(|undo| undo.created.contains(key))
}
