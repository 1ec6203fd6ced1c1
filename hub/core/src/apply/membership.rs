//! Commands that change the hubs, the agents and their keys.

pub(crate) mod bootstrap;
pub(crate) mod disconnection;
mod fleet_tokens;
pub(super) mod hubs;
pub(crate) mod identity;
pub(super) mod keys;
