//! Decides whether the outage of an Application has ended, without regard to earlier notifications.

use std::collections::BTreeMap;

use windlass_formats::json;

use super::{
    ApplicationInput, Rules,
    application::{health_incident, metadata, snapshot_for},
    conditions::Evaluator,
    routes::{self, Route, Selection},
};
use crate::{
    StringMap,
    catalogue::{HEALTH_DEGRADED, HEALTH_RECOVERED},
    notification::{self, Notification},
    settings::Settings,
    subscriptions::Destination,
    trigger::Condition,
};

/// The result of [`Rules::observe_health`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthIncidents {
    /// The destinations, with their tenants, that subscribe to both health triggers. Each has the notification that
    /// would open its incident now, or `None` if its triggers report a recovery.
    pub subscribers: BTreeMap<(Option<String>, Destination), Option<Notification>>,
    pub is_healthy: bool,
    /// The work that the tenant's own triggers have caused.
    pub tenant_steps: usize,
}

impl Rules<'_> {
    /// Returns the state of the incidents about an Application's health.
    #[must_use]
    pub fn observe_health(&self, input: &ApplicationInput<'_>) -> HealthIncidents {
        let application = input.application;
        let settings = self.settings_for(Some(json::text(application, &["metadata", "namespace"])));
        let annotations: Vec<StringMap> =
            std::iter::once(application).chain(input.project).map(|object| metadata(object, "annotations")).collect();
        let select = |_: &Settings, name: Option<&str>| match name {
            Some(HEALTH_DEGRADED | HEALTH_RECOVERED) => Selection::Evaluate,
            _ => Selection::Skip,
        };
        let routes =
            routes::resolve(&settings, &metadata(application, "labels"), &annotations, select, &mut Vec::new());
        let is_healthy = json::text(application, &["status", "health", "status"]) == "Healthy";
        let mut incidents = HealthIncidents { is_healthy, ..HealthIncidents::default() };
        for route in routes.iter().filter(|route| route.name == HEALTH_DEGRADED) {
            let tenant = route.settings.tenant();
            let recovery = routes.iter().find(|it| it.name == HEALTH_RECOVERED && it.settings.tenant() == tenant);
            let Some(recovery) = recovery else { continue };
            let degraded = true_condition(input, route, &mut incidents.tenant_steps);
            let has_ended =
                degraded.is_none() && true_condition(input, recovery, &mut incidents.tenant_steps).is_some();
            let condition = degraded.or_else(|| route.trigger.conditions.first()).filter(|_| !has_ended);
            let content = condition.map(|condition| {
                let templates = route.settings.find_templates(&condition.send).unwrap_or_default();
                (&condition.send, snapshot_for(input, &templates))
            });
            for destination in route.subscribers.keys() {
                let Some(incident) = health_incident(application, route, &routes, destination) else { continue };
                let opening = content.as_ref().map(|(templates, variables)| Notification {
                    tenant: tenant.map(str::to_owned),
                    trigger: route.name.clone(),
                    destination: destination.clone(),
                    subject: notification::application_subject(application),
                    templates: templates.to_vec(),
                    variables: variables.clone(),
                    cluster: None,
                    incident: Some(incident),
                    key: String::new(),
                    created: input.now,
                });
                incidents.subscribers.insert((tenant.map(str::to_owned), destination.clone()), opening);
            }
        }
        incidents
    }
}

/// Returns the first condition of a route's trigger that is true.
fn true_condition<'a>(input: &ApplicationInput<'_>, route: &Route<'a>, steps: &mut usize) -> Option<&'a Condition> {
    let evaluator = Evaluator::for_application(route.settings, route.trigger, input);
    route.trigger.conditions.iter().find(|condition| {
        let problems = &mut Vec::new();
        let is_true = !route.is_exhausted(*steps, problems) && evaluator.test(&route.name, condition, problems);
        evaluator.charge(route, steps);
        is_true
    })
}
