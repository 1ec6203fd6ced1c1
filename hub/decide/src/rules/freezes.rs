//! The rules for the agent of a frozen Application, and their substitutes for agents that ignore them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_hub_core::{State, app_of_apps, state::AssignmentRecord};
use windlass_model::ids::{NamespacedName, Ordinal};
use windlass_protocol::rules::{ApplicationRules, FreezeRules};

use crate::freezes::has_started_release;

/// Returns the limits of a frozen Application for the engine that syncs it on `cluster`.
pub(super) fn of_application(state: &State, cluster: &str, name: &NamespacedName) -> Option<FreezeRules> {
    let frozen = state.frozen(name)?;
    let (mut ordinal, mut operation) = (frozen.ordinal, frozen.operation);
    if let Some(parent) =
        state.assignment(name).filter(|it| it.cluster == app_of_apps::CLUSTER && it.cluster != cluster)
    {
        // The agent's share of a parent has its own counters, and follows whatever the hub syncs.
        let is_permitted = parent.ordinal > frozen.ordinal || parent.last_operation > frozen.operation;
        ordinal = if is_permitted { Ordinal::ZERO } else { Ordinal(u64::MAX) };
        operation.0 = if is_permitted { 0 } else { u64::MAX };
    }
    let permits_deletion = frozen.has_permitted_deletion;
    Some(FreezeRules { ordinal, operation, permits_deletion, stops_older_agents: false })
}

/// Adds the rules of a cluster's frozen Applications. An older agent keeps all data, and is paused while it has a sync
/// or a deletion that it must not start.
pub(super) fn add(state: &State, cluster: &str, rules: &mut BTreeMap<String, ApplicationRules>) {
    if state.freezes().next().is_none() {
        return;
    }
    for (name, uid) in super::modes::applications_of(state, cluster) {
        let Some(rule) = rules.get_mut(&name.to_string()).filter(|rule| rule.uid == *uid && rule.freeze.is_none())
        else {
            continue;
        };
        let Some(mut freeze) = of_application(state, cluster, name) else { continue };
        let has_forbidden_work = match state.on_agent(name).filter(|record| record.cluster == cluster) {
            Some(record) => has_forbidden_sync(record, freeze),
            None => state.assignment(name).is_none() && !freeze.permits_deletion,
        };
        freeze.stops_older_agents = has_forbidden_work && !std::mem::replace(&mut rule.skip_reconcile, true);
        if !rule.keeps_data && rule.way_back.is_none() {
            (rule.keeps_data, rule.keeps_data_in_older_agents) = (true, true);
        }
        rule.freeze = Some(freeze);
    }
}

/// Returns the tracking names of a cluster's frozen Applications. They are left out of a document that has no room.
pub(super) fn owners(state: &State, cluster: &str, has_room: bool) -> Arc<BTreeSet<String>> {
    if !has_room || state.freezes().next().is_none() {
        return Arc::default();
    }
    let frozen = state.assignments_of(cluster).filter(|(name, _)| state.frozen(name).is_some());
    Arc::new(frozen.map(|(_, record)| record.tracking_name.clone()).collect())
}

/// Returns whether an assignment has a release or an operation from before the freeze that no report shows as started.
fn has_forbidden_sync(record: &AssignmentRecord, freeze: FreezeRules) -> bool {
    let reported = record.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref());
    if let Some(requested) = record.operation.as_ref().filter(|it| !it.dry_run && !it.terminate && !record.has_ended())
    {
        return requested.id <= freeze.operation && reported.is_none_or(|report| report.id != Some(requested.id));
    }
    record.policy.automated.is_some() && record.ordinal <= freeze.ordinal && !has_started_release(record)
}
