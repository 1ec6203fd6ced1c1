//! Prometheus Alertmanager: posts alerts to every replica.

use std::time::Duration;

use serde_json::{Map, Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::repository_url::{MASKED_QUERY, without_password};

use super::{
    exchange::{
        Delivery, Failure, Request, STATE_BYTES_MAX, Sent, StateChange, Transport, basic_authorization, encode_query,
    },
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    github::git_source,
    listing::{self, Listing, ORIGIN},
    message::{IncidentAction, Message, hash},
    settings::{BASIC_AUTH, SettingsReader},
};

/// The maximum number of replicas. They are called one after the other.
const TARGETS_MAX: usize = 5;
/// The highest `timeout`, with which all replicas still fit into the time limit of a delivery.
const TIMEOUT_SECONDS_MAX: u64 = 10;
const TIMEOUT_SECONDS_DEFAULT: u64 = 3;
/// How long the alert of an incident fires unless it is repeated or resolved. It is long, so that an outage of the hubs
/// does not look like a recovery.
pub const INCIDENT_LIFE: Millis = Millis::from_secs(24 * 3600);

pub(super) const SETTINGS: &[Field] = &[
    ("targets", Shape::List(&Shape::Literal)),
    ("scheme", Shape::Literal),
    ("apiPath", Shape::Literal),
    ("basicAuth", BASIC_AUTH),
    ("bearerToken", Shape::Secret),
    ("timeout", Shape::Literal),
];

pub(super) const PART: &[Field] =
    &[("labels", Shape::Map(&TEXT)), ("annotations", Shape::Map(&TEXT)), ("generatorURL", TEXT)];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Alertmanager {
    pub(super) urls: Vec<String>,
    authorization: Option<String>,
    timeout: Duration,
}

/// Adds Argo CD's defaults to a rendered part: the template's name as `alertname`, and a link to the repository.
pub(super) fn add_defaults(part: &mut Map<String, Value>, template: &str, app: &Value) {
    if let Some(labels) = part.get_mut("labels").and_then(Value::as_object_mut).filter(|labels| !labels.is_empty()) {
        labels.entry("alertname").or_insert_with(|| template.into());
    }
    let repository = without_password(git_source(app).0);
    let url = part.non_empty("generatorURL").unwrap_or_else(|| repository.trim_end_matches(MASKED_QUERY));
    let url = url
        .strip_prefix("git@")
        .map_or_else(|| url.to_owned(), |rest| format!("https://{}", rest.replacen(':', "/", 1)));
    part.insert("generatorURL".to_owned(), url.into());
}

impl Alertmanager {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let seconds = settings.number::<u64>("timeout", "a number of seconds")?.filter(|seconds| *seconds > 0);
        if seconds.is_some_and(|seconds| seconds > TIMEOUT_SECONDS_MAX) {
            settings.warnings.push(format!("timeout is above the limit, so {TIMEOUT_SECONDS_MAX} seconds are used"));
        }
        let values = &settings.values;
        let scheme = values.non_empty("scheme").unwrap_or("http");
        if !matches!(scheme, "http" | "https") {
            return Err(InvalidField::new("scheme", "expected http or https"));
        }
        let mut targets: Vec<&str> = values.list("targets").iter().filter_map(Value::as_str).map(str::trim).collect();
        if targets.len() > TARGETS_MAX || targets.iter().any(|target| target.is_empty() || target.contains("://")) {
            let expected = format!("expected at most {TARGETS_MAX} entries of the form HOST:PORT, without a scheme");
            return Err(InvalidField::new("targets", expected));
        }
        if targets.is_empty() {
            targets.push("127.0.0.1:9093");
        }
        let path = values.non_empty("apiPath").unwrap_or("/api/v2/alerts").trim_start_matches('/');
        let bearer = values.non_empty("bearerToken").map(|token| format!("Bearer {}", token.trim()));
        Ok(Self {
            urls: targets.iter().map(|target| format!("{scheme}://{target}/{path}")).collect(),
            authorization: values.get("basicAuth").map(basic_authorization).or(bearer),
            timeout: Duration::from_secs(seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT).min(TIMEOUT_SECONDS_MAX)),
        })
    }

    /// Fires or resolves an alert. The state of an open incident is its labels, which identify the alert.
    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let message = delivery.message;
        let stored = delivery.state.and_then(|state| serde_json::from_str::<Value>(state).ok());
        let labels = stored.map_or_else(|| labels(message), Ok)?;
        let alerts = json!([alert(message, &labels, transport.now())]);
        let is_optional = |url: &&String| transport.is_unreachable(&self.replica(url));
        let (optional, required): (Vec<&String>, Vec<&String>) = self.urls.iter().partition(is_optional);
        let is_complete = self.post(&alerts, &required, &optional, transport).await?;
        // A replica that has missed the end would keep firing.
        if !is_complete && message.incident_action() == Some(IncidentAction::Resolve) {
            return Ok(StateChange::Keep);
        }
        Ok(StateChange::for_incident(message, Some(labels.to_string())))
    }

    pub(super) async fn repeat(&self, alerts: &[(Message, String)], transport: &mut impl Transport) -> Sent {
        let now = transport.now();
        let convert =
            |(message, labels): &(Message, String)| Some(alert(message, &serde_json::from_str(labels).ok()?, now));
        let body: Value = alerts.iter().filter_map(convert).collect();
        let all: Vec<&String> = self.urls.iter().collect();
        self.post(&body, &all, &[], transport).await.map(|_| StateChange::Keep)
    }

    /// Reads the alerts of every replica, because replicas do not share them.
    pub(super) async fn list(&self, listing: &mut Listing, transport: &mut impl Transport) -> Result<(), Failure> {
        let (query, mut failures) = (encode_query(&[("filter", r#"incident=~".+""#)]), Vec::new());
        for url in &self.urls {
            let separator = if url.contains('?') { '&' } else { '?' };
            let request = self.authorize(Request::new("GET", format!("{url}{separator}{query}"), String::new()));
            match transport.request(request).await.and_then(|response| response.success("Alertmanager")) {
                Ok(Value::Array(alerts)) => {
                    for alert in &alerts {
                        let labels = alert.get("labels").filter(|labels| labels.is_object()).map(Value::to_string);
                        let key = listing::field(alert, &["labels", "incident"]);
                        listing.add(json::text(alert, &["annotations", ORIGIN]), &key, &labels.unwrap_or_default());
                    }
                }
                Ok(_) => failures.push(listing::no_list("Alertmanager")),
                Err(failure) => failures.push(failure),
            }
        }
        Failure::most_hopeful(failures).map_or(Ok(()), Err)
    }

    fn authorize(&self, mut request: Request) -> Request {
        request.headers.extend(self.authorization.clone().map(|value| ("authorization".to_owned(), value)));
        request
    }

    /// Returns the identity of a replica. A service with a shorter timeout must not mark it as unreachable for others.
    fn replica(&self, url: &str) -> String {
        hash(&format!("{url} {}", self.timeout.as_secs()))
    }

    /// Returns whether all replicas have accepted the alerts. They share their notifications, so one is enough. The
    /// `optional` ones are tried only until then, because each wait for their timeout delays all later alerts.
    async fn post(
        &self,
        alerts: &Value,
        required: &[&String],
        optional: &[&String],
        transport: &mut impl Transport,
    ) -> Result<bool, Failure> {
        let (mut accepted, mut failures) = (0, Vec::new());
        let urls = [required, optional].concat();
        for (index, url) in urls.into_iter().enumerate() {
            if index >= required.len() && accepted > 0 {
                break;
            }
            let request = Request { timeout: Some(self.timeout), ..Request::json("POST", url.clone(), alerts) };
            let response = transport.request(self.authorize(request)).await;
            if matches!(response, Err(Failure::Temporary { .. })) {
                transport.note_unreachable(self.replica(url));
            }
            match response.and_then(|it| it.success("Alertmanager")) {
                Ok(_) => accepted += 1,
                Err(failure) => failures.push(failure),
            }
        }
        match Failure::most_hopeful(failures) {
            Some(failure) if accepted == 0 => Err(failure),
            _ => Ok(accepted == self.urls.len()),
        }
    }
}

/// Returns the labels of a new alert: the template's, and those of the message that the template does not set.
pub(super) fn labels(message: &Message) -> Result<Value, Failure> {
    let own = message.part.get("labels").and_then(Value::as_object).filter(|labels| !labels.is_empty());
    let mut labels: Map<String, Value> =
        message.labels.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    let mut set = |name: &str, value: &str| drop(labels.insert(name.to_owned(), value.into()));
    message.incident.iter().for_each(|incident| set("incident", &incident.key));
    match (own, &message.incident) {
        (Some(own), _) => labels.extend(own.clone()),
        (None, Some(incident)) => {
            set("alertname", incident.key.split('/').next().unwrap_or_default());
            set("severity", message.severity.as_str());
        }
        (None, None) if message.use_defaults => {
            set("alertname", "windlass");
            set("severity", message.severity.as_str());
            // Alertmanager would merge different messages that have the same labels.
            set("id", hash(&message.text).get(..16).unwrap_or_default());
        }
        (None, None) => {
            return Err(Failure::permanent("the template has no alertmanager.labels; add at least one label"));
        }
    }
    // A listing finds an incident by this label, and Alertmanager drops a label without a value.
    if let Some(incident) = message.incident.as_ref().filter(|_| labels.non_empty("incident").is_none()) {
        labels.insert("incident".to_owned(), incident.key.as_str().into());
    }
    let labels = Value::Object(labels);
    if message.incident.is_some() && labels.to_string().len() > STATE_BYTES_MAX {
        return Err(Failure::permanent(format!(
            "the labels of an incident are larger than {STATE_BYTES_MAX} bytes; move long values to \
             alertmanager.annotations"
        )));
    }
    Ok(labels)
}

/// Returns the labels in `identity` as Alertmanager lists them, which is without the empty ones.
pub(super) fn as_listed(identity: &str) -> String {
    let mut labels: Map<String, Value> = serde_json::from_str(identity).unwrap_or_default();
    labels.retain(|_, value| value.as_str() != Some(""));
    Value::Object(labels).to_string()
}

fn alert(message: &Message, labels: &Value, now: Millis) -> Value {
    let defaults = message.has_defaults().then(|| json!({"summary": message.headline(), "description": message.text}));
    let mut alert = Map::new();
    alert.insert("labels".to_owned(), labels.clone());
    let mut annotations = message.part.get("annotations").cloned().or(defaults);
    if let Some((annotations, origin)) = annotations.as_mut().zip(listing::origin(message, "")) {
        json::set(annotations, &[ORIGIN], origin.into());
    }
    alert.extend(annotations.map(|value| ("annotations".to_owned(), value)));
    alert.extend(message.part.non_empty("generatorURL").map(|url| ("generatorURL".to_owned(), url.into())));
    let times = match message.incident_action() {
        None => vec![("startsAt", now)],
        Some(IncidentAction::Open) => vec![("startsAt", now), ("endsAt", now.plus(INCIDENT_LIFE))],
        Some(IncidentAction::Resolve) => vec![("endsAt", now)],
    };
    alert.extend(times.into_iter().map(|(name, time)| (name.to_owned(), time.rfc3339().into())));
    alert.into()
}
