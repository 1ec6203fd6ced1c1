//! Finds the subscribers of a fleet event.

use std::sync::Arc;

use serde_json::json;
use windlass_formats::time::Millis;

use super::{
    Announcement, Rules,
    conditions::Evaluator,
    routes::{self, Selection},
};
use crate::{
    event::{EventSubject, FleetEvent},
    notification::{self, Notification},
    repository::{NoRepository, Repository},
    settings::{Settings, sort_problems},
};

impl Rules<'_> {
    /// Returns the notifications for one event. The caller announces each event once, so no keys are needed. Tenants
    /// receive only the events of objects in their own namespace.
    #[must_use]
    pub fn announce(&self, event: &FleetEvent, subject: &EventSubject, now: Millis) -> Announcement {
        let mut announcement = Announcement::default();
        let settings = self.settings_for(event.namespace());
        let select = |settings: &Settings, name: Option<&str>| match name {
            Some(name) if settings.trigger(name).is_some_and(|trigger| !trigger.is_for_events) => Selection::Skip,
            Some(name) if name == event.trigger() || Some(name) == event.resolved_trigger() => {
                Selection::Replace(event.trigger())
            }
            _ => Selection::Skip,
        };
        let routes =
            routes::resolve(&settings, &subject.labels, &subject.annotations, select, &mut announcement.problems);
        let variable = event.to_variable(subject, now);
        let repository: Arc<dyn Repository> = Arc::new(NoRepository);
        for route in routes.iter().filter(|route| route.trigger.is_for_events) {
            let evaluator = Evaluator::new(route.settings, route.trigger, &[("event", &variable)], &repository, now);
            for condition in &route.trigger.conditions {
                if route.is_exhausted(announcement.tenant_steps, &mut announcement.problems) {
                    break;
                }
                let is_true = evaluator.test(&route.name, condition, &mut announcement.problems);
                evaluator.charge(route, &mut announcement.tenant_steps);
                if !is_true || route.settings.find_templates(&condition.send).is_err() {
                    continue;
                }
                let reachable = route.subscribers.iter().filter(|(_, subscriber)| subscriber.is_reachable);
                announcement.notifications.extend(reachable.map(|(destination, _)| Notification {
                    tenant: route.settings.tenant().map(str::to_owned),
                    trigger: route.name.clone(),
                    destination: destination.clone(),
                    subject: event.subject().0,
                    templates: condition.send.clone(),
                    variables: notification::snapshot(json!({"event": variable}), ""),
                    cluster: None,
                    incident: event.incident(),
                    key: String::new(),
                    created: now,
                }));
            }
        }
        sort_problems(&mut announcement.problems);
        announcement
    }
}
