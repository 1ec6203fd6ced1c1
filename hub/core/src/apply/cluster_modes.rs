//! Sends watch events for the Applications of a cluster that is paused, resumed, or enters or leaves observe mode.
//!
//! The conditions for these modes are computed on read. A watch sees them change only if the Application gets a new
//! resource version. The end of observe mode also marks the deletions that must keep their resources.

use std::collections::BTreeSet;

use windlass_model::resource::{IN_CLUSTER_NAME, Kind};

use super::Transaction;
use crate::{
    app_of_apps,
    cluster_modes::{observe, pause},
    effect::{Change, Effect},
    feature::Feature,
    state::{ObjectKey, State},
};

impl Transaction {
    /// Runs after a command, before the statuses of Applications are written.
    pub(super) fn announce_cluster_modes(&mut self) {
        if !self.state.has(Feature::WatchedClusterModes) {
            return;
        }
        let toggled = self.effects.iter().filter_map(|effect| match effect {
            Effect::Object(change) if changes_mode(change) => Some(change),
            _ => None,
        });
        let toggled: Vec<Change> = toggled.cloned().collect();
        for change in toggled.iter().filter(|change| observe::is_toggled_by(change)) {
            if !self.is_observed(&change.object.uid) {
                self.keep_observed_resources(&change.object.uid);
            }
        }
        let keys: BTreeSet<ObjectKey> = toggled.iter().flat_map(|it| applications_on(&self.state, it)).collect();
        for key in keys {
            let Some(record) = self.state.object(&key).cloned() else { continue };
            self.touched.insert(key.clone());
            self.put(&key, record.value(), record.sealed.clone());
        }
    }
}

pub(super) fn changes_mode(change: &Change) -> bool {
    change.kind() == Kind::Cluster && (pause::is_toggled_by(change) || observe::is_toggled_by(change))
}

/// Returns the Applications of a changed Cluster. Those that deploy to the hub's own API belong to `in-cluster`.
fn applications_on(state: &State, cluster: &Change) -> Vec<ObjectKey> {
    let hub = (cluster.key.name.name == IN_CLUSTER_NAME).then_some(app_of_apps::CLUSTER);
    let uids = std::iter::once(cluster.object.uid.as_str()).chain(hub);
    uids.flat_map(|uid| state.assignments_of(uid)).map(|(name, _)| ObjectKey::application(name)).collect()
}
