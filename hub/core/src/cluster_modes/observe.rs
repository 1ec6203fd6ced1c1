//! Observe mode (`spec.mode: Observe` on a Cluster): the agent compares and reports, but never changes a resource.
//!
//! An agent that lacks the mode is stopped in two ways. Its rules skip every Application that it already has, and the hub
//! withholds all further assignments from it. Objects in the hub's own API are still synced, so that the hub keeps
//! following an app-of-apps.

use windlass_model::{
    ids::NamespacedName,
    resource::{ClusterMode, Kind},
};

use crate::{
    effect::Change,
    state::{ObjectKey, ObjectRecord, State},
};

/// A Cluster in observe mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedCluster<'a> {
    pub name: &'a str,
}

impl<'a> ObservedCluster<'a> {
    /// Returns the cluster with this UID if it is in observe mode.
    #[must_use]
    pub fn with_uid(state: &'a State, cluster: &str) -> Option<Self> {
        let name = state.cluster(cluster)?.name.as_str();
        let record = state.object(&ObjectKey::new(Kind::Cluster, "", name))?;
        (record.uid == cluster && is_observed(record)).then_some(Self { name })
    }

    /// Returns the cluster whose agent runs an Application, if that cluster is in observe mode.
    #[must_use]
    pub fn of_application(state: &'a State, application: &NamespacedName) -> Option<Self> {
        Self::with_uid(state, &state.on_agent(application)?.cluster)
    }

    /// Returns a message that explains the mode and how to leave it.
    #[must_use]
    pub fn message(&self) -> String {
        let (name, cutover) = (self.name, windlass_formats::command!("windlass migrate cutover {}", self.name));
        format!(
            "cluster {name} is in observe mode: its resources are compared, but never changed. Run `{cutover}` \
             to let Windlass manage them"
        )
    }
}

fn is_observed(cluster: &ObjectRecord) -> bool {
    cluster.spec_flags().has_observe_mode && ClusterMode::of_cluster(&cluster.value()) == ClusterMode::Observe
}

/// Returns whether a change starts or ends the observe mode of a cluster.
pub fn is_toggled_by(change: &Change) -> bool {
    is_observed(&change.object) != change.previous.as_deref().is_some_and(is_observed)
}
