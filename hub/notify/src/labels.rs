//! The labels and the severity of an alert, by which services route and silence it.

use windlass_formats::json;

use crate::{INCIDENTS_UNWATCHED, INSTALLATION, StringMap, notification::Notification, services::Severity};

/// The labels, each with a place of its value among a notification's variables. The last place with a value is used.
const LABELS: [(&str, &[&str]); 9] = [
    ("application", &["app", "metadata", "name"]),
    ("application_namespace", &["app", "metadata", "namespace"]),
    ("cluster", &["app", "spec", "destination", "name"]),
    ("cluster", &["event", "cluster"]),
    ("hub", &["event", "hub"]),
    ("project", &["app", "spec", "project"]),
    ("project", &["event", "project"]),
    ("project", &["event", "freeze", "project"]),
    ("rollout", &["event", "rollout", "name"]),
];

impl Notification {
    /// Returns the labels. A notification that no trigger has caused has none.
    pub(crate) fn labels(&self, installation: &str) -> StringMap {
        let values = LABELS.into_iter().map(|(name, path)| (name, json::text(&self.variables, path)));
        let values =
            values.chain([("cluster", self.cluster.as_deref().unwrap_or_default()), (INSTALLATION, installation)]);
        let present = values.filter(|(_, value)| !value.is_empty() && !self.trigger.is_empty());
        let mut labels = StringMap::new();
        labels.extend(present.map(|(name, value)| (name.to_owned(), value.to_owned())));
        labels
    }

    /// Returns the highest severity of the templates. An incident of other templates than the built-in ones is an error.
    pub(crate) fn severity(&self) -> Severity {
        let is_problem = self.incident.is_some() && self.trigger != INCIDENTS_UNWATCHED;
        let other = if is_problem { Severity::Error } else { Severity::Info };
        let of_template = |name: &String| match name.as_str() {
            "app-sync-failed" | "app-health-degraded" | "decision-needed" | "rollout-rolled-back" => Severity::Error,
            "app-sync-status-unknown" | "approval-needed" | "deletion-awaiting-approval" | "freeze-started" => {
                Severity::Warning
            }
            _ => other,
        };
        self.templates.iter().map(of_template).max().unwrap_or(other)
    }
}
