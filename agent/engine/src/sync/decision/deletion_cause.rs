//! Builds the cause of each deletion that the engine requests.

use windlass_model::{
    deletion_cause::{DeletionCause, DeletionOrigin, DeletionReason},
    resource::DELETION_APPROVED_ANNOTATION,
};

use super::{rollback, site_request};
use crate::{
    metadata::Metadata as _,
    packed::Packed,
    resume::Cause,
    sync::inputs::{Inputs, record::Record},
};

/// Returns the cause of a deletion by the running operation, or by the deletion of the Application.
pub(crate) fn new(inputs: &Inputs, record: &Record, reason: DeletionReason) -> Box<DeletionCause> {
    Box::new(DeletionCause::new(reason, origin(inputs, record)))
}

/// Returns the cause of pruning `live` in the running operation.
pub(crate) fn of_prune(inputs: &Inputs, record: &Record, live: &Packed) -> Box<DeletionCause> {
    let is_rollback =
        record.is_rolled_back_at_site() || (record.undo.is_some() && rollback::is_running(inputs, record));
    let mut cause = new(inputs, record, if is_rollback { DeletionReason::Rollback } else { DeletionReason::Prune });
    let is_automatic = record.running.as_ref().is_some_and(|it| matches!(it.cause, Cause::Automatic | Cause::Heal(_)));
    // Later commits may have been deployed while the prune waited.
    if let Some(revision) = &record.resources.get(&live.key()).removed_by
        && is_automatic
        && !is_rollback
    {
        cause.origin.revision.clone_from(revision);
    }
    cause.prune_approved = record.running.as_ref().is_some_and(|running| inputs.is_prune_approved(&running.bundle))
        || site_request::is_prune_approved(record);
    cause.confirmed_at = confirmation(inputs, record, live, "Prune");
    cause
}

/// Returns the cause of deleting `live` together with its Application.
pub(crate) fn of_cascade(inputs: &Inputs, record: &Record, live: &Packed) -> Box<DeletionCause> {
    let mut cause = new(inputs, record, DeletionReason::ApplicationDeletion);
    cause.confirmed_at = confirmation(inputs, record, live, "Delete");
    cause
}

fn origin(inputs: &Inputs, record: &Record) -> DeletionOrigin {
    let of_application = || inputs.rules.deletion_origin.as_deref().cloned().unwrap_or_default();
    let Some(running) = &record.running else { return of_application() };
    let revision = running.bundle.revision.clone();
    match &running.cause {
        Cause::End(_) => of_application(),
        Cause::Requested(requested) if !rollback::is_of_release(&running.cause) => {
            DeletionOrigin { user: requested.initiated_by.clone(), revision, ..DeletionOrigin::default() }
        }
        Cause::Requested(_) | Cause::Automatic | Cause::Heal(_) => {
            let approved = inputs.rules.approved_release.as_ref().filter(|it| it.bundle == running.bundle.digest);
            DeletionOrigin { revision, approval: approved.map(|it| it.approval.clone()), ..DeletionOrigin::default() }
        }
    }
}

/// Returns the time of the confirmation if the sync option `option` requires one for the resource, or else "".
fn confirmation(inputs: &Inputs, record: &Record, live: &Packed, option: &str) -> String {
    if !inputs.sync_options(record).is(live, option, "confirm") {
        return String::new();
    }
    let own = live.control_annotation(DELETION_APPROVED_ANNOTATION).filter(|time| !time.is_empty());
    let at_site = record.running.as_ref().and_then(|running| running.confirmed_at_site);
    own.map(str::to_owned)
        .or_else(|| at_site.or(inputs.rules.deletion_approved).map(|time| time.rfc3339()))
        .unwrap_or_default()
}
