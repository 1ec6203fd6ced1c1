//! Records in an Application's stored status which agent features its bundles use, for the commands of state version 8.
//! The API does not show the lists.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::ids::Digest;

use super::version8::features as planned;
use crate::{
    command::TargetChange,
    state::{AssignmentRecord, agent_feature::AgentFeature},
};

pub(crate) const FIELD: &str = "agentFeatures";
/// The place of the names, separated by commas, below `status`.
const PATH: [&str; 2] = ["summary", FIELD];
/// The field of a status that lists the bundles which cannot be applied without a feature, oldest first.
pub(crate) const BUNDLES_FIELD: &str = "bundleFeatures";
/// The number of newest records that are kept in addition to those of the assignment's bundles.
const RECORDS_MAX: usize = 16;

/// Writes the features of a change into a `status` whose summary has just been replaced.
pub(super) fn write(status: &mut Value, change: &TargetChange, assignment: Option<&AssignmentRecord>) {
    if let Some(target) = change.target.as_ref().filter(|_| !planned(change).is_empty()) {
        json::set(status, &PATH, planned(change).into());
        record(status, target.digest, planned(change), assignment);
    }
}

/// Records the features of a bundle, if an agent needs one of them to apply it.
pub(crate) fn record(status: &mut Value, bundle: Digest, names: &str, assignment: Option<&AssignmentRecord>) {
    if !parse(names).any(AgentFeature::is_needed_by_manifests) {
        return;
    }
    let assigned: Vec<String> =
        assignment.into_iter().flat_map(AssignmentRecord::bundles).map(|it| it.digest.to_string()).collect();
    let (bundle, mut all) = (bundle.to_string(), records(status).to_vec());
    all.retain(|record| json::text(record, &["bundle"]) != bundle);
    all.push(json!({"bundle": bundle, "features": names}));
    let newest = all.split_off(all.len().saturating_sub(RECORDS_MAX));
    all.retain(|record| assigned.iter().any(|digest| digest == json::text(record, &["bundle"])));
    all.extend(newest);
    json::set(status, &[BUNDLES_FIELD], Value::Array(all));
}

fn records(status: &Value) -> &[Value] {
    status.get(BUNDLES_FIELD).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn parse(names: &str) -> impl Iterator<Item = AgentFeature> {
    names.split(',').filter_map(AgentFeature::from_name)
}

/// Returns the features that the stored status of an Application lists.
pub(crate) fn stored(application: &Value) -> Vec<AgentFeature> {
    let names = application.get("status").map_or("", |status| json::text(status, &PATH));
    parse(names).collect()
}

/// Removes the lists from an Application that is about to be shown.
pub fn hide(application: &mut Value) {
    if let Some(status) = application.get_mut("status") {
        json::remove(status, &PATH);
        json::remove(status, &[BUNDLES_FIELD]);
    }
}
