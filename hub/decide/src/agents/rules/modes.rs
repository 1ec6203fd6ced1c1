//! The rules that stop the agent of a paused cluster.

use std::collections::BTreeMap;

use windlass_hub_core::{State, cluster_modes::pause::PausedCluster};
use windlass_model::ids::NamespacedName;
use windlass_protocol::rules::ApplicationRules;

/// Sets `skip_reconcile` for every Application of a paused cluster, including those whose deletion is pending.
pub(super) fn skip_all(state: &State, cluster: &str, rules: &mut BTreeMap<String, ApplicationRules>) {
    if PausedCluster::with_uid(state, cluster).is_none() {
        return;
    }
    for (name, uid) in applications_of(state, cluster) {
        let rule = rules.entry(name.to_string()).or_default();
        rule.uid.clone_from(uid);
        rule.skip_reconcile = true;
    }
}

/// Returns the name and UID of each Application that a cluster is deleting or runs.
///
/// A tombstone can outlive its Application. A rule applies to one uid, so an assigned Application of the same name comes last.
pub(super) fn applications_of<'a>(
    state: &'a State,
    cluster: &'a str,
) -> impl Iterator<Item = (&'a NamespacedName, &'a String)> {
    let tombstones = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    let ending = tombstones.map(|tombstone| (&tombstone.application, &tombstone.uid));
    ending.chain(state.assignments_of(cluster).map(|(name, record)| (name, &record.uid)))
}
