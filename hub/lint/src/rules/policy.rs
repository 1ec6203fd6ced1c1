//! Rules for RolloutPolicies that are accepted but behave unexpectedly. The checks are implemented in the hub's core.

use serde_json::Value;
use windlass_hub_core::gating::{Policy, Topic};
use windlass_model::windows::Moment;

use super::steps::{UNORDERED_SETS, UNSELECTED_STEP};
use crate::{
    finding::{Finding, Findings, Rule, Severity},
    repository::Repository,
};

static CLOSED_WINDOW: Rule = Rule::new(
    "policy/closed-window",
    Severity::Error,
    "A RolloutPolicy window never opens or its schedule cannot be evaluated, so the steps that wait for it never \
     start.",
);
static EMPTY_STEP: Rule = Rule::new(
    "policy/empty-step",
    Severity::Warning,
    "Each step of a RolloutPolicy selects from the Applications that earlier steps did not select. After a \
         step that selects all of them, later steps are empty and their approvals and checks have no effect.",
);
static LAST_TAKE: Rule = Rule::new(
    "policy/last-take",
    Severity::Info,
    "The field `take` limits how many Applications a RolloutPolicy step updates. If the last step takes almost all \
     Applications, the remaining ones are updated in an extra step named `rest`.",
);
static SAME_NAME: Rule = Rule::new(
    "policy/same-name",
    Severity::Warning,
    "Two steps of a RolloutPolicy have the same name, which makes messages about them ambiguous.",
);
static SHORT_DEADLINE: Rule = Rule::new(
    "policy/short-deadline",
    Severity::Warning,
    "Agents run each check of a RolloutPolicy, such as a Prometheus query, every 15 s. If a check returns no result \
     before the step's `deadline`, for example while Prometheus restarts, the rollout stops until a user intervenes.",
);
static SHORT_WINDOW: Rule = Rule::new(
    "policy/short-window",
    Severity::Info,
    "A RolloutPolicy window restricts only when a step starts. If the step must stay healthy (`soak`) for \
         longer than the window is open, the rest of the step and any rollback run after the window has closed.",
);
pub(super) static RULES: &[&Rule] = &[
    &CLOSED_WINDOW,
    &EMPTY_STEP,
    &LAST_TAKE,
    &SAME_NAME,
    &SHORT_DEADLINE,
    &SHORT_WINDOW,
    &UNORDERED_SETS,
    &UNSELECTED_STEP,
];

pub(super) fn check(repository: &Repository<'_>, moment: Moment<'_>, findings: &mut Findings) {
    for document in repository.of_kind("windlass.io", "RolloutPolicy") {
        let spec = document.value.get("spec").unwrap_or(&Value::Null);
        let closed = Policy::unusable_windows(spec, moment.calendar, moment.now);
        let closed = closed.into_iter().map(|problem| (&CLOSED_WINDOW, problem));
        let advice = Policy::advice(spec).into_iter().map(|advice| (rule(advice.topic), advice.at));
        for (rule, at) in closed.chain(advice) {
            let message = format!("`{}`: {}", at.path, at.message);
            findings.push(Finding::new(rule, document.file, document.at_field(&at.path).place(), message));
        }
    }
}

const fn rule(topic: Topic) -> &'static Rule {
    match topic {
        Topic::SameName => &SAME_NAME,
        Topic::EmptyStep => &EMPTY_STEP,
        Topic::ShortWindow => &SHORT_WINDOW,
        Topic::ShortDeadline => &SHORT_DEADLINE,
        Topic::LastTake => &LAST_TAKE,
    }
}
