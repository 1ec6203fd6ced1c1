//! The keys of incidents. They are stored, so their form must not change.

use std::fmt;

/// The problem that an incident is about. It is displayed as the incident's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentSubject<'a> {
    Health {
        namespace: &'a str,
        name: &'a str,
    },
    Cluster(&'a str),
    Hub(&'a str),
    /// `hub` is empty for a problem of the whole hub cluster.
    HubProblem {
        reason: &'a str,
        hub: &'a str,
    },
    Backup,
    Freeze(&'a str),
}

impl<'a> IncidentSubject<'a> {
    /// Parses the key of an incident.
    #[must_use]
    pub fn parse(key: &'a str) -> Option<Self> {
        match key.split_once('/').unwrap_or((key, "")) {
            ("health-degraded", rest) => rest.split_once('/').map(|(namespace, name)| Self::Health { namespace, name }),
            ("cluster-disconnected", name) => Some(Self::Cluster(name)),
            ("hub-down", name) => Some(Self::Hub(name)),
            ("hub-problem", rest) => rest.split_once('/').map(|(reason, hub)| Self::HubProblem { reason, hub }),
            ("backup-failed", "") => Some(Self::Backup),
            ("freeze", id) => Some(Self::Freeze(id)),
            _ => None,
        }
    }
}

impl fmt::Display for IncidentSubject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Health { namespace, name } => write!(f, "health-degraded/{namespace}/{name}"),
            Self::Cluster(name) => write!(f, "cluster-disconnected/{name}"),
            Self::Hub(name) => write!(f, "hub-down/{name}"),
            Self::HubProblem { reason, hub } => write!(f, "hub-problem/{reason}/{hub}"),
            Self::Backup => f.write_str("backup-failed"),
            Self::Freeze(id) => write!(f, "freeze/{id}"),
        }
    }
}
