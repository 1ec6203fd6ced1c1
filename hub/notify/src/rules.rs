//! Decides which notifications an Application or a fleet event causes.

mod application;
mod commit_status;
mod conditions;
mod fleet;
mod health;
mod routes;

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;
use windlass_formats::time::Millis;

pub use self::{conditions::ConditionResult, health::HealthIncidents};
use crate::{
    StringMap,
    keys::Keys,
    notification::Notification,
    problem::Problem,
    repository::Repository,
    settings::Settings,
    subscriptions::{Destination, is_subscription},
};

/// The settings that apply to one object. Both are evaluated separately, with the same annotations.
#[derive(Clone, Copy, Debug)]
pub struct Rules<'a> {
    pub central: &'a Settings,
    /// The settings of the object's namespace, if self-service is enabled.
    pub tenant: Option<&'a Settings>,
}

/// Whether an evaluation sends notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Send,
    /// Records the conditions that are already true without sending, so that only later changes are announced.
    Baseline,
}

/// Whether an evaluation includes the tenant's own triggers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantTurn {
    Now,
    /// They keep their keys, and the caller repeats the evaluation later.
    Later,
}

/// An Application and the circumstances of its evaluation.
#[derive(Clone)]
pub struct ApplicationInput<'a> {
    pub application: &'a Value,
    /// The Application's AppProject, if it exists.
    pub project: Option<&'a Value>,
    /// The time since the Unix epoch.
    pub now: Millis,
    pub mode: Mode,
    pub repository: Arc<dyn Repository>,
}

impl std::fmt::Debug for ApplicationInput<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApplicationInput").field("now", &self.now).field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// The result of [`Rules::evaluate`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evaluation {
    /// The keys for the next evaluation. They must be stored together with the notifications.
    pub keys: Keys,
    pub notifications: Vec<Notification>,
    /// The destinations, with their tenants, that need an open incident for an outage whose trigger does not send
    /// again. The earlier message may have opened none.
    pub unsent_outages: BTreeSet<(Option<String>, Destination)>,
    /// The name of each evaluated trigger, and whether one of its conditions was true.
    pub triggers: Vec<(String, bool)>,
    /// The problems of the Application's subscriptions, errors first.
    pub problems: Vec<Problem>,
    /// Whether the Application must be evaluated again even if it does not change, because a repository lookup is
    /// pending or a takeover from Argo CD is in progress.
    pub is_incomplete: bool,
    /// The work that the tenant's own triggers have caused.
    pub tenant_steps: usize,
}

/// The result of [`Rules::announce`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    pub notifications: Vec<Notification>,
    /// The problems of the subscriptions to the event, errors first.
    pub problems: Vec<Problem>,
    /// The work that the tenant's own triggers have caused.
    pub tenant_steps: usize,
}

impl<'a> Rules<'a> {
    /// Returns whether an object can have a subscription to any trigger.
    #[must_use]
    pub fn has_subscribers(
        &self,
        labels: &StringMap,
        annotations: &StringMap,
        project_annotations: &StringMap,
    ) -> bool {
        annotations.keys().chain(project_annotations.keys()).any(|name| is_subscription(name))
            || self.all().flat_map(|settings| &settings.subscriptions).any(|one| one.selector.matches(labels))
    }

    /// Like [`Self::has_subscribers`], but ignores global subscriptions that have only fleet triggers. If the result is
    /// false, the Application does not need to be evaluated.
    #[must_use]
    pub fn has_application_subscribers(
        &self,
        labels: &StringMap,
        annotations: &StringMap,
        project_annotations: &StringMap,
    ) -> bool {
        let is_selected = |settings: &Settings| {
            settings.subscriptions.iter().any(|subscription| {
                let is_for_events = |name: &String| settings.trigger(name).is_some_and(|trigger| trigger.is_for_events);
                subscription.selector.matches(labels)
                    && !routes::global_triggers(settings, subscription).iter().all(is_for_events)
            })
        };
        annotations.keys().chain(project_annotations.keys()).any(|name| is_subscription(name))
            || self.all().any(is_selected)
    }

    /// Returns whether a condition depends on the current time, so that Applications must be evaluated periodically.
    #[must_use]
    pub fn reads_clock(&self) -> bool {
        let triggers = self.all().flat_map(Settings::triggers);
        triggers.flat_map(|(_, trigger)| trigger.programs()).any(windlass_expr::Program::reads_clock)
    }

    /// Returns whether a condition can read the Application's resources, conditions or images.
    #[must_use]
    pub fn reads_details(&self) -> bool {
        let mut programs = self.all().flat_map(Settings::triggers).flat_map(|(_, trigger)| trigger.programs());
        programs
            .any(|program| ["resources", "conditions", "summary"].iter().any(|field| program.source().contains(field)))
    }

    fn all(&self) -> impl Iterator<Item = &'a Settings> {
        std::iter::once(self.central).chain(self.tenant)
    }

    /// Returns the settings for an object in `namespace`. A tenant's settings never apply outside its namespace.
    fn settings_for(&self, namespace: Option<&str>) -> Vec<&'a Settings> {
        let tenant = self.tenant.filter(|settings| namespace.is_some() && settings.tenant() == namespace);
        std::iter::once(self.central).chain(tenant).collect()
    }
}
