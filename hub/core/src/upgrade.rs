//! The stages of an upgrade of the hubs. `apply` does not depend on them.

use crate::{STATE_VERSION, State};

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
}
