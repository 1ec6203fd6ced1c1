//! PagerDuty: sends to the Events API v2, and lists open incidents with the REST API.

use serde_json::{Map, Value, json};
use windlass_formats::percent;

use super::{
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, join_url},
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    listing::{self, Listing, ORIGIN, PagedList},
    message::{IncidentAction, Message, truncate},
    settings::{RecipientMap, SettingsReader, host_of},
};

const DEFAULT_URL: &str = "https://events.pagerduty.com";
/// The longest summary that PagerDuty accepts.
const SUMMARY_CHARS_MAX: usize = 1024;
/// The longest message in the details. PagerDuty accepts 512 KB for a whole event.
const DETAILS_CHARS_MAX: usize = 64_000;

pub(super) const SETTINGS: &[Field] =
    &[("apiURL", Shape::Literal), ("apiToken", Shape::Secret), ("serviceKeys", Shape::Map(&Shape::Secret))];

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
    /// The key of the REST API.
    token: Option<String>,
}

impl PagerDuty {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let token = Some(settings.values.text("apiToken").trim().to_owned()).filter(|token| !token.is_empty());
        Ok(Self {
            api_url: settings.url("apiURL", Some(DEFAULT_URL))?,
            keys: settings.recipients("serviceKeys"),
            token,
        })
    }

    /// Reads the alerts of all open incidents, because the list of incidents has neither their keys nor their details.
    pub(super) async fn list(&self, listing: &mut Listing, transport: &mut impl Transport) -> Result<(), Failure> {
        let token = self.token.as_ref().ok_or_else(|| {
            Failure::permanent("an integration key cannot list incidents; set apiToken to a read-only REST API key")
        })?;
        let paged = |path: &str, field| {
            let request = Request::new("GET", join_url(&rest_url(&self.api_url), path), String::new())
                .header("accept", "application/vnd.pagerduty+json;version=2")
                .header("authorization", format!("Token token={token}"));
            PagedList { server: "PagerDuty", request, field }
        };
        let open = "incidents?date_range=all&statuses%5B%5D=triggered&statuses%5B%5D=acknowledged";
        for id in paged(open, "incidents").read(transport, |incident| listing::field(incident, &["id"])).await? {
            let id = percent::encode(&id);
            let alerts = paged(&format!("incidents/{id}/alerts?statuses%5B%5D=triggered"), "alerts");
            for (origin, key) in alerts.read(transport, origin_and_key).await? {
                listing.add(&origin, &key, &key);
            }
        }
        Ok(())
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
            event.insert("payload".to_owned(), payload(message, delivery.recipient)?.into());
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

/// Returns the REST API of the region of an Events API. Any other server is a relay for both.
fn rest_url(events_url: &str) -> String {
    match host_of(events_url) {
        "events.pagerduty.com" => "https://api.pagerduty.com".to_owned(),
        "events.eu.pagerduty.com" => "https://api.eu.pagerduty.com".to_owned(),
        _ => events_url.to_owned(),
    }
}

fn origin_and_key(alert: &Value) -> (String, String) {
    let places: [&[&str]; 2] = [&["body", "details", ORIGIN], &["body", "cef_details", "details", ORIGIN]];
    let origin = places.into_iter().map(|path| listing::field(alert, path)).find(|origin| !origin.is_empty());
    (origin.unwrap_or_default(), listing::field(alert, &["alert_key"]))
}

fn payload(message: &Message, recipient: &str) -> Result<Map<String, Value>, Failure> {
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
    let mut details = message.details(recipient);
    if message.part.non_empty("summary").is_none() {
        details.insert("message".to_owned(), truncate(&message.text, DETAILS_CHARS_MAX));
    }
    if !details.is_empty() {
        payload.insert("custom_details".to_owned(), json!(details));
    }
    Ok(payload)
}
