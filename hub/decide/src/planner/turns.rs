//! Decides when the slow renders of one project make way for the changes of another.
//!
//! An interrupted project commits nothing of its current group, and is planned again after the other projects. It still
//! finishes: either the render cache lets each attempt get further than the last, or its time doubles.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::ids::NamespacedName;

/// The time for which a project renders before it can be interrupted.
pub const TURN: Duration = Duration::from_secs(1);

/// Projects that are planned together, because the same ApplicationSets own their Applications.
pub type LinkedProjects = BTreeSet<String>;

/// The projects that were interrupted and have not finished since, in the order of their next turns.
#[derive(Debug, Default)]
pub struct RenderTurns(Vec<Interrupted>);

#[derive(Debug)]
struct Interrupted {
    projects: LinkedProjects,
    turn: Duration,
    /// The number of Applications that its last attempt got through.
    finished: usize,
}

/// Returns `projects` with every project that shares an owner with one of them among these Applications.
fn linked<'a>(
    state: &State,
    applications: impl IntoIterator<Item = &'a NamespacedName>,
    mut projects: LinkedProjects,
) -> LinkedProjects {
    let mut owners = BTreeMap::<&str, BTreeSet<&str>>::new();
    for record in applications.into_iter().filter_map(|name| state.object(&ObjectKey::application(name))) {
        for owner in &record.owners {
            owners.entry(owner.as_str()).or_default().insert(record.project());
        }
    }
    let mut open: Vec<BTreeSet<&str>> = owners.into_values().filter(|owned| owned.len() > 1).collect();
    while let Some(index) = open.iter().position(|owned| owned.iter().any(|project| projects.contains(*project))) {
        projects.extend(open.swap_remove(index).into_iter().map(str::to_owned));
    }
    projects
}

fn project_of<'a>(state: &'a State, name: &NamespacedName) -> &'a str {
    state.object(&ObjectKey::application(name)).map_or("", |record| record.project())
}

impl RenderTurns {
    /// Splits the Applications to plan into those of uninterrupted projects, and then those of each interrupted one.
    pub fn order(&mut self, state: &State, mut wanted: BTreeSet<NamespacedName>) -> Vec<BTreeSet<NamespacedName>> {
        let mut parts = Vec::new();
        self.0.retain(|interrupted| {
            let projects = linked(state, &wanted, interrupted.projects.clone());
            let own: BTreeSet<_> = wanted.extract_if(.., |name| projects.contains(project_of(state, name))).collect();
            let is_unfinished = !own.is_empty();
            parts.extend(is_unfinished.then_some(own));
            is_unfinished
        });
        parts.insert(0, wanted);
        parts
    }

    /// Returns the projects that have used up their turn and still have Applications in `remaining`. `spent` is the time
    /// of each project's uncached renders in this pass, and `elapsed` is the duration of the pass.
    #[must_use]
    pub fn overdue(
        &self,
        state: &State,
        remaining: &BTreeSet<NamespacedName>,
        spent: &BTreeMap<String, Duration>,
        elapsed: Duration,
    ) -> Option<LinkedProjects> {
        let turn = |project: &str| self.0.iter().find(|it| it.projects.contains(project)).map_or(TURN, |it| it.turn);
        let overdue = spent.iter().filter(|(project, spent)| elapsed.min(**spent) >= turn(project.as_str()));
        let mut unfinished =
            overdue.filter(|(project, _)| remaining.iter().any(|it| project_of(state, it) == **project));
        unfinished.next().map(|(project, _)| linked(state, remaining, BTreeSet::from([project.clone()])))
    }

    /// Records an interruption after `finished` Applications of the current group.
    pub fn interrupt(&mut self, projects: LinkedProjects, finished: usize) {
        let earlier = self.0.extract_if(.., |it| !it.projects.is_disjoint(&projects));
        let turns = earlier.map(|it| if finished > it.finished { it.turn } else { it.turn.saturating_mul(2) });
        let turn = turns.max().unwrap_or(TURN);
        self.0.push(Interrupted { projects, turn, finished });
    }

    /// Forgets the interruptions, after a pass that has had none.
    pub fn finish(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;
    use windlass_model::resource::Kind;

    use super::*;
    use crate::tests::apply::Hub;

    /// Returns a state with Applications that are named after their projects. `a` and `b` have the same owner.
    fn fleet() -> (State, BTreeSet<NamespacedName>) {
        let mut hub = Hub::at_version(windlass_hub_core::STATE_VERSION);
        for (name, owner) in [("a", "one"), ("b", "one"), ("c", "two"), ("d", "three")] {
            let owners = json!([{"kind": "ApplicationSet", "name": owner, "uid": owner}]);
            let metadata = json!({"name": name, "ownerReferences": owners});
            let body = json!({"kind": "Application", "metadata": metadata, "spec": {"project": name}});
            hub.create(Kind::Application, "argocd", name, name, body).unwrap();
        }
        (hub.state, ["a", "b", "c", "d"].map(|name| NamespacedName::new("argocd", name)).into())
    }

    #[test]
    fn slow_projects_take_turns_after_the_others_and_keep_their_sets_whole() {
        let ((state, all), mut turns) = (fleet(), RenderTurns::default());
        let mut orders = Vec::new();
        for slow in ["a", "c", "b"] {
            let spent = BTreeMap::from([(slow.to_owned(), TURN), ("d".to_owned(), TURN / 2)]);
            assert_eq!(turns.overdue(&state, &all, &spent, TURN / 2), None);
            turns.interrupt(turns.overdue(&state, &all, &spent, TURN).unwrap(), orders.len() + 1);
            let names = |part: BTreeSet<NamespacedName>| part.into_iter().map(|it| it.name).collect::<String>();
            orders.push(turns.order(&state, all.clone()).into_iter().map(names).collect::<Vec<_>>().join(" "));
        }
        assert_eq!(orders, ["cd ab", "d ab c", "d c ab"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Another project is always waiting. Each render has a duration, and only some are cached.
        #[test]
        fn an_interrupted_project_finishes(mut renders in prop::collection::vec((0..3_000_u64, any::<bool>()), 1..20)) {
            let ((state, all), mut turns) = (fleet(), RenderTurns::default());
            let is_finished = (0..200).any(|_| {
                let mut spent = Duration::ZERO;
                for (finished, (millis, is_cached)) in renders.iter_mut().enumerate() {
                    if let Some(projects) = turns.overdue(&state, &all, &BTreeMap::from([("c".to_owned(), spent)]), spent) {
                        turns.interrupt(projects, finished);
                        return false;
                    }
                    spent += Duration::from_millis(if *is_cached { std::mem::take(millis) } else { *millis });
                }
                true
            });
            prop_assert!(is_finished);
        }
    }
}
