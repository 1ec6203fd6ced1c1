//! PagerDuty: the Events API v2.

use serde_json::{Map, Value, json};

use super::{
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, join_url},
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    message::{IncidentAction, Message, truncate},
    settings::{RecipientMap, SettingsReader},
};

const DEFAULT_URL: &str = "https://events.pagerduty.com";
/// The longest summary that PagerDuty accepts.
const SUMMARY_CHARS_MAX: usize = 1024;
/// The longest message in the details. PagerDuty accepts 512 KB for a whole event.
const DETAILS_CHARS_MAX: usize = 64_000;

pub(super) const SETTINGS: &[Field] = &[("apiURL", Shape::Literal), ("serviceKeys", Shape::Map(&Shape::Secret))];

pub(super) const PART: &[Field] = &[
    ("summary", TEXT),
    ("severity", TEXT),
    ("source", TEXT),
    ("component", TEXT),
    ("group", TEXT),
    ("class", TEXT),
    ("url", TEXT),
    ("dedupKey", TEXT),
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct PagerDuty {
    pub(super) api_url: String,
    pub(super) keys: RecipientMap,
}

impl PagerDuty {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        Ok(Self { api_url: settings.url("apiURL", Some(DEFAULT_URL))?, keys: settings.recipients("serviceKeys") })
    }

    /// Triggers or resolves an alert. The state of an open incident is its deduplication key.
    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let message = delivery.message;
        let dedup_key = delivery.state.map(str::to_owned).or_else(|| message.alert_key("dedupKey"));
        let mut event = Map::new();
        event.insert("routing_key".to_owned(), self.keys.get(delivery.recipient)?.into());
        event.extend(dedup_key.as_deref().map(|key| ("dedup_key".to_owned(), key.into())));
        if message.incident_action() == Some(IncidentAction::Resolve) {
            event.insert("event_action".to_owned(), "resolve".into());
        } else {
            event.insert("event_action".to_owned(), "trigger".into());
            event.insert("payload".to_owned(), payload(message)?.into());
            // Event rules that were written for Argo CD can match this name.
            event.insert("client".to_owned(), "ArgoCD".into());
            event.extend(message.part.non_empty("url").map(|url| ("client_url".to_owned(), url.into())));
        }
        transport
            .request(Request::json("POST", join_url(&self.api_url, "v2/enqueue"), &event.into()))
            .await?
            .success("PagerDuty")?;
        Ok(StateChange::for_incident(message, dedup_key))
    }
}

fn payload(message: &Message) -> Result<Map<String, Value>, Failure> {
    let severity = message.severity.as_str();
    let mut payload = Map::new();
    for (name, default) in [("summary", message.headline()), ("severity", severity), ("source", "windlass")] {
        let value = message.part.non_empty(name).or_else(|| message.has_defaults().then_some(default));
        let missing =
            || Failure::permanent(format!("the template has no pagerdutyv2.{name}, which PagerDuty requires"));
        payload.insert(name.to_owned(), truncate(value.ok_or_else(missing)?, SUMMARY_CHARS_MAX).into());
    }
    for name in ["component", "group", "class"] {
        payload.extend(message.part.non_empty(name).map(|value| (name.to_owned(), value.into())));
    }
    let mut details = message.details();
    if message.part.non_empty("summary").is_none() {
        details.insert("message".to_owned(), truncate(&message.text, DETAILS_CHARS_MAX));
    }
    if !details.is_empty() {
        payload.insert("custom_details".to_owned(), json!(details));
    }
    Ok(payload)
}
