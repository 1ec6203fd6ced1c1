//! Releases that change the destination namespace or its metadata. Their bundle digest can stay the same, so the digest
//! alone does not show whether they are applied.
//!
//! Invariant: the released bundle is not reported as applied until the cluster has it in the released placement.

use serde_json::json;
use windlass_model::{ids::Digest, status::OperationPhase};
use windlass_protocol::message::{Assignment, BundleRef, OperationReport};

use super::{compare::Comparison, namespace, view::View};
use crate::{
    resume::{Placement, PlacementChange},
    sync::inputs::{Inputs, live_cache::CacheLookup, record::Record},
};

/// Compares the assignment's placement with the recorded one, and records a release that changes it.
pub(crate) fn note_change(inputs: &Inputs, record: &mut Record) {
    let new = placement_of(&inputs.assignment);
    let Some(old) = record.edit_lazily().placement.replace(new.clone()) else {
        // Older agents did not record a placement. Saving it now lets a restart notice the next change.
        record.update(|point| point.applied.is_some());
        return;
    };
    if (&old.namespace, old.metadata) == (&new.namespace, new.metadata) {
        return;
    }
    let record = record.edit();
    // Older hubs change the placement without a release. That is drift, which only self-heal corrects.
    // During a hold it must be an update, or self-heal would move the Application.
    if old.ordinal == new.ordinal && !inputs.is_on_hold {
        return;
    }
    let released = inputs.assignment.released.as_ref().map(|bundle| bundle.digest);
    let is_applied = record.applied.as_ref().map(|bundle| bundle.digest) == released;
    let is_metadata_only = is_applied && old.namespace == new.namespace;
    let change = record.placement_change.get_or_insert(PlacementChange {
        from_namespace: old.namespace,
        is_metadata_only,
        follows_failure: false,
    });
    change.is_metadata_only &= is_metadata_only;
    if inputs.assignment.policy.automated.is_some() {
        // Reports name only the bundle, so the hub would attribute the old placement's failure to this release.
        let has_failed =
            |report: &mut OperationReport| Some(report.bundle) == released && report.phase != OperationPhase::Succeeded;
        change.follows_failure |= record.report.take_if(has_failed).is_some();
    }
    record.attempt = None;
    if let Some(running) = &mut record.running {
        running.has_old_placement = true;
    }
    if let Some(baseline) = &mut record.baseline_health {
        baseline.has_old_placement = true;
    }
}

/// Returns the bundle of the last successful full sync, unless that would claim a placement or a demanded sync that
/// is not applied yet.
pub(crate) fn reported_applied(inputs: &Inputs, record: &Record) -> Option<Digest> {
    let applied = record.applied.as_ref()?.digest;
    let is_released = inputs.assignment.released.as_ref().is_some_and(|released| released.digest == applied);
    (!is_released || (record.placement_change.is_none() && !inputs.owes_resync(record))).then_some(applied)
}

/// Returns whether the placement needs a sync even if every resource of the bundle is in sync.
pub(crate) fn needs_sync(view: View<'_>, record: &Record, comparison: &Comparison) -> bool {
    let is_missing = || {
        let namespace = namespace::key(&view.inputs.assignment.namespace);
        view.inputs.creates_namespace() && matches!(view.cache.find(&namespace), CacheLookup::Absent)
    };
    let change = record.placement_change.as_ref();
    namespace::differs(view, comparison) || change.is_some_and(|change| change.follows_failure || is_missing())
}

/// Returns whether a sync of `bundle` is needed only for new namespace metadata.
pub(crate) fn changes_only_namespace_metadata(record: &Record, bundle: &BundleRef) -> bool {
    record.placement_change.as_ref().is_some_and(|change| change.is_metadata_only)
        && record.applied.as_ref().is_some_and(|applied| applied.digest == bundle.digest)
}

/// Returns the namespace that the Application is leaving, until the new one is applied.
pub(crate) fn namespace_being_left<'a>(inputs: &Inputs, record: &'a Record) -> Option<&'a str> {
    let from = &record.placement_change.as_ref()?.from_namespace;
    (*from != inputs.assignment.namespace).then_some(from.as_str())
}

fn placement_of(assignment: &Assignment) -> Placement {
    let metadata = json!([assignment.policy.namespace_labels, assignment.policy.namespace_annotations]);
    Placement {
        ordinal: assignment.ordinal,
        namespace: assignment.namespace.clone(),
        metadata: Digest::of(metadata.to_string().as_bytes()),
    }
}
