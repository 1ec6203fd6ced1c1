//! Commands that change the hubs, the agents and their keys.

pub(crate) mod bootstrap;
pub(crate) mod disconnection;
pub(super) mod hubs;
pub(crate) mod identity;
pub(super) mod keys;
