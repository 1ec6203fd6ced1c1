//! Opsgenie and its successor, Jira Service Management: creates, closes and lists alerts.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use windlass_formats::{json, percent};

use super::{
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, encode_query, join_url},
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    listing::{self, Listing, ORIGIN, PagedList},
    message::{IncidentAction, Severity, truncate},
    settings::{RecipientMap, SettingsReader, host_of, is_loopback},
};

/// The source of every alert. Alert policies that were written for Argo CD can match this name.
const SOURCE: &str = "Argo CD";
/// The host of Jira Service Management, and the path below which it serves Opsgenie's API.
const JIRA_HOST: &str = "api.atlassian.com";
const JIRA_PATH: &str = "jsm/ops/integration";
/// The length at which Opsgenie cuts the title of an alert.
const TITLE_CHARS_MAX: usize = 130;
/// The longest description that Opsgenie accepts. It accepts longer notes.
const TEXT_CHARS_MAX: usize = 15_000;

pub(super) const SETTINGS: &[Field] = &[("apiUrl", Shape::Literal), ("apiKeys", Shape::Map(&Shape::Secret))];

pub(super) const PART: &[Field] = &[
    ("description", TEXT),
    ("priority", TEXT),
    ("alias", TEXT),
    ("note", TEXT),
    ("entity", TEXT),
    ("user", TEXT),
    ("actions", Shape::List(&TEXT)),
    ("tags", Shape::List(&TEXT)),
    ("details", Shape::Map(&TEXT)),
    ("visibleTo", Shape::List(&Shape::Object(&[("id", TEXT), ("type", TEXT), ("name", TEXT), ("username", TEXT)]))),
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Opsgenie {
    pub(super) api_url: String,
    pub(super) keys: RecipientMap,
}

impl Opsgenie {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let host = settings.values.non_empty("apiUrl").unwrap_or("api.opsgenie.com").trim();
        let api_url = match host {
            _ if host.contains("://") => settings.url("apiUrl", None)?,
            _ if is_loopback(host_of(host)) => format!("http://{host}"),
            _ => format!("https://{host}"),
        };
        // Jira Service Management shows its URL with and without the version, which each request adds.
        let below_jira = api_url.strip_prefix("https://").and_then(|rest| rest.strip_prefix(JIRA_HOST));
        let api_url = match below_jira.map(|path| path.trim_matches('/')) {
            Some(path) if path.is_empty() || path.starts_with(JIRA_PATH) => format!("https://{JIRA_HOST}/{JIRA_PATH}"),
            _ => api_url,
        };
        Ok(Self { api_url, keys: settings.recipients("apiKeys") })
    }

    /// Returns the name of the service for messages.
    fn name(&self) -> &'static str {
        if host_of(&self.api_url) == JIRA_HOST { "Jira Service Management" } else { "Opsgenie" }
    }

    /// Reads the open alerts with the key of each recipient, because a team's key sees only the alerts of that team.
    pub(super) async fn list(&self, listing: &mut Listing, transport: &mut impl Transport) -> Result<(), Failure> {
        let (mut read, mut failures) = (BTreeSet::new(), Vec::new());
        for key in self.keys.values().collect::<BTreeSet<&str>>() {
            failures.extend(self.list_with(key, &mut read, listing, transport).await.err());
        }
        Failure::most_hopeful(failures).map_or(Ok(()), Err)
    }

    /// Reads the details of each alert that one key sees, unless its ID is in `read`. The list does not contain them.
    async fn list_with(
        &self,
        key: &str,
        read: &mut BTreeSet<String>,
        listing: &mut Listing,
        transport: &mut impl Transport,
    ) -> Result<(), Failure> {
        let get = |path: String| {
            Request::new("GET", join_url(&self.api_url, &path), String::new())
                .header("authorization", format!("GenieKey {key}"))
        };
        let paged = |query: &str| {
            let request = get(format!("v2/alerts?{}", encode_query(&[("query", query)])));
            PagedList { server: self.name(), request, field: "data" }
        };
        let select = |alert: &Value| (listing::field(alert, &["id"]), listing::field(alert, &["alias"]));
        let marked = paged(&format!("status:open AND details.key:{ORIGIN}")).read(transport, select).await?;
        // If this longer list fails, the alerts with an origin are still read.
        let all = paged("status:open").read(transport, select).await;
        let unmarked: Vec<_> = all.iter().flatten().filter(|(_, alias)| listing::is_bare_key(alias)).cloned().collect();
        for (id, alias) in [marked, unmarked].concat() {
            if !read.contains(&id) && !listing.watches(&alias) {
                let alert = transport
                    .request(get(format!("v2/alerts/{}", percent::encode(&id))))
                    .await?
                    .success(self.name())?;
                listing.add(json::text(&alert, &["data", "details", ORIGIN]), &alias, &alias);
                read.insert(id);
            }
        }
        all.map(drop)
    }

    /// Creates or closes an alert. The state of an open incident is its alias.
    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let message = delivery.message;
        let key = self.keys.get(delivery.recipient)?;
        let alias = delivery.state.map(str::to_owned).or_else(|| message.alert_key("alias"));
        let (path, body) = match &alias {
            Some(alias) if message.incident_action() == Some(IncidentAction::Resolve) => (
                format!("v2/alerts/{}/close?identifierType=alias", percent::encode(alias)),
                json!({"source": SOURCE, "note": truncate(&message.text, TEXT_CHARS_MAX)}),
            ),
            _ => ("v2/alerts".to_owned(), alert(delivery, alias.as_deref())?),
        };
        let request = Request::json("POST", join_url(&self.api_url, &path), &body)
            .header("content-type", "application/json; charset=utf-8")
            .header("authorization", format!("GenieKey {key}"));
        transport.request(request).await?.success(self.name())?;
        Ok(StateChange::for_incident(message, alias))
    }
}

fn alert(delivery: &Delivery<'_>, alias: Option<&str>) -> Result<Value, Failure> {
    let (message, part) = (delivery.message, &delivery.message.part);
    if message.text.is_empty() {
        return Err(Failure::permanent("the template has no message, which Opsgenie requires"));
    }
    if !["", "P1", "P2", "P3", "P4", "P5"].contains(&part.text("priority")) {
        return Err(Failure::permanent("the template's opsgenie.priority is invalid; use P1, P2, P3, P4 or P5"));
    }
    let mut alert: Map<String, Value> = part.clone();
    alert.retain(|_, value| value.as_str() != Some(""));
    alert.insert("message".to_owned(), message.text.as_str().into());
    if part.non_empty("description").is_none() {
        if message.has_defaults() {
            alert.insert("message".to_owned(), truncate(message.headline(), TITLE_CHARS_MAX).into());
            alert.insert("description".to_owned(), message.text.as_str().into());
        } else if !part.is_empty() {
            return Err(Failure::permanent("the template's opsgenie section has no description; add one"));
        }
    }
    for name in ["message", "description", "note"] {
        if let Some(Value::String(text)) = alert.get_mut(name) {
            *text = truncate(text, TEXT_CHARS_MAX);
        }
    }
    // Opsgenie's own default, P3, is left for errors.
    if part.is_empty() && message.use_defaults && message.severity != Severity::Error {
        alert.insert("priority".to_owned(), if message.severity == Severity::Warning { "P4" } else { "P5" }.into());
    }
    for (name, value) in &message.details(delivery.recipient) {
        if let Some(details) = alert.entry("details").or_insert_with(|| json!({})).as_object_mut()
            && (name == ORIGIN || !details.contains_key(name))
        {
            details.insert(name.clone(), value.as_str().into());
        }
    }
    alert.extend(alias.map(|alias| ("alias".to_owned(), alias.into())));
    alert.insert("responders".to_owned(), json!([{"type": "team", "id": delivery.recipient}]));
    alert.insert("source".to_owned(), SOURCE.into());
    Ok(alert.into())
}
