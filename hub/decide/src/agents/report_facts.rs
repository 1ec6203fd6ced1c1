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

/// Returns the health that users see in place of a reported Missing, or `None` if they see Missing.
///
/// As in Argo CD, an Application with only some missing resources has the health of the others. Rollouts, dependencies and
/// sync waves read the reported health instead, so that they never take a missing resource for ready.
#[must_use]
pub fn health_of_existing(resources: &[ResourceStatus]) -> Option<HealthStatus> {
    if !resources.iter().any(ResourceStatus::is_missing) {
        return None;
    }
    let of_line = |line: &ResourceStatus| {
        let health = line.health.as_ref().map_or(HealthStatus::Healthy, |health| health.status);
        let info = Kind::Application.info();
        let is_child = line.group == info.group && line.kind == info.name;
        match health {
            HealthStatus::Missing if line.status != SyncStatus::Synced && !line.requires_pruning => None,
            _ if line.is_health_ignored => Some(HealthStatus::Healthy),
            HealthStatus::Missing if is_child => Some(HealthStatus::Healthy),
            // The list contradicts the reported health, for example because it is older.
            HealthStatus::Degraded | HealthStatus::Unknown if !line.requires_pruning => Some(HealthStatus::Missing),
            _ => Some(health),
        }
    };
    let known = resources.iter().filter(|line| !line.hook && line.status != SyncStatus::Unknown);
    known.filter_map(of_line).max().filter(|health| *health != HealthStatus::Missing)
}

#[cfg(test)]
mod tests {
    use HealthStatus::{Healthy, Progressing};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_application_is_missing_only_if_none_of_its_resources_exists() {
        let line = |sync: &str, health: &str| json!({"kind": "Pod", "status": sync, "health": {"status": health}});
        let with = |mut line: Value, flag: &str| {
            line[flag] = json!(true);
            line
        };
        let (missing, plain) = (line("OutOfSync", "Missing"), json!({"kind": "ConfigMap", "status": "Synced"}));
        let child =
            json!({"group": "argoproj.io", "kind": "Application", "status": "Synced", "health": {"status": "Missing"}});
        for (resources, expected) in [
            (json!([]), None),
            (json!([plain]), None),
            (json!([missing]), None),
            (json!([missing, plain]), Some(Healthy)),
            (json!([missing, plain, line("Synced", "Progressing")]), Some(Progressing)),
            (json!([missing, with(line("Synced", "Degraded"), "isHealthIgnored")]), Some(Healthy)),
            (json!([missing, with(line("Synced", "Healthy"), "hook")]), None),
            (json!([missing, with(line("OutOfSync", "Healthy"), "requiresPruning")]), Some(Healthy)),
            (json!([missing, plain, line("Synced", "Degraded")]), None),
            (json!([plain, line("Synced", "Missing")]), None),
            (json!([child]), Some(Healthy)),
        ] {
            let lines: Vec<ResourceStatus> = serde_json::from_value(resources.clone()).unwrap();
            assert_eq!(health_of_existing(&lines), expected, "{resources}");
        }
    }
}
