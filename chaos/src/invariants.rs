//! The invariants that the simulation checks after each event, one per file. They inspect the actual log, disks and
//! clusters, never a component's own view of them.

mod acknowledged;
mod agent_isolation;
mod checks;
mod data;
mod deletion_budget;
mod deletions;
mod dependencies;
mod generations;
mod hub_time;
mod manual;
mod operations;
mod plans;
mod releases;
mod replicas;
mod requests;
mod restores;
mod rollouts;
mod secrets;
mod statuses;
mod verification;

pub(crate) use self::{
    acknowledged::AcknowledgedWrites,
    agent_isolation::AgentIsolation,
    checks::Checks,
    deletion_budget::DeletionBudgets,
    deletions::Deletions,
    generations::Generations,
    hub_time::HubTime,
    manual::ManualSync,
    operations::Operations,
    plans::Plans,
    releases::Releases,
    replicas::Replicas,
    requests::Requests,
    restores::{Restores, WatchedAgent},
    rollouts::Rollouts,
    secrets::check_tenant_content,
    statuses::check_summaries,
    verification::Verification,
};

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvariantViolation {
    /// The name of the invariant, as shown in [`Failure`](crate::Failure).
    pub(crate) invariant: &'static str,
    /// A description of the guarantee that was violated.
    pub(crate) rule: &'static str,
    /// A description of the violation that names the affected objects.
    pub(crate) message: String,
}

/// The state of all invariant checkers that keep data between events.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    pub(crate) acknowledged: AcknowledgedWrites,
    pub(crate) brake: DeletionBudgets,
    pub(crate) checks: Checks,
    pub(crate) data: data::NamedData,
    pub(crate) dependencies: dependencies::DependencyOrder,
    pub(crate) generations: Generations,
    pub(crate) operations: Operations,
    pub(crate) releases: Releases,
    pub(crate) replicas: Replicas,
    pub(crate) requests: Requests,
    pub(crate) restores: Restores,
}
