//! The pure parts of `windlass plan`, which reports what merging a revision would do to the fleet.
//!
//! - [`Draft`] is a copy of the state, to which the changes to Applications, ApplicationSets and projects are applied.
//! - [`PlanBuilder`] collects the results into a [`ChangePlan`] of limited size.
//!
//! Invariant: the draft decides what *would happen*, and only the live state decides what a plan *may read*.

mod builder;
mod dependencies;
mod draft;
mod images;
mod report;
mod rollouts;
#[cfg(test)]
mod tests;
mod usage;

pub(crate) use self::draft::merge;
pub use self::{
    builder::{ApplicationChange, PlanBuilder},
    dependencies::dependency_findings,
    draft::{Draft, ParentGate, SetChanges},
    report::{
        ApplicationAction, ChangePlan, ChangedApplication, ChangedResource, Finding, PlanDiff, PlanGroup,
        PlanOmissions, PlanProblem, PlanRequest, PlanRollout, PlanStep, PlanSummary, ProblemType, ResourceAction,
    },
    rollouts::PlannedChange,
    usage::{SourceUse, UsedSource, git_generators},
};
