//! Selects the cluster values that an Application is rendered with.
//!
//! Invariant: they come only from the destination Cluster, and are read only after the project, sources and destination
//! have been checked. No value can therefore influence those.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_hub_core::{
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
    status::cluster_values::of_bundle,
};
use windlass_model::{
    cluster_values::{PublishedValues, ValueProblem, ValueReferences},
    ids::NamespacedName,
    resource::{ApplicationSource, ApplicationSpec, Kind, parse},
    status::SyncStatus,
};
use windlass_rollout::Input;

/// The most keys that one Application can use. Each is recorded in all its versions, which share one Raft log entry.
const KEYS_MAX: usize = 64;

/// The Clusters that publish values, by UID. Their values are parsed only for the Applications that use them.
#[derive(Debug)]
pub(super) struct ValueSources {
    clusters: BTreeMap<String, Arc<ObjectRecord>>,
    /// The UIDs of those that are air-gapped.
    air_gapped: BTreeSet<String>,
}

impl ValueSources {
    pub(super) fn of(state: &State) -> Self {
        let clusters = state.objects(Kind::Cluster, None).filter(|(_, record)| record.publishes_values());
        let clusters = clusters.map(|(_, record)| (record.uid.clone(), Arc::clone(record)));
        let clusters: BTreeMap<String, Arc<ObjectRecord>> = clusters.collect();
        let air_gapped = clusters.keys().filter(|uid| state.is_air_gapped(uid)).cloned().collect();
        Self { clusters, air_gapped }
    }

    pub(super) fn is_air_gapped(&self, cluster: Option<&String>) -> bool {
        cluster.is_some_and(|uid| self.air_gapped.contains(uid))
    }

    /// Returns the values of a cluster that the sources refer to, or `None` if they refer to none.
    pub(super) fn select(&self, sources: &[ApplicationSource], cluster: Option<&String>) -> Option<PublishedValues> {
        let keys = Some(keys(sources)).filter(|keys| !keys.is_empty())?;
        Some(match cluster.and_then(|uid| self.clusters.get(uid)) {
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

/// Returns whether sources refer to any value.
pub(super) fn are_used(sources: &[ApplicationSource]) -> bool {
    !keys(sources).is_empty()
}

/// Returns whether an Application lacks a value that it refers to, or has other values than its running version.
pub(crate) fn has_new_or_missing_values(state: &State, name: &NamespacedName) -> bool {
    let Some(record) = state.object(&ObjectKey::application(name)).filter(|it| it.uses_cluster_values()) else {
        return false;
    };
    let cluster = state.assignment(name).and_then(|assignment| state.cluster(&assignment.cluster));
    let cluster = cluster.and_then(|cluster| state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str())));
    let Some(cluster) = cluster else { return false };
    let spec = parse::<ApplicationSpec>("spec", &record.spec().unwrap_or_default());
    let spec = spec.map(|parsed| parsed.value).unwrap_or_default();
    let (used, current) = (keys(spec.all_sources()), inputs(name, &cluster.published_values()));
    let running = state.ledger().track(name).and_then(|(.., track)| track.running());
    let deployed = |key: &str| running.and_then(|entry| entry.version.extension.cluster_values.get(key));
    used.into_iter().any(|key| current.get(key).is_none_or(|value| deployed(key).is_some_and(|old| old != value)))
}

/// Returns the Applications that an export for the Cluster with this UID omits: the site has applied nothing of them, and
/// they were rendered with values that it does not report. Such a value may end up in an immutable field.
#[must_use]
pub fn awaiting_site_values(state: &State, cluster: &str) -> BTreeSet<NamespacedName> {
    let waiting = state.assignments_of(cluster).filter(|(name, record)| has_unreported_values(state, name, record));
    waiting.map(|(name, _)| name.clone()).collect()
}

/// Returns the Applications that the connected Cluster with this UID does not get, by the rule of [`awaiting_site_values`].
#[must_use]
pub fn awaiting_agent_values(state: &State, cluster: &str) -> BTreeSet<NamespacedName> {
    let waiting = state.assignments_of(cluster).filter(|(name, record)| awaits_agent_values(state, name, record));
    waiting.map(|(name, _)| name.clone()).collect()
}

/// Returns whether an Application is one of [`awaiting_agent_values`]. An agent that reports on an Application already has
/// its release, and must still get requests such as the termination of a sync.
pub(crate) fn awaits_agent_values(state: &State, name: &NamespacedName, record: &AssignmentRecord) -> bool {
    record.receipt.as_ref().is_none_or(|receipt| receipt.sync == SyncStatus::Unknown && receipt.applied.is_none())
        && state.object(&ObjectKey::application(name)).is_some_and(|it| it.uses_cluster_values())
        && has_unreported_values(state, name, record)
}

/// Returns whether an agent has applied nothing of an Application, and does not report the values of its release.
fn has_unreported_values(state: &State, name: &NamespacedName, record: &AssignmentRecord) -> bool {
    if record.receipt.as_ref().is_some_and(|receipt| receipt.applied.is_some()) {
        return false;
    }
    let cluster = state.cluster(&record.cluster);
    let cluster = cluster.and_then(|it| state.object(&ObjectKey::new(Kind::Cluster, "", it.name.as_str())));
    let Some((cluster, application)) = cluster.zip(state.object(&ObjectKey::application(name))) else { return false };
    let requested = record.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    let bundle = requested.or(record.released.as_ref());
    bundle.and_then(|it| of_bundle(&application.value(), it.digest, &record.cluster)).is_some_and(|used| {
        let current = cluster.published_values();
        used.iter().any(|(key, value)| current.get(key) != Ok(value))
    })
}
