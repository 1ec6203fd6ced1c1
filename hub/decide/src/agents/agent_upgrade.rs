//! Keeps assignments from an agent that is older than [their version](super::version_table), and explains that.
//!
//! An agent never receives an assignment or a tombstone that it would run wrongly. The generation that it acknowledges
//! also stays below the withheld work. Any hub can therefore deliver that work once the agent is upgraded or the feature
//! is removed, without a record of what was withheld.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::state::{ClusterRecord, ObjectKey, State};
use windlass_model::{
    ids::{Generation, NamespacedName},
    resource::Kind,
    status::{
        blocker::{ReleaseAction, may_release},
        conditions,
    },
    version::ProductVersion,
};
use windlass_protocol::message::{BundleRef, Delta, Operation};

use super::version_table::{AGENT_VERSIONS, NeededVersion, VersionTable};
use crate::rollouts::guards::{GuardedRelease, Release};

/// The number of Applications that one warning of an export names.
const NAMED_APPLICATIONS_MAX: usize = 20;

/// Returns the version that the agent of the cluster with this UID has last reported, if it has reported one.
#[must_use]
pub fn reported_version(state: &State, cluster: &str) -> Option<ProductVersion> {
    // A kit has the hub's version, whatever an earlier agent has reported.
    if state.pending_kit(cluster).is_some() {
        return Some(ProductVersion::CURRENT);
    }
    state.object(&ObjectKey::new(Kind::Cluster, "", state.cluster(cluster)?.name.as_str()))?.agent_version()
}

/// Returns whether the agent of the cluster with this UID is too old for any assignment.
#[must_use]
pub fn is_unsupported(state: &State, cluster: &str) -> bool {
    reported_version(state, cluster).is_some_and(|version| version < ProductVersion::OLDEST_PEER)
}

/// Returns whether the agent of the cluster with this UID neither limits a sync to its confirmed deletions, nor reports the
/// facts of a forecast.
#[must_use]
pub fn ignores_confirmations(state: &State, cluster: &str) -> bool {
    reported_version(state, cluster).is_some_and(|version| version < ProductVersion::new(0, 5, 0))
}

/// The delivery of a cluster's desired state to its agent.
pub(crate) struct Delivery<'a> {
    pub(crate) table: VersionTable,
    pub(crate) cluster: &'a str,
    pub(crate) agent: ProductVersion,
    /// The Applications that are withheld whatever the version, because they wait for cluster values.
    pub(crate) awaiting_values: &'a BTreeSet<NamespacedName>,
}

impl Delivery<'_> {
    /// Returns whether the agent cannot run an Application's assignment.
    pub(crate) fn cannot_run(&self, state: &State, name: &NamespacedName) -> bool {
        self.awaiting_values.contains(name) || self.agent < self.table.of_assignment(state, self.cluster, name).version
    }

    fn withholds_assignment(&self, state: &State, name: &NamespacedName) -> bool {
        // The assignment of a deleted Application releases nothing. It only accompanies the tombstone.
        let Some(object) = state.object(&ObjectKey::application(name)) else { return self.cannot_run(state, name) };
        let guards = GuardedRelease { state, name, object, release: Release::Delivery(self) }.guards();
        may_release(guards, ReleaseAction::Delivery).is_err()
    }

    /// Does the work of [`withhold_with`].
    pub(crate) fn withhold(&self, state: &State, parts: &mut [Delta]) -> bool {
        let Some(record) = state.cluster(self.cluster) else { return false };
        let withholds_deletion =
            |name: &NamespacedName| self.agent < self.table.of_settings(state, self.cluster, name).version;
        let mut withheld: Vec<Generation> = Vec::new();
        for part in parts.iter_mut() {
            for assignment in part.assignments.extract_if(.., |it| self.withholds_assignment(state, &it.application)) {
                // An assignment that is only sent for its deletion is covered by its tombstone.
                let assigned = state.on_agent(&assignment.application).filter(|it| it.cluster == self.cluster);
                withheld.extend(assigned.map(|it| it.changed_at));
            }
            for tombstone in part.tombstones.extract_if(.., |it| withholds_deletion(&it.application)) {
                withheld.extend(record.tombstones.iter().filter(|(_, it)| **it == tombstone).map(|(at, _)| *at));
                if let Some(known) = &mut part.known {
                    known.push(tombstone.application);
                }
            }
        }
        let Some(earliest) = withheld.into_iter().min() else { return false };
        for part in parts {
            part.to = Generation(earliest.0.saturating_sub(1)).max(part.from);
        }
        true
    }
}

/// Removes the assignments and tombstones that need a newer `agent` from a delta for the cluster with this UID, and the
/// assignments in `awaiting_values`. Returns whether any were removed.
///
/// A withheld Application stays in [`Delta::known`], so the agent keeps and self-heals the version that it has.
pub fn withhold_with(
    state: &State,
    cluster: &str,
    agent: ProductVersion,
    awaiting_values: &BTreeSet<NamespacedName>,
    parts: &mut [Delta],
) -> bool {
    Delivery { table: AGENT_VERSIONS, cluster, agent, awaiting_values }.withhold(state, parts)
}

/// Does the same as [`withhold_with`] for an export. Its generation stays at or above that of the previous export, because a site
/// refuses an older state, and would then get no update of any Application.
pub fn withhold_from_export(
    state: &State,
    cluster: &str,
    awaiting_values: &BTreeSet<NamespacedName>,
    parts: &mut [Delta],
) {
    if !withhold_with(state, cluster, site_version(state, cluster), awaiting_values, parts) {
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

/// Returns the version for which a site's export is made.
fn site_version(state: &State, cluster: &str) -> ProductVersion {
    reported_version(state, cluster).unwrap_or(ProductVersion::OLDEST_PEER)
}

/// Returns the warnings that name the Applications which [`withhold_from_export`] withholds for their version.
#[must_use]
pub fn export_warnings(state: &State, cluster: &str) -> Vec<String> {
    let (Some(record), agent) = (state.cluster(cluster), site_version(state, cluster)) else { return Vec::new() };
    let deleted = record.tombstones.values().map(|tombstone| &tombstone.application);
    let mut withheld: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for name in state.assignments_of(cluster).map(|(name, _)| name).chain(deleted) {
        if let Some(cause) = cause(AGENT_VERSIONS, record, agent, AGENT_VERSIONS.of_assignment(state, cluster, name)) {
            withheld.entry(cause).or_default().insert(name.to_string());
        }
    }
    let describe = |(cause, names): (String, BTreeSet<String>)| {
        let more = names.len().saturating_sub(NAMED_APPLICATIONS_MAX);
        let mut names = Vec::from_iter(names.into_iter().take(NAMED_APPLICATIONS_MAX));
        names.extend((more > 0).then(|| format!("{more} more")));
        format!(
            "the export withholds the changes of {}, because {cause}; export with --agent-binary, run `windlass-agent \
             upgrade` at the site, import its next report, and export again",
            names.join(", ")
        )
    };
    withheld.into_iter().map(describe).collect()
}

/// Returns the clause with both versions, if the `agent` of a cluster is older than `needed`.
fn cause(table: VersionTable, cluster: &ClusterRecord, agent: ProductVersion, needed: NeededVersion) -> Option<String> {
    if agent >= needed.version {
        return None;
    }
    let features = table.features_behind(needed);
    let subject = if needed == NeededVersion::DEFAULT {
        format!("a hub of version {}", ProductVersion::CURRENT)
    } else if features.is_empty() {
        "a manifest".to_owned()
    } else {
        features.join(" or ")
    };
    let has =
        if agent == ProductVersion::UNKNOWN { "an unknown version".to_owned() } else { format!("version {agent}") };
    Some(format!("the agent of cluster {} has {has}, but {subject} needs {} or newer", cluster.name, needed.version))
}

/// Returns the [`cause`] for the reported version of a cluster's agent.
fn reported_cause(table: VersionTable, state: &State, uid: &str, needed: NeededVersion) -> Option<String> {
    // A session shows that the agent is supported, which saves the lookup for most Applications.
    let cluster = state.cluster(uid).filter(|it| it.session.is_none() || needed != NeededVersion::DEFAULT)?;
    cause(table, cluster, reported_version(state, uid)?, needed)
}

/// Returns the name of the Cluster and the message, if an Application's agent is too old for its assignment or deletion.
pub(crate) fn wait<'a>(table: VersionTable, state: &'a State, name: &NamespacedName) -> Option<(&'a str, String)> {
    let uid = match state.on_agent(name) {
        Some(record) => record.cluster.as_str(),
        None => {
            state.ending_cluster(name, &state.object(&ObjectKey::application(name)).filter(|it| it.deleting)?.uid)?
        }
    };
    let cause = reported_cause(table, state, uid, table.of_assignment(state, uid, name))?;
    let step = if state.is_air_gapped(uid) {
        "Upgrade the agent with `windlass airgap export --agent-binary`"
    } else {
        "Upgrade the agent"
    };
    let message = format!(
        "The hub withholds changes of this Application, because {cause}. The agent keeps and self-heals the revision \
         that it has. {step}."
    );
    Some((state.cluster(uid)?.name.as_str(), message))
}

/// Returns the reason and the message, if an Application's release has not reached an agent that is too old for it.
pub(crate) fn release_block(state: &State, name: &NamespacedName) -> Option<String> {
    let record = state.assignment(name)?;
    if record.receipt.as_ref().is_some_and(|receipt| receipt.ordinal == record.ordinal) {
        return None;
    }
    let (_, message) = wait(AGENT_VERSIONS, state, name)?;
    Some(format!("{}: {}", conditions::AGENT_UPGRADE_REQUIRED, message.trim_end_matches('.')))
}

/// Returns the message that rejects a manual sync, if the assignment with that sync would be withheld.
pub(crate) fn sync_rejection(state: &State, name: &NamespacedName, operation: &Operation) -> Option<String> {
    let uid = &state.on_agent(name)?.cluster;
    // The bundle of a parent also has the objects that the hub applies.
    let own = operation.bundle.iter().filter(|_| state.assignment(name).is_some_and(|it| it.cluster == *uid));
    let needed = own.map(NeededVersion::of_bundle).fold(AGENT_VERSIONS.of_assignment(state, uid, name), Ord::max);
    Some(format!("cannot sync: {}; upgrade the agent", reported_cause(AGENT_VERSIONS, state, uid, needed)?))
}

/// Returns the warning of a plan, if the agent of the cluster with this UID is too old for these manifests.
#[must_use]
pub fn plan_warning(state: &State, cluster: &str, manifests: &[serde_json::Value]) -> Option<String> {
    let version = AGENT_VERSIONS.of_manifests(manifests).unwrap_or(ProductVersion::OLDEST_PEER);
    let cause = reported_cause(AGENT_VERSIONS, state, cluster, NeededVersion { version, setting: None })?;
    Some(format!("the hub withholds the change, because {cause}: upgrade the agent"))
}

/// Returns the assignment's own reference to a bundle that the hub cannot read. It has the version, and the agent may have a
/// copy of the manifests.
///
/// # Errors
/// Returns the message that rejects the sync of any other bundle.
pub fn assigned_bundle<'a>(
    state: &'a State,
    name: &NamespacedName,
    bundle: &BundleRef,
) -> Result<&'a BundleRef, String> {
    let assigned = state.assignment(name).and_then(|record| record.bundles().find(|it| it.digest == bundle.digest));
    assigned.ok_or_else(|| {
        "cannot sync: the hub cannot read the manifests of this revision; request the sync again".to_owned()
    })
}
