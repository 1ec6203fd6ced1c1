//! Reads the conditions and blockers in an agent's detailed status report.

use std::collections::BTreeSet;

use windlass_hub_core::ObjectKey;
use windlass_model::{
    data_kinds::is_claim,
    manifest::ResourceKey,
    resource::Kind,
    status::{
        HealthStatus, ResourceStatus, SyncStatus,
        blocker::{Reason, reported_conditions},
        conditions,
        existing::health_of_existing,
    },
};
use windlass_protocol::message::Detail;

/// The warnings that are read from status reports. Their types become label values, so an agent cannot add others.
const REPORTED_WARNINGS: [&str; 8] = [
    conditions::EXCLUDED_RESOURCE_WARNING,
    conditions::ORPHANED_RESOURCE_WARNING,
    conditions::REPEATED_RESOURCE_WARNING,
    conditions::SETTINGS_WARNING,
    conditions::SHARED_RESOURCE_WARNING,
    conditions::SOURCE_WARNING,
    conditions::UNSUPPORTED_WARNING,
    conditions::WRITE_DENIED_WARNING,
];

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
    /// The Application's resources. In a namespace, only claims have a name, which keeps the set small.
    pub places: BTreeSet<ResourceKey>,
    /// The result of [`health_of_existing`].
    pub health_of_existing: Option<HealthStatus>,
}

impl ReportFacts {
    /// Summarizes a report.
    #[must_use]
    pub fn of(detail: Detail) -> Self {
        let detail = detail.separated();
        let shown = reported_conditions(&detail.blockers, &detail.conditions);
        let of_waits = Reason::ALL.iter().filter_map(|it| it.condition());
        let is_shown = |kind: &&str| shown.iter().any(|it| it.kind == *kind);
        let kinds: BTreeSet<&str> = of_waits.chain(REPORTED_WARNINGS).filter(is_shown).collect();
        let child = |line: &ResourceStatus| {
            let is_it = |kind: &Kind| kind.info().group == line.group && kind.info().name == line.kind;
            let kind = [Kind::Application, Kind::ApplicationSet].into_iter().find(is_it)?;
            Some(ObjectKey::new(kind, line.namespace.as_str(), line.name.as_str()))
        };
        let outdated = detail.resources.iter().filter(|it| it.status == SyncStatus::OutOfSync && !it.requires_pruning);
        let place = |key: ResourceKey| {
            if key.namespace.is_empty() || is_claim(&key) { key } else { ResourceKey { name: String::new(), ..key } }
        };
        Self {
            health_of_existing: health_of_existing(&detail.resources),
            places: detail.resources.iter().map(ResourceStatus::key).map(place).collect(),
            conditions: kinds.into_iter().collect(),
            outdated_children: outdated.filter_map(child).collect(),
            requires_pruning: detail.resources.iter().any(|it| it.requires_pruning),
            removed_children: detail.resources.iter().filter(|it| it.requires_pruning).filter_map(child).collect(),
            reasons: detail.blockers.iter().map(|it| it.reason).collect(),
        }
    }
}
