//! Fleet events: changes of rollouts, clusters, hubs and backups, for which Argo CD has no triggers.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::{percent, time::Millis};

use crate::{
    StringMap,
    incident::IncidentSubject,
    services::{Incident, IncidentAction},
};

pub(crate) const APPROVAL_NEEDED: &str = "on-approval-needed";
pub(crate) const DECISION_NEEDED: &str = "on-decision-needed";
pub(crate) const ROLLOUT_SUCCEEDED: &str = "on-rollout-succeeded";
pub(crate) const ROLLOUT_ROLLED_BACK: &str = "on-rollout-rolled-back";
pub(crate) const DELETION_AWAITING_APPROVAL: &str = "on-deletion-awaiting-approval";
pub(crate) const CLUSTER_DISCONNECTED: &str = "on-cluster-disconnected";
pub(crate) const CLUSTER_RECONNECTED: &str = "on-cluster-reconnected";
pub(crate) const HUB_DOWN: &str = "on-hub-down";
pub(crate) const HUB_RECOVERED: &str = "on-hub-recovered";
pub(crate) const HUB_PROBLEM: &str = "on-hub-problem";
pub(crate) const HUB_PROBLEM_RESOLVED: &str = "on-hub-problem-resolved";
pub(crate) const BACKUP_FAILED: &str = "on-backup-failed";
pub(crate) const BACKUP_RECOVERED: &str = "on-backup-recovered";
pub(crate) const FREEZE_STARTED: &str = "on-freeze-started";
pub(crate) const FREEZE_ENDED: &str = "on-freeze-ended";

/// A change in the fleet. Conditions and templates read its fields from the variable `event`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum FleetEvent {
    /// A rollout waits for an approval before `step`. `changes` summarizes its diff.
    ApprovalNeeded {
        rollout: RolloutInfo,
        step: String,
        changes: String,
    },
    /// A rollout has stopped, or its rollback is stuck. It continues only after a user's decision.
    DecisionNeeded {
        rollout: RolloutInfo,
        cause: String,
    },
    RolloutSucceeded {
        rollout: RolloutInfo,
    },
    RolloutRolledBack {
        rollout: RolloutInfo,
        cause: String,
    },
    /// The deletion safeguard blocks the deletion of Applications of the ApplicationSet `name`.
    DeletionAwaitingApproval {
        namespace: String,
        name: String,
        reason: String,
    },
    ClusterDisconnected {
        cluster: String,
    },
    /// The end of a disconnection. `removed` is set if the Cluster was deleted instead, and `air_gapped` if it became
    /// air-gapped.
    ClusterReconnected {
        cluster: String,
        removed: bool,
        #[serde(default, rename = "airGapped")]
        air_gapped: bool,
    },
    HubDown {
        hub: String,
    },
    /// The end of a hub's outage. `removed` is set if the hub was removed instead.
    HubRecovered {
        hub: String,
        removed: bool,
    },
    /// A problem that `windlass hub status` lists. `hub` is empty if it belongs to the whole hub cluster.
    HubProblem {
        hub: String,
        reason: String,
        message: String,
    },
    /// The end of a hub's problem. `removed` is set if the hub was removed instead.
    HubProblemResolved {
        hub: String,
        reason: String,
        removed: bool,
    },
    BackupFailed {
        error: String,
    },
    BackupRecovered,
    FreezeStarted {
        id: String,
        freeze: FreezeInfo,
    },
    FreezeEnded {
        id: String,
    },
}

/// The freeze of a [`FleetEvent`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FreezeInfo {
    pub by: String,
    pub reason: String,
    /// The time at which the freeze ends by itself, or an empty string.
    pub until: String,
    pub selector: String,
    pub project: String,
    /// The number of frozen Applications.
    pub applications: usize,
    /// The number of clusters whose agents have not confirmed the freeze.
    pub unconfirmed_count: usize,
    /// The names of the first of those clusters.
    pub unconfirmed: Vec<String>,
}

/// The rollout of a [`FleetEvent`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutInfo {
    pub namespace: String,
    pub name: String,
    /// The name of the ApplicationSet, project or Application that the rollout belongs to.
    pub owner: String,
    pub revision: String,
    /// The number of Applications in the rollout.
    pub applications: u64,
    /// The number of clusters of those Applications.
    pub clusters: u64,
}

/// The metadata that selects the subscribers of a [`FleetEvent`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSubject {
    /// The labels that the selectors of global subscriptions match.
    pub labels: StringMap,
    /// The annotations of each object that can subscribe to the event, such as an ApplicationSet and its project.
    pub annotations: Vec<StringMap>,
    /// The name of the subject's project, or an empty string.
    pub project: String,
}

impl FleetEvent {
    /// Returns the name of the event's trigger.
    #[must_use]
    pub const fn trigger(&self) -> &'static str {
        match self {
            Self::ApprovalNeeded { .. } => APPROVAL_NEEDED,
            Self::DecisionNeeded { .. } => DECISION_NEEDED,
            Self::RolloutSucceeded { .. } => ROLLOUT_SUCCEEDED,
            Self::RolloutRolledBack { .. } => ROLLOUT_ROLLED_BACK,
            Self::DeletionAwaitingApproval { .. } => DELETION_AWAITING_APPROVAL,
            Self::ClusterDisconnected { .. } => CLUSTER_DISCONNECTED,
            Self::ClusterReconnected { .. } => CLUSTER_RECONNECTED,
            Self::HubDown { .. } => HUB_DOWN,
            Self::HubRecovered { .. } => HUB_RECOVERED,
            Self::HubProblem { .. } => HUB_PROBLEM,
            Self::HubProblemResolved { .. } => HUB_PROBLEM_RESOLVED,
            Self::BackupFailed { .. } => BACKUP_FAILED,
            Self::BackupRecovered => BACKUP_RECOVERED,
            Self::FreezeStarted { .. } => FREEZE_STARTED,
            Self::FreezeEnded { .. } => FREEZE_ENDED,
        }
    }

    /// Returns the trigger of the incident that this event resolves. Its subscribers also receive this event.
    pub(crate) const fn resolved_trigger(&self) -> Option<&'static str> {
        match self {
            Self::ClusterReconnected { .. } => Some(CLUSTER_DISCONNECTED),
            Self::HubRecovered { .. } => Some(HUB_DOWN),
            Self::HubProblemResolved { .. } => Some(HUB_PROBLEM),
            Self::BackupRecovered => Some(BACKUP_FAILED),
            Self::FreezeEnded { .. } => Some(FREEZE_STARTED),
            _ => None,
        }
    }

    /// Returns the incident that the event opens or resolves.
    #[must_use]
    pub fn incident(&self) -> Option<Incident> {
        let subject = match self {
            Self::ClusterDisconnected { cluster } | Self::ClusterReconnected { cluster, .. } => {
                IncidentSubject::Cluster(cluster)
            }
            Self::HubDown { hub } | Self::HubRecovered { hub, .. } => IncidentSubject::Hub(hub),
            Self::HubProblem { hub, reason, .. } | Self::HubProblemResolved { hub, reason, .. } => {
                IncidentSubject::HubProblem { reason, hub }
            }
            Self::BackupFailed { .. } | Self::BackupRecovered => IncidentSubject::Backup,
            Self::FreezeStarted { id, .. } | Self::FreezeEnded { id } => IncidentSubject::Freeze(id),
            _ => return None,
        };
        let action = if self.resolved_trigger().is_some() { IncidentAction::Resolve } else { IncidentAction::Open };
        Some(Incident { key: subject.to_string(), action })
    }

    /// Returns the namespace of the event's subject. Clusters, hubs and backups have none.
    pub(crate) fn namespace(&self) -> Option<&str> {
        match self {
            Self::ApprovalNeeded { rollout, .. }
            | Self::DecisionNeeded { rollout, .. }
            | Self::RolloutSucceeded { rollout }
            | Self::RolloutRolledBack { rollout, .. } => Some(&rollout.namespace),
            Self::DeletionAwaitingApproval { namespace, .. } => Some(namespace),
            _ => None,
        }
    }

    /// Returns the name of the event's subject for users, and the path of its page in the web UI.
    pub(crate) fn subject(&self) -> (String, String) {
        let namespaced = |kind: &str, page: &str, namespace: &str, name: &str| {
            let path = format!("/{page}/{}/{}", percent::encode(namespace), percent::encode(name));
            (format!("{kind} {namespace}/{name}"), path)
        };
        match self {
            Self::ApprovalNeeded { rollout, .. }
            | Self::DecisionNeeded { rollout, .. }
            | Self::RolloutSucceeded { rollout }
            | Self::RolloutRolledBack { rollout, .. } => {
                namespaced("Rollout", "rollouts", &rollout.namespace, &rollout.name)
            }
            Self::DeletionAwaitingApproval { namespace, name, .. } => {
                namespaced("ApplicationSet", "applicationsets", namespace, name)
            }
            Self::ClusterDisconnected { cluster } | Self::ClusterReconnected { cluster, .. } => {
                (format!("Cluster {cluster}"), format!("/clusters/{}", percent::encode(cluster)))
            }
            Self::HubDown { hub } | Self::HubRecovered { hub, .. } => (format!("Hub {hub}"), "/hubs".to_owned()),
            Self::HubProblem { hub, .. } | Self::HubProblemResolved { hub, .. } => {
                (if hub.is_empty() { "Hubs".to_owned() } else { format!("Hub {hub}") }, "/hubs".to_owned())
            }
            Self::BackupFailed { .. } | Self::BackupRecovered => ("Backup".to_owned(), "/hubs".to_owned()),
            Self::FreezeStarted { id, .. } | Self::FreezeEnded { id } => {
                (format!("Freeze {id}"), "/applications".to_owned())
            }
        }
    }

    /// Returns the value of the variable `event`.
    pub(crate) fn to_variable(&self, subject: &EventSubject, now: Millis) -> Value {
        let mut variable = json!({
            "path": self.subject().1,
            "labels": subject.labels,
            "project": subject.project,
            "time": now.rfc3339(),
            "incident": self.incident().map(|incident| incident.key).unwrap_or_default(),
        });
        if let (Some(variable), Ok(Value::Object(fields))) = (variable.as_object_mut(), serde_json::to_value(self)) {
            variable.extend(fields);
        }
        variable
    }
}
