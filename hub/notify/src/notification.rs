//! The queued form of a notification: its destination, the names of its templates, and a snapshot of its subject.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};

use crate::{
    catalogue,
    keys::{Keys, NOTIFIED_ANNOTATION, RANKED},
    services::{Incident, IncidentAction},
    subscriptions::Destination,
};

/// The maximum size of [`Notification::variables`] as JSON.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 10;
/// The list lengths and string sizes to which a snapshot is cut, in turn, until it fits.
const TRUNCATION_STEPS: [(usize, usize); 5] =
    [(1000, 16 << 10), (200, 8 << 10), (50, 4 << 10), (10, 1 << 10), (1, 256)];
/// The maximum number of subjects that a digest names for each trigger.
const DIGEST_SUBJECTS_MAX: usize = 20;

/// The name in place of a trigger, if an incident has ended and no trigger has announced that.
const INCIDENT_ENDED: &str = "incident-ended";
/// The key, and the name in place of a trigger, of the alert that the hubs no longer watch some incidents.
pub const INCIDENTS_UNWATCHED: &str = "incidents-unwatched";

/// The large parts of the variables, which are stored only if a template can read them.
const OPTIONAL_PATHS: [&[&str]; 8] = [
    &["appProject"],
    &["app", "metadata", "managedFields"],
    &["app", "metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"],
    &["app", "metadata", "annotations", NOTIFIED_ANNOTATION],
    &["app", "status", "history"],
    &["app", "status", "resources"],
    &["app", "status", "sync", "comparedTo"],
    &["app", "status", "operationState", "syncResult", "resources"],
];

/// A message that is not yet rendered. It contains no value of `argocd-notifications-secret`. Store it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The namespace whose settings render and send the notification, or `None` for the central settings.
    pub tenant: Option<String>,
    pub trigger: String,
    pub destination: Destination,
    /// The subject for lists and digests, such as `Application argocd/shop`.
    pub subject: String,
    pub templates: Vec<String>,
    /// The template variables `app` and `appProject`, or `event`, as they were when the trigger fired.
    pub variables: Value,
    /// The name of the Cluster that an Application is assigned to, if the caller knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    pub incident: Option<Incident>,
    /// The entry of the Application's [`Keys`](crate::Keys) that marks this notification as sent. If the caller removes
    /// that entry, a later evaluation returns the notification again. Empty if the subject is not an Application.
    pub key: String,
    /// The time at which the trigger fired, since the Unix epoch.
    pub created: Millis,
}

impl Notification {
    /// Returns a notification that no trigger has caused, for testing templates.
    #[must_use]
    pub fn manual(
        destination: Destination,
        templates: Vec<String>,
        application: &Value,
        project: Option<&Value>,
        now: Millis,
    ) -> Self {
        Self {
            tenant: None,
            trigger: String::new(),
            destination,
            subject: application_subject(application),
            templates,
            variables: application_variables(application, project),
            cluster: None,
            incident: None,
            key: String::new(),
            created: now,
        }
    }

    /// Returns a notification that resolves the incident `key`. It needs no template, and no data about its subject.
    #[must_use]
    pub fn resolving(
        tenant: Option<String>,
        destination: Destination,
        subject: String,
        key: String,
        now: Millis,
    ) -> Self {
        Self {
            tenant,
            trigger: INCIDENT_ENDED.to_owned(),
            destination,
            subject,
            templates: Vec::new(),
            variables: json!({}),
            cluster: None,
            incident: Some(Incident { key, action: IncidentAction::Resolve }),
            key: String::new(),
            created: now,
        }
    }

    /// Returns the alert that asks a recipient to check the incidents of a lost history. It needs no template.
    #[must_use]
    pub fn unwatched_incidents(tenant: Option<String>, destination: Destination, subject: String, now: Millis) -> Self {
        // Namespaces can share a service.
        let key =
            tenant.as_ref().map_or_else(|| INCIDENTS_UNWATCHED.to_owned(), |it| format!("{INCIDENTS_UNWATCHED}/{it}"));
        let plain = Self::resolving(tenant, destination, subject, String::new(), now);
        let incident = Some(Incident { key, action: IncidentAction::Open });
        Self { trigger: INCIDENTS_UNWATCHED.to_owned(), incident, ..plain }
    }

    /// Returns the entry of `previous` under which this commit status was already sent, if the notification only
    /// repeats it. If the caller keeps that entry in place of [`Self::key`], a later evaluation repeats the status.
    #[must_use]
    pub fn repeated_status(&self, previous: &Keys) -> Option<(String, u64)> {
        let (key, time) = previous.get_key_value(self.key.strip_prefix(RANKED)?)?;
        Some((key.clone(), *time))
    }

    /// Returns one digest for notifications that have the same tenant and destination, or `None` if there are none.
    /// A digest opens and resolves no incident.
    #[must_use]
    pub fn summarize(notifications: &[Self]) -> Option<Self> {
        let first = notifications.first()?;
        let mut subjects: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for notification in notifications {
            subjects.entry(&notification.trigger).or_default().push(&notification.subject);
        }
        let group = |(trigger, all): (&str, Vec<&str>)| {
            let named: Vec<&str> = all.iter().copied().take(DIGEST_SUBJECTS_MAX).collect();
            let omitted = all.len().saturating_sub(DIGEST_SUBJECTS_MAX);
            json!({"trigger": trigger, "count": all.len(), "subjects": named, "omitted": omitted})
        };
        let groups: Vec<Value> = subjects.into_iter().map(group).collect();
        Some(Self {
            tenant: first.tenant.clone(),
            trigger: catalogue::DIGEST_TEMPLATE.to_owned(),
            destination: first.destination.clone(),
            subject: format!("{} notifications", notifications.len()),
            templates: vec![catalogue::DIGEST_TEMPLATE.to_owned()],
            variables: fit(json!({"digest": {"count": notifications.len(), "groups": groups}})),
            cluster: None,
            incident: None,
            key: String::new(),
            created: first.created,
        })
    }
}

pub(crate) fn application_subject(application: &Value) -> String {
    let field = |name| json::text(application, &["metadata", name]);
    format!("Application {}/{}", field("namespace"), field("name"))
}

pub(crate) fn application_variables(application: &Value, project: Option<&Value>) -> Value {
    json!({"app": application, "appProject": project.cloned().unwrap_or_else(|| json!({}))})
}

/// Returns the variables to store for templates with the given Go source.
pub(crate) fn snapshot(mut variables: Value, sources: &str) -> Value {
    for path in OPTIONAL_PATHS {
        if !may_read(sources, path) {
            json::remove(&mut variables, path);
        }
    }
    fit(variables)
}

/// Returns whether templates name the last segment of `path`, or pass one of its parents to a function.
fn may_read(sources: &str, path: &[&str]) -> bool {
    let Some((field, parents)) = path.split_last() else { return true };
    let actions = sources.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
    let mut actions =
        actions.map(|action| action.trim_matches(|character: char| character == '-' || character.is_whitespace()));
    sources.contains(field)
        || actions.any(|action| {
            let mut words = action.split(|character: char| character.is_whitespace() || "()|,".contains(character));
            // `if` only tests its operand, and the fields that the body of `with` reads are named in the source.
            let is_test = matches!(words.clone().collect::<Vec<_>>().as_slice(), ["if" | "with", _]);
            !is_test
                && words.any(|word| {
                    let last = word.rsplit('.').next().unwrap_or_default().trim_matches('"');
                    matches!(word, "." | "$") || parents.contains(&last)
                })
        })
}

/// Cuts lists and strings until the variables fit [`SNAPSHOT_BYTES_MAX`].
fn fit(mut variables: Value) -> Value {
    let fits = |variables: &Value| variables.to_string().len() <= SNAPSHOT_BYTES_MAX;
    for (items, bytes) in TRUNCATION_STEPS {
        if fits(&variables) {
            return variables;
        }
        truncate(&mut variables, items, bytes);
    }
    // Only maps can still be too large.
    while !fits(&variables) {
        halve_largest_map(&mut variables);
    }
    variables
}

fn truncate(value: &mut Value, items_max: usize, bytes_max: usize) {
    match value {
        Value::String(text) if text.len() > bytes_max => {
            text.truncate(text.floor_char_boundary(bytes_max));
            text.push_str("...");
        }
        Value::Array(items) => {
            items.truncate(items_max);
            items.iter_mut().for_each(|item| truncate(item, items_max, bytes_max));
        }
        Value::Object(entries) => entries.values_mut().for_each(|entry| truncate(entry, items_max, bytes_max)),
        _ => {}
    }
}

/// Descends while one child has most of a value's size, and then removes at least half of the entries there.
fn halve_largest_map(value: &mut Value) {
    let size = value.to_string().len();
    let is_dominant =
        |child: &&mut Value| (child.is_object() || child.is_array()) && child.to_string().len() > size / 4;
    match value {
        Value::Object(entries) => {
            if let Some(child) = entries.values_mut().find(is_dominant).filter(|child| !is_empty(child)) {
                return halve_largest_map(child);
            }
            let kept = entries.len() / 2;
            *entries = std::mem::take(entries).into_iter().take(kept).collect();
        }
        Value::Array(items) => items.clear(),
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    value.as_object().is_some_and(serde_json::Map::is_empty) || value.as_array().is_some_and(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_fields_are_kept_if_a_template_can_read_them() {
        let path = ["app", "status", "resources"];
        for source in [
            "{{range .app.status.resources}}{{end}}",
            "{{toJson .app}}",
            "{{- .app.status | toJson -}}",
            "{{toJson $}}",
            "{{with .app.status}}{{toJson .}}{{end}}",
            "{{$s := .app.status}}{{toJson $s}}",
            r#"{{index .app "status"}}"#,
        ] {
            assert!(may_read(source, &path), "{source}");
        }
        for source in ["The app. {{.app.metadata.name}}", "{{if .app.status}}{{.app.status.sync.revision}}{{end}}"] {
            assert!(!may_read(source, &path), "{source}");
        }
    }

    #[test]
    fn oversized_snapshots_keep_their_small_fields() {
        let many: serde_json::Map<_, _> = (0..20_000).map(|index| (format!("label-{index}"), json!("x"))).collect();
        for large in [json!("é".repeat(100_000)), json!(vec!["item"; 100_000]), Value::Object(many)] {
            let stored = fit(json!({"app": {"large": large, "name": "shop"}}));
            assert!(stored.to_string().len() <= SNAPSHOT_BYTES_MAX);
            assert_eq!(json::text(&stored, &["app", "name"]), "shop");
        }
    }
}
