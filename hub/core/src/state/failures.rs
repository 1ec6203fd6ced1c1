//! Reads from an agent's status report why an Application is not healthy on its bundle.
//!
//! `apply` stores these messages, so their text must not change. `windlass_decide::status::wording` translates them when they are read.

use windlass_model::{
    ids::Digest,
    status::OperationReason,
    status::{HealthStatus, OperationPhase},
};
use windlass_protocol::message::{AssignmentReceipt, OperationReport};

use super::AssignmentRecord;

/// The prefix of the failure message of an Application whose sync has failed. State versions 5 and 6 match on it.
pub const SYNC_FAILED: &str = "its sync failed";

/// Returns why an Application is not verified: the state of its sync if that has failed or is unfinished, or else its
/// health.
pub fn failure_message(receipt: &AssignmentReceipt, released: Option<Digest>) -> String {
    let operation = receipt.operation.as_ref().filter(|_| has_sync_failed(receipt, released));
    if let Some(operation) = operation {
        return format!("{SYNC_FAILED}: {}", operation.message);
    }
    let is_well = matches!(receipt.health, HealthStatus::Healthy | HealthStatus::Missing);
    match running(receipt, released).filter(|operation| !operation.message.is_empty()) {
        Some(operation) if is_well || operation.retries > 0 => {
            return format!("its sync is not over: {}", operation.message);
        }
        None if receipt.health == HealthStatus::Healthy && receipt.applied != released => {
            let colon = if receipt.message.is_empty() { "" } else { ": " };
            return format!("its agent has not applied it{colon}{}", receipt.message);
        }
        Some(_) | None => {}
    }
    let health = receipt.health.as_str();
    if receipt.message.is_empty() { health.to_owned() } else { format!("{health}: {}", receipt.message) }
}

fn running(receipt: &AssignmentReceipt, released: Option<Digest>) -> Option<&OperationReport> {
    receipt.operation.as_ref().filter(|it| Some(it.bundle) == released && it.phase == OperationPhase::Running)
}

/// Returns whether the sync of the deployed bundle is waiting for a user to confirm pruning.
pub fn awaits_consent(record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    let operation = record.receipt.as_ref().and_then(|receipt| running(receipt, released));
    operation.is_some_and(|operation| operation.reason() == OperationReason::PruneConfirmation)
}

/// Returns whether the sync of the bundle `released` has failed and will not be retried by the agent.
pub fn has_sync_failed(receipt: &AssignmentReceipt, released: Option<Digest>) -> bool {
    receipt.operation.as_ref().is_some_and(|operation| {
        Some(operation.bundle) == released && matches!(operation.phase, OperationPhase::Failed | OperationPhase::Error)
    })
}
