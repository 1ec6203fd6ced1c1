//! The pure parts of `windlass plan`, which reports what merging a revision would do to the fleet, and of forecasts, which
//! report the same for API requests.
//!
//! - [`Draft`] is a copy of the state, to which the changes to Applications, ApplicationSets and projects are applied.
//! - [`PlanBuilder`] collects the results into a [`ChangePlan`] of limited size.
//! - [`Rehearsal`] follows requests on two drafts, and [`ForecastBuilder`] collects their difference into a [`Forecast`].
//!
//! Invariant: the draft decides what *would happen*, and only the live state decides what a plan *may read*.

mod builder;
mod dependencies;
mod draft;
mod fates;
mod forecast;
mod forecast_builder;
mod harms;
mod images;
mod rehearsal;
mod report;
mod revocations;
mod rollouts;
#[cfg(test)]
mod tests;
mod usage;

pub(crate) use self::draft::merge;
pub use self::{
    builder::{ApplicationChange, PlanBuilder},
    dependencies::dependency_findings,
    draft::{Draft, ParentGate, SetChanges, commands::SearchedRemovals, declared, living},
    fates::{Fate, Work, deployed},
    forecast::{
        ACTIONS_PATH, ActionRequest, ActionResponse, ActionResult, ActionSpec, ChangedObject, FORECASTS_PATH, Forecast,
        ForecastApplication, ForecastGroup, ForecastNote, HiddenEffects, RequestRefusal,
    },
    forecast_builder::{BoundForecast, FateEffects, ForecastBuilder, ForecastReader},
    harms::{Harms, MalformedConfirmation},
    rehearsal::{Branch, Rehearsal, RolloutNeeds},
    report::{
        ApplicationAction, ChangePlan, ChangedApplication, ChangedResource, Finding, PlanDiff, PlanGroup,
        PlanOmissions, PlanProblem, PlanRequest, PlanRollout, PlanStep, PlanSummary, ProblemType, ResourceAction,
    },
    rollouts::PlannedChange,
    usage::{SourceUse, UsedSource, git_generators},
};
