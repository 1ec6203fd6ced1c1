//! Records in an Application's stored status which agent features its bundles use. The API does not show the lists.
//!
//! The layouts of commands are fixed. A list travels in a planned change as a condition that is never stored as one, and in
//! an operation as a sync option that no agent receives.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{ids::Digest, status::Condition};
use windlass_protocol::{agent_feature::AgentFeature, message::Operation};

use crate::{
    command::TargetChange,
    feature::Feature,
    operations::{add_note, take_note},
    state::AssignmentRecord,
};

pub(super) const CARRIER: &str = "NeededAgentFeatures";
pub(crate) const FIELD: &str = "agentFeatures";
/// The place of the names, separated by commas, below `status`.
const PATH: [&str; 2] = ["summary", FIELD];
/// The field of a status that lists the bundles which cannot be applied without a feature, oldest first.
pub(crate) const BUNDLES_FIELD: &str = "bundleFeatures";
/// The number of newest records that are kept in addition to those of the assignment's bundles.
const RECORDS_MAX: usize = 16;

/// Adds the features that its target uses to a change. `version` is the state version.
pub fn add(change: &mut TargetChange, features: &[AgentFeature], version: u32) {
    if !features.is_empty() && change.target.is_some() && Feature::NeededAgentFeatures.is_in(version) {
        let names: Vec<&str> = features.iter().map(|feature| feature.name()).collect();
        change.conditions.push(Condition::new(CARRIER, names.join(",")));
    }
}

fn planned(change: &TargetChange) -> &str {
    change.conditions.iter().find(|condition| condition.kind == CARRIER).map_or("", |it| it.message.as_str())
}

/// Writes the features of a change into a `status` whose summary has just been replaced.
pub(super) fn write(status: &mut Value, change: &TargetChange, assignment: Option<&AssignmentRecord>) {
    if let Some(target) = change.target.as_ref().filter(|_| !planned(change).is_empty()) {
        json::set(status, &PATH, planned(change).into());
        record(status, target.digest, planned(change), assignment);
    }
}

/// Adds the features that its bundle uses to an operation. `version` is the state version.
pub fn add_to_operation(operation: &mut Operation, features: &[AgentFeature], version: u32) {
    if !features.is_empty() && Feature::NeededAgentFeatures.is_in(version) {
        let names: Vec<&str> = features.iter().map(|feature| feature.name()).collect();
        add_note(operation, CARRIER, &names.join(","));
    }
}

/// Removes the features from an operation, and returns their names for [`record`].
pub(crate) fn take(operation: &mut Operation) -> Option<String> {
    take_note(operation, CARRIER)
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

/// Returns the features that the stored status of an Application records for these bundles.
pub(crate) fn recorded(application: &Value, bundles: impl Iterator<Item = Digest>) -> Vec<AgentFeature> {
    let Some(status) = application.get("status") else { return Vec::new() };
    let bundles: Vec<String> = bundles.map(|digest| digest.to_string()).collect();
    let is_wanted = |record: &&Value| bundles.iter().any(|digest| digest == json::text(record, &["bundle"]));
    records(status).iter().filter(is_wanted).flat_map(|record| parse(json::text(record, &["features"]))).collect()
}

fn records(status: &Value) -> &[Value] {
    status.get(BUNDLES_FIELD).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn parse(names: &str) -> impl Iterator<Item = AgentFeature> {
    names.split(',').filter_map(AgentFeature::from_name)
}

/// Returns whether a `status` lists the features of a change.
#[must_use]
pub fn is_current(status: &Value, change: &TargetChange) -> bool {
    json::text(status, &PATH) == planned(change)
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
