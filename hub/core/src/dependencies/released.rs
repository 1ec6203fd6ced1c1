//! Keeps a dependency that an edit has removed in force until a rollout releases that edit to the Application.

use std::collections::BTreeMap;

use windlass_ledger::SyncRules;
use windlass_model::ids::NamespacedName;
use windlass_protocol::message::AssignmentPolicy;

use super::graph::{self, ClusterApplication, Limits, ResolvedDependencies};
use crate::{feature::Feature, state::State};

/// The number of attempts to resolve the graph with removed dependencies. One attempt finds nearly all their problems.
const ATTEMPTS_MAX: usize = 3;

/// Resolves the current and the released dependencies of a cluster's Applications. An Application that then has a problem
/// gets only its current ones, because the edit may be the fix for a typo, a cycle or a deleted dependency.
pub(super) fn resolve(
    state: &State,
    applications: &[ClusterApplication<'_>],
    allows: impl Fn(&str, &str) -> bool,
) -> BTreeMap<NamespacedName, ResolvedDependencies> {
    let limits = if state.has(Feature::LeaderDependencies) { Limits::PerProject } else { Limits::PerCluster };
    let mut extended: BTreeMap<&NamespacedName, String> =
        applications.iter().filter_map(|it| Some((it.name, extended_annotation(state, it)?))).collect();
    for _ in 0..ATTEMPTS_MAX {
        let all = applications.iter().map(|it| {
            let depends_on = extended.get(it.name).map_or(it.depends_on, String::as_str);
            ClusterApplication {
                name: it.name,
                project: it.project,
                labels: it.labels,
                depends_on,
                is_deleting: it.is_deleting,
            }
        });
        let resolved = graph::resolve_within(&all.collect::<Vec<_>>(), &allows, limits);
        let count = extended.len();
        extended.retain(|name, _| resolved.get(*name).is_none_or(|it| it.problems.is_empty()));
        if extended.len() == count {
            return resolved;
        }
    }
    graph::resolve_within(applications, allows, limits)
}

/// Returns an Application's annotation with the released dependencies that it lacks, if there are any.
fn extended_annotation(state: &State, application: &ClusterApplication<'_>) -> Option<String> {
    let (.., track) = state.ledger().track(application.name)?;
    let is_own = state.assignment(application.name).is_some_and(|record| record.uid == track.uid);
    let released = track.running_rules().filter(|rules| is_own && !rules.depends_on.is_empty())?;
    let current = SyncRules::of(&AssignmentPolicy::default(), application.depends_on);
    let entries: Vec<&str> = released.depends_on.union(&current.depends_on).map(String::as_str).collect();
    (entries.len() > current.depends_on.len()).then(|| entries.join(";"))
}
