//! The syncs and confirmations that a user requests at an air-gapped site.
//!
//! Invariant: the site deploys only the bundle that the hub has released, and nothing while the hub has stopped the
//! Application. Its sync is an ordinary requested operation, with an ID that no hub assigns.

use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    resource::APPROVE_PRUNE_OPTION,
    status::OperationReason,
    status::blocker::{Guard, ReleasePermit},
};
use windlass_protocol::message::{Operation as RequestedOperation, OperationReport};

use super::{
    large_prune::approves_prune,
    permits::{Intent, ON_HOLD, PermitRequest},
};
use crate::{
    resume::Cause,
    sync::{
        comparison::view::View,
        inputs::record::{Record, SITE_OPERATION, is_of_site},
    },
};

/// A request of a user at the site.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SiteRequest {
    /// Syncs the released bundle. `approve_prune` applies to this sync only, and not to data.
    Sync { prune: bool, approve_prune: bool },
    /// Syncs only these resources, and approves their prunes even if they contain data.
    ApproveByName(Vec<ResourceKey>),
    /// Confirms the prunes that the running sync waits for.
    ConfirmPrune,
}

/// The reason why a [`SiteRequest`] is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SiteRefusal {
    #[error("its cluster is not air-gapped; use `windlass app sync` instead")]
    Connected,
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
    /// A sync window, a freeze or a dependency blocks the request, with this message.
    #[error("{0}")]
    Blocked(String),
}

/// Returns the operation of a request, unless it starts no sync.
pub(crate) fn operation(request: &SiteRequest) -> Option<RequestedOperation> {
    let (prune, approve_prune, resources) = match request {
        SiteRequest::Sync { prune, approve_prune } => (*prune, *approve_prune, Vec::new()),
        SiteRequest::ApproveByName(resources) => (true, true, resources.clone()),
        SiteRequest::ConfirmPrune => return None,
    };
    Some(RequestedOperation {
        id: SITE_OPERATION,
        bundle: None,
        prune,
        dry_run: false,
        force: false,
        resources,
        sync_options: Vec::from_iter(approve_prune.then(|| APPROVE_PRUNE_OPTION.to_owned())),
        terminate: false,
        initiated_by: "a user at the site".to_owned(),
        confirmed_deletions: None,
        ends_running: false,
    })
}

/// Returns whether a user at the site has requested the running operation with `--approve-prune`.
pub(crate) fn is_prune_approved(record: &Record) -> bool {
    let cause = record.running.as_ref().map(|running| &running.cause).filter(|cause| is_of_site(cause));
    matches!(cause, Some(Cause::Requested(it)) if approves_prune(it))
}

/// Returns the permit for a request, or the reason for its refusal. `reported` is the latest operation.
pub(crate) fn admit(
    view: View<'_>,
    record: &Record,
    reported: Option<&OperationReport>,
    request: &SiteRequest,
    now: Millis,
) -> Result<ReleasePermit, SiteRefusal> {
    let inputs = view.inputs;
    // The rules of an Application that the hub does not know may lack the site's part.
    if inputs.rules.site.is_none() {
        return Err(if inputs.rules.is_held { SiteRefusal::Held } else { SiteRefusal::Connected });
    }
    if record.is_deleting() {
        return Err(SiteRefusal::Deleting);
    }
    let Some(sync) = operation(request) else {
        let permit = request_permit(view, record, Intent::SiteConfirmation, now)?;
        let waits = reported.map(OperationReport::reason) == Some(OperationReason::PruneConfirmation);
        let (Some(running), true) = (&record.running, waits) else { return Err(SiteRefusal::NothingToConfirm) };
        let is_released = inputs.assignment.released.as_ref().is_some_and(|it| it.digest == running.bundle.digest);
        return if is_released { Ok(permit) } else { Err(SiteRefusal::OutdatedSync) };
    };
    let permit = request_permit(view, record, Intent::SiteSync(&sync), now)?;
    if inputs.assignment.released.is_none() {
        Err(SiteRefusal::NotReleased)
    } else if record.is_rolled_back_at_site() {
        Err(SiteRefusal::RolledBack)
    } else if record.running.is_some() || inputs.pending_request(record).is_some() {
        Err(SiteRefusal::Busy)
    } else if approves_prune(&sync) && !sync.prune && !inputs.prunes_automatically() {
        Err(SiteRefusal::NotPruning)
    } else {
        Ok(permit)
    }
}

/// Returns the permit for an intent, or its first guard with advice that a user at the site can follow.
fn request_permit(
    view: View<'_>,
    record: &Record,
    intent: Intent<'_>,
    now: Millis,
) -> Result<ReleasePermit, SiteRefusal> {
    let request = PermitRequest::new(view, record, intent, now);
    request.decide().map_err(|stopped| match stopped.first() {
        Guard::Paused => SiteRefusal::Paused,
        Guard::UndeletePeriod => SiteRefusal::Deleting,
        Guard::ObserveMode => SiteRefusal::Observed,
        Guard::Held => SiteRefusal::Held,
        Guard::LocalHold => SiteRefusal::OnHold,
        Guard::UnverifiedSignature => SiteRefusal::Unverified,
        Guard::Quarantined => SiteRefusal::Withdrawn,
        other => match request.explain(stopped) {
            Some(blocker) => SiteRefusal::Blocked(blocker.message),
            None => SiteRefusal::Blocked(other.reason().summary().to_owned()),
        },
    })
}
