//! Records in an Application's stored status which agent features its target bundle uses. The API does not show the list.
//!
//! The layout of a planned change is fixed, so the list travels in it as a condition that is never stored as one.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::status::Condition;
use windlass_protocol::agent_feature::AgentFeature;

use crate::{command::TargetChange, feature::Feature};

pub(super) const CARRIER: &str = "NeededAgentFeatures";
pub(crate) const FIELD: &str = "agentFeatures";
/// The place of the names, separated by commas, below `status`.
const PATH: [&str; 2] = ["summary", FIELD];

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
pub(super) fn write(status: &mut Value, change: &TargetChange) {
    if !planned(change).is_empty() {
        json::set(status, &PATH, planned(change).into());
    }
}

/// Returns whether a `status` lists the features of a change.
#[must_use]
pub fn is_current(status: &Value, change: &TargetChange) -> bool {
    json::text(status, &PATH) == planned(change)
}

/// Returns the features that the stored status of an Application lists.
pub(crate) fn stored(application: &Value) -> Vec<AgentFeature> {
    let names = application.get("status").map_or("", |status| json::text(status, &PATH));
    names.split(',').filter_map(AgentFeature::from_name).collect()
}

/// Removes the list from an Application that is about to be shown.
pub fn hide(application: &mut Value) {
    if let Some(status) = application.get_mut("status") {
        json::remove(status, &PATH);
    }
}
