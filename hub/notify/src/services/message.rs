//! A rendered notification, ready for one service.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{fields::Fields as _, kind::ServiceKind};

/// The longest key that is used as it is. PagerDuty accepts at most 255 characters, and longer keys are hashed.
const KEY_BYTES_MAX: usize = 200;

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
    /// Whether the fields that a service requires are derived from `text` if they are missing.
    pub use_defaults: bool,
    /// The fields that were left out because they did not render to valid JSON or YAML.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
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

    /// Returns the key, within one service, of the state that this message reads and changes: a Slack thread, or the
    /// identity of an open incident.
    #[must_use]
    pub fn state_key(&self, kind: ServiceKind, recipient: &str) -> Option<String> {
        let key = match kind {
            ServiceKind::Slack => self.part.non_empty("groupingKey")?,
            ServiceKind::PagerDuty | ServiceKind::Opsgenie | ServiceKind::Alertmanager => {
                self.incident.as_ref()?.key.as_str()
            }
            _ => return None,
        };
        Some(shorten_key(&format!("{recipient:?}/{key}")))
    }

    pub(super) fn has_defaults(&self) -> bool {
        self.use_defaults || self.incident.is_some()
    }

    pub(super) fn incident_action(&self) -> Option<IncidentAction> {
        self.incident.as_ref().map(|incident| incident.action)
    }

    /// Returns the identity of the alert: the template's field `name`, or else the key of the incident.
    pub(super) fn alert_key(&self, name: &str) -> Option<String> {
        let own = self.part.non_empty(name).map(str::to_owned);
        own.or_else(|| self.incident.as_ref().map(|incident| shorten_key(&incident.key)))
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
