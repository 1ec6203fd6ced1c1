//! Clusters that fall silent, and come back: one entry for each, whatever runs there.

use std::sync::Arc;

use windlass_protocol::{
    ids::NamespacedName,
    message::AssignmentReceipt,
    status::{HealthStatus, SyncStatus},
};

use crate::{
    app_of_apps::ParentRecord,
    apply::{Transaction, within_limit},
    command::{Rejection, Silence},
    state::{AssignmentRecord, SilenceRecord},
};

impl Transaction {
    pub(in crate::apply) fn silence(&mut self, changes: &[Silence]) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        for change in changes {
            let (Silence::Begins { cluster, .. } | Silence::Ends { cluster }) = change;
            // Whoever proposed this may have looked before the agent came, or went.
            let Some(record) = self.state.cluster(cluster).cloned() else { continue };
            let is_true = match change {
                Silence::Begins { since, .. } if record.session.is_none() => {
                    self.state.silent.insert_mut(cluster.clone(), Arc::new(SilenceRecord { since: *since }));
                    true
                }
                Silence::Ends { .. } if record.session.is_some() => self.state.silent.remove_mut(cluster),
                Silence::Begins { .. } | Silence::Ends { .. } => false,
            };
            if is_true {
                let applications = self.state.assignments_of(cluster).map(|(name, _)| name.clone());
                let ending = record.tombstones.values().map(|tombstone| tombstone.application.clone());
                self.dirty_applications.extend(applications.chain(ending));
                self.dirty_clusters.insert(cluster.clone());
            }
        }
        Ok(())
    }

    /// Another process of an agent speaks after a silence. It has to say anew how everything is: what the one before said is void.
    pub(in crate::apply) fn begin_anew(&mut self, cluster: &str) {
        if !self.state.silent.contains_key(cluster) {
            return;
        }
        let names: Vec<NamespacedName> = self.state.assignments_of(cluster).map(|(name, _)| name.clone()).collect();
        for name in names {
            if let Some(record) = self.state.assignment(&name).filter(|record| record.cluster == cluster).cloned() {
                self.keep_assignment(&name, without_word(&record));
            } else if let Some(parent) = self.state.parent(&name).cloned() {
                let part = parent.part.as_ref().map(without_word);
                self.put_parent(&name, ParentRecord { part, ..(*parent).clone() });
            }
        }
    }
}

/// An assignment of which nobody knows how it is; what was deployed stays known.
fn without_word(record: &AssignmentRecord) -> AssignmentRecord {
    let receipt = record.receipt.clone().map(|receipt| AssignmentReceipt {
        sync: SyncStatus::Unknown,
        health: HealthStatus::Unknown,
        worst_health: HealthStatus::Unknown,
        message: String::new(),
        ..receipt
    });
    AssignmentRecord { receipt, ..record.clone() }
}
