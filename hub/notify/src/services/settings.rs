//! The settings of one service: the value of a key `service.TYPE` or `service.TYPE.NAME`.

use std::{cmp::Reverse, collections::BTreeMap, fmt, time::Duration};

use serde_json::{Map, Value};
use windlass_formats::{backoff::Backoff, percent};

use super::{
    alertmanager::{self, Alertmanager},
    email::{self, Email},
    exchange::Failure,
    fields::{self, Checked, Field, Fields as _, InvalidField, Shape},
    github::{self, Github},
    googlechat::{self, GoogleChat},
    grafana::{self, Grafana},
    kind::ServiceKind,
    markup::Markup,
    mattermost::{self, Mattermost},
    message::truncate,
    opsgenie::{self, Opsgenie},
    pagerduty::{self, PagerDuty},
    slack::{self, Slack},
    teams::{self, Teams},
    telegram::{self, Telegram},
    webhook::{self, Webhook},
};
use crate::settings::SecretValues;

/// The maximum length of the reason for a failed delivery.
const REASON_CHARS_MAX: usize = 400;
/// Shorter credentials are not removed from reasons, because they would match ordinary words and status codes.
const SECRET_BYTES_MIN: usize = 4;
/// The minimum length of a part of a URL or header that can be a credential on its own.
const SECRET_PART_BYTES_MIN: usize = 8;

const POOL_SETTING: Shape = Shape::Unused("all services share the hub's connection pool");

/// The settings that all services with a configurable URL have.
const HTTP_SETTINGS: [Field; 5] = [
    ("insecureSkipVerify", Shape::Flag),
    ("maxIdleConns", POOL_SETTING),
    ("maxIdleConnsPerHost", POOL_SETTING),
    ("maxConnsPerHost", POOL_SETTING),
    ("idleConnTimeout", POOL_SETTING),
];

pub(super) const BASIC_AUTH: Shape = Shape::Object(&[("username", Shape::Literal), ("password", Shape::Secret)]);

/// A configured service.
#[derive(Clone, PartialEq, Eq)]
pub struct Service {
    name: String,
    kind: ServiceKind,
    http: HttpOptions,
    /// The strings that are removed from the reasons of failures, longest first.
    secrets: Vec<String>,
    /// All values of the Secret. Any field or template can insert them into a request, and a server may quote it.
    secret_values: SecretValues,
    pub(super) settings: Settings,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// The options of the HTTP client for a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HttpOptions {
    pub insecure_skip_verify: bool,
    /// Whether an administrator has configured the service, and so has chosen its hosts.
    pub is_central: bool,
}

/// The immediate retries of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of attempts after the first.
    pub retries: u32,
    pub wait_min: Duration,
    pub wait_max: Duration,
}

impl RetryPolicy {
    /// Argo CD's defaults for a webhook.
    pub const DEFAULT: Self = Self { retries: 3, wait_min: Duration::from_secs(1), wait_max: Duration::from_secs(5) };

    /// Returns the wait before the next attempt after `retried` retries, or `None` if no retry is left.
    #[must_use]
    pub fn wait(self, retried: u32, retry_after: Option<Duration>) -> Option<Duration> {
        let backoff = Backoff::doubling(self.wait_min, self.wait_max).delay(retried);
        (retried < self.retries).then(|| retry_after.unwrap_or(backoff))
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Settings {
    Alertmanager(Alertmanager),
    Email(Email),
    Github(Github),
    GoogleChat(GoogleChat),
    Grafana(Grafana),
    Mattermost(Mattermost),
    Opsgenie(Opsgenie),
    PagerDuty(PagerDuty),
    Slack(Slack),
    Teams(Teams),
    Telegram(Telegram),
    Webhook(Webhook),
}

impl Service {
    /// Returns the recipients that can have incidents, each with a hash of its address and key. Equal hashes reach the
    /// same incidents. Alertmanager ignores recipients, so only `recipient` is returned for it.
    #[must_use]
    pub fn incident_endpoints(&self, recipient: &str) -> Vec<(String, String)> {
        let (url, keys) = match &self.settings {
            Settings::Alertmanager(service) => {
                return vec![(recipient.to_owned(), super::message::hash(&service.urls.join(" ")))];
            }
            Settings::Opsgenie(service) => (&service.api_url, &service.keys),
            Settings::PagerDuty(service) => (&service.api_url, &service.keys),
            _ => return Vec::new(),
        };
        let endpoint = |name: &String| {
            let key = keys.get(name).ok()?;
            Some((name.clone(), super::message::hash(&format!("{url} {key}"))))
        };
        keys.entries.keys().filter_map(endpoint).collect()
    }

    /// Parses the settings of a service. References to the Secret must be replaced already.
    ///
    /// # Errors
    /// Fails if the type is not supported, or if a field is missing or invalid.
    pub fn parse(type_name: &str, name: &str, settings: &Value) -> Result<Checked<Self>, InvalidField> {
        let kind = ServiceKind::parse(type_name).map_err(|error| InvalidField::new("", error.to_string()))?;
        let table = settings_fields(kind);
        let mut warnings = Vec::new();
        let values = fields::normalize_object(settings, &table, "", &mut warnings)?;
        let secrets = collect_secrets(&values, &table);
        let http = HttpOptions { insecure_skip_verify: values.flag("insecureSkipVerify"), is_central: false };
        let mut reader = SettingsReader { values, warnings };
        let settings = match kind {
            ServiceKind::Alertmanager => Settings::Alertmanager(Alertmanager::read(&mut reader)?),
            ServiceKind::Email => Settings::Email(Email::read(&mut reader)?),
            ServiceKind::Github => Settings::Github(Github::read(&reader)?),
            ServiceKind::GoogleChat => Settings::GoogleChat(GoogleChat::read(&mut reader)),
            ServiceKind::Grafana => Settings::Grafana(Grafana::read(&mut reader)?),
            ServiceKind::Mattermost => Settings::Mattermost(Mattermost::read(&mut reader)?),
            ServiceKind::Opsgenie => Settings::Opsgenie(Opsgenie::read(&mut reader)?),
            ServiceKind::PagerDuty => Settings::PagerDuty(PagerDuty::read(&mut reader)?),
            ServiceKind::Slack => Settings::Slack(Slack::read(&mut reader)?),
            ServiceKind::Teams => Settings::Teams(Teams::read(&mut reader)),
            ServiceKind::Telegram => Settings::Telegram(Telegram::read(&reader)?),
            ServiceKind::Webhook => Settings::Webhook(Webhook::read(&mut reader)?),
        };
        let value =
            Self { name: name.to_owned(), kind, http, secrets, secret_values: SecretValues::default(), settings };
        Ok(Checked { value, warnings: reader.warnings })
    }

    /// Returns the service with [`HttpOptions::is_central`] set.
    pub(crate) fn central(self, is_central: bool) -> Self {
        Self { http: HttpOptions { is_central, ..self.http }, ..self }
    }

    /// Returns the service with these values removed from the reasons of its failures.
    pub(crate) fn hiding(self, secret_values: SecretValues) -> Self {
        Self { secret_values, ..self }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub const fn kind(&self) -> ServiceKind {
        self.kind
    }

    #[must_use]
    pub const fn http_options(&self) -> HttpOptions {
        self.http
    }

    /// Returns the retries that the settings specify. Only a webhook has such settings.
    #[must_use]
    pub fn retry_policy(&self) -> Option<RetryPolicy> {
        if let Settings::Webhook(webhook) = &self.settings { webhook.retry } else { None }
    }

    /// Checks that this service can send to `recipient`.
    ///
    /// # Errors
    /// Returns the reason why every delivery to the recipient would fail.
    pub fn check_recipient(&self, recipient: &str) -> Result<(), String> {
        let checked = match &self.settings {
            Settings::Email(_) => email::parse_recipients(recipient).map(drop),
            Settings::GoogleChat(service) => service.url(recipient).map(drop),
            Settings::Opsgenie(service) => service.keys.get(recipient).map(drop),
            Settings::PagerDuty(service) => service.keys.get(recipient).map(drop),
            Settings::Teams(service) => service.url(recipient).map(drop),
            Settings::Telegram(_) => telegram::parse_chat(recipient).map(drop),
            Settings::Slack(_) | Settings::Mattermost(_) => require_channel(recipient).map(drop),
            Settings::Alertmanager(_) | Settings::Github(_) | Settings::Grafana(_) | Settings::Webhook(_) => Ok(()),
        };
        checked.map_err(|failure| failure.to_string())
    }

    /// Returns whether the service is GitHub, and the hub keeps to its limits for new content.
    #[must_use]
    pub const fn has_github_limits(&self) -> bool {
        matches!(&self.settings, Settings::Github(github) if !github.ignores_rate_limits)
    }

    /// Returns the markup in which the service reads a message.
    pub(super) fn markup(&self) -> Markup {
        match &self.settings {
            Settings::Email(email) if email.is_html => Markup::Html,
            Settings::Webhook(webhook) if webhook.sends_form() => Markup::Form,
            _ => Markup::of_kind(self.kind),
        }
    }

    /// Returns `reason` as one line of limited length, without credentials and other values of the Secret.
    pub(super) fn redact(&self, reason: &str) -> String {
        let redacted = self.secrets.iter().fold(reason.to_owned(), |reason, secret| reason.replace(secret, "***"));
        truncate(&self.secret_values.redact(&redacted).replace(char::is_control, " "), REASON_CHARS_MAX)
    }
}

fn settings_fields(kind: ServiceKind) -> Vec<Field> {
    let own = match kind {
        ServiceKind::Email => return email::SETTINGS.to_vec(),
        ServiceKind::PagerDuty => return pagerduty::SETTINGS.to_vec(),
        ServiceKind::Telegram => return telegram::SETTINGS.to_vec(),
        ServiceKind::Alertmanager => alertmanager::SETTINGS,
        ServiceKind::Github => github::SETTINGS,
        ServiceKind::GoogleChat => googlechat::SETTINGS,
        ServiceKind::Grafana => grafana::SETTINGS,
        ServiceKind::Mattermost => mattermost::SETTINGS,
        ServiceKind::Opsgenie => opsgenie::SETTINGS,
        ServiceKind::Slack => slack::SETTINGS,
        ServiceKind::Teams => teams::SETTINGS,
        ServiceKind::Webhook => webhook::SETTINGS,
    };
    [own, &HTTP_SETTINGS].concat()
}

/// Returns the secret settings and their long parts, because a server can quote a token without the rest of its URL.
fn collect_secrets(values: &Map<String, Value>, table: &[Field]) -> Vec<String> {
    let mut secrets = Vec::new();
    for (_, shape, text) in fields::strings(values, table, "") {
        let text = text.trim();
        if matches!(shape, Shape::Secret) && text.len() >= SECRET_BYTES_MIN {
            let after_host =
                text.split_once("://").map_or(text, |(_, rest)| rest.split_once('/').unwrap_or_default().1);
            let parts = after_host.split(['/', '?', '&', '=', ' ']).filter(|part| part.len() >= SECRET_PART_BYTES_MIN);
            secrets.extend(parts.chain([text]).flat_map(|part| [part.to_owned(), percent::decode(part)]));
        }
    }
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    secrets
}

/// The normalized settings of a service, and the warnings about them.
pub(super) struct SettingsReader {
    pub(super) values: Map<String, Value>,
    pub(super) warnings: Vec<String>,
}

impl SettingsReader {
    pub(super) fn required(&self, name: &str) -> Result<String, InvalidField> {
        let text = self.values.text(name).trim();
        if text.is_empty() { Err(InvalidField::new(name, "this field is required")) } else { Ok(text.to_owned()) }
    }

    /// Returns a token. A missing token is only a warning, because a proxy in front of the service can add it.
    pub(super) fn token(&mut self, name: &str) -> String {
        let token = self.values.text(name).trim().to_owned();
        if token.is_empty() {
            self.warnings.push(format!("{name} is not set, so the service will probably reject every message"));
        }
        token
    }

    /// Returns an HTTP or HTTPS URL. The field is required unless it has a default.
    pub(super) fn url(&self, name: &str, default: Option<&str>) -> Result<String, InvalidField> {
        let url = self.required(name).or_else(|missing| default.map(str::to_owned).ok_or(missing))?;
        if is_http_url(&url) { Ok(url) } else { Err(InvalidField::new(name, EXPECTED_URL)) }
    }

    pub(super) fn number<T: std::str::FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, InvalidField> {
        let number = self.values.non_empty(name).map(|text| text.trim().parse());
        number.transpose().map_err(|_| InvalidField::new(name, format!("expected {expected}")))
    }

    pub(super) fn recipients(&mut self, name: &'static str) -> RecipientMap {
        let entries = self.values.string_map(name);
        if entries.is_empty() {
            self.warnings.push(format!("{name} is empty, so the service has no recipients"));
        }
        RecipientMap { field: name, entries }
    }

    /// Warns about each recipient that `check` rejects. The other recipients keep working.
    pub(super) fn check_recipients<T>(&mut self, map: &RecipientMap, check: impl Fn(&str) -> Result<T, Failure>) {
        let failures = map.entries.keys().filter_map(|recipient| check(recipient).err());
        self.warnings.extend(failures.map(|failure| failure.to_string()));
    }
}

const EXPECTED_URL: &str = "expected a URL that starts with https:// or http://";

fn is_http_url(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) && !host_of(rest).is_empty()
}

/// Returns the host of a URL, which may lack its scheme.
pub(super) fn host_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
        None => address.split(':').next().unwrap_or_default(),
    }
}

/// Returns whether a host is the hub's own machine, to which credentials may be sent without TLS.
pub(super) fn is_loopback(host: &str) -> bool {
    let is_ipv4 = host.split('.').count() == 4 && host.split('.').all(|part| part.parse::<u8>().is_ok());
    matches!(host, "localhost" | "::1") || (is_ipv4 && host.starts_with("127."))
}

pub(super) fn require_channel(recipient: &str) -> Result<&str, Failure> {
    if recipient.is_empty() {
        return Err(Failure::permanent("the subscription has no recipient; specify a channel"));
    }
    Ok(recipient)
}

/// A setting that maps each recipient to its URL or key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RecipientMap {
    field: &'static str,
    entries: BTreeMap<String, String>,
}

impl RecipientMap {
    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        self.entries.values().map(String::as_str)
    }

    pub(super) fn get(&self, recipient: &str) -> Result<&str, Failure> {
        let missing = || format!("the recipient {recipient:?} is not in the service's {}; add it there", self.field);
        self.entries.get(recipient).map(String::as_str).ok_or_else(|| Failure::permanent(missing()))
    }

    pub(super) fn url(&self, recipient: &str) -> Result<&str, Failure> {
        let url = self.get(recipient)?;
        if is_http_url(url) { Ok(url) } else { Err(self.invalid(recipient, EXPECTED_URL)) }
    }

    pub(super) fn invalid(&self, recipient: &str, problem: &str) -> Failure {
        Failure::permanent(format!("{}.{recipient}: {problem}", self.field))
    }
}
