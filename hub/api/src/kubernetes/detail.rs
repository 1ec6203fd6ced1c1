//! Merges an agent's detailed status report into an Application's status. The resource lists can have thousands of
//! entries and are sent to every watcher on each change, so they are copied as raw JSON without parsing.

use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};
use windlass_decide::{
    access::check_hub_object,
    agents::rules::redaction::{self, Corrections},
};
use windlass_formats::json::{self, RawFragment};
use windlass_hub_core::{
    ObjectKey, State, app_of_apps,
    status::{STATUS_INCOMPLETE, reported_start},
};
use windlass_model::{
    application_status::{
        ApplicationStatus, ApplicationStatusMut,
        path::{RESOURCES, SYNC_RESULT_RESOURCES},
    },
    ids::NamespacedName,
    older_peers,
    resource::{KINDS, Kind},
    status::{
        Condition, HealthStatus, ResourceStatus, SyncStatus,
        blocker::{Blocker, reported_conditions},
        existing::health_of_existing,
    },
};
use windlass_protocol::message;

/// An agent's detailed status report ([`windlass_protocol::message::Detail`]), with its long lists left as raw JSON.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Detail<'a> {
    #[serde(borrow)]
    resources: Option<&'a RawValue>,
    #[serde(borrow)]
    sync_result: Option<&'a RawValue>,
    sync_started_at: String,
    sync_message: Option<message::LongMessage>,
    conditions: Vec<Condition>,
    blockers: Vec<Blocker>,
    images: Option<Vec<String>>,
}

/// Returns the report that stands in for one that this hub cannot get. Its empty list of images hides those of the target.
pub(crate) fn unavailable_report() -> String {
    let message =
        "no reachable hub has the agent's last status report, so its resources, images and conditions are not shown";
    json!({"conditions": [Condition::new(STATUS_INCOMPLETE, message)], "images": []}).to_string()
}

impl<'a> Detail<'a> {
    /// Parses a detailed status report. Returns an empty report if `text` is missing or invalid.
    pub(crate) fn read(text: Option<&'a str>) -> Self {
        let mut detail: Self = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        older_peers::separate_blockers(&mut detail.blockers, &mut detail.conditions);
        let is_filled = |list: &&RawValue| list.get().starts_with('[') && list.get() != "[]";
        let (resources, sync_result) = (detail.resources.filter(is_filled), detail.sync_result.filter(is_filled));
        Self { resources, sync_result, ..detail }
    }

    /// Returns the images of the live resources, or `None` if the agent is too old to report them.
    pub(crate) fn images(&self) -> Option<&[String]> {
        self.images.as_deref()
    }

    pub(super) fn blockers(&self) -> Vec<Blocker> {
        self.blockers.clone()
    }

    /// Parses the results of the last operation.
    pub(super) fn sync_results(&self) -> Vec<message::SyncResultResource> {
        self.sync_result.and_then(|list| serde_json::from_str(list.get()).ok()).unwrap_or_default()
    }

    /// Returns the health that users see in place of a stored Missing, or `None` if they see Missing. The stored status
    /// already has this health, unless the report is from an agent of 0.4.0.
    pub(super) fn health_of_existing(&self) -> Option<HealthStatus> {
        health_of_existing(&serde_json::from_str::<Vec<ResourceStatus>>(self.resources?.get()).ok()?)
    }

    /// Returns the report's resource lists, each with its path in the Application.
    pub(crate) fn lists(&self) -> Vec<RawFragment<'a>> {
        [(RESOURCES, self.resources), (SYNC_RESULT_RESOURCES, self.sync_result)]
            .into_iter()
            .filter_map(|(path, list)| Some((path, list?.get())))
            .collect()
    }

    /// Merges the report into an Application's status. The resource lists are inserted as null placeholders.
    pub(crate) fn merge(&self, value: &mut Value) {
        if self.resources.is_some() {
            json::set(value, RESOURCES, Value::Null);
        }
        if ApplicationStatus::of(value).health().status() == Some(HealthStatus::Missing)
            && let Some(health) = self.health_of_existing()
        {
            ApplicationStatusMut::of(value).set_health_status(health);
        }
        if let Some(images) = &self.images {
            // The hub knows only the images of the target manifests, which a rollout may not have deployed yet.
            ApplicationStatusMut::of(value).set_images(json!(images));
        }
        // Do not show the sync result of an earlier operation. The result of a new operation arrives with the next
        // report.
        let state = ApplicationStatus::of(value).operation_state();
        let shown = reported_start(state);
        let is_of_shown = self.sync_started_at.is_empty() || self.sync_started_at == shown;
        let long = self.sync_message.as_ref().filter(|long| is_of_shown && long.short == state.message());
        if self.sync_result.is_some() && is_of_shown && state.sync_result().exists() {
            json::set(value, SYNC_RESULT_RESOURCES, Value::Null);
        }
        if let Some(long) = long {
            ApplicationStatusMut::of(value).set_operation_message(&long.whole);
        }
        let mut reported = reported_conditions(&self.blockers, &self.conditions);
        if !reported.is_empty() {
            let status = ApplicationStatus::of(value);
            reported.retain(|new| !status.conditions().any(|it| it.kind() == new.kind && it.message() == new.message));
            let all = status.conditions_json().iter().cloned().chain(reported.iter().map(|it| json!(it))).collect();
            ApplicationStatusMut::of(value).set_conditions(all);
        }
    }

    /// Replaces the placeholders that `merge` inserted with the parsed resource lists.
    pub(crate) fn fill(&self, value: &mut Value) {
        for (path, list) in self.lists() {
            if json::at(value, path).is_some() {
                json::set(value, path, serde_json::from_str(list).unwrap_or_default());
            }
        }
    }
}

/// Removes the state of resources that users may not see from an Application's detailed status report. Returns the new
/// report and the matching corrections for the stored status.
pub(crate) fn filter_report(state: &State, application: &NamespacedName, text: String) -> (String, Corrections) {
    let Some(assignment) = state.assignment(application) else { return (text, Corrections::default()) };
    // A hub object that the Application may not adopt is always out of sync.
    let has_foreign_objects =
        assignment.cluster == app_of_apps::CLUSTER && text.contains(SyncStatus::OutOfSync.as_str());
    let parsed = (has_foreign_objects || redaction::may_need_corrections(&text)).then(|| serde_json::from_str(&text));
    let Some(Ok::<message::Detail, _>(mut detail)) = parsed else { return (text, Corrections::default()) };
    let hub_denial = |line: &ResourceStatus| {
        let info = KINDS.iter().find(|info| info.group == line.group && info.name == line.kind)?;
        let is_candidate = has_foreign_objects && line.status != SyncStatus::Synced && !line.requires_pruning;
        // A ConfigMap or Secret may belong to the cluster instead of the hub. Only those in the control namespace are
        // the hub's.
        let is_of_hub = matches!(info.kind, Kind::Application | Kind::ApplicationSet | Kind::AppProject)
            || (matches!(info.kind, Kind::ConfigMap | Kind::Secret) && line.namespace == state.control_namespace());
        let key = (is_candidate && is_of_hub).then(|| ObjectKey::new(info.kind, &*line.namespace, &*line.name))?;
        Some(check_hub_object(state, application, &key).err()?.to_string())
    };
    let corrections = redaction::correct(&mut detail, |line| {
        let denied = assignment.policy.permitted.check_shown(&line.key()).err();
        denied.map(|denied| denied.to_string()).or_else(|| hub_denial(line))
    });
    (serde_json::to_string(&detail).unwrap_or_default(), corrections)
}
