//! Read-only views of `status.operationState` and its `syncResult`.

use serde::Deserialize as _;
use serde_json::Value;

use super::Node;
use crate::{
    older_peers::{self, OperationFailure},
    resource::OPERATION_INFO,
    status::{OperationPhase, OperationReason, PruneSkipReason},
};

/// A read-only view of `status.operationState`: the running or most recent sync operation of an Application.
#[derive(Clone, Copy, Debug)]
pub struct OperationState<'a>(pub(super) Node<'a>);

impl<'a> OperationState<'a> {
    /// Wraps the value of an `operationState` field that has already been taken out of its status.
    #[must_use]
    pub const fn new(state: &'a Value) -> Self {
        Self(Node(Some(state)))
    }

    /// Returns the underlying JSON, or `None` if the status has no `operationState` field.
    #[must_use]
    pub const fn as_json(self) -> Option<&'a Value> {
        self.0.0
    }

    /// Returns the operation's phase, or `None` if it is missing or not a known value.
    #[must_use]
    pub fn phase(self) -> Option<OperationPhase> {
        self.phase_text().parse().ok()
    }

    /// Returns the operation's phase as it is written, for display.
    #[must_use]
    pub fn phase_text(self) -> &'a str {
        self.0.get("phase").text()
    }

    /// Returns whether the phase is `Running` or `Terminating`.
    #[must_use]
    pub fn is_in_progress(self) -> bool {
        self.phase().is_some_and(|phase| !phase.is_final())
    }

    /// Returns the message that describes the operation's progress or result.
    #[must_use]
    pub fn message(self) -> &'a str {
        self.0.get("message").text()
    }

    /// Returns the event that the operation is waiting for, if it is one that affects decisions.
    #[must_use]
    pub fn reason(self) -> OperationReason {
        older_peers::operation_reason(self.message())
    }

    /// Returns whether the operation reports this cause of a failure.
    #[must_use]
    pub fn reports(self, failure: OperationFailure<'_>) -> bool {
        failure.is_in(self.message())
    }

    /// Returns the start time in RFC 3339 format, or `""` if there is no operation.
    #[must_use]
    pub fn started_at(self) -> &'a str {
        self.0.get("startedAt").text()
    }

    /// Returns the finish time in RFC 3339 format, or `""` if the operation has not finished.
    #[must_use]
    pub fn finished_at(self) -> &'a str {
        self.0.get("finishedAt").text()
    }

    /// Returns the number that the hub assigned to a requested operation. Automated syncs have no number.
    #[must_use]
    pub fn number(self) -> Option<u64> {
        self.info(OPERATION_INFO)?.parse().ok()
    }

    /// Returns the value of the first entry of `operation.info` with the given name.
    #[must_use]
    pub fn info(self, name: &str) -> Option<&'a str> {
        let mut entries = self.0.get("operation").get("info").items().iter().map(|entry| Node(Some(entry)));
        entries.find(|entry| entry.get("name").text() == name).map(|entry| entry.get("value").text())
    }

    /// Returns whether automated sync started the operation.
    #[must_use]
    pub fn is_automated(self) -> bool {
        self.0.get("operation").get("initiatedBy").get("automated").is_true()
    }

    /// Returns the name of the user who requested the operation, or `""` for an automated sync.
    #[must_use]
    pub fn username(self) -> &'a str {
        self.0.get("operation").get("initiatedBy").get("username").text()
    }

    /// Returns whether the operation is a dry run.
    #[must_use]
    pub fn is_dry_run(self) -> bool {
        self.sync_request().get("dryRun").is_true()
    }

    /// Returns whether the sync request has this sync option.
    #[must_use]
    pub fn has_sync_option(self, option: &str) -> bool {
        self.sync_request().get("syncOptions").items().iter().any(|item| item == option)
    }

    /// Returns the revision that the sync request names, or `""` if it names none.
    #[must_use]
    pub fn requested_revision(self) -> &'a str {
        self.sync_request().get("revision").text()
    }

    /// Returns whether the sync request has a `revisions` field, which names one revision per source.
    #[must_use]
    pub fn has_requested_revisions(self) -> bool {
        self.sync_request().get("revisions").0.is_some()
    }

    /// Returns `syncResult`, which the hub adds when the agent first reports on the operation.
    #[must_use]
    pub fn sync_result(self) -> SyncResultView<'a> {
        SyncResultView(self.0.get("syncResult"))
    }

    fn sync_request(self) -> Node<'a> {
        self.0.get("operation").get("sync")
    }
}

/// A read-only view of `status.operationState.syncResult`.
#[derive(Clone, Copy, Debug)]
pub struct SyncResultView<'a>(Node<'a>);

impl<'a> SyncResultView<'a> {
    /// Returns whether the operation state has a `syncResult` field.
    #[must_use]
    pub const fn exists(self) -> bool {
        self.0.0.is_some()
    }

    /// Returns the revision that the operation synced or tried to sync.
    #[must_use]
    pub fn revision(self) -> &'a str {
        self.0.get("revision").text()
    }

    /// Returns the operation's result for each resource and hook.
    #[must_use]
    pub fn resources(self) -> &'a [Value] {
        self.0.get("resources").items()
    }

    /// Returns whether an entry of [`Self::resources`] is the result of a dry run.
    #[must_use]
    pub fn is_of_dry_run(result: &Value) -> bool {
        older_peers::is_dry_run_result(Node(Some(result)).get("message").text())
    }

    /// Returns why an entry of [`Self::resources`] was not pruned, or `None` if its status is not `PruneSkipped`.
    #[must_use]
    pub fn skip_reason(result: &Value) -> Option<PruneSkipReason> {
        let result = Node(Some(result));
        let sent = result.get("skipReason").0.and_then(|reason| PruneSkipReason::deserialize(reason).ok());
        (result.get("status").text() == "PruneSkipped").then_some(sent.unwrap_or(PruneSkipReason::Unknown))
    }
}
