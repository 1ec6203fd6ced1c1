//! The syncs and confirmations that a user requests at an air-gapped site.
//!
//! Invariant: the site deploys only the bundle that the hub has released, and nothing while the hub has stopped the
//! Application. Its sync is an ordinary requested operation, with an ID that no hub assigns.

use windlass_formats::time::Millis;
use windlass_model::{ids::OperationId, older_peers::OperationWait, resource::APPROVE_PRUNE_OPTION};
use windlass_protocol::message::{Operation as RequestedOperation, OperationReport};

use super::{decide::ON_HOLD, dependencies, freeze::FROZEN, record::Record, view::View};
use crate::resume::Cause;

/// The ID of every sync that is requested at the site. Hubs count from 1.
const SITE_OPERATION: OperationId = OperationId(0);

/// A request of a user at the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SiteRequest {
    /// Syncs the released bundle. `approve_prune` applies to this sync only.
    Sync { prune: bool, approve_prune: bool },
    /// Confirms the prunes that the running sync waits for.
    ConfirmPrune,
}

/// The reason why a [`SiteRequest`] is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SiteRefusal {
    #[error("its cluster is not air-gapped; use `windlass app sync` instead")]
    Connected,
    #[error("{}", FROZEN)]
    Frozen,
    #[error("the hub has paused it; resume it at the hub, and import a new export")]
    Paused,
    #[error("the hub holds it after a restore, or does not know it; resume it at the hub, and import a new export")]
    Held,
    #[error("its cluster is in observe mode; change the mode at the hub, and import a new export")]
    Observed,
    #[error("it is being deleted")]
    Deleting,
    #[error("{}", ON_HOLD)]
    OnHold,
    #[error("the hub has released no revision to it")]
    NotReleased,
    #[error("its revision has not passed the signature verification that the project requires")]
    Unverified,
    #[error("it is rolled back at the site; run `windlass-agent rollback --cancel` with its name first")]
    RolledBack,
    #[error("its released revision was rolled back at the hub; sync it there, and import a new export")]
    Withdrawn,
    #[error("another sync is running or waits to start; see `windlass-agent status`")]
    Busy,
    #[error("its sync policy does not prune; pass --prune together with --approve-prune")]
    NotPruning,
    #[error("no sync waits for the confirmation of a prune")]
    NothingToConfirm,
    #[error(
        "the waiting sync is not of the released revision, which may need these resources; run `windlass app \
         terminate-op` at the hub, and import a new export"
    )]
    OutdatedSync,
    /// A sync window or a dependency blocks the sync, with this message.
    #[error("{0}")]
    Blocked(String),
}

/// Returns the operation for a sync at the site.
pub(super) fn operation(prune: bool, approve_prune: bool) -> RequestedOperation {
    RequestedOperation {
        id: SITE_OPERATION,
        bundle: None,
        prune,
        dry_run: false,
        force: false,
        resources: Vec::new(),
        sync_options: Vec::from_iter(approve_prune.then(|| APPROVE_PRUNE_OPTION.to_owned())),
        terminate: false,
        initiated_by: "a user at the site".to_owned(),
    }
}

/// Returns whether a user at the site has requested an operation.
pub(super) fn is_of_site(cause: &Cause) -> bool {
    matches!(cause, Cause::Requested(requested) if requested.id == SITE_OPERATION)
}

/// Returns whether a user at the site has requested the running operation with `--approve-prune`.
pub(super) fn is_prune_approved(record: &Record) -> bool {
    let cause = record.running.as_ref().map(|running| &running.cause).filter(|cause| is_of_site(cause));
    matches!(cause, Some(Cause::Requested(it)) if it.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION))
}

/// Returns why a request must be refused, or `None` if it may be carried out. `reported` is the latest operation.
pub(super) fn refusal(
    view: View<'_>,
    record: &Record,
    reported: Option<&OperationReport>,
    request: SiteRequest,
    now: Millis,
) -> Option<SiteRefusal> {
    let (inputs, rules) = (view.inputs, &view.inputs.rules);
    let stopped = [
        (rules.is_held, SiteRefusal::Held),
        (rules.site.is_none(), SiteRefusal::Connected),
        (rules.freeze.is_some(), SiteRefusal::Frozen),
        (rules.skip_reconcile, SiteRefusal::Paused),
        (rules.observes, SiteRefusal::Observed),
        (rules.is_in_undelete_period || record.is_deleting(), SiteRefusal::Deleting),
        (inputs.is_on_hold, SiteRefusal::OnHold),
    ];
    if let Some((_, refusal)) = stopped.into_iter().find(|(applies, _)| *applies) {
        return Some(refusal);
    }
    let SiteRequest::Sync { prune, approve_prune } = request else {
        let waits = reported.and_then(OperationReport::awaited) == Some(OperationWait::PruneConfirmation);
        let Some(running) = record.running.as_ref().filter(|_| waits) else {
            return Some(SiteRefusal::NothingToConfirm);
        };
        let is_released = inputs.assignment.released.as_ref().is_some_and(|it| it.digest == running.bundle.digest);
        return (!is_released).then_some(SiteRefusal::OutdatedSync);
    };
    let prunes = prune || inputs.assignment.policy.automated.is_some_and(|automated| automated.prune);
    let unready = [
        (inputs.assignment.released.is_none(), SiteRefusal::NotReleased),
        (rules.unverified, SiteRefusal::Unverified),
        (record.is_rolled_back_at_site(), SiteRefusal::RolledBack),
        (
            inputs.assignment.released.as_ref().is_some_and(|it| rules.withdrawn.contains(&it.digest)),
            SiteRefusal::Withdrawn,
        ),
        (record.running.is_some() || inputs.pending_request(record).is_some(), SiteRefusal::Busy),
        (approve_prune && !prunes, SiteRefusal::NotPruning),
    ];
    if let Some((_, refusal)) = unready.into_iter().find(|(applies, _)| *applies) {
        return Some(refusal);
    }
    let closed = rules.windows.as_ref().and_then(|windows| windows.at(inputs.time.offset.apply(now)));
    let window = closed.filter(|closed| !closed.by_hand).and_then(|_| inputs.window_blocker(now));
    let obstacle = window.or_else(|| dependencies::request_obstacle(view, record, &operation(prune, approve_prune)));
    obstacle.map(|blocker| SiteRefusal::Blocked(blocker.message))
}
