//! Computes an Application's `status.reconciledAt` when it is read.
//!
//! An agent watches its cluster, and reports only changes. While it is connected and has the current spec, the status is
//! therefore current, although nothing is written. Terraform takes a new time as proof that the status describes its update.

use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps, applications::parameters, cluster_modes::pause::PausedCluster,
};
use windlass_hub_state::clock::time_of_day;
use windlass_model::{
    application::is_skipped,
    ids::NamespacedName,
    resource::{ApplicationSpec, ClusterPhase, Kind},
    views::ClusterRef,
};

/// The interval at which the time advances, which is that of the planner's passes. All hubs return the same time within it.
const STEP: Millis = Millis::from_secs(10);
const FIELD: [&str; 2] = ["status", "reconciledAt"];

/// Advances the stored time to the last moment at which the status is known to have been current.
pub(super) fn advance(application: &mut Value, state: &State, name: &NamespacedName, record: &ObjectRecord) {
    let Some(stored) = Millis::parse_rfc3339(json::text(application, &FIELD)) else { return };
    let Some(current) = current_until(application, state, name, record) else { return };
    let current = Millis(current.0 - current.0 % STEP.0);
    if current > stored {
        json::set(application, &FIELD, json!(current.rfc3339()));
    }
}

fn current_until(application: &Value, state: &State, name: &NamespacedName, record: &ObjectRecord) -> Option<Millis> {
    // A watch event can describe an earlier version of the object.
    let is_latest = state.object(&ObjectKey::application(name))?.revision == record.revision;
    let inputs = state.status_inputs(name, &record.uid);
    let assignment = inputs.assignment.filter(|assignment| assignment.receipt.is_some())?;
    let by_hub = assignment.cluster == app_of_apps::CLUSTER;
    let is_paused = is_skipped(application) || PausedCluster::of_application(state, name).is_some();
    if !is_latest || is_paused || inputs.is_failing() || inputs.unreachable_since.is_some() {
        return None;
    }
    let connected_until = match inputs.cluster {
        Some(cluster) if cluster.session.is_none() => disconnected_at(state, &cluster.name)?,
        None if !by_hub => return None,
        Some(_) | None => time_of_day(state),
    };
    let spec = ApplicationSpec::deserialize(application.get("spec")?).ok()?;
    let is_confirmed = parameters(state, &spec, by_hub) == Some(state.requested_parameters(name, assignment))
        && spec.destination.namespace == assignment.namespace
        && !inputs.awaits_comparison()
        && (by_hub || inputs.cluster.is_some_and(|cluster| cluster.acknowledged >= assignment.changed_at));
    if is_confirmed {
        return Some(connected_until);
    }
    // The time stays where it was at the last write. Returning to the stored time would look like a reconciliation.
    let writes = json::at(application, &["metadata", "managedFields"])?.as_array()?;
    let written = writes.iter().filter_map(|entry| Millis::parse_rfc3339(json::text(entry, &["time"]))).max()?;
    Some(written.min(connected_until))
}

/// Returns the time at which a cluster's agent lost its session. The time stands still from then on.
fn disconnected_at(state: &State, cluster: &str) -> Option<Millis> {
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", cluster))?.value();
    let cluster = ClusterRef::new(&object);
    let since = cluster.status().last_transition_time().filter(|_| cluster.phase() == ClusterPhase::Disconnected)?;
    Millis::parse_rfc3339(since)
}
