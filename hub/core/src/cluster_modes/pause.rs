//! `argocd.argoproj.io/skip-reconcile` on a Cluster: every Application on that cluster behaves as if it had the annotation itself.
//!
//! The pause uses the per-Application rule `skip_reconcile`, which agents of every version obey. It is derived from the
//! Cluster when needed and never stored, so it does not depend on the state version.

use windlass_model::{
    application,
    ids::NamespacedName,
    resource::{IN_CLUSTER_NAME, Kind, SKIP_RECONCILE_ANNOTATION},
};

use crate::{
    app_of_apps,
    effect::Change,
    state::{ObjectKey, ObjectRecord, State},
};

/// A Cluster on which reconciliation is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PausedCluster<'a> {
    pub name: &'a str,
    pub uid: &'a str,
}

impl<'a> PausedCluster<'a> {
    /// Returns the cluster with this uid if it is paused. The hub's own API belongs to the Cluster `in-cluster`.
    #[must_use]
    pub fn with_uid(state: &'a State, cluster: &str) -> Option<Self> {
        let name = if cluster == app_of_apps::CLUSTER { IN_CLUSTER_NAME } else { &state.cluster(cluster)?.name };
        let record = state.object(&ObjectKey::new(Kind::Cluster, "", name)).filter(|record| is_paused(record))?;
        Some(Self { name, uid: &record.uid })
    }

    /// Returns the cluster that an Application is assigned to, if that cluster is paused.
    #[must_use]
    pub fn of_application(state: &'a State, application: &NamespacedName) -> Option<Self> {
        Self::with_uid(state, &state.assignment(application)?.cluster)
    }

    /// Returns a message that explains the pause and how to resume.
    #[must_use]
    pub fn message(&self) -> String {
        format!(
            "cluster {} is paused: its Applications are not compared, synced, healed or deleted, and their status is not updated. \
             Remove the annotation {SKIP_RECONCILE_ANNOTATION} from the cluster to resume",
            self.name
        )
    }
}

/// Returns whether a Cluster has the `skip-reconcile` annotation.
#[must_use]
pub fn is_paused(cluster: &ObjectRecord) -> bool {
    cluster.has_annotation(SKIP_RECONCILE_ANNOTATION) && application::is_skipped(&cluster.value())
}

/// Returns whether a change pauses or resumes a cluster.
#[must_use]
pub fn is_toggled_by(change: &Change) -> bool {
    change.kind() == Kind::Cluster && is_paused(&change.object) != change.previous.as_deref().is_some_and(is_paused)
}
