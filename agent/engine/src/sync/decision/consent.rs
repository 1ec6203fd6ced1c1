//! Reads the deletions that a user's request permits, and those to which it is limited.

use windlass_model::{confirmed_deletions::ConfirmedDeletions, manifest::ResourceKey};

use super::{
    large_prune::{approves_prune, names},
    rollback,
};
use crate::{
    may_delete::Consent,
    resume::Cause,
    sync::inputs::{Inputs, record::Record},
};

/// Returns the consent that the running operation has for the prune of a resource.
pub(crate) fn for_prune(record: &Record, key: &ResourceKey) -> Consent {
    let Some(cause @ Cause::Requested(requested)) = record.running.as_ref().map(|running| &running.cause) else {
        return Consent::default();
    };
    Consent {
        prunes: requested.prune && !rollback::is_of_release(cause),
        approves: approves_prune(requested),
        names: names(requested, key),
    }
}

/// Returns the only resources that may be deleted now. Automated sync obeys a request that has yet to start, because the
/// release that it would prune for can be the one that the request has made.
pub(crate) fn limit<'a>(inputs: &'a Inputs, record: &'a Record) -> Option<&'a ConfirmedDeletions> {
    match record.running.as_ref().map(|running| &running.cause) {
        Some(Cause::Requested(requested)) => requested.confirmed_deletions.as_ref(),
        Some(Cause::Automatic | Cause::Heal(_) | Cause::End(_)) | None => {
            inputs.pending_request(record).filter(|it| !it.dry_run)?.confirmed_deletions.as_ref()
        }
    }
}
