//! A rendered notification, ready for one service.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{alertmanager, fields::Fields as _, github, kind::ServiceKind, listing};
use crate::{INSTALLATION, StringMap};

/// The longest key that is used as it is. PagerDuty accepts at most 255 characters, and longer keys are hashed.
const KEY_BYTES_MAX: usize = 200;
const PAGERDUTY_KEY_CHARS_MAX: usize = 255;
/// The start of the key under which the names of a commit status are stored.
const STATUS_KEY_PREFIX: &str = "status/";
const RESOLUTION_NOTE: &str = "Windlass resolves this incident when its problem ends. If the hubs are restored from a \
    backup that lacks this service, add the service again, or close the incident manually.";

/// A notification for one service. It can be stored as JSON, but not with bincode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Message {
    /// The rendered `message` of the templates.
    pub text: String,
    /// The rendered part of the templates for the service. It is empty if no template has one.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub part: Map<String, Value>,
    /// The incident that this message opens or resolves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<Incident>,
    /// The installation, and the Application, cluster, project or rollout that the message is about.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub labels: StringMap,
    /// The namespace of a tenant's settings that send the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The severity, unless the template specifies one.
    pub severity: Severity,
    /// Whether the fields that a service requires are derived from `text` if they are missing.
    pub use_defaults: bool,
    /// Whether other installations may set a commit status with the same label.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shares_status: bool,
    /// A hash that is equal for the commit statuses that replace each other, even if the installation is renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_series: Option<String>,
    /// The fields that were left out because they did not render to valid JSON or YAML.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The urgency of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    #[default]
    Info,
    /// A user should act, but nothing has failed.
    Warning,
    Error,
}

impl Severity {
    /// Returns the name that Alertmanager's routes and PagerDuty use.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// A problem that one message announces and a later message resolves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The identity of the problem in both messages, as `TYPE/OBJECT`.
    pub key: String,
    pub action: IncidentAction,
}

/// The effect of a message on its incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentAction {
    Open,
    Resolve,
}

impl Message {
    /// Returns a message that consists only of text.
    #[must_use]
    pub fn plain(text: impl Into<String>) -> Self {
        Self { text: text.into(), use_defaults: true, ..Self::default() }
    }

    /// Returns the key, within one service, of the state that this message reads and changes: a Slack thread, the
    /// names of a commit status, or the identity of an open incident.
    #[must_use]
    pub fn state_key(&self, kind: ServiceKind, recipient: &str) -> Option<String> {
        let key = match kind {
            ServiceKind::Github => return Some(format!("{STATUS_KEY_PREFIX}{}", self.status_series.as_ref()?)),
            ServiceKind::Slack => self.part.non_empty("groupingKey")?,
            _ if kind.tracks_incidents() => self.incident.as_ref()?.key.as_str(),
            _ => return None,
        };
        Some(shorten_key(&format!("{recipient:?}/{key}")))
    }

    /// Returns whether a result of [`Self::state_key`] belongs to a commit status.
    #[must_use]
    pub fn is_status_key(state_key: &str) -> bool {
        state_key.starts_with(STATUS_KEY_PREFIX)
    }

    /// Returns the state that must be stored before this commit status is sent, unless `stored` already covers it.
    #[must_use]
    pub fn unstored_status_names(&self, stored: Option<&str>) -> Option<String> {
        self.status_series.as_ref().and_then(|_| github::extend_names(self, stored))
    }

    /// Sets [`Self::status_series`]. `neutral` is the same message, rendered without the name of the installation.
    pub(crate) fn set_status_series(&mut self, subject: &str, neutral: Option<&Self>) {
        let label = neutral.and_then(|it| github::status_identity(&it.part)).map(|[_, _, label]| label);
        let series = github::status_identity(&self.part).map(|[repository, commit, own]| {
            hash(&format!("{:?}", [subject, repository, commit, label.unwrap_or(own)]))
        });
        self.status_series = series;
    }

    /// Returns the key of the incident in a result of [`Self::state_key`], unless that is a hash.
    #[must_use]
    pub fn incident_in<'a>(state_key: &'a str, recipient: &str) -> Option<&'a str> {
        state_key.strip_prefix(&format!("{recipient:?}/"))
    }

    /// Returns the state that the delivery of this message would store for a new incident.
    #[must_use]
    pub fn alert_identity(&self, kind: ServiceKind) -> Option<String> {
        let identity = match kind {
            ServiceKind::Alertmanager => alertmanager::labels(self).ok().map(|labels| labels.to_string()),
            ServiceKind::Opsgenie => self.alert_key("alias"),
            ServiceKind::PagerDuty => self.alert_key("dedupKey"),
            _ => None,
        };
        identity.filter(|identity| identity.len() <= super::exchange::STATE_BYTES_MAX)
    }

    /// Returns whether every version of a service accepts a result of [`Self::alert_identity`].
    #[must_use]
    pub fn is_valid_identity(kind: ServiceKind, identity: &str) -> bool {
        let is_label_name = |name: &String| {
            name.starts_with(|first: char| !first.is_ascii_digit())
                && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
        };
        match kind {
            ServiceKind::Alertmanager => {
                serde_json::from_str::<Map<String, Value>>(identity).is_ok_and(|it| it.keys().all(is_label_name))
            }
            ServiceKind::PagerDuty => identity.chars().count() <= PAGERDUTY_KEY_CHARS_MAX,
            _ => true,
        }
    }

    /// Returns the recipient and the identity with which a service lists an incident.
    #[must_use]
    pub fn as_listed(kind: ServiceKind, recipient: &str, identity: &str) -> (String, String) {
        match kind {
            ServiceKind::Alertmanager => (String::new(), alertmanager::as_listed(identity)),
            _ => (recipient.to_owned(), identity.to_owned()),
        }
    }

    /// Returns whether `later` sets the same commit status on GitHub, and this message does nothing else.
    #[must_use]
    pub fn is_replaced_by(&self, later: &Self) -> bool {
        let status = github::status_identity(&self.part);
        status.is_some() && self.github_writes() == 1 && status == github::status_identity(&later.part)
    }

    /// Returns the usual number of requests of this message that count against GitHub's limits for new content.
    #[must_use]
    pub fn github_writes(&self) -> usize {
        self.part.values().filter(|part| part.is_object()).count() + usize::from(self.part.contains_key("deployment"))
    }

    pub(super) fn has_defaults(&self) -> bool {
        self.use_defaults || self.incident.is_some()
    }

    pub(super) fn incident_action(&self) -> Option<IncidentAction> {
        self.incident.as_ref().map(|incident| incident.action)
    }

    /// Returns the identity of the alert: the template's field `name`, or else the installation and the key of the
    /// incident.
    pub(super) fn alert_key(&self, name: &str) -> Option<String> {
        let own = self.part.non_empty(name).map(str::to_owned);
        let installation = self.labels.get(INSTALLATION).map(|name| format!("{name}/")).unwrap_or_default();
        own.or_else(|| self.incident.as_ref().map(|incident| shorten_key(&format!("{installation}{}", incident.key))))
    }

    /// Returns the details of an alert. Those of an incident have a note, because a restore can lose the settings of its
    /// service, after which nothing else reaches its reader.
    pub(super) fn details(&self, recipient: &str) -> StringMap {
        let mut details = self.labels.clone();
        details.extend(listing::origin(self, recipient).map(|origin| (listing::ORIGIN.to_owned(), origin)));
        details.extend(self.incident.as_ref().map(|_| ("resolution".to_owned(), RESOLUTION_NOTE.to_owned())));
        details
    }

    /// Returns the first line of the text that is not blank.
    pub(super) fn headline(&self) -> &str {
        self.text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default()
    }
}

fn shorten_key(key: &str) -> String {
    if key.len() <= KEY_BYTES_MAX { key.to_owned() } else { hash(key) }
}

/// Returns a hash of `text` as 64 hexadecimal digits.
pub(super) fn hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_string()
}

/// Shortens `text` to at most `chars_max` characters, the last three of which are then dots.
pub(super) fn truncate(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max.saturating_sub(3)).chain("...".chars()).collect()
}
