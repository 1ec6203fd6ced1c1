//! Collects the `orphanedResources` settings that an agent needs.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{orphans::OrphanRules, resource::Kind};

/// The maximum number of different entries in `orphanedResources.ignore`. Further ones have no effect.
const IGNORED_MAX: usize = 1_000;

/// Returns the settings of each project that has an Application on the cluster with this UID, by project name.
pub(super) fn of_cluster(state: &State, cluster: &str) -> BTreeMap<String, OrphanRules> {
    // Reading the project of every Application is wasted work in most fleets.
    if !state.objects(Kind::AppProject, None).any(|(_, project)| project.spec_flags().has_orphan_monitoring) {
        return BTreeMap::new();
    }
    let applications =
        state.assignments_of(cluster).filter_map(|(name, _)| state.object(&ObjectKey::application(name)));
    let names: BTreeSet<&str> = applications.map(|record| record.project()).collect();
    let settings = |name: &str| {
        let project = state
            .object(&state.control_key(Kind::AppProject, name))
            .filter(|project| project.spec_flags().has_orphan_monitoring)?;
        let read = || {
            let (mut rules, mut seen) = (OrphanRules::of_project(&project.value())?, BTreeSet::new());
            rules.ignore.retain(|pattern| seen.len() < IGNORED_MAX && seen.insert(pattern.clone()));
            Some(rules)
        };
        Some((name.to_owned(), project.derived(read).cloned().unwrap_or_else(read)?))
    };
    names.into_iter().filter_map(settings).collect()
}
