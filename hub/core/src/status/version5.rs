//! Writes `status.operationState` and `status.history` as in state version 5. All hubs must do so until every hub
//! supports version 6.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    application_status::{ApplicationStatus, ApplicationStatusMut, OperationState},
    resource::OPERATION_INFO,
    status::OperationPhase,
};
use windlass_protocol::message::OperationReport;

use super::operation::append_history;
use crate::state::AssignmentRecord;

pub(super) fn operation(
    status: &mut Value,
    value: &Value,
    record: &AssignmentRecord,
    report: &OperationReport,
    now: &str,
) {
    let bundle = record.bundles().find(|bundle| bundle.digest == report.bundle);
    let revision = bundle.map(|bundle| bundle.revision.as_str()).unwrap_or_default();
    let asked = report.id.and_then(|id| record.operation.as_deref().filter(|operation| operation.id == id));
    let known = ApplicationStatus::new(status).operation_state().as_json().filter(|known| {
        let number = report.id.map(|id| json!(id.0.to_string()));
        let same = OperationState::new(known).started_at() == report.started_at.rfc3339();
        same && known.pointer("/operation/info/0/value") == number.as_ref()
    });
    let initiated_by = match asked {
        Some(operation) => json!({"username": operation.initiated_by}),
        // A later operation, such as a termination, has replaced the request, so keep the recorded initiator.
        None if report.id.is_some() && known.is_some() => {
            known.and_then(|known| known.pointer("/operation/initiatedBy").cloned()).unwrap_or_default()
        }
        None => json!({"automated": true}),
    };
    let ending = known.is_some_and(|known| OperationState::new(known).phase() == Some(OperationPhase::Terminating));
    let phase = match report.phase {
        // Termination was requested, and the agent has not confirmed it yet.
        OperationPhase::Running if ending => OperationPhase::Terminating,
        phase => phase,
    };
    let prune = asked
        .map_or_else(|| record.policy.automated.is_some_and(|automated| automated.prune), |operation| operation.prune);
    let source = value.pointer("/spec/source").cloned().unwrap_or_default();
    let mut state = json!({
        "operation": {"sync": {"revision": revision, "prune": prune}, "initiatedBy": initiated_by},
        "phase": phase.as_str(),
        "message": report.message,
        "startedAt": report.started_at.rfc3339(),
        "retryCount": report.retries,
    });
    if let Some(id) = report.id {
        // Timestamps have one-second precision and come from the agent's clock, so only the number identifies an
        // operation.
        json::set(&mut state, &["operation", "info"], json!([{"name": OPERATION_INFO, "value": id.0.to_string()}]));
    }
    if let Some(finished) = report.finished_at {
        json::set(&mut state, &["finishedAt"], json!(finished.rfc3339()));
    }
    let mut writer = ApplicationStatusMut::new(status);
    writer.set_operation_state(state);
    writer.set_sync_result(json!({"revision": revision, "source": source}));
    if report.phase == OperationPhase::Succeeded {
        let entry = json!({
            "revision": revision,
            "source": source,
            "deployStartedAt": report.started_at.rfc3339(),
            "initiatedBy": initiated_by,
        });
        append_history(status, value, entry, now);
    }
}
