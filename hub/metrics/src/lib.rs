//! The metrics of Applications, ApplicationSets, clusters and rollouts, computed from the replicated state during a scrape.
//!
//! A scrape borrows one immutable state and copies none of its objects. The few JSON fields that it needs are parsed once per
//! version of an object. This crate does no I/O; the hub decides whether it is the one that exports these metrics.
//!
//! # Scrapes
//!
//! A scrape streams its text while a blocking thread writes it, so no registry holds the series of Applications.
//!
//! - `Leadership` decides whether this hub exports the replicated state. Only a leader whose state is current does.
//! - `write_fleet` borrows one state. The JSON fields that it needs are cached with each object.
//! - `SyncCounters` are replicated. `SyncHistory` starts each series that is new to a Prometheus server at an earlier
//!   value, because `increase()` ignores a first sample.
//! - A component records its own events, as in `SourceMetrics`. There are no global metrics.
//!
//! An end-to-end test compares the exported names, types and labels with the reference.

mod applications;
mod clusters;
mod fields;
mod freezes;
mod projects;
mod rollouts;
mod sets;
mod settings;
mod syncs;
mod waiting;

use std::fmt;

use windlass_formats::time::Millis;
use windlass_hub_core::{
    State,
    apply::{ASSIGNMENTS_PER_CLUSTER_MAX, HUBS_MAX},
};
use windlass_metrics::{Exposition, LimitUse};

use self::{applications::Applications, clusters::Clusters, sets::Sets};
pub use self::{
    clusters::server_of,
    settings::{FleetSettings, LabelKeys, LabelKeysError},
    syncs::SyncHistory,
};

/// The use of the limits that only a scan of the state can measure.
#[derive(Clone, Debug)]
pub struct StateUsage {
    pub largest_object_bytes: usize,
    /// The highest number of Applications that one ApplicationSet owns.
    pub largest_set: u64,
    /// The fixed limits of the state machine.
    pub limits: [LimitUse; 2],
}

/// Writes the metrics of all objects in `state` at the time `now`.
///
/// # Errors
/// Fails if the client has disconnected.
pub fn write_fleet(
    out: &mut Exposition<'_>,
    state: &State,
    content: &dyn windlass_decide::settings::quotas::StoredContent,
    settings: &FleetSettings,
    history: &mut SyncHistory,
    now: Millis,
) -> Result<StateUsage, fmt::Error> {
    let (clusters, sets) = (Clusters::of(state), Sets::of(state));
    let applications = Applications::of(state, content, &clusters, &sets, now);
    let counters = history.export(state.sync_counters());
    if !settings.aggregates_only {
        applications.write_each(out, &settings.application_labels, &counters)?;
    }
    counters.write_total(out)?;
    let sizes = applications.write_aggregates(out)?;
    sets.write(out, &settings.applicationset_labels, &sizes.by_set)?;
    clusters.write(out)?;
    projects::write(out, state, content)?;
    rollouts::write(out, state, settings.aggregates_only)?;
    freezes::write(out, state)?;
    waiting::write(out, state)?;
    waiting::write_conditions(out, state, content, now)?;
    let hubs = state.hubs().filter(|(_, hub)| !hub.removed).count();
    Ok(StateUsage {
        largest_object_bytes: state.all_objects().map(|(_, record)| record.body.size()).max().unwrap_or(0),
        largest_set: sizes.by_set.values().copied().max().unwrap_or(0),
        limits: [
            LimitUse::new("hubs", hubs, HUBS_MAX),
            LimitUse::new("applications_per_cluster", sizes.largest_cluster, ASSIGNMENTS_PER_CLUSTER_MAX),
        ],
    })
}

#[cfg(test)]
mod tests;
