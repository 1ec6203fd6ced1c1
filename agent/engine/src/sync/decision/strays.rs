//! Protects the resources that carry the Application's tracking annotation, although no sync of this agent has left them in the
//! cluster: those that a restore of the cluster has brought back, and those that Argo CD did not prune.
//!
//! Invariant: users restore a cluster to recover data, so no earlier commit or approval prunes that data again.

use std::collections::BTreeSet;

use windlass_model::manifest::ResourceKey;
use windlass_protocol::rules::LastReportedStatus;

use crate::{
    discovery::{GroupKind, Kinds},
    metadata::Metadata as _,
    resume::PruneHold,
    sync::{
        comparison::view::View,
        inputs::{Inputs, record::Record},
    },
    tracking,
};

/// Protects the data among the objects that have `appeared` in the cluster. The hold ends at once for those that are in Git.
pub(crate) fn hold_restored(view: View<'_>, record: &mut Record, appeared: &BTreeSet<ResourceKey>) {
    // Before the first sync, every object appears.
    if record.applied.is_some() && view.bundles.criteria(view.inputs).writes_to_cluster() {
        let data = appeared.iter().filter(|key| view.may_contain_data(key));
        record.update(|point| point.resources.hold(PruneHold::ClusterRestore, data));
    }
}

/// Records which data among the `changed` objects is terminating, and protects the data that has stopped doing so. It never
/// leaves the inventory, so it does not appear.
pub(crate) fn hold_revived(view: View<'_>, record: &mut Record, changed: &BTreeSet<ResourceKey>) {
    for key in changed {
        let is_terminating = view.cache.object(key).is_some_and(tracking::is_terminating) && view.may_contain_data(key);
        if is_terminating != record.resources.get(key).is_terminating && view.cache.knows(key) {
            let is_revived = !is_terminating && view.cache.object(key).is_some();
            record.edit().resources.update(key, |it| {
                it.is_terminating = is_terminating;
                it.holds.extend(is_revived.then_some(PruneHold::ClusterRestore));
            });
        }
    }
}

/// Restores the protection and the watched kinds from the last report before the loss of a checkpoint.
pub(crate) fn recall(record: &mut Record, last: &LastReportedStatus) {
    hold_leftovers(record, &last.resources.extraneous);
    let kinds = last.resources.comparison.removed_kinds.iter();
    record.edit().removed_kinds.extend(kinds.map(|(group, kind)| GroupKind::new(group, kind)));
}

/// Records the kind of a resource that has left Git, so that it stays watched after its last object is gone.
pub(crate) fn note_removed_kind(record: &mut Record, key: &ResourceKey) {
    record.edit_lazily().removed_kinds.insert(GroupKind::of(key));
}

/// Returns the kinds of which a restore can bring back a pruned resource.
pub(crate) fn watched_kinds<'a>(
    inputs: &'a Inputs,
    record: &'a Record,
    served: Option<&'a Kinds>,
) -> impl Iterator<Item = &'a GroupKind> {
    record.removed_kinds.iter().filter(move |kind| {
        served.is_some_and(|served| served.contains(kind))
            && !inputs.environment.customizations.excludes(&kind.group, &kind.kind)
    })
}

/// Protects resources that may have left Git before Windlass took over.
pub(crate) fn hold_leftovers(record: &mut Record, keys: &[ResourceKey]) {
    record.update(|point| point.resources.hold(PruneHold::Leftover, keys));
}

/// Returns whether Argo CD has left a resource behind. One with the owner label was written by Windlass.
pub(crate) fn is_leftover(view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
    record.resources.get(key).has(PruneHold::Leftover)
        && view.inputs.environment.record_key.is_some()
        && view.cache.object(key).is_some_and(|live| live.owner_label().is_none())
}
