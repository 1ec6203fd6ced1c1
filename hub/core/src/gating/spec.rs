//! Parses and validates the `spec` of a RolloutPolicy.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::{Map, Value};
use windlass_formats::{suggest, time::Millis};
use windlass_model::{
    resource::{
        CONFIRM_CONNECTION, ConfirmConnection, FieldError, LabelSelector, OnFailure, PolicyStep,
        REQUIRE_VERIFIED_IMAGES, StepWindow, Unreachable, parse,
    },
    windows::Calendar,
};

use super::{
    DEADLINE, FailureAction, MIN_READY, Opening, ParsedStep, Policy, STEPS_MAX, StepRules,
    problems::{ProblemKind, Problems},
    window,
};
use crate::deletion_safeguard::Budget;

/// The maximum number of errors that are reported for one policy.
const PROBLEMS_MAX: usize = 100;
const UNKNOWN: &str = "Invalid value: a RolloutPolicy has no such field";
/// The name of the implicit final step, which takes all remaining Applications.
const REST: &str = "rest";
/// The name of the only step of a policy that lists none.
pub(super) const ALL: &str = "all";

impl Policy {
    /// Parses the `spec` of a RolloutPolicy.
    ///
    /// # Errors
    /// Returns the first of [`Self::problems`].
    pub fn read(spec: &Value) -> Result<Self, FieldError> {
        let mut problems = Problems::default();
        let policy = Self::examine(spec, &mut problems);
        problems.into_first().map_or(Ok(policy), Err)
    }

    /// Returns an error for each unknown or invalid field in `spec`. Any error blocks the changes that follow the
    /// policy.
    ///
    /// Never call this from `State::apply`: the suggestions for misspelt fields may change in any version.
    #[must_use]
    pub fn problems(spec: &Value) -> Vec<FieldError> {
        let mut problems = Problems::default();
        Self::examine(spec, &mut problems);
        let mut problems = problems.into_vec();
        // A misspelt required field is also missing; report it only once.
        let unknown = problems.iter().filter(|(kind, _)| *kind == ProblemKind::UnknownField);
        let misspelt: BTreeSet<String> = unknown.map(|(_, error)| parent(&error.path).to_owned()).collect();
        problems.retain(|(kind, error)| *kind != ProblemKind::MissingField || !misspelt.contains(parent(&error.path)));
        let with_hint = |(kind, mut error): (ProblemKind, FieldError)| {
            if kind == ProblemKind::UnknownField {
                error.message.push_str(&suggest::hint(closest_field(&error.path)));
            }
            error
        };
        problems.into_iter().take(PROBLEMS_MAX).map(with_hint).collect()
    }

    fn examine(spec: &Value, problems: &mut Problems) -> Self {
        let (defaults, written) = Self::split(spec, problems);
        let mut steps = Vec::new();
        for (index, step) in written.iter().enumerate() {
            let path = format!("spec.steps[{index}]");
            let step = strict(&path, step, problems);
            selects(&path, &step, problems);
            steps.push(ParsedStep::read(&path, index, step, &defaults, problems));
        }
        // Applications that no step selects are updated last.
        let name = if steps.is_empty() { ALL } else { REST };
        steps.push(ParsedStep { rules: StepRules { name: name.to_owned(), ..defaults.rules }, ..defaults });
        Self { steps, is_rolling: false }
    }

    /// Splits `spec` into the defaults for all steps and the list of unparsed steps.
    pub(super) fn split(spec: &Value, problems: &mut Problems) -> (ParsedStep, Vec<Value>) {
        let mut top = spec.as_object().cloned().unwrap_or_default();
        let steps = match top.remove("steps") {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(steps)) if steps.len() > STEPS_MAX => {
                let message = format!("Too many: {} steps; the limit is {STEPS_MAX}", steps.len());
                problems.push(FieldError::new("spec.steps", message));
                Vec::new()
            }
            Some(Value::Array(steps)) => steps,
            Some(_) => {
                problems.push(FieldError::new("spec.steps", "Invalid value: must be a list"));
                Vec::new()
            }
        };
        if top.remove(REQUIRE_VERIFIED_IMAGES).is_some_and(|value| !value.is_boolean() && !value.is_null()) {
            let path = format!("spec.{REQUIRE_VERIFIED_IMAGES}");
            problems.push(FieldError::new(path, "Invalid value: must be true or false"));
        }
        if let Some(value) = top.remove(CONFIRM_CONNECTION)
            && let Err(error) = ConfirmConnection::read(&value)
        {
            problems.push(error);
        }
        let defaults = strict("spec", &Value::Object(top), problems);
        let PolicyStep { name, clusters, applications, group_by, order, take, .. } = &defaults;
        let of_steps = [
            ("name", !name.is_empty()),
            ("clusters", clusters.is_some()),
            ("applications", applications.is_some()),
            ("groupBy", !group_by.is_empty()),
            ("order", !order.is_empty()),
            ("take", !take.is_null()),
        ];
        for (field, _) in of_steps.into_iter().filter(|(_, is_set)| *is_set) {
            problems.push(FieldError::new(format!("spec.{field}"), "Invalid value: belongs to one of spec.steps"));
        }
        let defaults = PolicyStep {
            name: String::new(),
            clusters: None,
            applications: None,
            group_by: String::new(),
            order: Vec::new(),
            take: Value::Null,
            ..defaults
        };
        let built_in = ParsedStep { min_ready: MIN_READY, ..ParsedStep::plain() };
        (ParsedStep::read("spec", 0, defaults, &built_in, problems), steps)
    }

    /// Returns an error for each window in `spec` whose schedule or time zone is invalid or that never opens. Such a
    /// step would never start.
    #[must_use]
    pub fn unusable_windows(spec: &Value, calendar: &dyn Calendar, now: Millis) -> Vec<FieldError> {
        let steps = spec.get("steps").and_then(Value::as_array).into_iter().flatten();
        let steps = steps.enumerate().map(|(index, step)| (format!("spec.steps[{index}]"), step));
        let written = std::iter::once(("spec".to_owned(), spec)).chain(steps);
        let problem = |(path, step): (String, &Value)| {
            let window = step.get("window").and_then(|window| StepWindow::deserialize(window).ok())?;
            let mut unreadable = Problems::default();
            let window = window::read(&path, &window, &mut unreadable).filter(|_| unreadable.is_empty())?;
            let problem = Opening::of(&window, calendar, now).problem;
            (!problem.is_empty())
                .then(|| FieldError::new(format!("{path}.window"), format!("Invalid value: {problem}")))
        };
        written.filter_map(problem).collect()
    }
}

impl ParsedStep {
    /// Returns a step with the default settings.
    pub(super) const fn plain() -> Self {
        Self::of_all(StepRules {
            name: String::new(),
            approval: false,
            window: None,
            soak: Millis(0),
            deadline: DEADLINE,
            max_update: None,
            max_failures: 0,
            skips_unreachable: true,
            failure: FailureAction::Rollback,
            blocked_by: String::new(),
            checks: Vec::new(),
        })
    }

    /// Builds a step, inheriting unset fields from `defaults`. An invalid field is appended to `problems` and replaced
    /// by its default.
    pub(super) fn read(path: &str, index: usize, step: PolicyStep, defaults: &Self, problems: &mut Problems) -> Self {
        if !step.order.is_empty() && step.group_by.is_empty() {
            let message = "Invalid value: needs groupBy, whose values it orders";
            problems.push(FieldError::new(format!("{path}.order"), message));
        }
        let inherited = &defaults.rules;
        let rules = StepRules {
            name: if step.name.is_empty() { (index + 1).to_string() } else { step.name },
            approval: step.approval.unwrap_or(inherited.approval),
            window: match &step.window {
                Some(window) => window::read(path, window, problems),
                None => inherited.window.clone(),
            },
            soak: duration(&format!("{path}.soak"), step.soak.as_ref(), problems).unwrap_or(inherited.soak),
            deadline: deadline(&format!("{path}.deadline"), step.deadline.as_ref(), problems)
                .unwrap_or(inherited.deadline),
            max_update: None,
            max_failures: step.max_failures.unwrap_or(inherited.max_failures),
            skips_unreachable: step
                .unreachable
                .map_or(inherited.skips_unreachable, |unreachable| unreachable == Unreachable::Skip),
            failure: match step.on_failure {
                Some(OnFailure::Rollback) => FailureAction::Rollback,
                Some(OnFailure::Pause) => FailureAction::Pause,
                None => inherited.failure,
            },
            blocked_by: String::new(),
            checks: match &step.checks {
                Some(checks) => super::checks::read_checks(path, checks, problems),
                None => inherited.checks.clone(),
            },
        };
        Self {
            take: share(&format!("{path}.take"), &step.take, problems),
            max_update: share(&format!("{path}.maxUpdate"), &step.max_update, problems).or(defaults.max_update),
            max_lost: share(&format!("{path}.maxLost"), &step.max_lost, problems).or(defaults.max_lost),
            is_optional: step.optional.unwrap_or(defaults.is_optional),
            min_ready: duration(&format!("{path}.minReady"), step.min_ready.as_ref(), problems)
                .unwrap_or(defaults.min_ready),
            clusters: step.clusters,
            applications: step.applications,
            group_by: step.group_by,
            order: step.order,
            rules,
        }
    }
}

fn duration(path: &str, text: Option<&String>, problems: &mut Problems) -> Option<Millis> {
    let text = text?;
    let duration = Millis::parse_duration(text);
    if duration.is_none() {
        problems.push(FieldError::new(path, format!("Invalid value: {text:?}: must be a duration such as 10m")));
    }
    duration
}

/// Parses a deadline. Zero is rejected, because no Application is healthy immediately and every commit would be rolled
/// back.
fn deadline(path: &str, text: Option<&String>, problems: &mut Problems) -> Option<Millis> {
    let found = duration(path, text, problems)?;
    if found == Millis::default() {
        problems.push(FieldError::new(path, "Invalid value: must be longer than 0s: nobody is healthy at once"));
        return None;
    }
    Some(found)
}

fn share(path: &str, value: &Value, problems: &mut Problems) -> Option<Budget> {
    let text = match value {
        Value::Null => return None,
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let share = Budget::parse(&text).filter(|share| *share != Budget::Unlimited);
    if share.is_none() {
        problems.push(FieldError::new(path, format!("Invalid value: {text}: must be a number or a share such as 10%")));
    }
    share
}

/// Reports empty selectors, which would select everything. They usually result from a misspelt field.
fn selects(path: &str, step: &PolicyStep, problems: &mut Problems) {
    let selectors = [("clusters", &step.clusters), ("applications", &step.applications)];
    let is_empty = |selector: &Option<LabelSelector>| *selector == Some(LabelSelector::default());
    for (field, _) in selectors.into_iter().filter(|(_, selector)| is_empty(selector)) {
        let message = "Invalid value: {}: takes everything: name labels below matchLabels, or leave it out";
        problems.push(FieldError::new(format!("{path}.{field}"), message));
    }
}

/// Parses a step and reports unknown fields. A field with the wrong type is reported and skipped, so that the others
/// are still validated.
fn strict(path: &str, value: &Value, problems: &mut Problems) -> PolicyStep {
    let parsed = parse::<PolicyStep>(path, value).or_else(|error| {
        let Some(fields) = value.as_object() else { return Err(error) };
        let alone = |(name, field): (&String, &Value)| {
            let one = Value::Object(Map::from_iter([(name.clone(), field.clone())]));
            parse::<PolicyStep>(path, &one).map(|_| (name.clone(), field.clone()))
        };
        let (readable, unreadable): (Vec<_>, Vec<_>) = fields.iter().map(alone).partition(Result::is_ok);
        unreadable.into_iter().filter_map(Result::err).for_each(|error| problems.push(error));
        let readable = Value::Object(readable.into_iter().flatten().collect());
        parse::<PolicyStep>(path, &readable)
    });
    match parsed {
        Ok(parsed) => {
            for field in &parsed.unknown {
                problems.push_kind(ProblemKind::UnknownField, FieldError::new(indexed(field), UNKNOWN));
            }
            parsed.value
        }
        Err(error) => {
            problems.push(error);
            PolicyStep::default()
        }
    }
}

/// Returns the valid field that the last part of `path` most likely misspells.
fn closest_field(path: &str) -> Option<&'static str> {
    let (parent, field) = path.rsplit_once('.')?;
    // The last part of the parent's path, without its list index.
    let fields = match parent.rsplit('.').next()?.split('[').next()? {
        "spec" => {
            "steps optional maxUpdate approval window soak minReady maxFailures maxLost deadline unreachable onFailure checks \
             confirmConnection requireVerifiedImages"
        }
        "steps" => {
            "name clusters applications groupBy order take maxUpdate approval window soak minReady maxFailures maxLost deadline \
             unreachable onFailure checks optional"
        }
        "window" => "schedule duration timeZone",
        "checks" => "name query min max endpoint path noData job",
        "clusters" | "applications" => "matchLabels matchExpressions",
        _ => return None,
    };
    suggest::closest(field, fields.split(' '))
}

/// Returns a field path without its last part.
fn parent(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

/// Rewrites list indices in a path, for example `checks.0.maximum` to `checks[0].maximum`.
fn indexed(path: &str) -> String {
    let parts = path.split('.').enumerate().map(|(index, part)| match part.parse::<usize>() {
        Ok(number) => format!("[{number}]"),
        Err(_) if index == 0 => part.to_owned(),
        Err(_) => format!(".{part}"),
    });
    parts.collect()
}
