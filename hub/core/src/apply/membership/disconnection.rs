//! Marks clusters as disconnected or reconnected. One change covers all Applications of a cluster.

use std::sync::Arc;

use windlass_model::{
    ids::NamespacedName,
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::message::AssignmentReceipt;

use crate::{
    app_of_apps::ParentRecord,
    apply::{Transaction, within_limit},
    command::{ReachabilityChange, Rejection},
    state::{AssignmentRecord, DisconnectionRecord},
};

impl Transaction {
    pub(in crate::apply) fn silence(&mut self, changes: &[ReachabilityChange]) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        for change in changes {
            let (ReachabilityChange::Begins { cluster, .. } | ReachabilityChange::Ends { cluster }) = change;
            // The agent may have connected or disconnected since this was proposed.
            let Some(record) = self.state.cluster(cluster).cloned() else { continue };
            let is_true = match change {
                ReachabilityChange::Begins { .. } if self.state.air_gap(cluster).is_some() => false,
                ReachabilityChange::Begins { since, .. } if record.session.is_none() => {
                    self.state.silent.insert_mut(cluster.clone(), Arc::new(DisconnectionRecord { since: *since }));
                    true
                }
                ReachabilityChange::Ends { .. } if record.session.is_some() => self.state.silent.remove_mut(cluster),
                // A new or longer schedule can allow an absence that had been marked.
                ReachabilityChange::Ends { .. } if self.state.scheduled_absence(cluster).is_some() => {
                    self.state.silent.remove_mut(cluster)
                }
                ReachabilityChange::Begins { .. } | ReachabilityChange::Ends { .. } => false,
            };
            if is_true {
                let applications = self.state.assignments_of(cluster).map(|(name, _)| name.clone());
                let ending = record.tombstones.values().map(|tombstone| tombstone.application.clone());
                self.dirty_applications.extend(applications.chain(ending));
                self.dirty_clusters.insert(cluster.clone());
                self.leave_cluster_behind(cluster);
            }
        }
        Ok(())
    }

    /// Resets the reported status of a disconnected cluster's Applications when a new agent process connects. The new
    /// process must report all of them again.
    pub(in crate::apply) fn reset_reported_status(&mut self, cluster: &str) {
        if !self.state.silent.contains_key(cluster) {
            return;
        }
        let names: Vec<NamespacedName> = self.state.assignments_of(cluster).map(|(name, _)| name.clone()).collect();
        for name in names {
            if let Some(record) = self.state.assignment(&name).filter(|record| record.cluster == cluster).cloned() {
                self.keep_assignment(&name, with_unknown_status(&record));
            } else if let Some(parent) = self.state.parent(&name).cloned() {
                let part = parent.part.as_ref().map(with_unknown_status);
                self.put_parent(&name, ParentRecord { part, ..(*parent).clone() });
            }
        }
    }
}

/// Returns the assignment with its sync and health status set to Unknown. The deployed bundle is kept.
pub(in crate::apply) fn with_unknown_status(record: &AssignmentRecord) -> AssignmentRecord {
    let receipt = record.receipt.clone().map(|receipt| AssignmentReceipt {
        sync: SyncStatus::Unknown,
        health: HealthStatus::Unknown,
        worst_health: HealthStatus::Unknown,
        message: String::new(),
        ..receipt
    });
    AssignmentRecord { receipt, ..record.clone() }
}
