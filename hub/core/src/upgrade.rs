//! The stages of an upgrade of the hubs. `apply` does not depend on them.

use crate::{STATE_VERSION, State, state::HubRecord};

/// The state version of the oldest release that can be a member together with this one.
const SERVING_VERSION_MIN: u32 = 8;

impl State {
    /// Returns whether a hub may serve users and agents from this state. An older one must be migrated first.
    #[must_use]
    pub const fn can_serve(&self) -> bool {
        self.meta.version >= SERVING_VERSION_MIN
    }

    /// Returns whether the state has this build's version. Only then can it store the commands of the planner.
    #[must_use]
    pub const fn is_upgraded(&self) -> bool {
        self.meta.version >= STATE_VERSION
    }

    /// Returns the hubs that have not announced this build's state version. The raise waits for them.
    pub fn older_hubs(&self) -> impl Iterator<Item = (u64, &HubRecord)> {
        self.hubs().filter(|(_, hub)| hub.state_version < STATE_VERSION).map(|(node, hub)| (node, &**hub))
    }
}
