//! The built-in triggers and templates. A key of the ConfigMap replaces the entry of the same name.
//!
//! The Application triggers have Argo CD's names. Argo CD's catalogue sends once per revision and remembers every
//! revision, so it misses a second outage and a rollback. These triggers remember only the current revision.

use std::{collections::BTreeMap, sync::LazyLock};

use serde_json::{Map, Value};
use windlass_expr::Program;
use windlass_formats::yaml;

use crate::{
    event,
    trigger::{Condition, Repetition, Trigger},
};

pub(crate) const HEALTH_DEGRADED: &str = "on-health-degraded";
pub(crate) const HEALTH_RECOVERED: &str = "on-health-recovered";
/// The template of [`Notification::summarize`](crate::Notification::summarize).
pub(crate) const DIGEST_TEMPLATE: &str = "digest";

const DEGRADED: &str = "app.status?.health?.status == 'Degraded'";
const HEALTHY: &str = "app.status?.health?.status == 'Healthy'";
const SUCCEEDED: &str = "app.status?.operationState?.phase == 'Succeeded'";

/// A [`Repetition`] before its expression is compiled.
#[derive(Clone, Copy)]
enum Repeat {
    Never,
    PerRevision,
    PerRevisionOrAfter(&'static str),
    RecoveryFrom(&'static str),
}

/// The name, condition, repetition and description of each Application trigger.
const APPLICATION_TRIGGERS: [(&str, &str, Repeat, &str); 9] = [
    ("on-created", "true", Repeat::Never, "The Application was created."),
    ("on-deleted", "app.metadata.deletionTimestamp != nil", Repeat::Never, "The Application is being deleted."),
    ("on-sync-running", "app.status?.operationState?.phase == 'Running'", Repeat::PerRevision, "A sync has started."),
    ("on-sync-succeeded", SUCCEEDED, Repeat::PerRevision, "A sync has succeeded."),
    (
        "on-sync-failed",
        "app.status?.operationState?.phase in ['Error', 'Failed']",
        Repeat::PerRevisionOrAfter(SUCCEEDED),
        "A sync has failed.",
    ),
    (
        "on-sync-status-unknown",
        "app.status?.sync?.status == 'Unknown'",
        Repeat::PerRevisionOrAfter("app.status?.sync?.status in ['Synced', 'OutOfSync']"),
        "The sync status is Unknown.",
    ),
    (
        "on-deployed",
        "app.status?.operationState?.phase == 'Succeeded' and app.status?.health?.status == 'Healthy'",
        Repeat::PerRevision,
        "A sync has succeeded, and the Application is healthy.",
    ),
    (HEALTH_DEGRADED, DEGRADED, Repeat::PerRevisionOrAfter(HEALTHY), "The Application is degraded."),
    (HEALTH_RECOVERED, HEALTHY, Repeat::RecoveryFrom(DEGRADED), "The Application is healthy after it was degraded."),
];

/// The name and description of each fleet trigger.
const EVENT_TRIGGERS: [(&str, &str); 15] = [
    (event::APPROVAL_NEEDED, "A rollout is waiting for approval."),
    (event::DECISION_NEEDED, "A rollout has stopped, or its rollback is stuck, and it is waiting for a decision."),
    (event::ROLLOUT_SUCCEEDED, "A rollout has succeeded."),
    (event::ROLLOUT_ROLLED_BACK, "A rollout was rolled back."),
    (event::DELETION_AWAITING_APPROVAL, "An ApplicationSet is waiting for approval to delete Applications."),
    (event::CLUSTER_DISCONNECTED, "The agent of a cluster has disconnected."),
    (event::CLUSTER_RECONNECTED, "The agent of a cluster has reconnected."),
    (event::HUB_DOWN, "A hub is unreachable."),
    (event::HUB_RECOVERED, "A hub is reachable again."),
    (event::HUB_PROBLEM, "A hub has a problem."),
    (event::HUB_PROBLEM_RESOLVED, "A problem of a hub has ended."),
    (event::BACKUP_FAILED, "A backup has failed."),
    (event::BACKUP_RECOVERED, "A backup has succeeded after a failure."),
    (event::FREEZE_STARTED, "A user has frozen Applications."),
    (event::FREEZE_ENDED, "A freeze has ended."),
];

/// The built-in triggers by name. A test checks that every entry compiles.
pub(crate) static TRIGGERS: LazyLock<BTreeMap<&str, Trigger>> = LazyLock::new(|| {
    let applications = APPLICATION_TRIGGERS.into_iter().filter_map(|(name, when, repeat, description)| {
        let repetition = match repeat {
            Repeat::Never => Repetition::Never,
            Repeat::PerRevision => Repetition::PerRevision { reset: None },
            Repeat::PerRevisionOrAfter(reset) => Repetition::PerRevision { reset: Some(Program::compile(reset).ok()?) },
            Repeat::RecoveryFrom(incident) => Repetition::Recovery { incident: Program::compile(incident).ok()? },
        };
        Some((name, trigger(name, when, repetition, description)?))
    });
    let events = EVENT_TRIGGERS
        .into_iter()
        .filter_map(|(name, description)| Some((name, trigger(name, "true", Repetition::AfterFalse, description)?)));
    applications.chain(events).collect()
});

/// The values of the built-in templates by name.
pub(crate) static TEMPLATES: LazyLock<Map<String, Value>> =
    LazyLock::new(|| match yaml::value(include_str!("catalogue/templates.yaml")) {
        Ok(Value::Object(templates)) => templates,
        _ => Map::new(),
    });

/// Returns whether a fleet event has the trigger `name`.
pub(crate) fn is_event_trigger(name: &str) -> bool {
    EVENT_TRIGGERS.iter().any(|(trigger, _)| *trigger == name)
}

fn trigger(name: &str, when: &str, repetition: Repetition, description: &str) -> Option<Trigger> {
    let is_for_events = is_event_trigger(name);
    let template = name.replacen("on-", if is_for_events { "" } else { "app-" }, 1);
    let condition = Condition::new(when.to_owned(), Some(Program::compile(when).ok()?), vec![template], repetition);
    let conditions = vec![Condition { description: description.to_owned(), ..condition }];
    Some(Trigger { conditions, is_built_in: true, is_for_events })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_trigger_compiles_and_has_its_template() {
        assert_eq!(TRIGGERS.len(), APPLICATION_TRIGGERS.len() + EVENT_TRIGGERS.len());
        let sent = TRIGGERS.values().flat_map(|trigger| &trigger.conditions).flat_map(|condition| &condition.send);
        let mut used: Vec<&str> = sent.map(String::as_str).chain([DIGEST_TEMPLATE]).collect();
        let mut defined: Vec<&str> = TEMPLATES.keys().map(String::as_str).collect();
        used.sort_unstable();
        defined.sort_unstable();
        assert_eq!(used, defined);
    }
}
