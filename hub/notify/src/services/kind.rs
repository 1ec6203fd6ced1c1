//! The types of notification service, by their names in Argo CD.

use windlass_formats::suggest;

/// A supported type of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceKind {
    Alertmanager,
    Email,
    Github,
    GoogleChat,
    Grafana,
    Mattermost,
    Opsgenie,
    PagerDuty,
    Slack,
    Teams,
    Telegram,
    Webhook,
}

const USE_WEBHOOK: &str = "use a webhook service instead";

/// Argo CD's other types of service, each with its replacement.
const REFUSED: [(&str, &str); 9] = [
    ("teams", "Microsoft is retiring Office 365 connectors, so use teams-workflows instead"),
    ("pagerduty", "use pagerdutyv2 instead"),
    ("webex", USE_WEBHOOK),
    ("rocketchat", USE_WEBHOOK),
    ("newrelic", USE_WEBHOOK),
    ("pushover", USE_WEBHOOK),
    ("nats", USE_WEBHOOK),
    ("awssqs", USE_WEBHOOK),
    ("gcppubsub", USE_WEBHOOK),
];

/// The error for a type of service that Windlass does not implement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedService {
    #[error("Windlass does not support the service type {name:?}; {advice}")]
    Refused { name: &'static str, advice: &'static str },
    #[error("unknown service type {name:?}{hint}; use one of {}", ServiceKind::ALL.map(ServiceKind::as_str).join(", "))]
    Unknown { name: String, hint: String },
}

impl ServiceKind {
    pub const ALL: [Self; 12] = [
        Self::Alertmanager,
        Self::Email,
        Self::Github,
        Self::GoogleChat,
        Self::Grafana,
        Self::Mattermost,
        Self::Opsgenie,
        Self::PagerDuty,
        Self::Slack,
        Self::Teams,
        Self::Telegram,
        Self::Webhook,
    ];

    /// Parses the `TYPE` of a key `service.TYPE`.
    ///
    /// # Errors
    /// Fails if the type is unknown, or is one of Argo CD's that Windlass does not support.
    pub fn parse(name: &str) -> Result<Self, UnsupportedService> {
        if let Some(kind) = Self::ALL.into_iter().find(|kind| kind.as_str() == name) {
            return Ok(kind);
        }
        Err(match REFUSED.into_iter().find(|(refused, _)| *refused == name) {
            Some((name, advice)) => UnsupportedService::Refused { name, advice },
            None => UnsupportedService::Unknown {
                name: name.to_owned(),
                hint: suggest::hint(suggest::closest(name, Self::ALL.map(Self::as_str))),
            },
        })
    }

    /// Returns the name of the type, which is also the name of its part of a template.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alertmanager => "alertmanager",
            Self::Email => "email",
            Self::Github => "github",
            Self::GoogleChat => "googlechat",
            Self::Grafana => "grafana",
            Self::Mattermost => "mattermost",
            Self::Opsgenie => "opsgenie",
            Self::PagerDuty => "pagerdutyv2",
            Self::Slack => "slack",
            Self::Teams => "teams-workflows",
            Self::Telegram => "telegram",
            Self::Webhook => "webhook",
        }
    }

    /// Returns whether the service keeps an incident open until a message resolves it.
    #[must_use]
    pub const fn tracks_incidents(self) -> bool {
        matches!(self, Self::Alertmanager | Self::Opsgenie | Self::PagerDuty)
    }

    /// Returns whether one plain message can replace several. Webhooks and GitHub expect the format of a template.
    #[must_use]
    pub const fn accepts_digest(self) -> bool {
        !matches!(self, Self::Webhook | Self::Github)
    }
}
