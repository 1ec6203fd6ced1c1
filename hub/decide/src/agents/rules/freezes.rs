//! The rules for the agent of a frozen Application.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_hub_core::{State, app_of_apps};
use windlass_model::ids::{NamespacedName, Ordinal};
use windlass_protocol::rules::{ApplicationRules, FreezeRules};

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
    Some(FreezeRules { ordinal, operation, permits_deletion })
}

/// Adds the rules of a cluster's frozen Applications.
pub(super) fn add(state: &State, cluster: &str, rules: &mut BTreeMap<String, ApplicationRules>) {
    if state.freezes().next().is_none() {
        return;
    }
    for (name, uid) in super::modes::applications_of(state, cluster) {
        let Some(rule) = rules.get_mut(&name.to_string()).filter(|rule| rule.uid == *uid && rule.freeze.is_none())
        else {
            continue;
        };
        rule.freeze = of_application(state, cluster, name);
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
