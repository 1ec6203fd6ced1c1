//! Computes the `status` of Applications, ApplicationSets and Rollouts, in Argo CD's format.

pub mod agent_features;
pub mod cluster_values;
pub mod operation;
pub mod reconciled_at;
pub mod sources;
pub mod verified_bundles;
mod version5;
pub(crate) mod version8;

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    application_status::{ApplicationStatus, ApplicationStatusMut},
    status::{Condition, HealthStatus, SyncStatus, conditions},
};

use self::operation::OperationUpdate;
pub use self::operation::reported_start;
use crate::{
    command::TargetChange,
    feature::Feature,
    state::{ApplicationBasis, AssignmentRecord, StatusBasis, UnreadFields},
    status_inputs::StatusInputs,
};

/// The condition type of an Application whose detailed status report is missing on the hub that responds.
pub const STATUS_INCOMPLETE: &str = "StatusIncompleteWarning";

/// Returns the sync status against the target bundle. It is OutOfSync until the agent has reported on that bundle.
#[must_use]
pub fn sync_status(record: &AssignmentRecord) -> SyncStatus {
    let Some(target) = &record.target else { return SyncStatus::Unknown };
    match &record.receipt {
        Some(receipt) if receipt.target == Some(target.digest) => receipt.sync,
        _ => SyncStatus::OutOfSync,
    }
}

/// Returns the health from the agent's latest status report, or Missing if there is no report yet.
#[must_use]
pub fn health_status(record: &AssignmentRecord) -> HealthStatus {
    record.receipt.as_ref().map_or(HealthStatus::Missing, |receipt| receipt.health)
}

/// Updates an Application's sync status, health, operation state and history. `reported` contains the agent's operation
/// reports since the last update. Of the Application `value`, only the spec is read. `unread` is the result of
/// [`unread_fields`].
pub(crate) fn application(
    status: &mut Value,
    value: &Value,
    (standing, basis): (&StatusInputs<'_>, &ApplicationBasis),
    reported: &[OperationUpdate],
    unread: UnreadFields,
    now: &str,
) {
    let shown = ApplicationStatus::new(status);
    // Most updates change one of these two, which makes a copy for the comparison unnecessary.
    let may_stay = shown.sync().status_text() == basis.sync.as_str() && shown.health().status() == Some(basis.health);
    let before = may_stay.then(|| status.clone());
    write_basis(status, value, basis, unread, now);
    update_operation(status, value, standing, reported, now);
    if before.is_none_or(|before| *status != before) {
        ApplicationStatusMut::new(status).set_reconciled_at(now);
    }
}

/// Returns the values that an Application's status shows, apart from its operation.
pub(crate) fn basis(standing: &StatusInputs<'_>) -> ApplicationBasis {
    ApplicationBasis {
        version: standing.version,
        sync: standing.sync(),
        revision: standing.revision().map(Box::from),
        is_failing: standing.is_failing(),
        is_assigned: standing.assignment.is_some(),
        health: standing.health_of_existing().unwrap_or_else(|| standing.health()),
        message: standing.message().into(),
    }
}

/// Returns whether [`application`] leaves its own result unchanged for as long as the basis is the same and no operation
/// is reported. The message of a pending operation, and any operation of state version 5, depend on more than that.
pub(crate) fn follows_from(status: &Value, basis: &ApplicationBasis) -> bool {
    Feature::ShownOperations.is_in(basis.version)
        && !operation::awaits_first_report(status)
        && StatusBasis::suits(status)
}

/// Returns the fields that [`application`] need not read to get from the `known` basis of a stored status to a new one.
///
/// A status that has a basis already compares to its spec, and its operation does not await a first report.
pub(crate) fn unread_fields(
    known: Option<&StatusBasis>,
    basis: &ApplicationBasis,
    reported: &[OperationUpdate],
) -> UnreadFields {
    let Some(StatusBasis::Application(known)) = known else { return UnreadFields::default() };
    if known.version != basis.version || !known.is_assigned || !basis.is_assigned {
        return UnreadFields::default();
    }
    // A new automated sync replaces the operation. With another sync status, `reconciledAt` advances whatever it was.
    let replaces = |first: &OperationUpdate| first.report.id.is_none() && !first.is_known && known.sync != basis.sync;
    UnreadFields { operation: reported.first().is_none_or(replaces), compared_to: true }
}

/// Writes the sync status and the health. It gets no access to the state, so that the basis has everything that it reads.
fn write_basis(status: &mut Value, value: &Value, basis: &ApplicationBasis, unread: UnreadFields, now: &str) {
    let mut writer = ApplicationStatusMut::new(status);
    writer.set_sync_status(basis.sync);
    match &basis.revision {
        Some(revision) => writer.set_sync_revision(revision),
        None if basis.is_failing => writer.remove_sync_revision(),
        None => {}
    }
    let listed = sources::listed(value.get("spec"), basis.version);
    if let Some(sync) = status.get_mut("sync").filter(|_| Feature::SeveralSources.is_in(basis.version)) {
        sources::revisions(sync, listed);
    }
    let health = basis.health;
    if !basis.is_assigned {
        ApplicationStatusMut::new(status).set_health_status(health);
        return;
    }
    if !unread.compared_to {
        let field = |name: &'static str| (name, json::at(value, &["spec", name]).cloned().unwrap_or_default());
        let mut compared = Value::from_iter([field("source"), field("destination")]);
        sources::list(&mut compared, listed);
        ApplicationStatusMut::new(status).set_compared_to(compared);
    }
    let has_health_changed = ApplicationStatus::new(status).health().status() != Some(health);
    let mut writer = ApplicationStatusMut::new(status);
    if has_health_changed {
        writer.set_health(json!({"status": health.as_str(), "lastTransitionTime": now}));
    }
    if basis.message.is_empty() {
        writer.remove_health_message();
    } else {
        writer.set_health_message(&basis.message);
    }
}

fn update_operation(
    status: &mut Value,
    value: &Value,
    standing: &StatusInputs<'_>,
    reported: &[OperationUpdate],
    now: &str,
) {
    let Some(record) = standing.assignment else { return };
    if Feature::ShownOperations.is_in(standing.version) {
        reported.iter().for_each(|reported| operation::record_report(status, value, standing, reported, now));
        if operation::awaits_first_report(status) {
            ApplicationStatusMut::new(status).set_operation_message(&standing.pending_operation_message());
        }
    } else if let Some(report) = record.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref()) {
        version5::operation(status, value, record, report, now);
    }
}

/// Writes the planner's blockers, warnings, source type and images into an Application's `status`.
pub fn apply_planned_change(
    status: &mut Value,
    change: &TargetChange,
    assignment: Option<&AssignmentRecord>,
    version: u32,
    now: &str,
) {
    let shown = change.blockers.iter().map(|it| (Condition::new(it.stored_type(), &it.message), None));
    let (all, codes): (Vec<Condition>, Vec<Option<&str>>) = if Feature::ComparisonReasons.is_in(version) {
        shown.chain(version8::conditions(change)).unzip()
    } else {
        shown.chain(change.conditions.iter().map(|it| (it.clone(), None))).unzip()
    };
    set_conditions(status, &all, now);
    ApplicationStatusMut::new(status).set_condition_reasons(codes);
    ApplicationStatusMut::new(status).set_condition_blockers(&change.blockers);
    if Feature::ComparisonReasons.is_in(version) {
        verified_bundles::write(status, change);
    }
    sources::set_types(status, &change.source_type, version);
    if change.target.is_some() {
        json::set(status, &["summary"], json!({"images": change.images}));
        agent_features::write(status, change, assignment);
        cluster_values::write(status, change);
    }
}

/// The state of an agent that still has to process a deletion. Of several agents, the greatest state is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeletingAgent {
    Connected,
    AirGapped,
    Disconnected,
}

/// Sets the conditions of an Application whose deletion waits for its agent: a `DeletionError` unless the agent is
/// connected.
pub(crate) fn deletion(value: &mut Value, agent: DeletingAgent, now: &str) {
    let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
    let message = match agent {
        DeletingAgent::Connected => None,
        DeletingAgent::AirGapped => Some(
            "AwaitingReport: the cluster is air-gapped, so the deletion needs an export and then a report. Run \
             `windlass airgap export`, import the export at the site, and import the site's next report",
        ),
        DeletingAgent::Disconnected => {
            Some("AgentUnreachable: the cluster's agent is not connected; the deletion goes on when it returns")
        }
    };
    let condition = message.map(|message| Condition::new(conditions::DELETION_ERROR, message));
    set_conditions(&mut status, condition.as_slice(), now);
    json::set(value, &["status"], status);
}

/// Sets the sync status and health to Unknown, for an Application whose agent is unreachable.
pub(crate) fn unknown(value: &mut Value) {
    let mut status = ApplicationStatusMut::of(value);
    status.set_sync_status(SyncStatus::Unknown);
    status.set_health(json!({"status": HealthStatus::Unknown.as_str()}));
}

/// Sets the `HeldForUndelete` condition on an Application that its ApplicationSet deleted and that can still be
/// restored.
pub fn set_undelete_hold(value: &mut Value, time: Millis, now: &str) {
    let message = format!(
        "HeldForUndelete: its ApplicationSet no longer makes it; what it runs stays for {} s, then it is deleted. `windlass appset \
         undelete` brings it back",
        time.as_secs()
    );
    let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
    set_conditions(&mut status, &[Condition::new(conditions::DELETION_ERROR, message)], now);
    json::set(value, &["status"], status);
}

/// Replaces `status.conditions`. An unchanged condition keeps its `lastTransitionTime`.
pub fn set_conditions(status: &mut Value, conditions: &[Condition], now: &str) {
    let old = ApplicationStatus::new(status).parse_conditions();
    let new: Vec<Condition> = conditions
        .iter()
        .map(|condition| {
            let same = old.iter().find(|old| old.kind == condition.kind && old.message == condition.message);
            let time = same.and_then(|old| old.last_transition_time.clone()).unwrap_or_else(|| now.to_owned());
            Condition { last_transition_time: Some(time), ..condition.clone() }
        })
        .collect();
    if new.is_empty() {
        json::remove(status, &["conditions"]);
    } else {
        json::set(status, &["conditions"], serde_json::to_value(new).unwrap_or_default());
    }
}
