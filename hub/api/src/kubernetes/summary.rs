//! Table rows for `includeObject=Summary`, a Windlass extension that returns only the fields that overview pages need.

use std::borrow::Cow;

use serde_json::{Map, Value, json};
use windlass_decide::wording;
use windlass_hub_core::{
    ObjectKey, ObjectRecord,
    summary::{self, application},
};
use windlass_model::{application_status::ApplicationStatusMut, resource::Kind};

use super::object::View;
use crate::server::error::ApiError;

/// Returns the name and type of each column of a kind's summary table.
pub(crate) fn columns(kind: Kind) -> Vec<(&'static str, &'static str)> {
    if kind == Kind::Application {
        application::COLUMNS.into_iter().chain([("Cluster", "string")]).collect()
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
    // Part of a Rollout's status is computed on read, so the stored summary is not enough.
    let found = if key.kind == Kind::Rollout {
        summary::of(key.kind, &view.text(key, record)?).map(Cow::Owned)
    } else if let Some(corrected) = corrected_summary(view, key, record) {
        Some(Cow::Owned(corrected))
    } else {
        record.summary(key.kind).map(|summary| wording::translate_object_text(key.kind, summary))
    };
    let found = found.ok_or_else(|| ApiError::internal(format!("failed to parse the stored object {}", key.name)))?;
    if key.kind == Kind::Application {
        // Add the resolved cluster name, because a destination may use any of the cluster's URLs.
        let assignment = view.state.assignment(&key.name).filter(|assignment| assignment.uid == record.uid);
        let cluster = assignment.and_then(|assignment| view.state.cluster(&assignment.cluster));
        let cluster = json!(cluster.map(|cluster| &cluster.name)).to_string();
        text.extend(["{\"cells\":", found.strip_suffix(']').unwrap_or_default(), ",", &cluster, "]}"]);
    } else {
        text.extend(["{\"cells\":[", &json!(key.name.name).to_string(), "],\"object\":", &found, "}"]);
    }
    Ok(())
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
