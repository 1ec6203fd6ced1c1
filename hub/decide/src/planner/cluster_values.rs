//! Selects the cluster values that an Application is rendered with.
//!
//! Invariant: they come only from the destination Cluster, and are read only after the project, sources and destination
//! have been checked. No value can therefore influence those.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    feature::Feature,
    state::{ObjectRecord, State},
};
use windlass_model::{
    application_status::ApplicationStatus,
    cluster_values::{PublishedValues, ValueProblem, ValueReferences},
    ids::NamespacedName,
    resource::{ApplicationSource, Kind},
};
use windlass_rollout::{Input, Version};

use super::restored_release::parse_sources;

/// The most keys that one Application can use. Each is recorded in all its versions, which share one Raft log entry.
const KEYS_MAX: usize = 64;

/// The Clusters that publish values, by UID. Their values are parsed only for the Applications that use them.
#[derive(Debug)]
pub(super) struct ValueSources(Option<BTreeMap<String, Arc<ObjectRecord>>>);

impl ValueSources {
    pub(super) fn of(state: &State) -> Self {
        let clusters = state.objects(Kind::Cluster, None).filter(|(_, record)| record.publishes_values());
        let clusters = clusters.map(|(_, record)| (record.uid.clone(), Arc::clone(record)));
        Self(state.has(Feature::ClusterValues).then(|| clusters.collect()))
    }

    /// Returns the values of a cluster that the sources refer to, or `None` if they refer to none.
    pub(super) fn select(&self, sources: &[ApplicationSource], cluster: Option<&String>) -> Option<PublishedValues> {
        let keys = Some(keys(sources)).filter(|keys| !keys.is_empty())?;
        let Some(clusters) = &self.0 else { return Some(PublishedValues::unavailable(ValueProblem::OldHubs)) };
        Some(match cluster.and_then(|uid| clusters.get(uid)) {
            Some(cluster) => cluster.published_values().only(&keys),
            None => PublishedValues::unavailable(ValueProblem::NotEnabled),
        })
    }
}

fn keys(sources: &[ApplicationSource]) -> BTreeSet<&str> {
    sources.iter().flat_map(|source| &source.cluster_values).flat_map(ValueReferences::keys).collect()
}

/// Returns the error of sources that refer to too many values.
pub(super) fn excess_message(sources: &[ApplicationSource]) -> Option<String> {
    (keys(sources).len() > KEYS_MAX).then(|| format!("clusterValues: an Application can use at most {KEYS_MAX} keys"))
}

/// Returns the input of each value. It contains the Application's name, so that a changed value is a private change.
pub(super) fn inputs(application: &NamespacedName, values: &PublishedValues) -> BTreeMap<String, Input> {
    let input = |key: &str, value: &str| {
        Input::of(&["cluster value", application.namespace.as_str(), application.name.as_str(), key, value])
    };
    values.iter().map(|(key, value)| (key.to_owned(), input(key, value))).collect()
}

/// Returns the message that rejects a rollback to a history entry which does not identify its values.
pub(super) fn unknown_values_message(
    state: &State,
    (name, application): (&NamespacedName, &Value),
    entry: &Value,
) -> Option<String> {
    let (sources, revision) = (parse_sources(entry), json::text(entry, &["revision"]));
    if keys(&sources).is_empty() {
        return None;
    }
    let advice = if let Some((.., track)) = state.ledger().track(name) {
        let versions = track.history.iter().map(|entry| &*entry.version);
        let versions: Vec<&Version> = versions.filter(|version| version.bundle.revision == revision).collect();
        let is_ambiguous = versions.iter().any(|one| versions.iter().any(|other| one.has_other_values(other)));
        is_ambiguous.then_some("Use `windlass rollout rollback`")
    } else {
        // The entry would be rendered with the current values, so the rollback would change nothing.
        let newest = ApplicationStatus::of(application).history().last().filter(|newest| *newest != entry)?;
        let is_current = json::text(newest, &["revision"]) == revision && parse_sources(newest) == sources;
        is_current.then_some("Restore the earlier values in the cluster's ConfigMap")
    }?;
    Some(format!(
        "cannot roll back to history ID {}: revision {revision} was deployed more than once, and the history does not \
         record cluster values. {advice}",
        entry.get("id").unwrap_or(&Value::Null)
    ))
}
