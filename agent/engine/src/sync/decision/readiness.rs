//! Determines whether an Application is ready for the Applications that wait for it.

use windlass_model::{
    ids::Digest,
    status::{HealthStatus, blocker::Guard},
};

use super::permits::{Intent, PermitRequest};
use crate::sync::{
    comparison::{placement, view::View},
    inputs::{
        dependency_status::{DependencyStatus, NotReady},
        record::{Record, is_full_sync},
    },
};

impl DependencyStatus {
    /// Returns an Application's status for the Applications that wait for it.
    pub(crate) fn of(view: View<'_>, record: &Record) -> Self {
        let targets = view.inputs.rules.dependencies.as_ref().map(|rules| rules.targets.clone()).unwrap_or_default();
        Self { ready: ready_bundle(view, record), targets }
    }
}

fn ready_bundle(view: View<'_>, record: &Record) -> Result<Digest, NotReady> {
    if record.is_deleting() {
        return Err(NotReady::Deleting);
    }
    if view.inputs.rules.skip_reconcile {
        return Err(NotReady::Skipped);
    }
    if record.running.as_ref().is_some_and(|running| is_full_sync(&running.cause)) {
        return Err(NotReady::Syncing);
    }
    let applied = placement::reported_applied(view.inputs, record).ok_or(NotReady::Unsynced)?;
    // An Application that waits for its own dependencies keeps serving with the bundle that it has.
    let is_current = view.inputs.assignment.released.as_ref().is_some_and(|released| released.digest == applied)
        || (view.bundles.kept_while_waiting(view.inputs, record).is_some() && is_release_waiting(view, record));
    let comparison = view.bundles.comparison(applied).filter(|it| is_current && it.placed.complete);
    let comparison = comparison.ok_or(NotReady::Unsynced)?;
    if !comparison.is_synced() {
        return Err(NotReady::Unsynced);
    }
    match view.health_with(comparison).unwrap_or(HealthStatus::Unknown) {
        HealthStatus::Healthy => Ok(applied),
        health => Err(NotReady::Unhealthy(health)),
    }
}

/// Returns whether the released bundle waits for a dependency or for the end of a freeze.
fn is_release_waiting(view: View<'_>, record: &Record) -> bool {
    let decision = PermitRequest::new(view, record, Intent::Release, view.inputs.polled_at).decide();
    decision.is_err_and(|stopped| stopped.by(Guard::Dependency) || stopped.by(Guard::Frozen))
}
