//! Imitates newer rules for the agents that ignore them, with the flags that those agents know.
//!
//! Add nothing here. An older agent keeps its released behaviour, and the status recommends the upgrade.

mod signatures;

use std::collections::BTreeMap;

use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps, cluster_modes::observe::ObservedCluster, command::TargetChange,
    state::AssignmentRecord,
};
use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_protocol::{
    agent_feature::VERIFIED_RELEASES_FACT,
    rules::{ApplicationRules, FreezeRules},
};

pub use self::signatures::{AssignmentDelivery, SignatureRestrictions};
use super::modes::applications_of;
use crate::rollouts::freezes::has_started_release;

/// Returns whether the cluster with this UID has an agent that is not known to be current.
///
/// An agent is current only if its own facts show that. An older hub does not record that a newer feature is missing.
#[must_use]
pub fn may_have_older_agent(state: &State, cluster: &str) -> bool {
    let Some(record) = state.cluster(cluster) else { return false };
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str()));
    let value = object.map(|it| it.value()).unwrap_or_default();
    let has_fact = |name: &str| json::at(&value, &["status", "facts", name]).is_some();
    // A kit has the hub's version.
    let has_joined = record.key.is_some() && state.pending_kit(cluster).is_none();
    (has_joined || has_fact("agentVersion")) && !has_fact(VERIFIED_RELEASES_FACT)
}

/// Returns whether the agent of this Cluster is from before 0.3.0.
pub(crate) fn predates_prune_approvals(cluster: &ObjectRecord) -> bool {
    let value = cluster.value();
    ["0.1.", "0.2."].iter().any(|release| json::text(&value, &["status", "facts", "agentVersion"]).starts_with(release))
}

/// Returns whether the Cluster with this UID has an agent from before 0.4.0, which has its own guard for a move.
#[must_use]
pub fn has_own_move_guard(state: &State, cluster: &str) -> bool {
    let Some(record) = state.cluster(cluster) else { return false };
    state.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str())).is_some_and(|it| has_agent_before_04(it))
}

/// Returns whether the agent of this Cluster is from before 0.4.0.
pub(crate) fn has_agent_before_04(cluster: &ObjectRecord) -> bool {
    // The planner calls this for every Application, and a Cluster's status is too long to parse that often.
    let version = cluster.status_text().and_then(|status| status.split_once(r#""agentVersion":""#));
    version.is_some_and(|(_, version)| ["0.1.", "0.2.", "0.3."].iter().any(|release| version.starts_with(release)))
}

/// Returns whether the resources that a project permits only by name must stay refused. An agent from before 0.3.0 refuses
/// them, and after its upgrade they wait for a sync or other manifests. The hub decides that, because an upgrade usually
/// discards the agent's checkpoint.
pub(crate) fn defers_names(state: &State, application: &ObjectRecord, change: &TargetChange) -> bool {
    let part = state.on_agent(&change.application).map(|it| &it.cluster);
    let cluster = change.cluster.as_ref().filter(|it| *it != app_of_apps::CLUSTER).or(part);
    let key = cluster.and_then(|uid| Some(ObjectKey::new(Kind::Cluster, "", state.cluster(uid)?.name.as_str())));
    if key.and_then(|key| state.object(&key)).is_some_and(|it| predates_prune_approvals(it)) {
        return true;
    }
    let stored = state.assignment(&change.application).filter(|it| it.policy.permitted.defers_names());
    let Some(stored) = stored else { return false };
    let [old, new] = [&stored.target, &change.target].map(|it| it.as_ref().map(|bundle| bundle.digest));
    let is_dry_run = || json::at(&application.value(), &["operation", "sync", "dryRun"]).is_some_and(|it| it == true);
    (new.is_none() || new == old) && (!application.has_operation() || is_dry_run())
}

/// Makes agents that lack observe mode skip every Application of an observed cluster.
pub(crate) fn skip_observed(state: &State, cluster: &str, rules: &mut BTreeMap<String, ApplicationRules>) {
    if ObservedCluster::with_uid(state, cluster).is_none() {
        return;
    }
    for (name, uid) in applications_of(state, cluster) {
        let rule = rules.entry(name.to_string()).or_default();
        rule.uid.clone_from(uid);
        if !std::mem::replace(&mut rule.skip_reconcile, true) {
            rule.skips_in_older_agents = true;
        }
    }
}

/// Makes an older agent prune no data. While a rollout has a rollback target, the rollout decides that instead.
pub(super) const fn keep_data(rule: &mut ApplicationRules) {
    if !rule.keeps_data && rule.rollback_target.is_none() {
        (rule.keeps_data, rule.keeps_data_in_older_agents) = (true, true);
    }
}

/// Makes an older agent keep the data of a frozen Application, and pauses the Application while it has a sync or a
/// deletion that must not start.
pub(super) fn enforce_freeze(state: &State, cluster: &str, name: &NamespacedName, rule: &mut ApplicationRules) {
    let Some(freeze) = &mut rule.freeze else { return };
    let has_forbidden_work = match state.on_agent(name).filter(|record| record.cluster == cluster) {
        Some(record) => has_forbidden_sync(record, *freeze),
        None => state.assignment(name).is_none() && !freeze.permits_deletion,
    };
    freeze.stops_older_agents = has_forbidden_work && !std::mem::replace(&mut rule.skip_reconcile, true);
    keep_data(rule);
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
