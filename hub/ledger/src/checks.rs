//! The metric, HTTP and Job checks of a step, and the evaluation of their results.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::resource::CheckState;
use windlass_protocol::checks::{CHECK_OUTSIDE_MAX, CHECK_RESULT_AGE_MAX, CheckDefinition, CheckResult, parse_number};

/// The number of results that are kept for each check and Application.
pub const CHECK_RESULTS_MAX: usize = 12;

/// A check with the limits that its results must meet. State version 6 stores it too, so never change its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRules {
    /// The request that the agent sends.
    pub question: CheckDefinition,
    /// The lowest passing value. It is a string, so that the record can be compared for equality.
    pub min: Option<String>,
    pub max: Option<String>,
    /// Whether an empty query result passes.
    pub passes_without_data: bool,
}

/// The evaluation of one result. This enum is stored, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOutcome {
    Within,
    Outside,
    /// The result is no evidence for or against the change.
    Open,
}

/// The state of one check for one Application, with its latest result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckProgress<'a> {
    pub state: CheckState,
    pub latest: Option<&'a (Millis, CheckResult)>,
}

impl CheckRules {
    /// The text that takes the place of the limits of a Job check.
    pub const JOB_LIMITS: &str = "Job succeeds";

    /// Compares a result with the limits. `apply` of state version 6 calls this, so its answers must not change.
    #[must_use]
    pub fn evaluate(&self, answer: &CheckResult) -> CheckOutcome {
        match answer.passes(self.min.as_deref(), self.max.as_deref(), self.passes_without_data) {
            Some(true) => CheckOutcome::Within,
            Some(false) => CheckOutcome::Outside,
            None => CheckOutcome::Open,
        }
    }

    /// Returns the state of the check. `results` are its results with their times, oldest first.
    #[must_use]
    pub fn progress<'a>(&self, results: &'a [(Millis, CheckResult)], now: Millis) -> CheckProgress<'a> {
        if self.question.job().is_some() {
            // A Job runs once, so its first failure is final and its success does not become stale.
            let latest = results.last();
            let state =
                match latest.filter(|(_, it)| matches!(it, CheckResult::Job(_))).map(|(_, it)| self.evaluate(it)) {
                    Some(CheckOutcome::Within) => CheckState::Within,
                    Some(CheckOutcome::Outside) => CheckState::Failed,
                    Some(CheckOutcome::Open) | None => CheckState::Waiting,
                };
            return CheckProgress { state, latest };
        }
        // An inconclusive result neither ends nor extends a series of results outside the limits.
        let outcomes = results.iter().rev().map(|(_, result)| self.evaluate(result));
        let series = outcomes.take_while(|outcome| *outcome != CheckOutcome::Within);
        let outside = series.filter(|outcome| *outcome == CheckOutcome::Outside).count();
        let latest = results.last();
        let recent = latest.filter(|(at, _)| now.since(*at) < CHECK_RESULT_AGE_MAX);
        let state = match recent.map(|(_, result)| self.evaluate(result)) {
            _ if outside >= CHECK_OUTSIDE_MAX => CheckState::Failed,
            Some(CheckOutcome::Within) => CheckState::Within,
            Some(CheckOutcome::Outside) => CheckState::Outside,
            Some(CheckOutcome::Open) | None => CheckState::Waiting,
        };
        CheckProgress { state, latest }
    }

    /// Formats the limits, such as `at most 0.01`. State version 6 stores the result, so the format must not change.
    #[must_use]
    pub fn limits(&self) -> String {
        match (&self.min, &self.max) {
            (Some(min), Some(max)) => format!("{min} to {max}"),
            (Some(min), None) => format!("at least {min}"),
            (None, Some(max)) => format!("at most {max}"),
            (None, None) if self.question.job().is_some() => Self::JOB_LIMITS.to_owned(),
            (None, None) => "HTTP 2xx".to_owned(),
        }
    }

    /// Parses a limit or a result.
    #[must_use]
    pub fn number(text: Option<&String>) -> Option<f64> {
        parse_number(text?)
    }
}
