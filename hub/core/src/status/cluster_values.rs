//! Records in an Application's stored status the cluster values with which its latest bundles were rendered, so that a
//! rollback can restore them. The API shows only the values of each deployment.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{cluster_values::PublishedValues, ids::Digest};

use super::version8::notes;
use crate::command::TargetChange;

/// The field of a status with the records, oldest first.
const FIELD: &str = "clusterValues";
/// The field of a record, and of a history entry, with the digest of its bundle.
const BUNDLE: &str = "bundle";
/// The field of the values that marks a render for an air-gapped site, which refuses images that depend on a value.
const AIR_GAPPED: &str = "airGapped";
/// The number of records. It exceeds the default length of the history, because not every target is deployed.
const RECORDS_MAX: usize = 16;

/// Returns the form in which the values of a bundle are recorded.
#[must_use]
pub fn encode(values: &PublishedValues, is_air_gapped: bool) -> Value {
    let mut encoded = values.to_json();
    if is_air_gapped {
        json::set(&mut encoded, &[AIR_GAPPED], Value::Bool(true));
    }
    encoded
}

/// Returns whether a cluster value may have chosen an image of an Application's bundle. `target` is its newest bundle.
#[must_use]
pub fn may_choose_images(application: &Value, bundle: Digest, target: Option<Digest>) -> bool {
    let Some(all) = json::at(application, &["status", FIELD]).and_then(Value::as_array) else { return false };
    match all.iter().find(|record| has_deployed(record, bundle)) {
        Some(record) => json::at(record, &["values", AIR_GAPPED]).is_none(),
        // The record of an earlier bundle may have been evicted.
        None => all.len() >= RECORDS_MAX && target != Some(bundle),
    }
}

/// Returns whether a change is the first render of its target for an air-gapped site, which the status must record.
#[must_use]
pub fn clears_images(change: &TargetChange, application: impl FnOnce() -> Value) -> bool {
    let Some(target) = change.target.as_ref().map(|target| target.digest) else { return false };
    notes(change).cluster_values.as_ref().is_some_and(|values| values.get(AIR_GAPPED).is_some())
        && may_choose_images(&application(), target, Some(target))
}

/// Makes the values of a change the newest record of a `status`.
pub(super) fn write(status: &mut Value, change: &TargetChange) {
    if let Some((values, target)) = notes(change).cluster_values.as_ref().zip(change.target.as_ref()) {
        record(status, target.digest, change.cluster.as_deref().unwrap_or_default(), values);
    }
}

/// Makes `values`, which come from the Cluster with the UID `cluster`, the newest record of a `status`.
pub(crate) fn record(status: &mut Value, bundle: Digest, cluster: &str, values: &Value) {
    let bundle = bundle.to_string();
    let mut all = status.get(FIELD).and_then(Value::as_array).cloned().unwrap_or_default();
    all.retain(|record| json::text(record, &[BUNDLE]) != bundle);
    all.drain(..all.len().saturating_sub(RECORDS_MAX - 1));
    all.push(json!({BUNDLE: bundle, "cluster": cluster, "values": values}));
    json::set(status, &[FIELD], Value::Array(all));
}

/// Returns whether a `status` has records, in which case [`show`] changes its history.
pub(crate) fn is_recorded(status: &Value) -> bool {
    status.get(FIELD).is_some()
}

/// Names the bundle in a new history entry of an Application with values, whose revision and sources do not identify it.
pub(super) fn mark_entry(status: &Value, entry: &mut Value, bundle: Digest) {
    if is_recorded(status) {
        json::set(entry, &[BUNDLE], Value::from(bundle.to_string()));
    }
}

/// Returns whether a history entry names this bundle.
#[must_use]
pub fn has_deployed(entry: &Value, bundle: Digest) -> bool {
    json::text(entry, &[BUNDLE]) == bundle.to_string()
}

/// Returns the values with which a history entry was deployed, if they are known and came from the Cluster with this UID.
#[must_use]
pub fn of_entry(application: &Value, entry: &Value, cluster: &str) -> Option<PublishedValues> {
    let (all, bundle) = (json::at(application, &["status", FIELD])?.as_array()?, entry.get(BUNDLE)?);
    let record = all.iter().find(|it| it.get(BUNDLE) == Some(bundle) && json::text(it, &["cluster"]) == cluster)?;
    record.get("values").map(PublishedValues::parse)
}

/// Returns the values of the Cluster with this UID with which a bundle of an Application was rendered, if they are known.
#[must_use]
pub fn of_bundle(application: &Value, bundle: Digest, cluster: &str) -> Option<PublishedValues> {
    of_entry(application, &json!({BUNDLE: bundle.to_string()}), cluster)
}

/// Returns whether a change was rendered with another value of a key than the Application's bundle `earlier`.
pub(crate) fn has_other_values(application: &Value, earlier: Digest, change: &TargetChange) -> bool {
    let new = notes(change).cluster_values.as_ref().map(PublishedValues::parse);
    let old = of_bundle(application, earlier, change.cluster.as_deref().unwrap_or_default());
    old.zip(new).is_some_and(|(old, new)| old.conflicts_with(&new))
}

/// Replaces the records of an Application that is about to be shown with the values of each history entry, and of the
/// last operation, which applied the bundle `synced`.
pub fn show(application: &mut Value, synced: Option<Digest>) {
    let Some(Value::Array(records)) = json::remove(application, &["status", FIELD]) else { return };
    let add_values = |holder: &mut Value, bundle: &Value| {
        let record = records.iter().find(|record| record.get(BUNDLE) == Some(bundle));
        if let Some(values) = record.and_then(|record| record.get("values")).map(PublishedValues::parse) {
            json::set(holder, &[FIELD], values.iter().collect::<Value>());
        }
    };
    for entry in application.pointer_mut("/status/history").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(bundle) = json::remove(entry, &[BUNDLE]) {
            add_values(entry, &bundle);
        }
    }
    if let Some((result, synced)) = application.pointer_mut("/status/operationState/syncResult").zip(synced) {
        add_values(result, &Value::from(synced.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_render_for_an_air_gapped_site_clears_the_images_of_a_bundle() {
        let (bundle, values) = (Digest::of(b"a"), PublishedValues::new([("KEY".to_owned(), "x".to_owned())]));
        let mut application = json!({"status": {}});
        assert!(!may_choose_images(&application, bundle, None));
        for is_air_gapped in [false, true] {
            record(&mut application["status"], bundle, "site", &encode(&values, is_air_gapped));
            assert_eq!(may_choose_images(&application, bundle, Some(bundle)), !is_air_gapped);
            assert_eq!(of_bundle(&application, bundle, "site").as_ref(), Some(&values));
        }
        for index in 0..RECORDS_MAX {
            record(&mut application["status"], Digest::of(&index.to_le_bytes()), "site", &encode(&values, true));
        }
        assert!(may_choose_images(&application, bundle, None));
    }
}
