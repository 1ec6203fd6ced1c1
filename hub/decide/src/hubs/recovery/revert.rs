//! Decides when the agents' histories show that the hub's data directory was reverted.
//!
//! The result suspends every user's credentials, and an agent is trusted only for its own cluster. One agent of a fleet, a
//! tenant's agents, and any claim long after the hub's start therefore prove nothing.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{resource::Kind, views::ClusterRef};

/// The time after a hub's start in which claims count. A reverted disk needs a start, and agents reconnect well within this time.
const WINDOW: Millis = Millis::from_secs(300);
/// The number of agents whose claims are enough, if the hub has as many.
const AGENTS_NEEDED: usize = 2;

/// The agents that have shown one hub process a history that it does not know.
#[derive(Debug, Default)]
pub struct RevertEvidence {
    clusters: BTreeSet<String>,
    is_handled: bool,
}

impl RevertEvidence {
    /// Records the claim of the Cluster with this UID. Returns whether the credentials must now be suspended.
    pub fn add(&mut self, state: &State, cluster: &str, uptime: Millis) -> bool {
        let counts = |uid: &str| {
            let record = state.cluster(uid).filter(|record| record.key.is_some() && !state.is_air_gapped(uid));
            let object =
                record.and_then(|record| state.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str())));
            object.is_some_and(|object| ClusterRef::new(&object.value_without_status()).spec().project().is_empty())
        };
        if self.is_handled || uptime > WINDOW || !counts(cluster) {
            return false;
        }
        self.clusters.insert(cluster.to_owned());
        self.clusters.len() >= state.clusters().filter(|(uid, _)| counts(uid)).take(AGENTS_NEEDED).count()
    }

    /// Records that the credentials are suspended, so that a later agent does not undo their confirmation.
    pub const fn finish(&mut self) {
        self.is_handled = true;
    }
}
