//! Keeps assignments from an agent that lacks a feature that they need, and reports this in a condition.
//!
//! An agent never receives an assignment or a tombstone whose restrictions it would ignore. The generation that it
//! acknowledges also stays below the withheld work. Any hub can therefore deliver that work once the agent is upgraded
//! or the restriction is removed, without a record of what was withheld.

use std::collections::BTreeSet;

use windlass_hub_core::{
    app_of_apps::SKIP_ARGO_CD_SETTING,
    applications::is_skipped,
    cluster_modes::{observe::ObservedCluster, pause::PausedCluster},
    state::{ClusterRecord, ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    ids::{Digest, Generation, NamespacedName},
    resource::Kind,
    status::{
        Condition,
        blocker::{ReleaseAction, may_release},
        conditions,
    },
};
use windlass_protocol::{agent_feature::AgentFeature, message::Delta};

use crate::{
    agents::rules,
    projects::{verification, windows},
    rollouts::guards::{GuardedRelease, Release},
};

/// Returns the setting of an Application that an agent without `feature` would violate.
fn restriction(
    state: &State,
    cluster: &str,
    application: &NamespacedName,
    feature: AgentFeature,
) -> Option<&'static str> {
    match feature {
        AgentFeature::ApplicationRules => {
            if PausedCluster::with_uid(state, cluster).is_some() {
                return Some("skip-reconcile");
            }
            let record = state.object(&ObjectKey::application(application))?;
            if is_skipped(record) {
                Some("skip-reconcile")
            } else if !windows::of_application(state, record, &application.name).is_empty() {
                Some("sync windows")
            } else {
                rules::impersonates(state).then_some("impersonation")
            }
        }
        AgentFeature::ObserveMode => ObservedCluster::with_uid(state, cluster).map(|_| "observe mode"),
        AgentFeature::Dependencies => state.is_ordered(cluster, application).then_some("dependencies"),
        AgentFeature::Sops => rules::sops::may_decrypt(state, application).then_some("SOPS"),
        // Any Application may have applied a component before the setting skipped it.
        AgentFeature::ArgoCdComponents => (rules::argo_cd::is_skipped(state)
            && rules::argo_cd::runs_in(state, cluster))
        .then_some(SKIP_ARGO_CD_SETTING),
        AgentFeature::JobChecks => crate::rollouts::needs_job_checks(state, application).then_some("Job checks"),
        AgentFeature::ConfirmConnection => {
            crate::rollouts::needs_confirmation(state, cluster, application).then_some("confirmConnection")
        }
        // Withholding checks would block every gated rollout, including the one that upgrades the agents.
        AgentFeature::CompleteCheckResults => None,
        // No assignment needs these. The gateway refuses a user's request that needs a scope.
        AgentFeature::ScopedRequests
        | AgentFeature::SingleWriter
        | AgentFeature::HubTime
        | AgentFeature::SyncTimeout
        | AgentFeature::UserRollbacks
        | AgentFeature::WaveOperations
        | AgentFeature::ClusterValues
        | AgentFeature::SecretReferences
        | AgentFeature::SecretMirror => None,
    }
}

/// Returns a missing feature that one of the bundles needs which an Application's agent would load. Both the withholding and
/// the condition follow from it.
fn lacked_by_manifests(
    state: &State,
    application: &NamespacedName,
    is_missing: impl Fn(AgentFeature) -> bool,
) -> Option<AgentFeature> {
    if ![AgentFeature::Sops, AgentFeature::SecretReferences].into_iter().any(&is_missing) {
        return None;
    }
    // The features of a parent are recorded for its whole bundles, not for the agent's shares of them.
    let (object, record) = state.object(&ObjectKey::application(application)).zip(state.assignment(application))?;
    let requested = record.operation.as_ref().filter(|_| !record.has_ended()).and_then(|it| it.bundle.as_ref());
    let bundles = [record.target.as_ref(), record.released.as_ref(), requested];
    let mut used = object.agent_features_of(bundles.into_iter().flatten().map(|bundle| bundle.digest));
    // A rollout can release a bundle that was never the target.
    used.extend(windlass_hub_core::rollouts::released_agent_features(state, application));
    used.into_iter().find(|feature| feature.is_needed_by_manifests() && is_missing(*feature))
}

/// The features that the agent of one cluster lacks.
pub(crate) struct Delivery<'a> {
    cluster: &'a str,
    missing: &'a [AgentFeature],
    /// The Applications whose manifests are known to need one of them.
    unusable: &'a BTreeSet<NamespacedName>,
}

impl Delivery<'_> {
    fn ignores_restriction(&self, state: &State, name: &NamespacedName) -> bool {
        self.missing.iter().any(|feature| restriction(state, self.cluster, name, *feature).is_some())
    }

    /// Returns whether the agent lacks a feature that an Application's settings or manifests need.
    pub(crate) fn lacks_feature(&self, state: &State, name: &NamespacedName) -> bool {
        self.unusable.contains(name)
            || self.ignores_restriction(state, name)
            || (lacked_by_manifests(state, name, |feature| self.missing.contains(&feature)).is_some()
                && state.on_agent(name).is_some_and(|it| it.cluster == self.cluster))
    }

    fn withholds_assignment(&self, state: &State, name: &NamespacedName) -> bool {
        // The assignment of a deleted Application releases nothing. It only accompanies the tombstone.
        let Some(object) = state.object(&ObjectKey::application(name)) else { return self.lacks_feature(state, name) };
        let guards = GuardedRelease { state, name, object, release: Release::Delivery(self) }.guards();
        may_release(guards, ReleaseAction::Delivery).is_err()
    }
}

/// Removes the assignments and tombstones that need a `missing` agent feature from a delta for the cluster with this
/// UID. Returns whether any were removed.
///
/// A withheld Application stays in [`Delta::known`], so the agent keeps the version that it has.
pub fn withhold(state: &State, cluster: &str, missing: &[AgentFeature], parts: &mut [Delta]) -> bool {
    withhold_with(state, cluster, missing, &BTreeSet::new(), parts)
}

/// Does the same as [`withhold`], and also removes the Applications in `others`, whose manifests need a missing feature.
/// That covers bundles from before the state recorded their features.
/// Their deletions are not withheld, because the agent deletes with the manifests that it has.
pub fn withhold_with(
    state: &State,
    cluster: &str,
    missing: &[AgentFeature],
    others: &BTreeSet<NamespacedName>,
    parts: &mut [Delta],
) -> bool {
    let Some(record) = state.cluster(cluster) else { return false };
    let delivery = Delivery { cluster, missing, unusable: others };
    let mut withheld: Vec<Generation> = Vec::new();
    for part in parts.iter_mut() {
        for assignment in part.assignments.extract_if(.., |it| delivery.withholds_assignment(state, &it.application)) {
            // An assignment that is only sent for its deletion is covered by its tombstone.
            let assigned = state.on_agent(&assignment.application).filter(|it| it.cluster == cluster);
            withheld.extend(assigned.map(|it| it.changed_at));
        }
        for tombstone in part.tombstones.extract_if(.., |it| delivery.ignores_restriction(state, &it.application)) {
            withheld.extend(record.tombstones.iter().filter(|(_, it)| **it == tombstone).map(|(at, _)| *at));
        }
    }
    let Some(earliest) = withheld.into_iter().min() else { return false };
    for part in parts {
        part.to = Generation(earliest.0.saturating_sub(1)).max(part.from);
    }
    true
}

/// Does the same as [`withhold_with`] for an export. Its generation stays at or above that of the previous export, because a site
/// refuses an older state, and would then get no update of any Application.
pub fn withhold_from_export(
    state: &State,
    cluster: &str,
    missing: &[AgentFeature],
    others: &BTreeSet<NamespacedName>,
    parts: &mut [Delta],
) {
    if !withhold_with(state, cluster, missing, others, parts) {
        return;
    }
    let Some(record) = state.cluster(cluster) else { return };
    let exported = state.air_gap(cluster).and_then(|site| site.export).filter(|it| it.epoch == state.meta().epoch);
    let delivered =
        exported.map_or(Generation::ZERO, |it| it.generation).max(record.acknowledged).min(record.generation);
    for part in parts {
        part.to = part.to.max(delivered);
    }
}

/// Returns the cluster whose agent has to delete an Application, if that deletion can be withheld.
fn deleting_cluster<'a>(state: &'a State, application: &NamespacedName) -> Option<&'a ClusterRecord> {
    let object = state.object(&ObjectKey::application(application)).filter(|object| object.deleting)?;
    // A paused cluster has its own condition, so no cluster is named here.
    if !state.has_dependency_records() && !rules::argo_cd::is_skipped(state) {
        let restricting = [AgentFeature::ApplicationRules, AgentFeature::Sops];
        restricting.into_iter().find_map(|feature| restriction(state, "", application, feature))?;
    }
    let cluster = state.ending_cluster(application, &object.uid)?;
    state.cluster(cluster).map(|record| &**record)
}

/// Returns the message about manifests that need a feature which the agent of the named cluster lacks.
#[must_use]
pub fn withheld_message(cluster: &str, feature: AgentFeature) -> String {
    format!(
        "The manifests need the feature {}, which the agent of cluster {cluster} lacks, so the hub withholds them. Deployed \
         resources stay, but the agent cannot compare or self-heal a release that it is unable to load, as after a \
         downgrade. Upgrade the agent.",
        feature.name()
    )
}

/// Returns the features that only manifests or rollout checks need, and that the agent of the named Cluster lacks.
#[must_use]
pub fn missing_for_manifests(state: &State, cluster: &str) -> Vec<AgentFeature> {
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", cluster));
    let is_missing = |feature: &AgentFeature| object.is_some_and(|it| it.lacks_agent_feature(*feature));
    AgentFeature::OF_VERIFIED_RELEASES.into_iter().filter(is_missing).collect()
}

/// Returns the message about a `needed` feature that an Application's agent lacks, if there is one.
pub(crate) fn sync_rejection(state: &State, application: &NamespacedName, needed: &[AgentFeature]) -> Option<String> {
    let cluster = &state.cluster(&state.assignment(application)?.cluster)?.name;
    let feature = missing_for_manifests(state, cluster).into_iter().find(|feature| needed.contains(feature))?;
    Some(format!(
        "cannot sync: the manifests need the feature {}, which the agent of cluster {cluster} lacks; upgrade the agent",
        feature.name()
    ))
}

/// Checks a sync of a bundle that the hub cannot read. An assigned bundle already has a record of its features, and the agent
/// may have a copy.
///
/// # Errors
/// Returns the message that rejects the sync of any other bundle.
pub fn check_unreadable_sync(state: &State, application: &NamespacedName, bundle: Digest) -> Result<(), String> {
    if state.assignment(application).is_some_and(|record| record.bundles().any(|it| it.digest == bundle)) {
        return Ok(());
    }
    Err("cannot sync: the hub cannot read the manifests of this revision; request the sync again".to_owned())
}

/// Returns the reason and the message, if an agent does not get an Application's release for lack of a feature.
pub(crate) fn release_block(state: &State, application: &NamespacedName) -> Option<String> {
    let record = state.assignment(application)?;
    if record.receipt.as_ref().is_some_and(|receipt| receipt.ordinal == record.ordinal) {
        return None;
    }
    let cluster = state.cluster(&record.cluster)?;
    let mut found = conditions(state, application, Some(cluster.as_ref())).into_iter();
    let block = found.find(|it| it.kind == conditions::AGENT_UPGRADE_REQUIRED)?;
    Some(format!("{}: {}", block.kind, block.message.trim_end_matches('.')))
}

/// Returns the conditions of an Application whose agent lacks a feature that it uses. `assigned` is the cluster that runs it.
pub(crate) fn conditions(
    state: &State,
    application: &NamespacedName,
    assigned: Option<&ClusterRecord>,
) -> Vec<Condition> {
    let Some(cluster) = assigned.or_else(|| deleting_cluster(state, application)) else { return Vec::new() };
    let Some(object) = state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str())) else {
        return Vec::new();
    };
    let lacks = |feature: AgentFeature| object.lacks_agent_feature(feature);
    let (name, mut found) = (&cluster.name, Vec::new());
    let restricting = [
        AgentFeature::ObserveMode,
        AgentFeature::JobChecks,
        AgentFeature::ApplicationRules,
        AgentFeature::Dependencies,
        AgentFeature::Sops,
        AgentFeature::ArgoCdComponents,
    ];
    let mut lacked = restricting.into_iter().filter(|it| lacks(*it));
    if let Some(setting) = lacked.find_map(|it| restriction(state, &object.uid, application, it)) {
        let message = format!(
            "The agent of cluster {name} does not support {setting}, so the hub withholds new revisions, syncs and the deletion of \
             this Application. Deployed resources stay, but the agent cannot compare or self-heal a release that it is \
             unable to load, as after a downgrade. Upgrade the agent."
        );
        found.push(Condition::new(conditions::AGENT_UPGRADE_REQUIRED, message));
    }
    // The feature is looked up last, because that parses the Cluster of every older agent.
    if found.is_empty()
        && crate::rollouts::needs_confirmation(state, &object.uid, application)
        && lacks(AgentFeature::ConfirmConnection)
    {
        let message = format!(
            "The agent of cluster {name} does not support confirmConnection, so the hub withholds this revision. Upgrade \
             the agent, or remove the setting from the RolloutPolicy."
        );
        found.push(Condition::new(conditions::AGENT_UPGRADE_REQUIRED, message));
    }
    if found.is_empty() {
        let lacked = lacked_by_manifests(state, application, lacks);
        found.extend(lacked.map(|it| Condition::new(conditions::AGENT_UPGRADE_REQUIRED, withheld_message(name, it))));
    }
    if found.is_empty()
        && lacks(AgentFeature::ClusterValues)
        && state.object(&ObjectKey::application(application)).is_some_and(|it| it.uses_cluster_values())
    {
        let message = withheld_message(name, AgentFeature::ClusterValues);
        found.push(Condition::new(conditions::AGENT_UPGRADE_REQUIRED, message));
    }
    if lacks(verification::AGENT_FEATURE) {
        let is_stored = state.is_air_gapped(&object.uid)
            || state.assignment(application).is_some_and(|it| cluster.acknowledged >= it.changed_at);
        if verification::may_have_refused_sync(state, application, is_stored) {
            let message = format!(
                "The agent of cluster {name} cannot stop a sync whose revision is not verified, so the hub has paused this \
                 Application, and its status is not updated. Upgrade the agent, or terminate the sync."
            );
            found.push(Condition::new(conditions::AGENT_UPGRADE_REQUIRED, message));
        }
    }
    found.extend(version_warnings(state, application, object, name));
    found
}

/// Returns the warnings about an older agent from which the hub withholds nothing. `object` is the Cluster `name`.
fn version_warnings(state: &State, application: &NamespacedName, object: &ObjectRecord, name: &str) -> Vec<Condition> {
    let mut found = Vec::new();
    let has_query = windlass_hub_core::rollouts::requested_checks(state, application)
        .is_some_and(|(_, checks)| checks.iter().any(|it| !it.query.is_empty()));
    if has_query && object.lacks_agent_feature(AgentFeature::CompleteCheckResults) {
        let message = format!(
            "The agent of cluster {name} is an older version that accepts partial Prometheus results and \
                 ignores NaN series, so a rollout check can pass on incomplete data. Upgrade the agent."
        );
        found.push(Condition::new(conditions::AGENT_VERSION_WARNING, message));
    }
    let flags = state.object(&ObjectKey::application(application)).map(|it| it.status_flags()).unwrap_or_default();
    if (flags.has_pending_prune || flags.has_delayed_prune) && rules::older_agents::predates_prune_approvals(object) {
        let message = format!(
            "The agent of cluster {name} is older than 0.3.0, so a prune that waits can fail its sync, and --approve-prune \
             does not end the wait. Upgrade the agent."
        );
        found.push(Condition::new(conditions::AGENT_VERSION_WARNING, message));
    }
    found
}
