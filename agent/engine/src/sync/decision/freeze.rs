//! The limits of a frozen Application: which syncs may start, and which of them may prune.
//!
//! Self-heal continues, and so does a sync that has started. The hub releases only rollbacks and permitted syncs during
//! a freeze, so anything that is newer than the counters in the rules may run.

use windlass_model::{
    ids::Digest,
    status::blocker::{Blocker, Guard, Reason, ReleaseAction},
};
use windlass_protocol::message::{BundleRef, Cascade, Operation as RequestedOperation};

use super::suspension;
use crate::{
    resume::Cause,
    sync::{
        comparison::{findings::ResourceComparison, view::View},
        inputs::{Inputs, record::Record},
    },
};

/// The reason that a sync, a prune or a deletion shows while it waits.
pub(crate) const FROZEN: &str = "the Application is frozen; see `windlass freeze list`";

/// Returns whether the released bundle may be synced and pruned for.
fn permits_release(inputs: &Inputs, record: &Record) -> bool {
    inputs.rules.freeze.is_none_or(|freeze| inputs.assignment.ordinal > freeze.ordinal)
        || record.is_rolled_back_at_site()
}

/// Returns whether a freeze blocks the first sync of the released bundle.
pub(crate) fn blocks_release(inputs: &Inputs, record: &Record) -> bool {
    !permits_release(inputs, record) && !suspension::has_begun(inputs, record)
}

pub(crate) fn blocks_request(inputs: &Inputs, requested: &RequestedOperation) -> bool {
    !requested.dry_run && inputs.rules.freeze.is_some_and(|freeze| requested.id <= freeze.operation)
}

/// Returns why a sync of `bundle` must wait, if it would take over a resource of a frozen Application.
pub(crate) fn takeover_obstacle(view: View<'_>, bundle: Digest) -> Option<Blocker> {
    view.bundles.comparison(bundle)?.unsynced().find_map(|(key, verdict)| match verdict {
        ResourceComparison::Shared(owner) if view.inputs.rules.frozen_owners.contains(owner) => Some(Blocker::new(
            Reason::Frozen,
            format!("{key} is part of the frozen Application {owner}; see `windlass freeze list`"),
        )),
        _ => None,
    })
}

/// Returns whether a freeze blocks the prunes of the running operation.
pub(crate) fn blocks_prunes(inputs: &Inputs, record: &Record) -> bool {
    let Some(running) = record.running.as_ref().filter(|_| inputs.rules.freeze.is_some()) else { return false };
    let is_released = |released: &BundleRef| released.digest == running.bundle.digest;
    match &running.cause {
        Cause::Requested(requested) => blocks_request(inputs, requested),
        Cause::Automatic => {
            !permits_release(inputs, record) || !inputs.assignment.released.as_ref().is_some_and(is_released)
        }
        Cause::Heal(_) => Guard::Frozen.stops(ReleaseAction::DelayedPrune),
        Cause::End(_) => true,
    }
}

/// Returns whether a freeze blocks the deletion of the Application's resources.
pub(crate) fn blocks_deletion(inputs: &Inputs, record: &Record) -> bool {
    inputs.rules.freeze.is_some_and(|freeze| !freeze.permits_deletion) && record.ending != Some(Cascade::Orphan)
}
