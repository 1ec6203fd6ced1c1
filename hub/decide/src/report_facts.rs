//! Reads the conditions and blockers in an agent's detailed status report.

use std::collections::BTreeSet;

use windlass_hub_core::ObjectKey;
use windlass_model::{
    manifest::ResourceKey,
    older_peers,
    resource::Kind,
    status::{
        Condition, ResourceStatus, SyncStatus,
        blocker::{Blocker, Reason},
    },
};
use windlass_protocol::message::Detail;

/// The part of a detailed status report that is needed without its Application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportFacts {
    /// The types of the conditions.
    pub conditions: Vec<&'static str>,
    pub reasons: Vec<Reason>,
    /// The Applications and ApplicationSets that differ from the manifests of this parent.
    pub outdated_children: BTreeSet<ObjectKey>,
    /// Those that its manifests no longer contain.
    pub removed_children: BTreeSet<ObjectKey>,
    /// Whether the Application has a resource that its manifests no longer contain.
    pub requires_pruning: bool,
    /// Whether the last sync has pruned a resource, and has left out no prune.
    pub has_finished_prunes: bool,
    /// The Application's resources. Those in a namespace have no name, which keeps the set small.
    pub places: BTreeSet<ResourceKey>,
}

impl ReportFacts {
    /// Summarizes a report. Only the condition types in `known` are kept.
    #[must_use]
    pub fn of(detail: Detail, known: &[&'static str]) -> Self {
        let child = |line: &ResourceStatus| {
            let is_it = |kind: &Kind| kind.info().group == line.group && kind.info().name == line.kind;
            let kind = [Kind::Application, Kind::ApplicationSet].into_iter().find(is_it)?;
            Some(ObjectKey::new(kind, line.namespace.as_str(), line.name.as_str()))
        };
        let outdated = detail.resources.iter().filter(|it| it.status == SyncStatus::OutOfSync && !it.requires_pruning);
        let has_result = |status: &str| detail.sync_result.iter().any(|it| it.status == status);
        let place =
            |key: ResourceKey| if key.namespace.is_empty() { key } else { ResourceKey { name: String::new(), ..key } };
        Self {
            has_finished_prunes: has_result("Pruned") && !has_result("PruneSkipped"),
            places: detail.resources.iter().map(ResourceStatus::key).map(place).collect(),
            conditions: known
                .iter()
                .copied()
                .filter(|kind| detail.conditions.iter().any(|it| it.kind == *kind))
                .collect(),
            outdated_children: outdated.filter_map(child).collect(),
            requires_pruning: detail.resources.iter().any(|it| it.requires_pruning),
            removed_children: detail.resources.iter().filter(|it| it.requires_pruning).filter_map(child).collect(),
            reasons: reported_blockers(detail.blockers, &detail.conditions).iter().map(|it| it.reason).collect(),
        }
    }
}

/// Returns a report's blockers, with one more for each blocking condition that is not derived from them.
#[must_use]
pub fn reported_blockers(mut blockers: Vec<Blocker>, conditions: &[Condition]) -> Vec<Blocker> {
    let is_derived =
        |condition: &&Condition| blockers.iter().any(|it| older_peers::shows_blocker(&condition.message, it));
    let others: Vec<Blocker> =
        conditions.iter().filter(|it| !is_derived(it)).filter_map(Blocker::from_condition).collect();
    blockers.extend(others);
    blockers
}
