//! Table rows for `includeObject=Summary`, a Windlass extension that returns only the fields that overview pages need.

use std::borrow::Cow;

use serde_json::{Map, Value, json, value::RawValue};
use windlass_decide::status::{
    ComputedConditions as _,
    application_cache::{self, RowFlags},
    blockers::{self, SyncedWait},
    wording,
};
use windlass_hub_core::{
    ObjectKey, ObjectRecord,
    summary::{self, application},
};
use windlass_hub_state::clock::time_of_day;
use windlass_model::{
    application_status::ApplicationStatusMut,
    resource::Kind,
    status::{
        SyncStatus,
        blocker::{Blocker, advise},
    },
};

use super::{
    actions::SuggestedAction,
    detail::Detail,
    inventory::{self, Deployed},
    object::View,
};
use crate::server::error::ApiError;

/// Returns the name and type of each column of a kind's summary table.
pub(crate) fn columns(kind: Kind) -> Vec<(&'static str, &'static str)> {
    if kind == Kind::Application {
        application::COLUMNS.into_iter().chain([("Cluster", "string"), ("Wait", "object")]).collect()
    } else {
        vec![("Name", "string")]
    }
}

/// Appends an object's summary row to `text`.
pub(crate) fn row(view: &View, key: &ObjectKey, record: &ObjectRecord, text: &mut String) -> Result<(), ApiError> {
    if !summary::exists_for(key.kind) {
        return Err(ApiError::bad_request(format!(
            "includeObject=Summary is not supported for {}",
            key.kind.info().plural
        )));
    }
    if key.kind == Kind::Application {
        return application_row(view, key, record, text);
    }
    // Part of a Rollout's status is computed on read, so the stored summary is not enough.
    let found = if key.kind == Kind::Rollout {
        summary::of(key.kind, &view.text(key, record)?).map(Cow::Owned)
    } else {
        stored_summary(key, record)
    };
    let found = found.ok_or_else(|| unreadable(key))?;
    text.extend(["{\"cells\":[", &json!(key.name.name).to_string(), "],\"object\":", &found, "}"]);
    Ok(())
}

fn stored_summary<'a>(key: &ObjectKey, record: &'a ObjectRecord) -> Option<Cow<'a, str>> {
    record.summary(key.kind).map(|summary| wording::translate_object_text(key.kind, summary))
}

fn unreadable(key: &ObjectKey) -> ApiError {
    ApiError::internal(format!("failed to parse the stored object {}", key.name))
}

/// Appends an Application's row. A list calls this for a whole fleet, so the usual row only copies cached text.
fn application_row(view: &View, key: &ObjectKey, record: &ObjectRecord, text: &mut String) -> Result<(), ApiError> {
    let assignment = view.state.assignment(&key.name).filter(|it| it.uid == record.uid).map(|it| &**it);
    let corrected = assignment.and_then(|_| corrected_summary(view, key, record));
    let cells = corrected.map(Cow::Owned).or_else(|| stored_summary(key, record)).ok_or_else(|| unreadable(key))?;
    text.push_str("{\"cells\":");
    text.push_str(cells.strip_suffix(']').unwrap_or_default());
    text.push(',');
    // Add the resolved cluster name, because a destination may use any of the cluster's URLs.
    match assignment.and_then(|assignment| view.state.cluster(&assignment.cluster)) {
        Some(cluster) => text.push_str(&json!(cluster.name).to_string()),
        None => text.push_str("null"),
    }
    text.push(',');
    let read = || RowFlags { is_settled: is_settled(&cells), is_paused: blockers::is_paused(record) };
    let flags = application_cache::row_flags(record, read);
    let wait = if flags.is_settled {
        blockers::wait_of_synced(&view.owners(), (key, record), assignment, flags.is_paused)
    } else {
        SyncedWait::Unknown
    };
    match wait {
        SyncedWait::Nothing => text.push_str("null"),
        SyncedWait::Only(reason) => text.extend(["\"", reason.as_str(), "\""]),
        SyncedWait::Unknown => text.push_str(&wait_cell(view, key, record).to_string()),
    }
    text.push_str("]}");
    Ok(())
}

/// Returns whether an Application's stored cells show it as Synced and without an error. That is so for most of a fleet, and
/// computing blockers for all would slow down the list.
fn is_settled(cells: &str) -> bool {
    let Ok(cells) = serde_json::from_str::<[&RawValue; application::COLUMNS.len()]>(cells) else { return false };
    application::COLUMNS.iter().zip(cells).all(|((name, _), cell)| match *name {
        "Sync Status" => cell.get().trim_matches('"') == SyncStatus::Synced.as_str(),
        "Error" => cell.get() == "null",
        _ => true,
    })
}

/// Returns the revisions that an Application runs, and the reasons why it lacks a change. The cell names no other object, so
/// all callers can share it.
fn wait_cell(view: &View, key: &ObjectKey, record: &ObjectRecord) -> Value {
    let inputs = view.state.status_inputs(&key.name, &record.uid);
    let mut of_hub = inputs.findings(time_of_day(&view.state)).blockers;
    // A rollout can make the whole fleet wait, and each report is a file.
    let report = if of_hub.is_empty() { view.detail(key, record) } else { None };
    let of_agent = Detail::read(report.as_ref().map(|(text, _)| text.as_str())).blockers();
    if of_hub.is_empty() || record.status_flags().has_error {
        of_hub.extend(blockers::stored(&record.value()));
    }
    let mut all = blockers::collect(&view.owners(), (key, record), of_hub, of_agent);
    advise(&mut all);

    let mut briefs: Vec<Value> = all.iter().map(brief).collect();
    briefs.dedup();
    let results = || {
        let report = report.or_else(|| view.detail(key, record));
        Detail::read(report.as_ref().map(|(text, _)| text.as_str())).sync_results()
    };
    let Deployed { whole, partial } = inventory::deployed_of(&inputs, record, results);
    let mut cell = Map::new();
    cell.insert("deployedRevisions".to_owned(), json!(whole));
    if !partial.is_empty() {
        cell.insert("partialRevisions".to_owned(), json!(partial));
    }
    cell.insert("blockers".to_owned(), briefs.into());
    cell.into()
}

/// Returns a blocker's reason, whether it is an error, and the rollout decision that is its remedy.
fn brief(blocker: &Blocker) -> Value {
    let mut fields = Map::new();
    fields.insert("reason".to_owned(), json!(blocker.reason));
    if blocker.error {
        fields.insert("error".to_owned(), json!(true));
    }

    let command = blocker.remedy.as_ref().and_then(|it| it.command.as_deref());
    if let Some(SuggestedAction::Decide { decision, .. }) = command.and_then(SuggestedAction::of) {
        fields.insert("decision".to_owned(), json!(decision));
    }
    fields.into()
}

/// Returns the summary of an Application whose health is not the stored one.
fn corrected_summary(view: &View, key: &ObjectKey, record: &ObjectRecord) -> Option<String> {
    let health = view.corrected_health(key, record)?;
    let mut value = record.value();
    ApplicationStatusMut::of(&mut value).set_health_status(health);
    summary::of(key.kind, &value.to_string())
}

/// Returns an Application's summary as a map from column name to value.
pub(crate) fn cells_of(view: &View, key: &ObjectKey, application: &ObjectRecord) -> Value {
    let cells = application.summary(Kind::Application).and_then(|summary| summary.parse::<Vec<Value>>().ok());
    let names = application::COLUMNS.into_iter().map(|(name, _)| name.to_owned());
    let mut cells: Map<_, _> = names.zip(cells.unwrap_or_default()).collect();
    cells.extend(view.corrected_health(key, application).map(|health| ("Health Status".to_owned(), json!(health))));
    cells.into()
}
