//! Evaluates the expressions of a trigger with the variables of one object.

use std::{rc::Rc, sync::Arc};

use serde_json::{Value, json};
use windlass_expr::{Environment, ErrorKind, Program};
use windlass_formats::time::Millis;
use windlass_model::application_status::ApplicationStatus;
use windlass_template::notification::{bytes_map, string_map};

use super::{
    ApplicationInput,
    routes::{Route, explain},
};
use crate::{
    problem::{Problem, ProblemKind},
    repository::Repository,
    settings::Settings,
    trigger::{Condition, Trigger},
    variables::Lookups,
};

/// The maximum work of all triggers of a tenant for one object. It equals the limit of one expression.
const TENANT_STEPS_MAX: usize = windlass_expr::STEPS_MAX;
/// The work of recording the result of a condition for one destination, in steps.
const DESTINATION_STEPS: usize = 20;

/// The result of one condition in [`Settings::run_trigger`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionResult {
    pub when: String,
    /// Whether the condition is true, or its error. The hub treats an error as false.
    pub result: Result<bool, String>,
}

/// The variables of one trigger and object.
pub(super) struct Evaluator<'a> {
    settings: &'a Settings,
    environment: Environment<'a>,
    /// `None` if no expression reads `repo`, which saves a copy of the Application.
    lookups: Option<Rc<Lookups>>,
    /// Whether an error shows a mistake. Argo CD's usual conditions fail on an Application until its sync has finished.
    has_all_fields: bool,
}

static EMPTY_MAP: std::sync::LazyLock<Value> = std::sync::LazyLock::new(|| json!({}));

impl<'a> Evaluator<'a> {
    pub(super) fn for_application(settings: &'a Settings, trigger: &Trigger, input: &ApplicationInput<'a>) -> Self {
        let variables = [("app", input.application), ("appProject", input.project.unwrap_or(&EMPTY_MAP))];
        let status = ApplicationStatus::of(input.application);
        let has_all_fields = !trigger.is_built_in() && status.operation_state().phase_text() == "Succeeded";
        Self { has_all_fields, ..Self::new(settings, trigger, &variables, &input.repository, input.now) }
    }

    pub(super) fn new(
        settings: &'a Settings,
        trigger: &Trigger,
        variables: &[(&'static str, &'a Value)],
        repository: &Arc<dyn Repository>,
        now: Millis,
    ) -> Self {
        let reads = |name: &str| trigger.programs().any(|program| program.reads(name));
        let mut environment = Environment::new(i64::try_from(now.0).unwrap_or_default());
        for (name, value) in variables {
            environment = environment.with_json(name, value);
        }
        if reads("context") {
            let context = settings.context.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            environment = environment.with_value("context", string_map(context));
        }
        if let Some(secrets) = settings.visible_secrets().filter(|_| reads("secrets")) {
            let secrets = secrets.iter().map(|(name, value)| (name.as_str(), value.as_slice()));
            environment = environment.with_value("secrets", bytes_map(secrets));
        }
        let lookups = reads("repo").then(|| {
            let application = variables.iter().find(|(name, _)| *name == "app").map(|(_, value)| (*value).clone());
            Lookups::new(Arc::clone(repository), application.unwrap_or_default())
        });
        if let Some(lookups) = &lookups {
            environment = environment.with_value("repo", lookups.namespace());
        }
        Self { settings, environment, lookups, has_all_fields: !trigger.is_built_in() }
    }

    /// Returns whether a condition of the trigger `name` is true. An error is false, and is added to `problems`.
    pub(super) fn test(&self, name: &str, condition: &Condition, problems: &mut Vec<Problem>) -> bool {
        self.run(condition).unwrap_or_else(|error| {
            let reason = self.settings.secrets.redact(&error.to_string());
            let is_pending = self.lookups.as_ref().is_some_and(|lookups| lookups.is_pending());
            let kind = match error.kind {
                ErrorKind::Limit => Some(ProblemKind::ConditionTooExpensive { reason }),
                ErrorKind::Syntax | ErrorKind::Unsupported | ErrorKind::Evaluation => {
                    (self.has_all_fields && !is_pending).then_some(ProblemKind::ConditionFailed { reason })
                }
            };
            problems.extend(kind.map(|kind| Problem::new(&format!("trigger.{name}"), kind)));
            false
        })
    }

    pub(super) fn is_true(&self, program: &Program) -> bool {
        program.is_true(&self.environment).unwrap_or(false)
    }

    /// Returns the value of a `oncePer` expression. It is empty if the expression fails.
    pub(super) fn print(&self, program: &Program) -> String {
        program.print(&self.environment).unwrap_or_default()
    }

    /// Adds the work since the previous call to `tenant_steps`, if the route is a tenant's.
    pub(super) fn charge(&self, route: &Route<'_>, tenant_steps: &mut usize) {
        let steps = self.environment.take_steps() + route.subscribers.len() * DESTINATION_STEPS;
        *tenant_steps += if self.settings.tenant().is_some() { steps } else { 0 };
    }

    /// Returns whether a repository lookup was pending since the previous call.
    pub(super) fn take_pending(&self) -> bool {
        self.lookups.as_ref().is_some_and(|lookups| lookups.take_pending())
    }

    fn run(&self, condition: &Condition) -> Result<bool, windlass_expr::Error> {
        condition.program.as_ref().map_or(Ok(false), |program| program.is_true(&self.environment))
    }
}

impl Route<'_> {
    /// Returns whether the route is a tenant's, and the tenant's triggers have used all their steps for this object.
    pub(super) fn is_exhausted(&self, tenant_steps: usize, problems: &mut Vec<Problem>) -> bool {
        let is_exhausted = self.settings.tenant().is_some() && tenant_steps > TENANT_STEPS_MAX;
        if is_exhausted && !problems.iter().any(|it| matches!(it.kind, ProblemKind::TriggersTooExpensive { .. })) {
            let kind = ProblemKind::TriggersTooExpensive { limit: TENANT_STEPS_MAX };
            problems.push(Problem::new(&format!("trigger.{}", self.name), kind));
        }
        is_exhausted
    }
}

impl Settings {
    /// Evaluates each condition of a trigger, without regard to subscriptions and earlier notifications.
    ///
    /// # Errors
    /// The trigger is undefined or invalid.
    pub fn run_trigger(&self, name: &str, input: &ApplicationInput<'_>) -> Result<Vec<ConditionResult>, Problem> {
        let trigger = self.find_trigger(name).map_err(|kind| explain(self, &format!("trigger.{name}"), kind))?;
        let evaluator = Evaluator::for_application(self, trigger, input);
        let results = trigger.conditions.iter().map(|condition| ConditionResult {
            when: condition.when.clone(),
            result: evaluator.run(condition).map_err(|error| self.secrets.redact(&error.to_string())),
        });
        Ok(results.collect())
    }
}
