//! Keeps the settings of one project from displacing the rules of the others on a cluster.

use std::collections::BTreeMap;

use serde::Serialize;
use windlass_hub_core::state::{ObjectKey, State};
use windlass_protocol::rules::{ApplicationRules, ClusterRules, RULES_BYTES_MAX, SyncIdentity};

/// The size below which a project's settings are not the reason why a document is too large.
const BLAMED_BYTES_MIN: usize = 1_024;

fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |bytes| bytes.len())
}

fn settings_size(rules: &ApplicationRules) -> usize {
    size(&(&rules.windows, &rules.acts_as))
}

/// Removes the settings of the largest projects until the rules fit into a document. Without its sync windows and
/// permissions, a project can neither apply nor delete, and its syncs fail with the reason.
pub(super) fn shrink(state: &State, cluster: &str, rules: &mut ClusterRules) {
    let tombstones = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    let mut members = BTreeMap::<&str, Vec<(String, &str)>>::new();
    for name in state.assignments_of(cluster).map(|(name, _)| name).chain(tombstones.map(|it| &it.application)) {
        let Some(record) = state.object(&ObjectKey::application(name)) else { continue };
        members.entry(record.project()).or_default().push((name.to_string(), &record.uid));
    }
    let mut projects = Vec::new();
    for (project, members) in members {
        let own = members.iter().filter_map(|(name, _)| rules.applications.get(name)).map(settings_size).sum::<usize>();
        let (orphans, others) = (size(&rules.orphans.get(project)), own + size(&rules.projects.get(project)));
        projects.push((orphans + others, others, project, members));
    }
    projects.sort();
    for (_, others, project, members) in projects.into_iter().rev().take_while(|it| it.0 >= BLAMED_BYTES_MIN) {
        if size(&*rules) <= RULES_BYTES_MAX {
            return;
        }
        // The report of orphaned resources restricts nothing.
        rules.orphans.remove(project);
        if others < BLAMED_BYTES_MIN || size(&*rules) <= RULES_BYTES_MAX {
            continue;
        }
        rules.projects.remove(project);
        let reason =
            format!("the settings of project {project} are too large to send to the agent: shorten its AppProject");
        for (name, uid) in members {
            let new = || ApplicationRules { uid: uid.to_owned(), ..ApplicationRules::default() };
            let own = rules.applications.entry(name).or_insert_with(new);
            (own.windows, own.acts_as) = (None, Some(SyncIdentity::Nobody(reason.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::{permitted::Permitted, resource::Kind};

    use super::*;
    use crate::tests::apply::{CLUSTER, Hub};

    #[test]
    fn only_the_project_that_overflows_the_rules_is_stopped() {
        let (mut hub, mut rules) = (Hub::new(), ClusterRules::default());
        for (name, bytes) in [("shop", RULES_BYTES_MAX), ("bank", 20_000)] {
            let body = json!({"kind": "Application", "metadata": {"name": name}, "spec": {"project": name}});
            hub.create(Kind::Application, "argocd", name, name, body).unwrap();
            hub.target(name, name, "v1", true).unwrap();
            rules
                .projects
                .insert(name.to_owned(), Permitted { namespaces: vec!["x".repeat(bytes)], ..Permitted::default() });
        }
        shrink(&hub.state, CLUSTER, &mut rules);
        assert!(rules.document().is_ok());
        assert!(matches!(rules.applications["argocd/shop"].acts_as, Some(SyncIdentity::Nobody(_))));
        assert!(rules.projects.contains_key("bank") && !rules.applications.contains_key("argocd/bank"));
    }
}
