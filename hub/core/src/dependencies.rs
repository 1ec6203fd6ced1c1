//! Dependencies between the Applications of one cluster (`windlass.io/depends-on`).
//!
//! The leader [resolves](resolver) the annotations of each cluster, and `State::apply` stores the result. In state version
//! 7, `State::apply` resolves them itself.
//! The agent's rules, the rollout controller and the Application's status all read that record. The invariant is in
//! [`windlass_protocol::dependencies`].

mod annotation;
mod deadlock;
pub mod graph;
pub(crate) mod parents;
mod progress;
pub mod refresh;
mod released;
pub mod resolver;
mod source_reference;
pub(crate) mod unresolved;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::dependencies::{DependencyRules, LogPosition, TargetPeriod};

use self::graph::DependencyProblem;
pub use self::progress::add_to_status;
pub use self::{
    deadlock::deadlocked,
    progress::{Dependant, blocker},
};
use crate::{app_of_apps, state::State};

/// The Applications of one cluster that have dependencies or dependants.
pub(crate) type ClusterDependencies = BTreeMap<NamespacedName, Arc<DependencyRecord>>;

/// The part that one Application has in the dependencies of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DependencyRecord {
    uid: String,
    /// Whether the Application is known only by its destination, because the planner has not assigned it yet.
    is_unassigned: bool,
    requires: Vec<NamespacedName>,
    problems: Vec<DependencyProblem>,
    /// The last known dependencies, while a problem hides the current ones. They still order deletions.
    retained: Vec<NamespacedName>,
    deleted_after: Vec<NamespacedName>,
    /// The target when the record was last computed.
    target: Option<Digest>,
    /// The recent bundles of a dependant, oldest first. A bundle has no position while `unrendered` is not empty.
    positions: Vec<(Digest, Option<LogPosition>)>,
    /// The dependencies that are not rendered from the same commit as the dependant, while a bundle waits for that.
    unrendered: Vec<NamespacedName>,
    /// The recent targets of a dependency, oldest first.
    targets: Vec<TargetPeriod>,
}

impl DependencyRecord {
    const fn is_dependant(&self) -> bool {
        !self.requires.is_empty() || !self.problems.is_empty()
    }

    fn position_of(&self, bundle: Digest) -> Option<LogPosition> {
        self.positions.iter().find(|(known, _)| *known == bundle)?.1
    }
}

impl State {
    /// Returns whether any cluster has a dependency record.
    #[must_use]
    pub fn has_dependency_records(&self) -> bool {
        !self.dependencies.is_empty()
    }

    /// Returns whether an Application on this cluster has dependencies or dependants.
    #[must_use]
    pub fn has_dependency_record(&self, cluster: &str, application: &NamespacedName) -> bool {
        self.dependency_record(cluster, application).is_some()
    }

    pub(crate) fn dependency_record(&self, cluster: &str, application: &NamespacedName) -> Option<&DependencyRecord> {
        self.dependencies.get(cluster)?.get(application).map(Arc::as_ref)
    }
}

/// Returns the rules by which the agent of `cluster` orders an Application.
pub fn agent_rules(state: &State, cluster: &str, application: &NamespacedName) -> Option<Box<DependencyRules>> {
    let record = state.dependency_record(cluster, application)?;
    let bundles = state.assignment(application).into_iter().flat_map(|it| it.target.iter().chain(&it.released));
    let mut positions: Vec<_> = bundles.filter_map(|it| Some((it.digest, record.position_of(it.digest)?))).collect();
    positions.dedup();
    Some(Box::new(DependencyRules {
        requires: record.requires.clone(),
        positions,
        blocked: record.problems.first().map(ToString::to_string).unwrap_or_default(),
        targets: record.targets.clone(),
        deleted_after: record.deleted_after.clone(),
    }))
}

/// Returns the rules for an Application that the hub syncs itself. The hub has the status of the dependencies, so the
/// rules contain the result.
pub fn hub_rules(state: &State, application: &NamespacedName) -> Option<Box<DependencyRules>> {
    let record = state.dependency_record(app_of_apps::CLUSTER, application)?;
    let blocked = Dependant::of(state, application).and_then(|dependant| dependant.obstacle()).unwrap_or_default();
    Some(Box::new(DependencyRules { blocked, deleted_after: record.deleted_after.clone(), ..Default::default() }))
}
