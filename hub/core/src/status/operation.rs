//! `status.operationState` and `status.history`: an operation that somebody asks for shows from that moment on, then as its agent
//! reports it; what was deployed is listed with the commit that it came from.
//!
//! Operations that people ask for have a number, in `operation.info`: times are whole seconds, and of several clocks.

mod times;

use serde_json::{Value, json};
use windlass_protocol::{
    application_status::{ApplicationStatus, ApplicationStatusMut, OperationState},
    ids::{Digest, OperationId},
    json,
    message::OperationReport,
    resource::OPERATION_INFO,
    status::OperationPhase,
    time::Millis,
};

use self::times::OperationTimes;
pub use self::times::reported_start;
use super::sources;
use crate::{feature::Feature, standing::Standing};

/// `revisionHistoryLimit` when unset.
const HISTORY_DEFAULT: u64 = 10;
/// An operation that an agent began by itself this long after another one was asked for, began after that one: clocks differ less.
const CLOCKS_DIFFER: Millis = Millis::from_secs(60);

/// What an agent has newly said of an operation.
#[derive(Clone, Debug)]
pub(crate) struct Reported {
    pub(crate) report: OperationReport,
    /// The bundle that was deployed as a whole when it last spoke.
    pub(crate) applied: Option<Digest>,
    /// The commit that was asked for by name.
    pub(crate) revision: Option<String>,
    /// The agent has spoken of this operation before.
    pub(crate) is_known: bool,
    /// When the agent sent the report, by its own clock; zero if unknown.
    pub(crate) sent_at: Millis,
}

/// Argo CD's words for an operation that a person has ended.
pub(crate) const TERMINATED: &str = "Operation terminated";

/// How an operation that was asked for begins, or why it does not.
pub(crate) enum Begun<'a> {
    /// It is on its way to an agent.
    Waits(&'a str),
    /// It cannot be carried out.
    Refused(&'a str),
    /// It was taken back before.
    Terminated,
}

/// The number of the operation that a status shows, if somebody asked for it.
pub(crate) fn number(status: &Value) -> Option<u64> {
    ApplicationStatus::new(status).operation_state().number()
}

/// Whether the operation that a status shows was asked for, and no agent has spoken of it yet.
pub(crate) fn is_unheard(status: &Value) -> bool {
    let state = ApplicationStatus::new(status).operation_state();
    state.is_in_progress() && !state.sync_result().exists()
}

/// Shows an operation as it was asked for.
pub(crate) fn ask(status: &mut Value, asked: Value, id: OperationId, begun: &Begun<'_>, now: &str) {
    let mut operation = if asked.is_object() { asked } else { json!({}) };
    let theirs = json::at(&operation, &["info"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let mut infos = vec![json!({"name": OPERATION_INFO, "value": id.0.to_string()})];
    infos.extend(theirs.into_iter().filter(|info| json::text(info, &["name"]) != OPERATION_INFO));
    json::set(&mut operation, &["info"], Value::Array(infos));
    let mut state = json!({"operation": operation, "startedAt": now, "retryCount": 0});
    let (phase, message) = match begun {
        Begun::Waits(message) => (OperationPhase::Running, *message),
        Begun::Refused(message) => (OperationPhase::Error, *message),
        Begun::Terminated => (OperationPhase::Failed, TERMINATED),
    };
    if phase.is_final() {
        json::set(&mut state, &["finishedAt"], json!(now));
    }
    json::set(&mut state, &["phase"], json!(phase.as_str()));
    json::set(&mut state, &["message"], json!(message));
    ApplicationStatusMut::new(status).set_operation_state(state);
}

/// Takes over what an agent says of an operation.
pub(crate) fn tell(status: &mut Value, value: &Value, standing: &Standing<'_>, reported: &Reported, now: &str) {
    let report = &reported.report;
    let is_stamped = Feature::StampedOperations.is_in(standing.version);
    let known =
        ApplicationStatus::new(status).operation_state().as_json().filter(|_| is_same(status, reported, is_stamped));
    let known = known.cloned().unwrap_or_default();
    let mut operation = operation(&known, standing, report);
    let mut times = OperationTimes::as_reported(report);
    if let Some(now) = Millis::parse_rfc3339(now).filter(|_| is_stamped && reported.sent_at != Millis::default()) {
        times = OperationTimes::stamped(report, reported.sent_at, now, &known);
        times.record_reported_start(&mut operation, report);
    }
    let revision = Some(OperationState::new(&known).sync_result().revision()).filter(|revision| !revision.is_empty());
    let revision = revision.or(reported.revision.as_deref());
    let revision = revision.or_else(|| standing.revision_of(&report.bundle)).unwrap_or_default();
    let source = json::at(&operation, &["sync", "source"]).filter(|source| source.is_object());
    let own = || sources::listed(value.get("spec"), standing.version).filter(|_| source.is_none());
    let listed = sources::listed(operation.get("sync"), standing.version).or_else(own);
    let mut result = json!({"revision": revision, "source": source.or_else(|| value.pointer("/spec/source"))});
    sources::list(&mut result, listed);
    if report.phase == OperationPhase::Succeeded && !revision.is_empty() && is_whole(&operation, reported) {
        let mut entry = result.clone();
        json::set(&mut entry, &["deployStartedAt"], json!(times.started_at.rfc3339()));
        json::set(&mut entry, &["initiatedBy"], operation.get("initiatedBy").cloned().unwrap_or_default());
        remember(status, value, entry, now);
    }
    // The earlier time decides: a report that an older agent has kept while offline is stamped too late.
    if is_overtaken(status, report, times.started_at.min(report.started_at)) {
        return;
    }
    let ending = OperationState::new(&known).phase() == Some(OperationPhase::Terminating);
    let phase = match report.phase {
        // Asked to end, and the agent has not answered yet.
        OperationPhase::Running if ending => OperationPhase::Terminating,
        // It makes way for the next one, which nobody wants to end.
        OperationPhase::Terminating if !ending => OperationPhase::Running,
        phase => phase,
    };
    let mut state = json!({
        "operation": operation,
        "phase": phase.as_str(),
        "message": report.message,
        "startedAt": times.started_at.rfc3339(),
        "retryCount": report.retries,
    });
    if let Some(finished) = times.finished_at {
        json::set(&mut state, &["finishedAt"], json!(finished.rfc3339()));
    }
    let mut status = ApplicationStatusMut::new(status);
    status.set_operation_state(state);
    status.set_sync_result(result);
}

/// What was asked for, as far as it is known; for an agent's own operations, what they do.
fn operation(known: &Value, standing: &Standing<'_>, report: &OperationReport) -> Value {
    let revision = standing.revision_of(&report.bundle).unwrap_or_default();
    if let Some(operation) = known.get("operation") {
        return operation.clone();
    }
    let Some(id) = report.id else {
        let automated = standing.assignment.and_then(|record| record.policy.automated);
        let prune = automated.is_some_and(|automated| automated.prune);
        return json!({"sync": {"revision": revision, "prune": prune}, "initiatedBy": {"automated": true}});
    };
    let asked = standing.assignment.and_then(|record| record.operation.as_ref()).filter(|asked| asked.id == id);
    let info = json!([{"name": OPERATION_INFO, "value": id.0.to_string()}]);
    let Some(asked) = asked else { return json!({"sync": {"revision": revision}, "info": info}) };
    let resources = asked
        .resources
        .iter()
        .map(|key| json!({"group": key.group, "kind": key.kind, "namespace": key.namespace, "name": key.name}));
    let mut sync = json!({"revision": revision, "prune": asked.prune, "dryRun": asked.dry_run});
    if !asked.resources.is_empty() {
        json::set(&mut sync, &["resources"], Value::Array(resources.collect()));
    }
    json!({"sync": sync, "initiatedBy": {"username": asked.initiated_by}, "info": info})
}

/// Whether the status shows the operation that a report is about.
fn is_same(status: &Value, reported: &Reported, is_stamped: bool) -> bool {
    let report = &reported.report;
    match report.id {
        Some(id) => number(status) == Some(id.0),
        None => {
            let state = ApplicationStatus::new(status).operation_state();
            let started = if is_stamped { reported_start(state) } else { state.started_at() };
            // Two may begin within one second.
            reported.is_known && number(status).is_none() && started == report.started_at.rfc3339()
        }
    }
}

/// Whether a report is about an operation from before the one that the status shows.
fn is_overtaken(status: &Value, report: &OperationReport, started_at: Millis) -> bool {
    let Some(shown) = number(status) else { return false };
    match report.id {
        Some(id) => id.0 < shown,
        None => {
            let asked = Millis::parse_rfc3339(ApplicationStatus::new(status).operation_state().started_at());
            is_unheard(status) && asked.is_some_and(|asked| started_at < asked.plus(CLOCKS_DIFFER))
        }
    }
}

/// Whether an operation deployed a commit: not a part of it, and no repair of what was deployed before.
fn is_whole(operation: &Value, reported: &Reported) -> bool {
    if reported.report.id.is_none() {
        return reported.applied != Some(reported.report.bundle);
    }
    let some = |list: &Value| list.as_array().is_some_and(|list| !list.is_empty());
    json::at(operation, &["sync", "dryRun"]) != Some(&json!(true))
        && !json::at(operation, &["sync", "resources"]).is_some_and(some)
}

/// Appends to `status.history` what was deployed, once, and keeps as much as `revisionHistoryLimit` says. In every state version: what
/// changes here gives those before it a function of their own.
pub(super) fn remember(status: &mut Value, value: &Value, mut entry: Value, now: &str) {
    let mut list = ApplicationStatus::new(status).history().to_vec();
    let source = if entry.get("sources").is_some() { "sources" } else { "source" };
    let same =
        |old: &Value| ["revision", "deployStartedAt", source].iter().all(|field| old.get(field) == entry.get(field));
    if list.last().is_some_and(same) {
        return;
    }
    // Argo CD counts history from 0.
    let id = list.last().and_then(|last| last.get("id")?.as_u64()).map_or(0, |id| id.saturating_add(1));
    json::set(&mut entry, &["id"], json!(id));
    json::set(&mut entry, &["deployedAt"], json!(now));
    list.push(entry);
    let limit = value.pointer("/spec/revisionHistoryLimit").and_then(Value::as_u64).unwrap_or(HISTORY_DEFAULT);
    let excess = (list.len() as u64).saturating_sub(limit);
    list.drain(..usize::try_from(excess).unwrap_or(usize::MAX).min(list.len()));
    ApplicationStatusMut::new(status).set_history(list);
}
