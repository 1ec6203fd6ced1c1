//! The health of an Application of which only some resources exist.

use super::{HealthStatus, ResourceStatus, SyncStatus};

/// Returns the health that users see in place of a reported Missing, or `None` if they see Missing.
///
/// As in Argo CD, an Application with only some missing resources has the health of the others. Rollouts, dependencies and
/// sync waves read the reported health instead, so that they never take a missing resource for ready.
#[must_use]
pub fn health_of_existing<'a>(resources: impl IntoIterator<Item = &'a ResourceStatus> + Clone) -> Option<HealthStatus> {
    if !resources.clone().into_iter().any(ResourceStatus::is_missing) {
        return None;
    }
    let of_line = |line: &ResourceStatus| {
        let health = line.health.as_ref().map_or(HealthStatus::Healthy, |health| health.status);
        let is_child = line.group == "argoproj.io" && line.kind == "Application";
        match health {
            HealthStatus::Missing if line.status != SyncStatus::Synced && !line.requires_pruning => None,
            _ if line.is_health_ignored => Some(HealthStatus::Healthy),
            HealthStatus::Missing if is_child => Some(HealthStatus::Healthy),
            // The list contradicts the reported health, for example because it is older.
            HealthStatus::Degraded | HealthStatus::Unknown if !line.requires_pruning => Some(HealthStatus::Missing),
            _ => Some(health),
        }
    };
    let known = resources.into_iter().filter(|line| !line.hook && line.status != SyncStatus::Unknown);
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
